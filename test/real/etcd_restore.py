#!/usr/bin/env python3
"""etcd_restore.py --curvefs BIN

Tests administrative commands on a real cluster: interrupted creation and deletion, the confirmation of access
restrictions, and what survives a restore of etcd from an older copy. Exits with 77 if a prerequisite is missing.
"""
import argparse
import glob
import hashlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time

TIMEOUT_S = 120
METASERVERS = ["metaserver1", "metaserver2", "metaserver3"]


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for " + what
        time.sleep(0.05)


class Cluster:
    def __init__(self, curvefs, base):
        self.curvefs, self.base = curvefs, base
        self.dir, self.mnt = base + "/cluster", base + "/mnt"
        os.mkdir(self.mnt)

    def attempt(self, *args):
        return subprocess.run([self.curvefs, *args], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    def run(self, *args):
        done = self.attempt(*args)
        assert done.returncode == 0, f"{args} returned {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def json(self, *args):
        return json.loads(self.run(*args, "--json"))

    def fails(self, text, *args):
        done = self.attempt(*args)
        assert done.returncode != 0 and text in done.stderr, f"{args} returned {done.returncode}: {done.stderr}"

    def up(self):
        self.run("cluster", "up", self.dir, "--etcd", "1", "--mds", "1")
        os.environ["CURVEFS_MDS"] = self.json("cluster", "status", self.dir)["mds"]

    def down(self):
        if os.path.ismount(self.mnt):
            subprocess.run(["umount", "-l", self.mnt], check=False)
        self.attempt("cluster", "down", "--force", self.dir)

    def mount_args(self, name, token=None):
        args = ["mount", f"mds://{os.environ['CURVEFS_MDS']}/{name}", self.mnt, "--log-file", self.base + "/mount.log"]
        return args + (["--token-file", f"{self.base}/{token}"] if token else [])

    def create_args(self, name):
        return ["fs", "create", name, "--data", f"dir:{self.base}/{name}"]

    def state(self, name):
        return {fs["name"]: fs["state"] for fs in self.json("fs", "list")}.get(name)

    def new_token(self, name, token):
        return str(self.json("fs", "token", "create", name, "--out", f"{self.base}/{token}")["id"])

    def write(self, name, token=None):
        self.run(*self.mount_args(name, token))
        with open(self.mnt + "/file", "w", encoding="utf-8") as f:
            f.write(name)
        self.run("umount", self.mnt)

    def read(self, name, token=None):
        self.run(*self.mount_args(name, token))
        with open(self.mnt + "/file", encoding="utf-8") as f:
            text = f.read()
        self.run("umount", self.mnt)
        return text

    def replica_dirs(self, copyset, suffix=""):
        return glob.glob(f"{self.dir}/metaserver*/copysets/{copyset:016x}{suffix}")

    def copyset_of(self, name):
        return self.json("partition", "list", name)[0]["copyset"]


def test_repeated_create_completes_interrupted_one(c):
    with socket.create_server(("127.0.0.1", 0)) as silent_store:
        silent_store.settimeout(TIMEOUT_S)
        endpoint = f"http://127.0.0.1:{silent_store.getsockname()[1]}"
        keys = dict(os.environ, AWS_ACCESS_KEY_ID="key", AWS_SECRET_ACCESS_KEY="secret")
        args = [c.curvefs, "fs", "create", "home", "--data", "s3://bucket/home", "--s3-endpoint", endpoint]
        with subprocess.Popen(args, env=keys) as create, silent_store.accept()[0]:
            create.kill()
    assert c.state("home") == "incomplete"
    c.fails("repeat 'curvefs fs create home'", *c.mount_args("home"))
    # After an etcd restore, the store of an incomplete file system can hold data that was written later.
    used = c.base + "/used"
    os.makedirs(used + "/objects/0", mode=0o700)
    with open(used + "/curvefs.json", "w", encoding="utf-8") as marker:
        json.dump({"curvefs": 1, "uuid": c.json("fs", "list")[0]["uuid"], "name": "home"}, marker)
    os.mknod(used + "/objects/0/1_0_0_1_2")
    c.fails("already holds its objects", "fs", "create", "home", "--data", "dir:" + used)
    assert c.state("home") == "incomplete"
    # What a command leaves that is killed while it claims a directory.
    os.makedirs(c.base + "/home/objects", mode=0o700)
    c.run(*c.create_args("home"))
    assert c.state("home") == "ready"
    c.write("home")
    c.fails("there is a file system", *c.create_args("home"))


def test_repeated_delete_removes_marker_and_record(c):
    c.run(*c.create_args("scratch"))
    marker = c.base + "/scratch/curvefs.json"
    if subprocess.run(["chattr", "+i", marker], capture_output=True, check=False).returncode != 0:
        print("  the file system of the test directory has no immutable files; not interrupting the deletion")
    else:
        try:
            c.fails("the same command goes on", "fs", "delete", "scratch", "--yes", "--data")
        finally:
            subprocess.run(["chattr", "-i", marker], check=True)
        assert c.state("scratch") == "data left"
        os.remove(marker)  # as if the command had been killed right after this step
    c.run("fs", "delete", "scratch", "--yes", "--data")
    assert os.listdir(c.base + "/scratch") == []


def test_restrictions_are_in_force_when_commands_return(c):
    token = c.new_token("home", "brief")
    with open(c.base + "/brief", "rb") as f:
        digest = hashlib.sha256(f.read().strip()).digest()
    for metaserver in METASERVERS:
        with open(f"{c.dir}/{metaserver}/access", "rb") as f:
            assert digest in f.read(), metaserver
    c.run(*c.mount_args("home", "brief"))
    os.mkdir(c.mnt + "/before")
    c.run("fs", "token", "revoke", "home", token)
    try:
        os.mkdir(c.mnt + "/after")
        raise AssertionError("a revoked token was accepted")
    except PermissionError:
        pass
    subprocess.run(["umount", "-l", c.mnt], check=True)

    token = c.new_token("home", "unconfirmed")
    c.run("cluster", "kill", c.dir, "metaserver3")
    c.fails("not confirmed", "fs", "token", "revoke", "home", token, "--timeout", "1s")
    c.run("cluster", "start", c.dir, "metaserver3")
    c.run("fs", "token", "revoke", "home", token)


def test_restore_keeps_revocations_and_replicas(c):
    leaver = c.new_token("home", "leaver")
    c.run(*c.create_args("mistake"))
    c.write("mistake")
    mistake = c.copyset_of("mistake")
    c.down()
    shutil.copytree(c.dir + "/etcd1", c.base + "/backup")
    c.up()

    newer = c.new_token("home", "newer")
    c.run("fs", "token", "revoke", "home", leaver)
    young_id = json.loads(c.run(*c.create_args("young"), "--json"))["id"]
    young = c.copyset_of("young")
    c.run("fs", "delete", "mistake", "--yes")
    wait_for("the replicas to be moved aside", lambda: len(c.replica_dirs(mistake, ".destroyed-*")) == 3)

    c.down()
    shutil.rmtree(c.dir + "/etcd1")
    os.rename(c.base + "/backup", c.dir + "/etcd1")
    for metaserver in METASERVERS:
        c.run("copyset", "restore", str(mistake), "--dir", f"{c.dir}/{metaserver}")
    c.up()

    c.fails("holds the data of another file system", *c.create_args("young"))
    c.fails("was revoked", *c.mount_args("home", "leaver"))
    assert c.read("home", "newer") == "home"
    assert int(c.new_token("home", "next")) > int(newer)
    assert json.loads(c.run(*c.create_args("other"), "--json"))["id"] > young_id
    assert c.read("mistake") == "mistake"
    assert len(c.replica_dirs(young)) == 3


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--curvefs", required=True)
    curvefs = os.path.abspath(parser.parse_args().curvefs)
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or not shutil.which("etcd"):
        print("skipped: needs root, /dev/fuse and etcd")
        return 77
    with tempfile.TemporaryDirectory(prefix="curvefs-restore.") as base:
        cluster = Cluster(curvefs, base)
        try:
            cluster.up()
            for test in (test_repeated_create_completes_interrupted_one, test_repeated_delete_removes_marker_and_record,
                         test_restrictions_are_in_force_when_commands_return, test_restore_keeps_revocations_and_replicas):
                begin = time.monotonic()
                test(cluster)
                print(f"{test.__name__}: ok ({time.monotonic() - begin:.1f} s)", flush=True)
        finally:
            cluster.down()
    return 0


if __name__ == "__main__":
    sys.exit(main())
