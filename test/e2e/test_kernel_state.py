"""State that the kernel holds for a mount: lock owners, dirty pages, and the values that tools derive from them."""
import contextlib
import fcntl
import mmap
import os
import struct
import subprocess
import tarfile

import pytest

from harness import system
from harness.filesystem import Standalone
from harness.s3 import start_test_server
from harness.sandbox import join_all
from harness.util import GIB, GUEST, MIB, opened, wait_until, write_synced

PAGE = 4096
DATA = os.urandom(49 * PAGE)
DATA_OFFSET = 4 * MIB
FILE_SIZE = 8 * MIB
UNLIMITED = 1 << 50  # the size that statfs reports for a file system without a capacity


@pytest.fixture(scope="module")
def shared_s3(module_box):
    return start_test_server(module_box)


@pytest.fixture(scope="module")
def shared_fs(cluster, module_box, shared_s3):
    return cluster.create_fs(module_box, "--partitions", 2, "--capacity", "1G", *shared_s3.options,
                             data="s3://bucket/shared")


@pytest.fixture
def cluster_mount(box, cluster, shared_fs):
    """Returns a function that mounts the shared file system and returns the test's directory in it."""
    def mount(*options):
        directory = cluster.fs(box, shared_fs.name).mount(*options) / box.path.name
        directory.mkdir(exist_ok=True)
        return directory
    return mount


def mount_standalone(box, server, *options):
    return Standalone(box).mount("--data", f"s3://bucket/{box.path.name}", *server.options, *options)


@pytest.fixture(params=["standalone", "cluster"])
def directory(request, box, shared_s3):
    if request.param == "cluster":
        return request.getfixturevalue("cluster_mount")()
    return mount_standalone(box, shared_s3).path


def write_lock(start=0, length=0):
    return struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, start, length, 0)


LOCKS = {
    "flock": lambda fd, wait: fcntl.flock(fd, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB)),
    "ofd": lambda fd, wait: fcntl.fcntl(fd, fcntl.F_OFD_SETLKW if wait else fcntl.F_OFD_SETLK, write_lock()),
    "posix": lambda fd, wait: fcntl.fcntl(fd, fcntl.F_SETLKW if wait else fcntl.F_SETLK, write_lock()),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", LOCKS)
def test_locks_exclude_when_released_by_close(box, cluster_mount, kind, scale):
    first, second, rounds = cluster_mount(), cluster_mount(), scale(25, 100)

    def increment(directory):
        for _ in range(rounds):
            with opened(directory / "f") as fd:
                LOCKS[kind](fd, wait=True)
                os.pwrite(fd, b"%08d" % (int(os.pread(fd, 8, 0)) + 1), 0)

    (first / "f").write_bytes(b"%08d" % 0)
    join_all([box.fork(increment, directory) for directory in [first] * 4 + [second]])
    assert int((second / "f").read_bytes()) == 5 * rounds


@pytest.mark.parametrize("kind", LOCKS)
def test_try_lock_succeeds_right_after_close(cluster_mount, kind):
    path = cluster_mount() / "f"
    with opened(path) as other:
        for _ in range(30):
            with opened(path) as fd:
                LOCKS[kind](fd, wait=False)
            conflict = fcntl.fcntl(other, fcntl.F_OFD_GETLK, write_lock())
            assert struct.unpack_from("h", conflict)[0] == fcntl.F_UNLCK
            for _ in range(2):
                with opened(path) as fd:
                    LOCKS[kind](fd, wait=False)


def test_closed_file_causes_no_deadlock_error(box, cluster_mount):
    path = cluster_mount() / "f"

    def lock_in_order(*sequences):
        for _ in range(40):
            for offsets in sequences:
                with opened(path) as fd:
                    for offset in offsets:
                        fcntl.fcntl(fd, fcntl.F_OFD_SETLKW, write_lock(offset, 1))

    join_all([box.fork(lock_in_order, *sequences) for sequences in [([0, 2],), ([2], [0])] * 2])


def test_stat_extends_an_open_file_for_mapping(box, cluster_mount):
    first, second = cluster_mount(), cluster_mount()

    def read_last_byte(fd):  # in a child, because a failure is a SIGBUS
        with mmap.mmap(fd, 0) as mapping:
            return mapping[FILE_SIZE - 1]

    with opened(first / "f") as fd:
        os.truncate(second / "f", FILE_SIZE)
        assert box.fork(read_last_byte, fd).join() == 0


