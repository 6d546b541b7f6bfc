"""Standalone file systems on a block volume: image files, loop devices and NBD."""
import errno
import hashlib
import mmap
import os
import random
import shutil

import pytest

from harness import disks, system
from harness.crash_writer import CrashWriter, sleep_until_crash
from harness.filesystem import Standalone
from harness.util import (GIB, KIB, MIB, OPERATION_FAILED, full, has_data, opened, raises_errno, retry, total_space,
                          wait_until, write_in_synced_pieces, write_synced)
from harness.volumes import NbdServer, allocated_bytes, image_file, loop_device
from harness.workloads import fill_until_full, fill_with_mixed_files, used_space


def fs_on(box, url, name="fs"):
    fs = Standalone(box, name)
    fs.mount_options, fs.foreground = ["--data", url], True
    return fs


def digest_of(path):
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha1").digest()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["loop", full("nbd"), full("image")])
def test_posix_conformance(box, kind):
    image = image_file(box, 4 * GIB)
    url = NbdServer(box, image).url if kind == "nbd" else f"volume:{loop_device(box, image) if kind == 'loop' else image}"
    fs = fs_on(box, url)
    with fs.mount() as mount:
        (mount / "work").mkdir()
        box.run(box.program("test/posix/posix_conformance"), mount / "work", timeout=None)
    fs.fsck()


def test_info_shows_where_the_data_is_and_holes_read_as_zeros(box):
    image = box / "volume.img"
    image.write_bytes(b"old data" * (8 * MIB))
    fs, data = fs_on(box, "volume:volume.img"), os.urandom(6 * MIB)
    with fs.mount() as mount:
        with opened(mount / "file") as fd:
            os.pwrite(fd, data, MIB)
            os.posix_fallocate(fd, 0, 9 * MIB)
            os.fsync(fd)
        records = box.json("info", mount / "file")[0]["records"]
        box.curvefs("info", mount / "file", says=["VOLUME OFFSET", str(records[0]["volume_offset"])])
    with opened(image) as fd:
        assert b"".join(os.pread(fd, r["len"], r["volume_offset"]) for r in records) == data
    fs.mount_options = []  # the file system remembers its volume
    assert has_data(fs.mount() / "file", bytes(MIB) + data + bytes(2 * MIB))


@pytest.mark.long
def test_unsuitable_devices_are_refused_and_left_unchanged(box):
    small, ext4, taken = (image_file(box, size * MIB, name) for size, name in [(8, "small"), (64, "ext4"), (64, "taken")])
    box.run("mkfs.ext4", "-q", "-F", ext4)
    fs_on(box, f"volume:{taken}", "other").mount().umount()
    for image, message in [(small, "too small"), (ext4, "type ext4"), (taken, "another CurveFS")]:
        before = digest_of(image)
        for url in (f"volume:{image}", NbdServer(box, image).url):
            fs_on(box, url).assert_mount_fails("--data", url, says=message, code=(16, 32))
        assert digest_of(image) == before
    fs_on(box, "").assert_mount_fails("--data", f"volume:{box.path}", says="neither a block device", code=(16, 32))
    fs_on(box, "").assert_mount_fails("--data", "nbd://127.0.0.1:1/x", says="failed to connect")

    other = Standalone(box, "other")
    other.assert_mount_fails("--data", f"volume:{ext4}", says="no CurveFS superblock")
    other.assert_mount_fails("--cache-dir", box / "cache", "--writeback", says="not available", code=(16, 32))
    os.truncate(taken, 32 * MIB)
    other.assert_mount_fails(says="too small", code=(16, 32))


@pytest.mark.long
def test_full_volume_reports_enospc_and_space_comes_back(box):
    image = image_file(box, 256 * MIB)
    fs = fs_on(box, f"volume:{loop_device(box, image)}")
    mount = fs.mount()
    assert total_space(mount) == 256 * MIB and used_space(mount) == MIB
    box.run("dd", "if=/dev/urandom", f"of={mount}/filler", "bs=1M", "conv=fsync", code=1, says="No space left")
    assert used_space(mount) > 240 * MIB and allocated_bytes(image) > 240 * MIB
    with raises_errno(errno.ENOSPC):
        write_synced(mount / "more", bytes(20 * MIB))
    (mount / "more").unlink()
    os.truncate(mount / "filler", 100 * MIB)
    wait_until(lambda: allocated_bytes(image) < 110 * MIB, "the truncated space is discarded")
    (mount / "filler").unlink()
    retry(lambda: write_synced(mount / "again", bytes(230 * MIB)), "the deleted space is reused")
    (mount / "again").unlink()
    mount.umount()
    assert allocated_bytes(image) < MIB
    assert fs.fsck()["findings"] == []


