"""Checks the section "Kernel features that do not span mounts" of docs/semantics.md."""
import ctypes
import errno
import fcntl
import os
from pathlib import Path

import pytest

from harness import system
from harness.util import opened, raises_errno

IN_MODIFY, IN_ATTRIB, IN_MOVE, IN_CREATE, IN_DELETE = 0x2, 0x4, 0xC0, 0x100, 0x200


def test_inotify_reports_only_local_changes(views):
    here, there = views[:2]
    libc = ctypes.CDLL(None)
    with open(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "rb", buffering=0) as events:
        mask = IN_MODIFY | IN_ATTRIB | IN_MOVE | IN_CREATE | IN_DELETE
        assert libc.inotify_add_watch(events.fileno(), bytes(here), mask) >= 0
        for text in "created", "modified":
            (there / "remote").write_text(text)
            assert (here / "remote").read_text() == text
        (there / "remote").rename(there / "renamed")
        assert (here / "renamed").exists()
        (there / "renamed").unlink()
        assert os.listdir(here) == [] and events.read(4096) is None
        (here / "local").touch()
        assert b"local" in events.read(4096)


def test_getcwd_is_stale_until_the_new_path_is_used(box, views):
    here, there = views[:2]
    (here / "old").mkdir()
    (here / "parent").mkdir()

    def check():
        os.chdir(here / "old")
        (there / "old").rename(there / "parent/new")
        assert os.readlink("/proc/self/cwd") in (f"{here}/old", f"{here}/old (deleted)")
        assert not (here / "old").exists()
        with raises_errno(errno.ENOENT):
            os.getcwd()
        Path("file").write_text("relative")
        assert (there / "parent/new/file").read_text() == "relative"
        assert os.path.samefile("..", here)
        os.stat(here / "parent/new")
        assert Path.cwd() == here / "parent/new" and os.path.samefile("..", here / "parent")

    box.fork(check).join()


@pytest.mark.parametrize("lock", [fcntl.flock, fcntl.lockf])
def test_locks_are_listed_by_curvefs_but_not_by_the_kernel(box, views, lock):
    with opened(views[0] / "file") as fd:
        lock(fd, fcntl.LOCK_EX)
        status = os.fstat(fd)
        device = f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}"
        assert f" {device}:{status.st_ino} " not in Path("/proc/locks").read_text()
        assert [row["pid"] for row in box.json("locks", views[1] / "file")["holders"]] == [os.getpid()]


def test_remote_rename_detaches_a_submount(box, views):
    here, there = views[:2]
    (here / "first/point").mkdir(parents=True)
    box.run("mount", "--bind", box.write("file", "data").parent, here / "first/point")
    (here / "first").rename(here / "second")
    (there / "second").chmod(0o700)
    (there / "second/sibling").mkdir()
    assert system.mounts_at(here / "second/point")
    with open(here / "second/point/file") as file:
        (there / "second").rename(there / "third")
        assert not (here / "second").exists()
        assert os.listdir(here / "third/point") == [] and file.read() == "data"


def test_bind_mount_of_a_directory_survives_a_remote_rename(box, views):
    here, there = views[:2]
    (here / "old").mkdir()
    box.run("mount", "--bind", here / "old", box.mkdir("volume"))
    (there / "old").rename(there / "new")
    assert not (here / "old").exists()
    (box / "volume/file").write_text("data")
    box.run("umount", box / "volume")
    assert (there / "new/file").read_text() == "data"
