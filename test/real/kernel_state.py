#!/usr/bin/env python3
"""Tests of state that the kernel holds for a mount: lock owners, dirty pages, and the counters that tools derive from them.

Runs against standalone and cluster mounts whose data is on the S3 test server. Exits with 77 if it cannot run here."""
import argparse
import contextlib
import fcntl
import json
import mmap
import os
import shutil
import struct
import subprocess
import sys
import tarfile
import tempfile
import time
import traceback

MIB = 1 << 20
PAGE = 4096
DATA = os.urandom(49 * PAGE)
DATA_OFFSET = 4 * MIB
FILE_SIZE = 8 * MIB


def wait_until(condition, describe):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.02)


@contextlib.contextmanager
def opened(path, flags=os.O_RDWR | os.O_CREAT):
    fd = os.open(path, flags, 0o644)
    try:
        yield fd
    finally:
        os.close(fd)


def run_in_processes(functions):
    pids = []
    for function in functions:
        pid = os.fork()
        if pid == 0:
            try:
                function()
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        pids.append(pid)
    statuses = [os.waitpid(pid, 0)[1] for pid in pids]
    assert not any(statuses), statuses


# Locks.

def write_lock(start=0, length=0):
    return struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, start, length, 0)


LOCKS = {
    "flock": lambda fd, wait: fcntl.flock(fd, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB)),
    "ofd": lambda fd, wait: fcntl.fcntl(fd, fcntl.F_OFD_SETLKW if wait else fcntl.F_OFD_SETLK, write_lock()),
    "posix": lambda fd, wait: fcntl.fcntl(fd, fcntl.F_SETLKW if wait else fcntl.F_SETLK, write_lock()),
}


def test_locks_exclude_when_released_by_close(first, second):
    rounds, mounts = 100, [first] * 4 + [second]
    for kind, lock in LOCKS.items():
        with opened(f"{first}/{kind}") as fd:
            os.write(fd, b"%08d" % 0)

        def increment(mount):
            for _ in range(rounds):
                with opened(f"{mount}/{kind}") as fd:
                    lock(fd, wait=True)
                    os.pwrite(fd, b"%08d" % (int(os.pread(fd, 8, 0)) + 1), 0)

        run_in_processes([lambda mount=mount: increment(mount) for mount in mounts])
        with opened(f"{second}/{kind}") as fd:
            count = int(os.read(fd, 8))
        assert count == rounds * len(mounts), (kind, count)


def test_try_lock_succeeds_right_after_close(mount):
    for kind, lock in LOCKS.items():
        with opened(f"{mount}/try-{kind}") as other:
            for _ in range(30):
                with opened(f"{mount}/try-{kind}") as fd:
                    lock(fd, wait=False)
                conflict = fcntl.fcntl(other, fcntl.F_OFD_GETLK, write_lock())
                assert struct.unpack_from("h", conflict)[0] == fcntl.F_UNLCK, kind
                for _ in range(2):
                    with opened(f"{mount}/try-{kind}") as fd:
                        lock(fd, wait=False)


def test_closed_file_causes_no_deadlock_error(mount):
    def lock_in_order(*sequences):
        for _ in range(40):
            for offsets in sequences:
                with opened(f"{mount}/ordered") as fd:
                    for offset in offsets:
                        fcntl.fcntl(fd, fcntl.F_OFD_SETLKW, write_lock(offset, 1))

    run_in_processes([lambda: lock_in_order([0, 2]), lambda: lock_in_order([2], [0])] * 2)


# Dirty data.

def size_by_ftruncate(path):
    fd = os.open(path, os.O_RDWR | os.O_CREAT)
    os.ftruncate(fd, FILE_SIZE)
    return fd


def size_by_fallocate(path):
    fd = os.open(path, os.O_RDWR | os.O_CREAT)
    os.posix_fallocate(fd, 0, FILE_SIZE)
    return fd


def size_before_open(path):
    os.close(size_by_ftruncate(path))
    wait_until(lambda: os.stat(path).st_blocks == 0, lambda: f"{path} is closed and empty but has blocks")
    return os.open(path, os.O_RDWR)


def size_then_punch(path):
    fd = size_by_ftruncate(path)
    os.pwrite(fd, b"old", 0)
    os.fsync(fd)
    subprocess.run(["fallocate", "--punch-hole", "--length", str(PAGE), path], check=True)
    return fd