# Each of these functions creates a sparse file in a different way and returns a descriptor.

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
    wait_until(lambda: os.stat(path).st_blocks == 0, "the closed and empty file has no blocks")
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


# Each of these functions writes DATA in a different way and keeps it dirty for the duration of the block.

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


@pytest.mark.long
def test_attributes_cover_dirty_data(directory):
    for prepare in size_by_ftruncate, size_by_fallocate, size_before_open, size_then_punch, size_then_empty:
        for write in write_buffered, write_mapped, write_direct:
            if (prepare, write) == (size_then_empty, write_mapped):
                continue  # an empty file cannot be mapped
            for stat_first in False, True:
                path = directory / f"{prepare.__name__}-{write.__name__}-{stat_first}"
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


def test_copy_includes_dirty_data(directory):
    for write in write_buffered, write_mapped:
        path = directory / write.__name__
        with opened(path) as source, opened(f"{path}.copy") as copy:
            os.ftruncate(source, FILE_SIZE)
            with write(path, source):
                assert system.copy_file_range(source, copy, len(DATA), DATA_OFFSET, 0) == len(DATA), path
            assert os.pread(copy, FILE_SIZE, 0) == DATA, path


def test_blocks_follow_fsync_of_an_open_file(directory):
    with opened(directory / "f") as fd:
        for count in range(1, 4):
            os.write(fd, DATA)
            os.fsync(fd)
            assert os.fstat(fd).st_blocks * 512 >= count * len(DATA)


def test_sparse_archive_of_an_open_file_is_exact(box, directory):
    expected = bytearray(FILE_SIZE)
    with opened(directory / "image") as fd:
        os.ftruncate(fd, FILE_SIZE)
        for offset in 100, DATA_OFFSET + 7:
            os.pwrite(fd, DATA[:70001], offset)
            expected[offset:offset + 70001] = DATA[:70001]
        box.run("tar", "--sparse", "-C", directory, "-cf", box / "image.tar", "image")
    assert (box / "image.tar").stat().st_size < MIB
    with tarfile.open(box / "image.tar") as archive:
        is_exact = archive.extractfile("image").read() == expected
    assert is_exact


def test_acl_applies_to_an_empty_open_file(box, directory):
    owner_only = struct.pack("I" + "HHi" * 3, 2, 0x01, 6, -1, 0x04, 0, -1, 0x20, 0, -1)
    path = directory / "private"
    with opened(path) as fd:
        os.ftruncate(fd, FILE_SIZE)
        os.setxattr(fd, "system.posix_acl_access", owner_only)
        assert box.call_as_user(GUEST, lambda: (os.access(path, os.F_OK), os.access(path, os.R_OK))) == (True, False)


def assert_df_counts_bytes_in_use(mount, total_bytes):
    def used():
        stats = os.statvfs(mount)
        assert stats.f_blocks * stats.f_frsize == total_bytes
        return (stats.f_blocks - stats.f_bfree) * stats.f_frsize

    def wait_for_usage(size):
        wait_until(lambda: abs(used() - size) <= 2 * PAGE, lambda: f"{size} bytes are used instead of {used()}")

    wait_for_usage(0)
    paths = [mount / name / "file" for name in "ab"]  # in different partitions, if there are several
    for path in paths:
        path.parent.mkdir(exist_ok=True)
        write_synced(path, os.urandom(MIB))
    assert used() >= 2 * MIB
    wait_for_usage(2 * MIB)
    for path in paths:
        path.unlink()
    wait_for_usage(0)


@pytest.mark.parametrize("options, total_bytes", [([], UNLIMITED), (["--capacity", "1G"], GIB)],
                         ids=["unlimited", "limited"])
def test_df_counts_bytes_in_use_standalone(box, shared_s3, options, total_bytes):
    assert_df_counts_bytes_in_use(mount_standalone(box, shared_s3, *options), total_bytes)


@pytest.mark.long
def test_df_counts_bytes_in_use_in_a_cluster(box, cluster, shared_s3):
    fs = cluster.create_fs(box, "--partitions", 2, *shared_s3.options, data="s3://bucket/df")
    with fs.mount() as mount:
        assert_df_counts_bytes_in_use(mount, UNLIMITED)
    fs.update("--capacity", "1G")
    mount, _ = fs.mount(), fs.mount()
    assert_df_counts_bytes_in_use(mount, GIB)
