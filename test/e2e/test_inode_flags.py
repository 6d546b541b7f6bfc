"""`chattr +i`, `chattr +a` and birth times, standalone and in a cluster."""
import errno
import fcntl
import mmap
import os
import struct
import time

import pytest

from harness import system
from harness.filesystem import Standalone, acquire_delegation
from harness.util import (OPERATION_FAILED, long, opened, partition_of, raises_errno, require_programs, wait_until,
                          write_synced)


@pytest.fixture(params=["standalone", long("cluster")])
def pair(request, box):
    """Two views of one file system. In a cluster they are different mounts."""
    require_programs("chattr", "lsattr")
    if request.param == "standalone":
        return [request.getfixturevalue("standalone").mount("--trash", "1d")] * 2
    fs = request.getfixturevalue("cluster").create_fs(box, "--partitions", 3, "--trash", "1d")
    return fs.mount(), fs.mount()


def flags_of(box, path):
    return box.run("lsattr", "-d", path).stdout.split()[0].replace("-", "")


def make_immutable(path):
    """Starts no process, which would flush the descriptors of the test when it closes its copies."""
    set_flags, immutable = 0x40086602, 0x10  # FS_IOC_SETFLAGS, FS_IMMUTABLE_FL
    with opened(path, os.O_RDONLY) as fd:
        fcntl.ioctl(fd, set_flags, struct.pack("l", immutable))


def birth_of(box, path):
    return float(box.run("stat", "-c", "%.9W", path).stdout)


def assert_refused(*actions):
    for number, action in enumerate(actions):
        with pytest.raises(OSError) as raised:
            action()
            pytest.fail(f"action {number} succeeded")
        assert raised.value.errno == errno.EPERM, f"action {number}"


@pytest.mark.parametrize("flag", "ia")
def test_flag_protects_a_file(box, pair, flag):
    a, b = pair
    file, other = b / "file", b / "other"
    file.write_bytes(b"data")
    other.touch()
    os.setxattr(file, "user.a", b"1")
    box.run("chattr", f"+{flag}", a / "file")
    assert flags_of(box, file) == flag
    assert_refused(lambda: os.open(file, os.O_WRONLY), lambda: os.open(file, os.O_WRONLY | os.O_APPEND | os.O_TRUNC),
                   lambda: os.truncate(file, 0), lambda: file.chmod(0o600), lambda: os.chown(file, 1, 1),
                   lambda: os.utime(file, (1, 1)), lambda: os.setxattr(file, "user.b", b"1"),
                   lambda: os.removexattr(file, "user.a"), lambda: os.link(file, b / "link"), file.unlink,
                   lambda: file.rename(b / "new"), lambda: other.rename(file))
    if flag == "i":
        assert_refused(lambda: os.open(file, os.O_WRONLY | os.O_APPEND), lambda: os.utime(file))
    else:
        os.utime(file)
        with open(file, "ab"):
            for option in "-a", "-m":
                box.run("touch", option, file, code=1, says="not permitted")
    assert file.read_bytes() == b"data"
    box.run("chattr", f"-{flag}", a / "file")
    assert flags_of(box, file) == ""
    file.unlink()


def test_flags_protect_directories_across_partitions(box, pair):
    a, b = pair
    frozen, log, plain = (b / name for name in ("frozen", "log", "plain"))
    for directory in (frozen, log, plain):
        directory.mkdir()
        (directory / "file").touch()
    assert a is b or len({partition_of(d) for d in (frozen, log, plain)}) == 3
    box.run("chattr", "+i", a.path, a / "frozen")
    box.run("chattr", "+a", a / "log")
    assert_refused((frozen / "new").touch, (frozen / "new").mkdir, (b / "new").mkdir,
                   lambda: (frozen / "new").symlink_to("file"), lambda: os.link(plain / "file", frozen / "new"),
                   lambda: (plain / "file").rename(frozen / "new"),
                   (frozen / "file").unlink, lambda: (frozen / "file").rename(plain / "new"),
                   (log / "file").unlink, lambda: (log / "file").rename(log / "new"),
                   lambda: (plain / "file").rename(log / "file"))
    if system.kernel_version() >= (6, 1):
        assert_refused(lambda: os.open(frozen, os.O_TMPFILE | os.O_RDWR))
    (frozen / "file").write_bytes(b"the flag does not cover the entries")
    (log / "new").touch()
    os.link(plain / "file", log / "link")
    (plain / "file").rename(log / "moved")


