"""Crashes, full disks and damaged journals of a standalone file system.

After a crash, the file system must pass fsck without a repair and must have everything that was synced.
"""
import errno
import os
import shutil

import pytest

from harness import disks
from harness.crash_writer import CrashWriter, sleep_until_crash
from harness.filesystem import Standalone
from harness.sandbox import ANY_FAILURE
from harness.util import (KIB, MIB, files_below, fsync, full, has_data, raises_errno, retry, sample_tree,
                          write_synced)


@pytest.fixture(params=["memory", full("rocksdb")])
def create_fs(request, box):
    """Returns a function that returns a new file system with the engine under test."""
    def create(name="fs"):
        fs = Standalone(box, name)
        fs.mount_options, fs.foreground = ["--meta-engine", request.param], True
        return fs
    return create


@pytest.fixture
def writer(box):
    return CrashWriter(box)


def crash_and_recover(fs, mount, workload, writer):
    """Kills the mount under the workload process. Returns a new mount after checking it."""
    mount.kill(workload)
    fs.fsck()
    mount = fs.mount()
    writer.verify(mount)
    return mount


def crash_repeatedly(box, create_fs, rounds, seconds, threads, options=()):
    """Kills a mount `rounds` times, each time after at most `seconds` of writes."""
    # Each check reads everything that was written before, so a long run starts over every ten rounds.
    for first in range(0, rounds, 10):
        fs, writer = create_fs(), CrashWriter(box)
        fs.mount_options += options
        mount = fs.mount()
        for round_number in range(first, min(first + 10, rounds)):
            workload = writer.start(mount, threads=threads, seed=round_number + 1)
            sleep_until_crash(seconds)
            mount = crash_and_recover(fs, mount, workload, writer)
        mount.umount()
        fs.fsck()
        shutil.rmtree(fs.dir)


def test_synced_data_survives_crashes(box, create_fs, scale):
    crash_repeatedly(box, create_fs, scale(3, 50), scale(0.8, 2.6), threads=4)


@pytest.mark.long
def test_crash_while_unpacking_and_removing(box, create_fs, writer, scale):
    box.run("tar", "-C", sample_tree("medium"), "-cf", box / "tree.tar", ".")
    fs = create_fs()
    mount = fs.mount()
    for _ in range(scale(3, 50)):
        workload = box.spawn("sh", "-c", f"while mkdir x && tar -C x -xf {box / 'tree.tar'} && rm -rf x; do :; done",
                             cwd=mount)
        sleep_until_crash(scale(0.6, 1.6))
        mount = crash_and_recover(fs, mount, workload, writer)
        box.run("rm", "-rf", mount / "x")
    mount.umount()
    fs.fsck()


@pytest.mark.long
def test_crash_during_frequent_checkpoints(box, create_fs, scale):
    crash_repeatedly(box, create_fs, scale(2, 50), scale(1.5, 3.1), threads=6, options=["--checkpoint-journal", "1MiB"])


@pytest.mark.long
def test_full_disk_reports_enospc_and_recovers(box, create_fs, writer):
    disk = disks.ext4_disk(box, "400M")
    fs = create_fs("disk/fs")
    mount = fs.mount()

    def write_and_verify(seed):
        # A fast machine can fill the disk within this second.
        code = writer.start(mount, threads=2, seed=seed, seconds=1).wait()
        assert code == 0 or os.strerror(errno.ENOSPC) in writer.output()
        writer.verify(mount)

    write_and_verify(seed=7)

    # Fill the disk with one large file. A write or the final fsync reports the error.
    box.run("dd", "if=/dev/zero", f"of={mount}/filler", "bs=1M", "count=500", "conv=fsync", code=1,
            says="No space left")
    writer.verify(mount)

    # Fill it again with small synced files.
    os.truncate(mount / "filler", 10 * MIB)
    small, block, synced = mount / "small", os.urandom(700 * KIB), 0
    retry(lambda: (small.mkdir(exist_ok=True), write_synced(small / "probe", bytes(KIB))),
          "truncation frees space for a small file")

    def data_of(number):
        return b"%8d" % number + block

    with raises_errno(errno.ENOSPC):
        while synced < 600:
            write_synced(small / str(synced), data_of(synced))
            synced += 1
    assert all(has_data(small / str(i), data_of(i)) for i in range(synced))
    assert mount.process.poll() is None

    mount.kill()
    mount = fs.mount()
    writer.verify(mount)
    assert all(has_data(small / str(i), data_of(i)) for i in range(synced))

    box.run("rm", "-rf", mount / "filler", small)
    retry(lambda: write_synced(mount / "after", bytes(20 * MIB)), "deletion frees space")
    write_and_verify(seed=8)
    mount.umount()
    fs.fsck()
    box.run("umount", disk)


def test_read_only_disk(box, create_fs):
    disk = disks.ext4_disk(box, "128M")
    fs = create_fs("disk/fs")
    with fs.mount() as mount:
        (mount / "file").write_text("data")
    box.run("mount", "-o", "remount,ro", disk)
    assert fs.assert_mount_fails().output
    with fs.mount("--read-only") as mount:
        assert (mount / "file").read_text() == "data"
        with raises_errno(errno.EROFS):
            (mount / "new").touch()

    box.run("mount", "-o", "remount,rw", disk)
    mount = fs.mount()
    # The kernel refuses this remount if the mount's process has a file open for writing.
    if box.run("mount", "-o", "remount,ro", disk, code=None).code == 0:
        with pytest.raises(OSError):
            write_synced(mount / "x", bytes(4 * KIB))
        assert (mount / "file").read_text() == "data"
        mount.kill()
    else:
        mount.umount()
    box.run("umount", disk)


def used_length(segment):
    """Returns the length of the records in a journal segment, which is preallocated with zeros."""
    return len(segment.read_bytes().rstrip(b"\0"))


def overwrite(path, offset, data):
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def test_damage_inside_the_journal_requires_repair(box, create_fs):
    fs = create_fs()
    mount = fs.mount()
    for i in range(200):
        (mount / f"f{i}").write_text(f"{i}\n")
        if i % 20 == 19:
            fsync(mount / f"f{i}")
    mount.kill()
    segment = max(files_below(fs.dir / "meta/journal"), key=used_length)
    assert used_length(segment) > 2000
    overwrite(segment, used_length(segment) // 2, os.urandom(16))

    fs.assert_mount_fails(says=[segment.name, r"\d{3,}"])  # the message names the file and the offset
    box.curvefs("fsck", fs.dir, code=ANY_FAILURE)
    box.curvefs("fsck", "--repair", fs.dir, code=(0, 1))
    with fs.mount() as mount:
        names = set(os.listdir(mount))
        assert 0 < len(names) < 200
        assert names == {f"f{i}" for i in range(len(names))}
    fs.fsck()


def test_torn_journal_tail_needs_no_repair(create_fs):
    fs = create_fs()
    mount = fs.mount()
    for i in range(50):
        (mount / f"f{i}").write_text(f"{i}\n")
    fsync(mount / "f49")
    mount.kill()
    segment = max(files_below(fs.dir / "meta/journal"), key=used_length)
    assert used_length(segment) >= 100
    overwrite(segment, used_length(segment) - 10, bytes(10))
    fs.mount().umount()
    fs.fsck()


def test_checker_detects_a_lost_file(create_fs, writer):
    mount = create_fs().mount()
    writer.run(mount, threads=2, seed=1, seconds=1)
    writer.verify(mount)
    writer.assert_detects_lost_file(mount)
