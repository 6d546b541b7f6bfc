"""The file handles of name_to_handle_at(2), with which an NFS server names files."""
import contextlib
import ctypes
import errno
import os
import struct

import pytest

from harness.util import GUEST, opened, raises_errno, wait_until, write_synced

_libc = ctypes.CDLL(None, use_errno=True)
_AT_FDCWD, _MAX_HANDLE_BYTES = -100, 128


def handle_of(path):
    handle = ctypes.create_string_buffer(struct.pack("Ii", _MAX_HANDLE_BYTES, 0), 8 + _MAX_HANDLE_BYTES)
    assert _libc.name_to_handle_at(_AT_FDCWD, os.fsencode(path), handle, ctypes.byref(ctypes.c_int()), 0) == 0
    return handle.raw


@contextlib.contextmanager
def opened_by_handle(mount, handle):
    with opened(mount, os.O_RDONLY) as root:
        fd = _libc.open_by_handle_at(root, handle, os.O_RDONLY)
    if fd < 0:
        raise OSError(ctypes.get_errno(), "open_by_handle_at failed")
    try:
        yield fd
    finally:
        os.close(fd)


def path_of(fd):
    return os.readlink(f"/proc/self/fd/{fd}")


@pytest.fixture(params=["standalone", "cluster"])
def fs(request, box, standalone, cluster):
    return standalone if request.param == "standalone" else cluster.create_fs(box, "--partitions", 3)


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--subdir", "/top"]], ids=["root", "subdirectory"])
def test_handles_survive_a_remount(fs, options):
    with fs.mount() as mount:
        (mount / "top").mkdir()
    with fs.mount(*options) as mount:
        (mount / "a/b").mkdir(parents=True)
        (mount / "c").mkdir()
        for name in "file", "removed":
            (mount / "a/b" / name).write_text(name)
        directory, file, removed = (handle_of(mount / "a/b" / name) for name in ("", "file", "removed"))
        (mount / "a/b/removed").unlink()
        (mount / "a/b").rename(mount / "c/moved")
    with fs.mount(*options) as mount:
        with opened_by_handle(mount, file) as fd:
            assert os.read(fd, 10) == b"file"
        with opened_by_handle(mount, directory) as fd:
            assert os.listdir(fd) == ["file"] and path_of(fd) == str(mount / "c/moved")
        with raises_errno(errno.ESTALE), opened_by_handle(mount, removed):
            pass


def test_handle_of_a_directory_outside_the_mount_is_stale(box, fs):
    with fs.mount() as mount:
        (mount / "top").mkdir(0o700)
        (mount / "outside").mkdir()
        handle = handle_of(mount / "outside")
    with fs.mount("--subdir", "/top") as mount:
        with raises_errno(errno.ESTALE), opened_by_handle(mount, handle):
            pass
        # The kernel must not have applied the mode of the file system's root to the mounted directory.
        assert not box.call_as_user(GUEST, os.access, mount, os.R_OK)


def test_token_for_a_subdirectory_confines_handles(cluster_fs):
    with cluster_fs.mount() as mount:
        (mount / "top").mkdir()
        (mount / "outside").write_text("secret")
        handle = handle_of(mount / "outside")
    _, token = cluster_fs.create_token("top", "--subdir", "/top")
    with raises_errno(errno.ESTALE, errno.EACCES), opened_by_handle(cluster_fs.mount("--token-file", token), handle):
        pass


@pytest.mark.long
def test_handle_in_a_snapshot_lasts_only_as_long_as_the_mount(box, fs):
    """Each mount numbers the inodes of snapshots in the order of their use."""
    with fs.mount() as mount:
        for name in "monday", "tuesday":
            write_synced(mount / "file", name.encode())
            box.curvefs("snapshot", "create", mount, name)
    with fs.mount() as mount:
        handle = handle_of(mount / ".snapshots/monday/file")
        mount.crash()
        assert (mount / ".snapshots/monday/file").read_text() == "monday"
        with opened_by_handle(mount, handle) as fd:
            assert os.read(fd, 10) == b"monday"
    with fs.mount() as mount:
        assert (mount / ".snapshots/tuesday/file").read_text() == "tuesday"
        with raises_errno(errno.ESTALE), opened_by_handle(mount, handle):
            pass


def test_handle_follows_a_directory_that_another_mount_moves(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    here, there = fs.mount(), fs.mount()
    (here / "a/b/c").mkdir(parents=True)
    (here / "d").mkdir()
    handle = handle_of(here / "a/b")
    (there / "a/b").rename(there / "d/moved")
    (there / "a").rmdir()
    with opened_by_handle(here, handle) as fd:
        assert os.listdir(fd) == ["c"]


@pytest.mark.long
def test_handle_is_stale_after_another_mount_deletes_the_file(cluster_fs):
    here, there = cluster_fs.mount(), cluster_fs.mount()
    (there / "file").touch()
    (there / "dir").mkdir()

    for name, remove in ("file", os.unlink), ("dir", os.rmdir):
        with opened(here / name, os.O_PATH) as fd:  # The kernel must keep the inode cached.
            handle = handle_of(here / name)
            remove(there / name)
            wait_until(lambda fd=fd: not os.path.exists(fd), "the inode is purged")
            with raises_errno(errno.ESTALE), opened_by_handle(here, handle):
                pass
    with raises_errno(errno.ENOENT):
        (here / "file").stat()