def test_append_only_file_grows_only_at_its_end(box, pair):
    a, b = pair
    with opened(b / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND) as earlier:
        os.write(earlier, b"1")
        box.run("chattr", "+a", a / "log")
        os.write(earlier, b"2")
    with opened(b / "log", os.O_RDWR | os.O_APPEND) as fd:
        os.write(fd, b"3")
        fcntl.fcntl(fd, fcntl.F_SETFL, 0)
        assert_refused(lambda: os.pwrite(fd, b"x", 0), lambda: os.ftruncate(fd, 0))
    assert (a / "log").read_bytes() == b"123"
    mapping = None
    with raises_errno(errno.EPERM, errno.ENODEV), opened(b / "log", os.O_RDWR | os.O_APPEND) as fd:
        with mmap.mmap(fd, 3) as mapping:
            mapping[0:1] = b"x"
            mapping.flush()
    wait_until(lambda: (b / "log").read_bytes() == b"123", "the refused page is dropped")
    if a is b and mapping is not None:  # The kernel does not tell a standalone mount that msync has reported the loss.
        a.umount(code=OPERATION_FAILED, says="/log")


def test_open_descriptor_cannot_change_an_immutable_file(box, pair):
    a, b = pair
    with opened(b / "file", os.O_WRONLY | os.O_CREAT) as fd:
        os.write(fd, b"before")
        if a is not b:
            os.fsync(fd)
        make_immutable(a / "file")
        assert_refused(lambda: os.write(fd, b"after"), lambda: os.ftruncate(fd, 0),
                       lambda: os.posix_fallocate(fd, 0, 100))
    assert (a / "file").read_bytes() == (b / "file").read_bytes() == b"before"


def test_data_that_another_mount_has_not_stored_is_refused(box, cluster_fs):
    a, b = cluster_fs.mount(), cluster_fs.mount("--commit-interval", "60s", "--sync-metadata")
    write_synced(b / "file", b"before")
    fd = os.open(b / "file", os.O_WRONLY)
    os.write(fd, b"after!")
    make_immutable(a / "file")
    with raises_errno(errno.EIO):
        os.close(fd)
    assert (a / "file").read_bytes() == (b / "file").read_bytes() == b"before"


def test_flags_apply_under_a_delegation(box, cluster_fs):
    a, b = cluster_fs.mount(), cluster_fs.mount()
    (a / "dir").mkdir()
    for name, mount in (("local", a), ("remote", b)):
        acquire_delegation(a / "dir")
        (a / "dir" / name).write_bytes(b"deferred")
        box.run("chattr", "+i", mount / "dir" / name)
        assert_refused((a / "dir" / name).unlink, (b / "dir" / name).unlink)
        assert (b / "dir" / name).read_bytes() == b"deferred"


def test_only_root_sets_supported_flags(box, mount):
    (mount / "file").touch()
    os.chown(mount / "file", 1000, 1000)
    box.run(*system.as_user(1000), "chattr", "+i", mount / "file", code=1, says="not permitted")
    box.run("chattr", "+d", mount / "file", code=1, says="not supported")
    assert flags_of(box, mount / "file") == ""


def test_birth_time_is_fixed_and_clones_start_afresh(box, pair):
    a, b = pair
    began = time.time()
    (a / "dir").mkdir()
    write_synced(a / "dir/file", b"data")
    born = birth_of(box, a / "dir/file")
    if born == 0:
        pytest.skip("the kernel does not support FUSE_STATX")
    assert began - 1 < birth_of(box, b / "dir") <= born < time.time() + 1
    write_synced(a / "dir/file", b"other data")
    os.utime(a / "dir/file", (1, 1))
    box.run("chattr", "+i", a / "dir/file", a / "dir")
    box.curvefs("snapshot", "create", a, "s")
    box.curvefs("clone", a / "dir", a / "copy")
    for path in ("dir/file", ".snapshots/s/dir/file"):
        assert (birth_of(box, b / path), flags_of(box, b / path)) == (born, "i")
    assert birth_of(box, b / "copy/file") > born
    assert flags_of(box, b / "copy") == flags_of(box, b / "copy/file") == ""


def test_dump_preserves_flags_and_birth_time(box, standalone):
    with standalone.mount() as mount:
        (mount / "file").touch()
        box.run("chattr", "+a", mount / "file")
        born = birth_of(box, mount / "file")
    standalone.fsck()
    copy = Standalone(box, "copy")
    box.curvefs("dump", standalone.dir, box / "dump")
    box.curvefs("load", box / "dump", copy.dir)
    with copy.mount() as mount:
        assert (birth_of(box, mount / "file"), flags_of(box, mount / "file")) == (born, "a")
