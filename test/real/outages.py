#!/usr/bin/env python3
"""Checks that real mounts stay responsive while the object store or the metaservers are down, and that they
survive the deletion of their cache directory.

Usage: outages.py --curvefs BIN [standalone | TEST...]. Exits with 77 if the tests cannot run here.
"""
import argparse
import contextlib
import errno
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time

MIB = 1 << 20
PROMPT = 20  # seconds; generous for a loaded machine, and far below the timeouts that these tests configure
KEYS = {"AWS_ACCESS_KEY_ID": "TESTACCESSKEY", "AWS_SECRET_ACCESS_KEY": "test-secret-key"}

# Writes numbered blocks, and prints the number of each block that write(2) has accepted.
WRITER = """
import os, sys
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
for i in range(2000):
    os.write(fd, bytes([i % 251]) * (1 << 20))
    print(i, flush=True)
"""
# Modifies more data through a mapping than the write cache holds.
MAPPER = """
import mmap, os, sys, time
fd = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.ftruncate(fd, 12 << 20)
with mmap.mmap(fd, 12 << 20) as m:
    m[:] = b"m" * (12 << 20)
    print("written", flush=True)
    m.flush()
    time.sleep(600)
"""
# Holds a read lock until it receives SIGUSR1.
LOCKER = """
import fcntl, signal, sys, time
f = open(sys.argv[1], "w+")
signal.signal(signal.SIGUSR1, lambda *_: fcntl.lockf(f, fcntl.LOCK_UN))
fcntl.lockf(f, fcntl.LOCK_SH)
print("locked", flush=True)
time.sleep(600)
"""


