#!/usr/bin/env python3
"""store_ownership.py --curvefs BIN: copies of a file system do not modify its data store, meta:// verifies the store, and
`fs update` changes the S3 endpoint."""
import argparse
import errno
import json
import os
import select
import shutil
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

MIB = 1 << 20


class Forwarder(socketserver.ThreadingTCPServer):
    """A second address of an S3 server."""
    daemon_threads = True

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(self.server.target) as upstream:
                peer = {self.request: upstream, upstream: self.request}
                while True:
                    for source in select.select(list(peer), [], [])[0]:
                        data = source.recv(1 << 16)
                        if not data or self.server.closed:
                            return
                        peer[source].sendall(data)

    def __init__(self, endpoint):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.target, self.closed = ("127.0.0.1", int(endpoint.rsplit(":", 1)[1])), False
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        pass  # a reset connection

    def close(self):
        self.closed = True
        self.shutdown()
        self.server_close()


class Bench:
    def __init__(self, program, base):
        self.program, self.base, self.mounts, self.servers = program, base, [], []
        self.cluster = base / "cluster"

    def run(self, *args, code=0, says=""):
        done = subprocess.run([self.program, *map(str, args)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=180)
        assert done.returncode == code and says in done.stdout, f"{args} returned {done.returncode}: {done.stdout}"
        return done.stdout

    def mount(self, *source, name="mnt", says=""):
        path = self.base / name
        path.mkdir(exist_ok=True)
        self.mounts.append(path)
        self.run("mount", *source, path, "--log-file", self.base / f"{name}.log", says=says)
        return path

    def start_s3(self):
        server = subprocess.Popen([Path(self.program).parent / "test/support/s3_test_server", "--region", "us-east-1"],
                                  stdout=subprocess.PIPE, text=True)
        self.servers.append(server)
        return server.stdout.readline().strip()

    def start_cluster(self, *options):
        self.run("cluster", "up", *options, self.cluster)
        os.environ["CURVEFS_MDS"] = json.loads(self.run("cluster", "status", "--json", self.cluster))["mds"]
        return f"mds://{os.environ['CURVEFS_MDS']}/"

    def swap_cluster(self, save_as, start):
        """Runs another cluster directory under the same path and addresses."""
        self.run("cluster", "down", self.cluster)
        self.cluster.rename(self.base / save_as)
        start()
        self.start_cluster()

    def close(self):
        for path in self.mounts:
            subprocess.run(["umount", "-l", path], capture_output=True)
        subprocess.run([self.program, "cluster", "down", "--force", self.cluster], capture_output=True)
        for server in self.servers:
            server.kill()
            server.wait()


def write(path, content):
    with open(path, "wb", buffering=0) as f:
        f.write(content)
        os.fsync(f.fileno())


def write_error(path):
    try:
        write(path, b"x" * MIB)
    except OSError as e:
        return e.errno
    return 0


def snapshot(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def expect_read_only(b, *source):
    """Returns with the file system unmounted."""
    mnt = b.mount(*source, says="curvefs takeover")
    assert (mnt / "old").read_bytes() == b"o" * MIB
    assert write_error(mnt / "refused") == errno.EROFS
    b.run("umount", mnt)
    b.run("gc", source[-1], "--delete", "--older-than", "0s", code=8, says="does not own")
    b.run("fsck", source[-1], "--repair", code=8, says="does not own")


def test_standalone_copy_with_shared_objects(b):
    original, copy, store = b.base / "original", b.base / "copy", b.base / "shared"

    def bind_objects(directory):
        subprocess.run(["mount", "--bind", store, directory / "objects"], check=True)
        b.mounts.append(directory / "objects")

    store.mkdir(0o700)
    b.run("umount", b.mount("--standalone", original))
    bind_objects(original)
    running = b.mount("--standalone", original, name="running")
    write(running / "old", b"o" * MIB)
    subprocess.run(["cp", "-a", original, copy], check=True)
    bind_objects(copy)
    expect_read_only(b, "--standalone", copy)

    b.run("takeover", copy)
    before = snapshot(store)
    assert write_error(running / "late") != 0
    (running / "late").unlink()
    (running / "old").unlink()
    subprocess.run([b.program, "umount", running], capture_output=True, timeout=180)
    assert snapshot(store) == before
    mnt = b.mount("--standalone", copy)
    write(mnt / "new", b"n" * MIB)
    b.run("umount", mnt)
    b.run("fsck", "--deep", copy)


def test_endpoint_update(b, mds):
    first = Forwarder(endpoint := b.start_s3())
    b.run("fs", "create", "moved", "--data", "s3://bucket/moved", "--s3-endpoint", first.endpoint)
    mnt = b.mount(mds + "moved", name="moved")
    write(mnt / "old", b"o" * MIB)
    b.run("fs", "update", "moved", "--s3-endpoint", b.start_s3(), code=8, says="curvefs.json is missing")
    b.run("fs", "info", "moved", says=first.endpoint)
    first.close()
    b.run("fs", "update", "moved", "--s3-endpoint", endpoint, says=endpoint)
    write(mnt / "new", b"n" * MIB)  # retries until the running mount has switched
    b.run("umount", mnt)
    b.run("fsck", "--deep", mds + "moved", says="2 read and verified")
    b.run("gc", mds + "moved", "--delete")


def test_meta_url_verifies_the_store(b, mds):
    for name in ("home", "other"):
        b.run("fs", "create", name, "--data", f"dir:{b.base / name}")
    servers = ",".join(m["address"] for m in json.loads(b.run("topology", "list", "metaserver", "--json")))
    meta = f"meta://{servers}/{json.loads(b.run('partition', 'list', 'home', '--json'))[0]['copyset']}"
    (b.base / "empty").mkdir()
    for wrong, cause in (("empty", "curvefs.json is missing"), ("other", "another file system")):
        data = ("--data", f"dir:{b.base / wrong}")
        b.run("mount", meta, b.base / "mnt", *data, code=32, says=cause)
        b.run("fsck", meta, "--repair", *data, code=8, says=cause)
        b.run("gc", meta, "--delete", *data, code=8, says=cause)
    assert not os.listdir(b.base / "empty")
    mnt = b.mount(meta, "--data", f"dir:{b.base / 'home'}")
    write(mnt / "old", b"o" * MIB)
    b.run("umount", mnt)


def test_restored_cluster(b, mds):
    """The copy starts on production's addresses, before production has written anything new."""
    store = b.base / "home"
    before = snapshot(store)
    b.swap_cluster("production", lambda: subprocess.run(["cp", "-a", b.base / "production", b.cluster], check=True))
    for name in ("home", "moved"):
        expect_read_only(b, mds + name)
        b.run("fs", "delete", name, "--yes", "--data", code=8, says="does not own")
    assert snapshot(store) == before

    b.run("takeover", mds + "home")
    mnt = b.mount(mds + "home")
    write(mnt / "new", b"n" * MIB)
    b.run("umount", mnt)
    (added,) = snapshot(store).keys() - before.keys()
    assert int(added.name.split("_")[0]) >= 1 << 44, added

    b.swap_cluster("restored", lambda: (b.base / "production").rename(b.cluster))
    expect_read_only(b, mds + "home")
    b.run("fs", "delete", "moved", "--yes", "--data", says="2 objects")  # a restart needs no takeover


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--curvefs", required=True)
    program = os.path.abspath(parser.parse_args().curvefs)
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or not shutil.which("etcd"):
        print("skipped: needs root, /dev/fuse and etcd")
        return 77
    os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="test/secret+key")
    with tempfile.TemporaryDirectory(prefix="curvefs-ownership.") as base:
        b = Bench(program, Path(base))
        try:
            test_standalone_copy_with_shared_objects(b)
            mds = b.start_cluster("--etcd", "1", "--mds", "1")
            for test in (test_endpoint_update, test_meta_url_verifies_the_store, test_restored_cluster):
                print(test.__name__, flush=True)
                test(b, mds)
        finally:
            b.close()
    return 0


if __name__ == "__main__":
    sys.exit(main())
