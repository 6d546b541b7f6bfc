"""Cluster file systems on a block volume, with several mounts and partitions."""
import errno
import os
import random
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import system
from harness.cluster import METASERVERS
from harness.crash_writer import CrashWriter
from harness.sandbox import ANY_FAILURE
from harness.util import (GIB, MIB, full, has_data, opened, partition_of, raises_errno, require_programs, retry,
                          total_space, wait_until, write_synced)
from harness.volumes import NbdServer, allocated_bytes, image_file, loop_device
from harness.workloads import fill_until_full, fill_with_mixed_files, used_space

RECLAIM_DEADLINE = 180  # seconds; a dead mount's session times out, and then its space is in quarantine


def reserved_bytes(fs):
    """Returns the space that is neither free nor in a file, after checking the allocator."""
    notes = [f["what"] for f in fs.json("fsck", fs.url)["findings"] if f["kind"] == "reserved-space"]
    return int(re.match(r"\d+", notes[0])[0]) if notes else 0


def directories_in_all_partitions(mount):
    paths = [mount / f"dir{i}" for i in range(3)]
    for path in paths:
        path.mkdir()
    assert len({partition_of(path) for path in paths}) == 3
    return paths


@pytest.mark.long
@pytest.mark.parametrize("kind", ["loop", "nbd"])
def test_two_mounts_verify_each_others_writes(box, cluster, kind, scale):
    require_programs("fio")
    image = image_file(box, 2 * GIB)
    url = NbdServer(box, image).url if kind == "nbd" else f"volume:{loop_device(box, image)}"
    fs = cluster.create_fs(box, "--partitions", 3, data=url)
    assert fs.info()["data"] == url and fs.info()["volume"]["size"] == 2 * GIB
    mounts = [fs.mount(), fs.mount()]
    names = [path.name for path in directories_in_all_partitions(mounts[0])]

    def fio(shift, *options):
        jobs = [word for i, name in enumerate(names)
                for word in (f"--name={name}", f"--directory={mounts[(i + shift) % 2] / name}",
                             f"--rw={['write', 'randwrite'][i % 2]}", f"--bs={[1024, 16, 4][i]}k")]
        box.run("fio", f"--size={scale(24, 256)}m", "--verify=crc32c", "--verify_fatal=1", "--end_fsync=1",
                "--eta=never", *options, *jobs)

    fio(0)
    fio(1, "--verify_only")
    for mount in mounts:
        mount.umount()
    fs.fsck()


@pytest.mark.full
def test_posix_conformance(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3, data=f"volume:{image_file(box, 4 * GIB)}")
    box.run(box.program("test/posix/posix_conformance"), "--here", fs.mount("-o", "suid,dev"), timeout=None)


@pytest.mark.long
def test_reservations_are_recalled_before_enospc(box, cluster):
    image = image_file(box, 256 * MIB)
    fs = cluster.create_fs(box, "--partitions", 3, data=f"volume:{image}")
    a, b = fs.mount(), fs.mount()
    directories = directories_in_all_partitions(a)
    for directory in directories:
        write_synced(directory / "small", bytes(MIB))
    assert reserved_bytes(fs) > 16 * MIB
    write_synced(b / "dir1/large", bytes(240 * MIB))
    with raises_errno(errno.ENOSPC):
        write_synced(a / "dir2/more", bytes(20 * MIB))
    box.run("rm", a / "dir2/more", a / "dir1/large")
    write_synced(b / "dir2/again", bytes(240 * MIB))  # Waits for the deleted space.
    box.run("rm", "-r", *directories)
    a.umount(), b.umount()
    wait_until(lambda: allocated_bytes(image) < MIB, "the maintenance service discards the space")
    wait_until(lambda: reserved_bytes(fs) == 0, "all space is free")


@pytest.mark.sanitized
def test_files_that_were_closed_survive_a_full_volume(box, cluster):
    """Two mounts compete for the last space, and their delegations defer the data of closed files."""
    fs = cluster.create_fs(box, "--partitions", 3, data=f"volume:{image_file(box, 128 * MIB)}")
    mounts, data = [fs.mount(), fs.mount()], os.urandom(1_000_000)
    for mount, name in zip(mounts, "ab"):
        (mount / name).mkdir()
    with ThreadPoolExecutor() as pool:
        closed = list(pool.map(lambda mount, name: fill_until_full(mount / name, data), mounts, "ab"))
    assert sum(closed) > 120
    for mount, name, count in zip(reversed(mounts), "ab", closed):
        assert all(has_data(mount / name / str(i), data) for i in range(count))
    for mount in mounts:
        mount.umount()
    fs.fsck()