def wait_until(condition, what, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {seconds} s waiting until {what}"
        time.sleep(0.05)


def run(*args, check=True, timeout=120):
    """Like subprocess.run, but also times out if the process cannot be killed."""
    process = subprocess.Popen(args, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    output = process.communicate(timeout=timeout)[0]
    assert not check or process.returncode == 0, f"{args} exited with {process.returncode}: {output}"
    return process.returncode, output


def read(path):
    with open(path, "rb") as f:
        return f.read()


def write_synced(path, content):
    with open(path, "wb") as f:
        f.write(content)
        f.flush()
        os.fsync(f.fileno())


@contextlib.contextmanager
def frozen(*pids):
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def is_blocked(process):
    """Returns whether the process sleeps and uses no CPU time for a moment."""
    assert process.poll() is None, f"{process.args} did not block; it exited with {process.returncode}"
    before = read(f"/proc/{process.pid}/schedstat")
    time.sleep(0.1)
    return before == read(f"/proc/{process.pid}/schedstat") and b"(running)" not in read(f"/proc/{process.pid}/status")


def kill_and_expect_exit(processes):
    for process in processes:
        process.kill()
    deadline = time.monotonic() + PROMPT
    for process in processes:
        process.wait(max(deadline - time.monotonic(), 0.1))


class Environment:
    """An S3 test server and a mount point in a temporary directory."""

    def __init__(self, curvefs, stack):
        self.curvefs, self.stack = curvefs, stack
        self.base = tempfile.mkdtemp(prefix="curvefs-outages.")
        stack.callback(shutil.rmtree, self.base, ignore_errors=True)
        self.mnt, self.log, self.cache = self.base + "/mnt", self.base + "/log", self.base + "/cache"
        os.mkdir(self.mnt)
        server = os.path.join(os.path.dirname(curvefs), "test/support/s3_test_server")
        self.s3 = self.spawn(server, "--secret-key", KEYS["AWS_SECRET_ACCESS_KEY"])
        self.store = ["--data", "s3://bucket/fs", "--s3-endpoint", self.s3.stdout.readline().strip(),
                      "--s3-region", "test-region-1"]
        self.source = ["--standalone", self.base + "/fs", *self.store]

    def spawn(self, *args):
        process = subprocess.Popen(args, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self.stack.callback(process.kill)
        return process

    def start_cluster(self):
        """Returns the process ids of the MDS and the metaservers."""
        directory = self.base + "/cluster"
        self.stack.callback(run, self.curvefs, "cluster", "down", directory, check=False)
        run(self.curvefs, "cluster", "up", directory)
        status = json.loads(run(self.curvefs, "cluster", "status", "--json", directory)[1])
        run(self.curvefs, "fs", "create", "home", *self.store, "--partitions", "2", "--mds", status["mds"])
        self.source = [f"mds://{status['mds']}/home"]
        return [p["pid"] for p in status["processes"] if not p["name"].startswith("etcd")]

    def mount(self, *options):
        run(self.curvefs, "mount", *self.source, self.mnt, "--log-file", self.log, *options)
        config = read(self.mnt + "/.curvefs.config").decode()
        self.stack.callback(self.abort, os.pidfd_open(int(config.split("mount.pid = ")[1].split()[0])))

    def abort(self, pidfd):
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(pidfd, signal.SIGKILL)
        run("umount", "-l", "-i", self.mnt, check=False)

    def umount(self, check=True):
        return run(self.curvefs, "umount", self.mnt, check=check)

    def stats(self):
        text = run("cat", self.mnt + "/.curvefs.stats", timeout=PROMPT)[1]
        return {name: int(value) for name, value in map(str.split, text.splitlines())}

    def dirty_bytes(self):
        stats = self.stats()
        return stats["data_dirty_bytes"] + stats["data_flushing_bytes"]


def test_killed_processes_exit_while_store_is_frozen(env):
    options = ("--memory-cache-size", "16MiB", "--s3-timeout", "10m", "--threads", "4")
    mnt, cold = env.mnt, os.urandom(MIB)
    env.mount(*options)
    for name in ("cold", "direct"):
        write_synced(f"{mnt}/{name}", cold)
    env.umount()
    env.mount(*options)
    os.mkdir(mnt + "/dir")
    with frozen(env.s3.pid):
        held = {name: open(f"{mnt}/{name}", "wb", buffering=0) for name in ("synced", "dir/cut", "renamed")}
        for f in held.values():
            f.write(cold)
            f.write(cold)
        syncers = [env.spawn("sync", f"{mnt}/{name}") for name in held]
        wait_until(lambda: env.dirty_bytes() >= 6 * MIB, "the files have reached the write cache")
        wait_until(lambda: all(map(is_blocked, syncers)), "fsync blocks")
        kill_and_expect_exit(syncers)

        mapper = env.spawn(sys.executable, "-c", MAPPER, mnt + "/mapped")
        assert mapper.stdout.readline() == "written\n"
        wait_until(lambda: env.dirty_bytes() >= 18 * MIB, "the mapping has been written back")
        blocked = [env.spawn(sys.executable, "-c", WRITER, mnt + "/dir/big"),
                   env.spawn("truncate", "-s", "1", mnt + "/dir/cut"),
                   env.spawn("cat", mnt + "/cold"),
                   *(env.spawn("dd", f"if={mnt}/direct", "iflag=direct", "bs=64K", f"skip={i}") for i in range(8))]
        wait_until(lambda: all(map(is_blocked, blocked)), "all processes block")
        # This rename holds the lock of the root directory, and more requests wait than there are threads.
        blocked.append(env.spawn("mv", mnt + "/renamed", mnt + "/other"))
        wait_until(lambda: is_blocked(blocked[-1]), "the rename blocks")
        assert env.stats()["s3_in_flight"] > 0
        kill_and_expect_exit(blocked + [mapper])
    for f in held.values():
        f.close()
    env.umount()
    env.mount()
    for name in held:
        assert read(f"{mnt}/{name}") == cold * 2, name
    assert read(mnt + "/mapped") == b"m" * (12 * MIB)
    env.umount()


def test_killed_writer_loses_nothing(env):
    env.mount("--memory-cache-size", "16MiB", "--s3-timeout", "10m")
    with frozen(env.s3.pid):
        writer = env.spawn(sys.executable, "-c", WRITER, env.mnt + "/big")
        wait_until(lambda: env.stats()["data_writer_waits"] > 0 and is_blocked(writer), "the writer blocks")
        kill_and_expect_exit([writer])
    accepted = len(writer.stdout.readlines())
    assert accepted >= 7
    env.umount()
    env.mount()
    with open(env.mnt + "/big", "rb") as f:
        for i in range(accepted):
            assert f.read(MIB) == bytes([i % 251]) * MIB, f"block {i} of {accepted} is wrong"
    env.umount()


def test_calls_fail_after_one_timeout(env):
    timeout = 6
    env.mount("--s3-timeout", f"{timeout}s")
    write_synced(env.mnt + "/cold", os.urandom(8 * MIB))
    env.umount()
    env.mount("--memory-cache-size", "16MiB", "--s3-timeout", f"{timeout}s")
    with frozen(env.s3.pid):
        began = time.monotonic()
        processes = [env.spawn("cat", env.mnt + "/cold"),
                     env.spawn("dd", "if=/dev/zero", f"of={env.mnt}/synced", "bs=1M", "count=5", "conv=fsync"),
                     env.spawn("dd", "if=/dev/zero", f"of={env.mnt}/big", "bs=1M", "count=2000")]
        for process in processes:
            assert process.wait(120) == 1, process.args
            took = time.monotonic() - began
            assert timeout <= took < 2 * timeout, f"{process.args} failed after {took:.1f} s"
    env.umount()


def test_deleted_cache_recovers(env):
    env.mount("--cache-dir", env.cache, "--writeback", "--free-space-ratio", "0", "--s3-timeout", "10m")
    content, path = os.urandom(5 * MIB), env.mnt + "/file"

    def cached_objects():
        return json.loads(run(env.curvefs, "warmup", "--check", "--json", path, check=False)[1])["cached_objects"]

    with frozen(env.s3.pid):
        write_synced(path, content)
        run("rm", "-rf", env.cache, check=False)
        wait_until(lambda: b"pending_uploads_restored=" in read(env.log), "the pending objects are restored")
    wait_until(lambda: env.stats()["cache_waiting_objects"] == 0, "the uploads have finished")
    assert cached_objects() == 2
    run("find", env.cache, "-type", "f", "-delete")
    assert cached_objects() == 0
    run(env.curvefs, "warmup", path)
    assert cached_objects() == 2
    env.umount()
    env.mount()
    assert read(path) == content
    env.umount()


def test_cache_is_not_recreated_inside_the_mount(env):
    env.mount("--cache-dir", env.cache, "--writeback", "--free-space-ratio", "0")
    os.mkdir(env.mnt + "/inside", 0o700)
    with frozen(int(read(env.mnt + "/.curvefs.config").decode().split("mount.pid = ")[1].split()[0])):
        shutil.rmtree(env.cache)
        os.symlink(env.mnt + "/inside", env.cache)
    wait_until(lambda: b"a symbolic link now leads to" in read(env.log), "the link is refused")
    run("dd", "if=/dev/zero", f"of={env.mnt}/file", "bs=1M", "count=5", "conv=fsync", timeout=30)
    assert os.listdir(env.mnt + "/inside") == []
    os.unlink(env.cache)
    env.umount()


def test_lost_upload_is_reported(env):
    options = ("--cache-dir", env.cache, "--writeback", "--free-space-ratio", "0", "--s3-timeout", "10m",
               "--inline-max", "0", "--stage-max", "0", "--upload-threads", "1")
    env.mount(*options)
    with open(env.mnt + "/witness", "wb") as witness:
        with frozen(env.s3.pid):
            for i in range(270):  # more objects than the cache holds open
                write_synced(f"{env.mnt}/lost{i}", b"x")
            run("rm", "-rf", env.cache, check=False)
            wait_until(lambda: b"data lost" in read(env.log), "the loss is logged")
        try:
            os.fsync(witness.fileno())
            raise AssertionError("fsync did not report the loss")
        except OSError as e:
            assert e.errno == errno.EIO
    status, output = env.umount(check=False)
    assert status != 0 and "lost from the write-back cache" in output, output


def test_cluster(env):
    servers = env.start_cluster()
    test_killed_writer_loses_nothing(env)
    env.mount()
    lockers = [env.spawn(sys.executable, "-c", LOCKER, f"{env.mnt}/lock{i}") for i in range(2)]
    assert [locker.stdout.readline() for locker in lockers] == ["locked\n"] * 2
    with open(env.mnt + "/open", "wb", buffering=0) as f:
        with frozen(*servers):
            lockers[0].send_signal(signal.SIGUSR1)  # its unlock request stalls all other lock requests
            blocked = [env.spawn("mkdir", env.mnt + "/dir"), env.spawn("ls", "-l", env.mnt), lockers[1]]
            attempts = env.stats()["meta_unknown"]
            wait_until(lambda: env.stats()["meta_unknown"] > attempts + 2, "the leases have expired")
            assert "mount.pid" in run("cat", env.mnt + "/.curvefs.config", timeout=PROMPT)[1]
            assert all(process.poll() is None for process in blocked)
            kill_and_expect_exit(blocked)
            kill_and_expect_exit(lockers)
        f.write(b"after")
    with open(env.mnt + "/lock1", "w") as f:
        fcntl.lockf(f, fcntl.LOCK_EX)  # blocks if the lock of the killed process has survived
    assert read(env.mnt + "/open") == b"after"
    env.umount()


def test_cluster_killed_appender_exits(env):
    env.start_cluster()
    env.mount("--s3-timeout", "10m")
    write_synced(env.mnt + "/log", b"first")
    with frozen(env.s3.pid):
        appender = env.spawn("dd", "if=/dev/zero", f"of={env.mnt}/log", "bs=1M", "count=2", "oflag=append",
                             "conv=notrunc")
        wait_until(lambda: env.stats()["s3_in_flight"] > 0 and is_blocked(appender), "the appender blocks")
        kill_and_expect_exit([appender])
    assert read(env.mnt + "/log") == b"first"
    env.umount()


def test_cluster_reports_lost_upload(env):
    env.start_cluster()
    test_lost_upload_is_reported(env)


def test_cluster_calls_fail_after_one_timeout(env):
    env.start_cluster()
    test_calls_fail_after_one_timeout(env)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--curvefs", required=True)
    parser.add_argument("tests", nargs="*", default=["standalone"])
    args = parser.parse_args()
    standalone = [name[5:] for name in globals() if name.startswith("test_") and "cluster" not in name]
    names = standalone if args.tests == ["standalone"] else args.tests
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or ("cluster" in "".join(names) and not shutil.which("etcd")):
        print("skipped: these tests need root, /dev/fuse and, for a cluster, etcd")
        return 77
    os.environ.update(KEYS)
    for name in names:
        began = time.monotonic()
        with contextlib.ExitStack() as stack:
            env = Environment(os.path.abspath(args.curvefs), stack)
            try:
                globals()["test_" + name](env)
            except BaseException:
                print(run("tail", "-n", "20", env.log, check=False)[1])
                raise
        print(f"ok {name} ({time.monotonic() - began:.1f} s)", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
