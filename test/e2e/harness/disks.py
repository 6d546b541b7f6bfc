"""Small, read-only and failing disks. The sandbox unmounts them."""
import contextlib
import fcntl
import os
import struct

import pytest

from harness import system
from harness.util import opened, require_programs, require_root


def mount_image(box, image, name):
    path = box.mkdir(name)
    result = box.run("mount", "-o", "loop", image, path, code=None)
    if result.code != 0:
        pytest.skip(f"cannot mount a loop device: {result.output.strip()}")
    return path


def ext4_disk(box, size, name="disk"):
    """Mounts a new ext4 file system from the image NAME.img, and returns the mount point."""
    require_root()
    require_programs("mkfs.ext4")
    image = box / f"{name}.img"
    box.run("truncate", "-s", size, image)
    box.run("mkfs.ext4", "-q", "-F", "-m", 0, image)
    return mount_image(box, image, name)


def tmpfs_disk(box, size_mib, name):
    require_root()
    path = box.mkdir(name)
    box.run("mount", "-t", "tmpfs", "-o", f"size={size_mib}m,mode=700", "none", path)
    return path


def bind_read_only(box, source, target):
    box.run("mount", "--bind", source, target)
    box.run("mount", "-o", "remount,bind,ro", target)


@contextlib.contextmanager
def read_only(box, directory):
    """Makes writes below `directory` fail for the duration of the block."""
    bind_read_only(box, directory, directory)
    try:
        yield
    finally:
        system.detach(directory)


@contextlib.contextmanager
def moved_away(path):
    """Makes `path` disappear for the duration of the block, in which it is at `path`.moved.

    A dangling link takes its place, because a mount or a server that opens a data store creates missing directories.
    """
    moved = path.with_name(path.name + ".moved")
    moved.symlink_to("missing")
    system.exchange(path, moved)
    try:
        yield
    finally:
        system.exchange(path, moved)
        moved.unlink()


@contextlib.contextmanager
def immutable(box, path):
    """Makes the file undeletable for the duration of the block."""
    require_programs("chattr")
    if box.run("chattr", "+i", path, code=None).code != 0:
        pytest.skip("the temporary directory does not support immutable files")
    try:
        yield
    finally:
        box.run("chattr", "-i", path)


def cut_power(disk):
    """Shuts the ext4 file system down without flushing anything. It must then be mounted again."""
    shutdown, without_log_flush = 0x8004587D, 2  # EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH
    with opened(disk, os.O_RDONLY) as fd:
        fcntl.ioctl(fd, shutdown, struct.pack("I", without_log_flush))