def size_then_empty(path):
    fd = size_by_ftruncate(path)
    os.ftruncate(fd, 0)
    return fd


@contextlib.contextmanager
def write_buffered(path, fd):
    os.pwrite(fd, DATA, DATA_OFFSET)
    yield


@contextlib.contextmanager
def write_mapped(path, fd):
    with mmap.mmap(fd, FILE_SIZE) as mapping:
        mapping[DATA_OFFSET:DATA_OFFSET + len(DATA)] = DATA
        yield


@contextlib.contextmanager
def write_direct(path, fd):
    with opened(path, os.O_WRONLY | os.O_DIRECT) as direct, mmap.mmap(-1, len(DATA)) as aligned:
        aligned[:] = DATA
        os.pwrite(direct, aligned, DATA_OFFSET)
        yield


def test_attributes_cover_dirty_data(mount):
    for prepare in size_by_ftruncate, size_by_fallocate, size_before_open, size_then_punch, size_then_empty:
        for write in write_buffered, write_mapped, write_direct:
            if (prepare, write) == (size_then_empty, write_mapped):
                continue  # an empty file cannot be mapped
            for stat_first in False, True:
                path = f"{mount}/{prepare.__name__}-{write.__name__}-{stat_first}"
                fd = prepare(path)
                assert not stat_first or os.fstat(fd).st_blocks <= 1, path
                with write(path, fd):
                    for attributes in os.fstat(fd), os.stat(path):
                        assert attributes.st_blocks > 0, path
                        assert attributes.st_size >= DATA_OFFSET + len(DATA), path
                    assert os.lseek(fd, 0, os.SEEK_DATA) == DATA_OFFSET, path
                    assert os.lseek(fd, DATA_OFFSET, os.SEEK_HOLE) == DATA_OFFSET + len(DATA), path
                os.close(fd)
                os.unlink(path)


def test_copy_includes_dirty_data(mount):
    for write in write_buffered, write_mapped:
        path = f"{mount}/source-{write.__name__}"
        with opened(path) as source, opened(f"{path}.copy") as copy:
            os.ftruncate(source, FILE_SIZE)
            with write(path, source):
                assert os.copy_file_range(source, copy, len(DATA), DATA_OFFSET, 0) == len(DATA), path
            assert os.pread(copy, FILE_SIZE, 0) == DATA, path


def test_blocks_follow_fsync_of_open_file(mount):
    with opened(f"{mount}/growing") as fd:
        for count in range(1, 4):
            os.write(fd, DATA)
            os.fsync(fd)
            assert os.fstat(fd).st_blocks * 512 >= count * len(DATA)


def test_sparse_archive_of_open_file_is_exact(mount):
    with opened(f"{mount}/image") as fd, tempfile.NamedTemporaryFile() as archive:
        expected = bytearray(FILE_SIZE)
        os.ftruncate(fd, FILE_SIZE)
        for offset in 100, DATA_OFFSET + 7:
            os.pwrite(fd, DATA[:70001], offset)
            expected[offset:offset + 70001] = DATA[:70001]
        subprocess.run(["tar", "--sparse", "-C", mount, "-cf", archive.name, "image"], check=True)
        assert os.path.getsize(archive.name) < MIB
        with tarfile.open(archive.name) as reader:
            assert reader.extractfile("image").read() == expected


def test_acl_applies_to_empty_open_file(mount):
    owner_only = struct.pack("I" + "HHi" * 3, 2, 0x01, 6, -1, 0x04, 0, -1, 0x20, 0, -1)
    with opened(f"{mount}/private") as fd:
        os.ftruncate(fd, FILE_SIZE)
        os.setxattr(fd, "system.posix_acl_access", owner_only)

        def check_as_other_user():
            os.chdir(mount)
            os.setgid(65534)
            os.setuid(65534)
            assert os.access("private", os.F_OK) and not os.access("private", os.R_OK)

        run_in_processes([check_as_other_user])


def test_stat_extends_open_file_for_mapping(first, second):
    with opened(f"{first}/extended") as fd:
        os.truncate(f"{second}/extended", FILE_SIZE)

        def read_last_byte():
            with mmap.mmap(fd, 0) as mapping:
                assert mapping[FILE_SIZE - 1] == 0

        run_in_processes([read_last_byte])


