#!/usr/bin/env python3
"""A metaserver that is restored from a snapshot must not outvote fsynced changes.

Metaserver 3 is down, and a snapshot of the running metaserver 2 is taken. Files are written and synced. Then metaservers 1
and 2 are killed, the MDS is restarted, and metaservers 2 (from the snapshot) and 3 are started.
`status` must report the rollback.
When metaserver 1 returns, the replica must be rebuilt and the files must exist."""
import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time


def wait_for(what, condition, limit=120):
    deadline = time.monotonic() + limit
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


class Cluster:
    """A local cluster whose MDS is replaced by one with short intervals, so that the rebuild is fast."""

    def __init__(self, curvefs, base):
        self.curvefs, self.base, self.dir = curvefs, base, f"{base}/cluster"
        self.mount_point = f"{base}/mnt"
        self.mds = self.mount = None

    def run(self, *args, check=True):
        done = subprocess.run([self.curvefs, *args], capture_output=True, text=True, timeout=120)
        assert done.returncode == 0 or not check, f"curvefs {' '.join(args)}: {done.stdout}{done.stderr}"
        return done.stdout

    def up(self):
        os.environ["CURVEFS_MDS"] = json.loads(self.run("cluster", "up", "--json", "--etcd", "1", "--mds", "1", self.dir))["mds"]
        pid = self.pid("mds1")
        with open(f"/proc/{pid}/cmdline") as f:
            self.mds_command = f.read().split("\0")[:-1] + ["--heartbeat-interval", "200ms", "--unstable-after", "1s"]
        # SIGTERM makes it resign, so that its successor need not wait for the lease to expire.
        os.kill(pid, signal.SIGTERM)
        wait_for("the MDS to exit", lambda: not os.path.exists(f"/proc/{pid}"))
        self.kill("mds1")
        self.start_mds()

    def pid(self, name):
        processes = json.loads(self.run("cluster", "status", "--json", self.dir, check=False))["processes"]
        return next(p["pid"] for p in processes if p["name"] == name)

    def kill(self, *names):
        for name in names:
            self.run("cluster", "kill", self.dir, name)
        wait_for(f"{names} to exit", lambda: not any(self.pid(name) for name in names))

    def start_mds(self):
        with open(f"{self.dir}/log/mds1.log", "ab") as log:
            self.mds = subprocess.Popen(self.mds_command, stdout=log, stderr=log)

    def stop_mds(self):
        self.mds.terminate()
        self.mds.wait()

    def attach(self):
        os.makedirs(self.mount_point, exist_ok=True)
        with open(f"{self.dir}/log/mount.log", "ab") as log:
            self.mount = subprocess.Popen([self.curvefs, "mount", "-f", f"mds://{os.environ['CURVEFS_MDS']}/fs", self.mount_point],
                                          stdout=log, stderr=log)
        wait_for("the mount", lambda: os.path.ismount(self.mount_point))

    def detach(self):
        self.run("umount", self.mount_point)
        self.mount.wait()

    def health(self):
        return json.loads(self.run("status", "--json", check=False) or '{"health": "unknown", "problems": []}')

    def down(self):
        for process in filter(None, (self.mount, self.mds)):
            process.kill()
            process.wait()
        subprocess.run(["umount", "-l", self.mount_point], capture_output=True, check=False)
        self.run("cluster", "down", "--force", self.dir, check=False)


def check_rollback(cluster):
    cluster.up()
    cluster.run("fs", "create", "fs", "--data", f"dir:{cluster.base}/objects")
    cluster.attach()
    cluster.kill("metaserver3")
    directory, snapshot = f"{cluster.dir}/metaserver2", f"{cluster.base}/snapshot"
    wait_for("a complete copy", lambda: subprocess.run(["cp", "-aT", directory, snapshot], check=False).returncode == 0)
    files = {f"file{i}": os.urandom(100_000) for i in range(5)}
    for name, data in files.items():
        with open(f"{cluster.mount_point}/{name}", "wb", buffering=0) as f:
            f.write(data)
            os.fsync(f.fileno())
    cluster.detach()
    cluster.kill("metaserver2", "metaserver1")
    cluster.stop_mds()
    shutil.rmtree(directory)
    os.rename(snapshot, directory)

    cluster.start_mds()
    for name in ("metaserver2", "metaserver3"):
        cluster.run("cluster", "start", cluster.dir, name)
    wait_for("status to report the rollback", lambda: any("rolled back" in p for p in cluster.health()["problems"]))
    assert cluster.health()["copysets"]["led"] == 0, "the rolled-back replica and the lagging replica elected a leader"

    cluster.run("cluster", "start", cluster.dir, "metaserver1")
    wait_for("the rebuild", lambda: cluster.health()["health"] == "healthy")
    assert "rolled back" in cluster.run("status", "--operators")
    cluster.kill("metaserver1")  # the quorum now needs the rebuilt replica
    cluster.attach()
    for name, data in files.items():
        with open(f"{cluster.mount_point}/{name}", "rb") as f:
            assert f.read() == data, f"{name} has changed"
    cluster.detach()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--curvefs", required=True)
    curvefs = os.path.abspath(parser.parse_args().curvefs)
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or not os.path.exists("/usr/bin/etcd"):
        print("SKIP rollback: needs root, /dev/fuse and etcd", file=sys.stderr)
        sys.exit(77)
    cluster = Cluster(curvefs, tempfile.mkdtemp(prefix="curvefs-rollback."))
    try:
        check_rollback(cluster)
    except BaseException:
        subprocess.run(f"tail -n 25 {cluster.dir}/log/m*.log", shell=True, check=False)
        raise
    finally:
        cluster.down()
        shutil.rmtree(cluster.base, ignore_errors=True)
    print("ok rollback")


if __name__ == "__main__":
    main()