@pytest.mark.long
def test_full_volume_frees_underused_packs(box, cluster):
    fs = cluster.create_fs(box, data=f"volume:{image_file(box, 128 * MIB)}")
    mount = fs.mount()
    for i in range(fill_until_full(mount, os.urandom(100_000))):
        if i % 10:
            (mount / str(i)).unlink()
    wait_until(lambda: used_space(mount) < 40 * MIB, "the packs are rewritten", 90)


@pytest.mark.long
@pytest.mark.parametrize("rounds", [2, full(20)])
def test_refilling_loses_no_capacity(box, cluster, rounds):
    fs = cluster.create_fs(box, "--partitions", 3, data=f"volume:{image_file(box, 256 * MIB)}")
    mounts, files, rng = [fs.mount(), fs.mount()], {}, random.Random(1)
    names = [path.name for path in directories_in_all_partitions(mounts[0])]
    for i in range(rounds + 1):
        fill_with_mixed_files(mounts[i % 2], files, int(0.95 * 256 * MIB), rng, prefix=f"{names[i % 3]}/")
        for name in rng.sample(sorted(files), len(files) * 2 // 3):
            assert has_data(mounts[(i + 1) % 2] / name, files.pop(name)())
            (mounts[i % 2] / name).unlink()
    fs.fsck()


@pytest.mark.long
def test_grow_and_delete(box, cluster):
    image = image_file(box, 64 * MIB)
    device = loop_device(box, image)
    fs = cluster.create_fs(box, data=f"volume:{device}")
    fs.curvefs("fs", "create", "intruder", "--data", f"volume:{device}", code=ANY_FAILURE, says="another CurveFS")
    with fs.mount() as mount:
        os.truncate(image, 256 * MIB)
        box.run("losetup", "--set-capacity", device)
        fs.update("--grow", says="volume size +256")
        wait_until(lambda: total_space(mount) == 256 * MIB, "df shows the new size")
        write_synced(mount / "file", bytes(200 * MIB))
    with fs.mount("--data", f"volume:{image}", "--read-only") as mount:
        assert has_data(mount / "file", bytes(200 * MIB))
    assert fs.json("fsck", "--repair", fs.url)["errors"] == 0
    fs.curvefs("fs", "delete", fs.name, "--yes", "--data")
    assert allocated_bytes(image) < MIB
    cluster.create_fs(box, data=f"volume:{device}")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_frozen_and_killed_mounts_neither_damage_nor_leak_space(box, private_cluster):
    """One mount is frozen, and one killed, while they write. Their space goes to another file."""
    fs = private_cluster.create_fs(box, "--partitions", 3, data=NbdServer(box, image_file(box, 256 * MIB)).url)
    frozen, killed, survivor = fs.mount(), fs.mount(), fs.mount()
    directories_in_all_partitions(survivor)

    def overwrite(path):
        with opened(path) as fd:
            while True:
                os.pwrite(fd, bytes(8 * MIB), 0)
                os.fsync(fd)

    writers = [box.fork(overwrite, frozen / "dir1/file"), box.fork(overwrite, killed / "dir2/file")]
    wait_until(lambda: min(mount.counter("data_flushes") for mount in (frozen, killed)) > 4, "both mounts write")
    data = os.urandom(228 * MIB)
    with system.frozen(frozen.pid):
        killed.kill_processes()
        killed.detach()
        private_cluster.kill(fs.leader_process(fs.copysets()[0]))
        retry(lambda: write_synced(survivor / "dir0/victim", data), "their space is reused", RECLAIM_DEADLINE)
        wait_until(lambda: reserved_bytes(fs) == 0, "their space is reclaimed", RECLAIM_DEADLINE)
    flushes = frozen.counter("data_flushes")
    wait_until(lambda: not writers[0].running() or frozen.counter("data_flushes") > flushes + 4, "the mount resumes")
    writers[0].kill()
    frozen.umount(code=(0, 8))
    survivor.umount()
    assert has_data(fs.mount() / "dir0/victim", data)
    fs.fsck()


@pytest.mark.long
def test_metaserver_failures_lose_nothing(box, private_cluster, scale):
    fs = private_cluster.create_fs(box, "--partitions", 3, data=f"volume:{image_file(box, 8 * GIB)}")
    mount, writer = fs.mount(), CrashWriter(box)
    workload = writer.start(mount, threads=3, seed=1)
    for i in range(scale(2, 15)):
        writer.wait_for_progress()
        private_cluster.kill(METASERVERS[i % 3])
        writer.wait_for_progress()
        private_cluster.start(METASERVERS[i % 3])
    workload.kill()
    workload.wait()
    mount.umount()
    writer.verify(fs.mount())
    fs.fsck()
    assert used_space(fs.mount()) > MIB