def check_dirty_data(mount):
    test_acl_applies_to_empty_open_file(mount)
    test_attributes_cover_dirty_data(mount)
    test_copy_includes_dirty_data(mount)
    test_blocks_follow_fsync_of_open_file(mount)
    test_sparse_archive_of_open_file_is_exact(mount)


# Space.

def test_df_counts_bytes_in_use(mount, total_bytes):
    def used():
        stats = os.statvfs(mount)
        assert stats.f_blocks * stats.f_frsize == total_bytes, stats
        return (stats.f_blocks - stats.f_bfree) * stats.f_frsize

    def expect_used(size):
        wait_until(lambda: abs(used() - size) <= 2 * PAGE, lambda: f"used={used()} expected={size}")

    expect_used(0)
    paths = [f"{mount}/{directory}/file" for directory in "ab"]  # in different partitions, if there are several
    for path in paths:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with opened(path) as fd:
            os.write(fd, os.urandom(MIB))
            os.fsync(fd)
    assert used() >= 2 * MIB
    expect_used(2 * MIB)
    for path in paths:
        os.unlink(path)
    expect_used(0)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--curvefs", required=True)
    parser.add_argument("--s3-server", required=True)
    parser.add_argument("mode", choices=["standalone", "cluster"])
    args = parser.parse_args()
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or (args.mode == "cluster" and not shutil.which("etcd")):
        print("skipped: needs root, /dev/fuse and, for a cluster, etcd")
        return 77
    os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="test-secret-key")

    def curvefs(*words):
        return subprocess.run([args.curvefs, *words], stdout=subprocess.PIPE, text=True, timeout=180, check=True).stdout

    with contextlib.ExitStack() as cleanup:
        base = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-kernel-state."))
        server = cleanup.enter_context(subprocess.Popen([args.s3_server, "--secret-key", "test-secret-key"], stdout=subprocess.PIPE, text=True))
        cleanup.callback(server.terminate)
        s3 = ["--s3-endpoint", server.stdout.readline().strip(), "--s3-region", "test-region-1"]

        @contextlib.contextmanager
        def mounted(source, *options):
            path = tempfile.mkdtemp(dir=base)
            curvefs("mount", *source, path, "--log-file", f"{path}.log", *options)
            try:
                yield path
            except BaseException:
                subprocess.run(["umount", "--force", "--lazy", path], check=False)
                raise
            curvefs("umount", path)

        if args.mode == "standalone":
            with mounted(["--standalone", f"{base}/plain"], "--data", "s3://bucket/plain", *s3) as mount:
                test_df_counts_bytes_in_use(mount, 1 << 50)
                check_dirty_data(mount)
            with mounted(["--standalone", f"{base}/limited"], "--data", "s3://bucket/limited", *s3,
                         "--capacity", "1G", "--no-writeback-cache") as mount:
                test_df_counts_bytes_in_use(mount, 1 << 30)
                check_dirty_data(mount)
            return 0

        cleanup.callback(curvefs, "cluster", "down", "--force", f"{base}/cluster")
        curvefs("cluster", "up", "--etcd", "1", "--mds", "1", f"{base}/cluster")
        os.environ["CURVEFS_MDS"] = json.loads(curvefs("cluster", "status", "--json", f"{base}/cluster"))["mds"]
        source = [f"mds://{os.environ['CURVEFS_MDS']}/test"]
        curvefs("fs", "create", "test", "--partitions", "2", "--data", "s3://bucket/test", *s3)
        with mounted(source) as mount:
            test_df_counts_bytes_in_use(mount, 1 << 50)
        curvefs("fs", "update", "test", "--capacity", "1G")
        with mounted(source) as first, mounted(source, "--attr-cache", "60s") as second:
            test_df_counts_bytes_in_use(first, 1 << 30)
            check_dirty_data(f"{first}/a")
            check_dirty_data(f"{second}/b")
        with mounted(source) as first, mounted(source) as second:
            test_stat_extends_open_file_for_mapping(first, second)
            test_locks_exclude_when_released_by_close(first, second)
            test_try_lock_succeeds_right_after_close(first)
            test_closed_file_causes_no_deadlock_error(first)
    return 0


if __name__ == "__main__":
    sys.exit(main())