@pytest.mark.parametrize("how", ["write", "mmap"])
def test_fsync_reports_enospc_although_another_descriptor_was_closed_first(box, how):
    mount, data = fs_on(box, f"volume:{image_file(box, 64 * MIB)}").mount(), os.urandom(8 * MIB)
    write_synced(mount / "filler", os.urandom(58 * MIB))
    with opened(mount / "file", os.O_CREAT | (os.O_RDWR if how == "mmap" else os.O_WRONLY)) as fd:
        if how == "write":
            os.write(fd, data)
            box.run("true")  # closes the inherited descriptor
        else:
            os.ftruncate(fd, len(data))
            with mmap.mmap(fd, len(data)) as mapping:  # uses a duplicate of the descriptor
                mapping[:] = data
        with raises_errno(errno.ENOSPC):
            os.fsync(fd)
    # The kernel does not tell the mount that fsync has reported the loss. Any O_RDWR handle could have a mapping.
    mount.umount(code=OPERATION_FAILED if how == "mmap" else 0)


@pytest.mark.long
@pytest.mark.parametrize("size", [64 * MIB, full(512 * MIB)])
def test_full_volume_frees_underused_packs(box, size):
    mount = fs_on(box, f"volume:{image_file(box, size)}").mount()
    for i in range(fill_until_full(mount, os.urandom(100_000))):
        if i % 10:
            (mount / str(i)).unlink()
    wait_until(lambda: used_space(mount) < size // 3, "the packs are rewritten", 90)


@pytest.mark.long
def test_refilling_twenty_times_loses_no_capacity(box, scale):
    size = scale(128, 1024) * MIB
    fs = fs_on(box, f"volume:{image_file(box, size)}")
    mount, files, rng = fs.mount(), {}, random.Random(1)
    for _ in range(21):
        fill_with_mixed_files(mount, files, int(0.95 * size), rng)
        for name in rng.sample(sorted(files), len(files) * 2 // 3):
            assert has_data(mount / name, files.pop(name)())
            (mount / name).unlink()
    assert all(has_data(mount / name, data()) for name, data in files.items())
    box.run("rm", *(mount / name for name in files))
    wait_until(lambda: used_space(mount) == MIB, "all space is free")
    write_synced(mount / "whole", bytes(int(0.95 * size)))
    mount.umount()
    fs.fsck()


def test_codecs_clones_compaction_quotas_and_trash(box):
    image = image_file(box, 256 * MIB)
    fs, data = fs_on(box, f"volume:{image}"), b"confidential " * MIB
    fs.env["CURVEFS_PASSPHRASE"] = "secret"
    with fs.mount("--compress", "zstd", "--trash", "1d", "--cache-dir", box / "cache") as mount:
        write_synced(mount / "original", data)
        assert used_space(mount) < 2 * MIB
        with opened(mount / "original") as source, opened(mount / "clone") as target:
            assert system.copy_file_range(source, target, len(data)) == len(data)
        (mount / "original").unlink()
        box.curvefs("trash", "empty", mount)
        write_in_synced_pieces(mount / "pieces", data[:MIB], 16 * KIB)
        box.curvefs("compact", mount / "pieces")
        assert len(box.json("info", mount / "pieces")[0]["records"]) == 1
        (mount / "limited").mkdir()
        box.curvefs("quota", "set", mount / "limited", "--bytes", "1MiB")
        with raises_errno(errno.EDQUOT):
            write_in_synced_pieces(mount / "limited/file", data, MIB)
    assert b"confidential" not in image.read_bytes()
    with fs.mount() as mount:
        assert has_data(mount / "clone", data) and has_data(mount / "pieces", data[:MIB])
    fs.fsck()


def test_mount_grows_to_enlarged_device(box):
    image = image_file(box, 64 * MIB)
    fs = fs_on(box, f"volume:{image}")
    fs.mount().umount()
    os.truncate(image, 200 * MIB)
    with fs.mount() as mount:
        assert total_space(mount) == 200 * MIB
        write_synced(mount / "file", bytes(150 * MIB))
    fs.fsck()


def test_restored_metadata_cannot_write_until_takeover(box):
    fs, data = fs_on(box, f"volume:{image_file(box, 64 * MIB)}"), os.urandom(MIB)
    with fs.mount() as mount:
        write_synced(mount / "file", data)
    box.curvefs("dump", fs.dir, box / "dump")
    restored = Standalone(box, "restored")
    box.curvefs("load", box / "dump", restored.dir)
    with restored.mount() as mount, raises_errno(errno.EROFS):
        write_synced(mount / "new", data)
    assert box.json("takeover", restored.dir)["writable"]
    with restored.mount() as mount:
        write_synced(mount / "new", data)
        assert has_data(mount / "file", data)
    restored.fsck()


def test_damaged_block_is_reported(box):
    image = image_file(box, 64 * MIB)
    fs = fs_on(box, f"volume:{image}")
    with fs.mount() as mount:
        write_synced(mount / "file", os.urandom(MIB))
        offset = box.json("info", mount / "file")[0]["records"][0]["volume_offset"]
    with opened(image) as fd:
        os.pwrite(fd, bytes(16), offset + 5000)
    with fs.mount() as mount, raises_errno(errno.EIO):
        (mount / "file").read_bytes()
    box.curvefs("fsck", "--deep", fs.dir, code=4, says="/file.*wrong checksum")


@pytest.mark.long
def test_io_errors_are_retried_and_then_reported(box):
    trigger = box / "fail-all"
    flaky = NbdServer(box, image_file(box, 256 * MIB), ["error"], ["error=EIO", "error-rate=20%"])
    fs, data = fs_on(box, flaky.url), os.urandom(30 * MIB)
    with fs.mount() as mount:
        write_synced(mount / "file", data)
    with fs.mount() as mount:
        assert has_data(mount / "file", data)
    flaky.kill()

    failing = NbdServer(box, flaky.image, ["error"], ["error=EIO", "error-rate=100%", f"error-file={trigger}"])
    fs.mount_options = ["--data", failing.url]
    with fs.mount() as mount, opened(mount / "new") as fd:
        trigger.touch()
        with raises_errno(errno.EIO), opened(mount / "file", os.O_RDONLY | os.O_DIRECT) as old:
            os.read(old, 4096)
        os.write(fd, data[:MIB])
        with raises_errno(errno.EIO):
            os.fsync(fd)
        trigger.unlink()
        retry(lambda: os.fsync(fd), "the data is stored")
        assert mount.counter("volume_retries") > 0
    with fs.mount() as mount:
        assert has_data(mount / "new", data[:MIB])
    fs.fsck()


@pytest.mark.long
def test_lost_connection_loses_nothing(box, scale):
    """The cache filter holds unflushed writes in the server's memory, so killing the server loses them."""
    server = NbdServer(box, image_file(box, 8 * GIB), ["cache", "delay"], ["cache=writeback", "delay-write=2ms"])
    fs, writer = fs_on(box, server.url), CrashWriter(box)
    with fs.mount() as mount:
        workload = writer.start(mount, threads=4, seed=1)
        for _ in range(scale(3, 20)):
            writer.wait_for_progress()
            server.kill()
            server.start()
        writer.wait_for_progress()
        workload.kill()
        workload.wait()
    with fs.mount() as mount:
        writer.verify(mount)
    fs.fsck()


@pytest.mark.long
def test_synced_data_survives_power_cuts(box, scale):
    """A power cut kills the mount and the NBD server, and drops what the metadata disk has not flushed."""
    server = NbdServer(box, image_file(box, 8 * GIB), ["cache"], ["cache=writeback"])
    disk = disks.ext4_disk(box, "1G")
    fs, writer = fs_on(box, server.url, "disk/fs"), CrashWriter(box)
    mount = fs.mount()
    for seed in range(scale(3, 20)):
        workload = writer.start(mount, threads=4, seed=seed + 1)
        writer.wait_for_progress()
        sleep_until_crash(1.5)
        position = writer.position()
        disks.cut_power(disk)
        server.kill()
        mount.kill(workload)
        writer.withdraw_promises(position)
        box.run("umount", disk)
        disks.mount_image(box, box / "disk.img", "disk")
        server.start()
        fs.fsck()
        mount = fs.mount()
        writer.verify(mount)
    for entry in mount.path.iterdir():
        shutil.rmtree(entry)
    wait_until(lambda: used_space(mount) == MIB, "all space is free")
    mount.umount()
    assert fs.fsck()["findings"] == []
