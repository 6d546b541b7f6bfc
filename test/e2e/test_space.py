"""Space management on a standalone mount: the control file, compaction, usage, quotas and gc."""
import errno
import json
import os
import random
import shutil
import stat
import time

import pytest

from harness import system
from harness.messages import expect_message
from harness.util import (GUEST, KIB, MIB, OPERATION_FAILED, USAGE_ERROR, directory_usage, files_below, has_data,
                          mode_of, opened, raises_errno, sample_tree, total_space, write_in_synced_pieces, write_synced)


@pytest.fixture(autouse=True)
def fsck_afterward(box, standalone):
    yield
    if not box.failed:
        box.unmount_all()
        standalone.fsck()


def assert_usage_matches_tree(directory):
    entries = [path.lstat() for path in directory.rglob("*")]
    files = {entry.st_ino: entry for entry in entries if not stat.S_ISDIR(entry.st_mode)}
    assert directory_usage(directory, "rfiles") == len(files)
    assert directory_usage(directory, "rsubdirs") == sum(stat.S_ISDIR(entry.st_mode) for entry in entries)
    assert directory_usage(directory, "rbytes") == sum(entry.st_size for entry in files.values()
                                                       if stat.S_ISREG(entry.st_mode))


def test_control_file_is_hidden_and_private(box, mount):
    control = mount / ".curvefs.control"
    assert (mode_of(control), control.stat().st_uid) == (0o600, 0)
    assert not [name for name in os.listdir(mount) if "control" in name]
    with pytest.raises(OSError):
        os.open(control, os.O_WRONLY)
    box.run(*system.as_user(GUEST), "sh", "-c", f"exec 3<>{control}", code=2)


def test_control_file_rejects_invalid_requests(mount):
    def call(request):
        with open(mount / ".curvefs.control", "r+b", buffering=0) as control:
            control.write(request)
            return b"".join(iter(lambda: control.read(1000), b"")).decode()

    assert "error" in json.loads(call(b"nonsense\n").splitlines()[-1])
    expect_message(call(b'{"command":"bake"}\n'), "does not support the command 'bake'")


def test_compact_rejects_missing_file(box, mount):
    box.curvefs("compact", mount / "nowhere", code=OPERATION_FAILED, says="nowhere")


def test_compact_merges_random_writes(box, standalone, mount):
    rng, path = random.Random(1), mount / "dir/random"
    path.parent.mkdir()
    write_synced(path, os.urandom(8 * MIB))
    with opened(path) as fd:
        for _ in range(40):
            for _ in range(40):
                os.pwrite(fd, os.urandom(5000), rng.randrange(8 * MIB))
            os.fsync(fd)
    data = path.read_bytes()
    (report,) = box.json("compact", path.parent)
    assert report["files"] == 1
    assert report["requests_after"] <= 3
    box.curvefs("compact", path, says="read requests")
    with opened(path) as fd:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    assert has_data(path, data)
    mount.umount()
    assert standalone.count_garbage() == 0
    assert has_data(standalone.mount() / "dir/random", data)


def test_directory_usage_matches_the_tree(box, standalone, mount):
    (mount / "dir").mkdir()
    box.run("cp", "-a", sample_tree("medium"), mount / "dir/tree")
    assert_usage_matches_tree(mount.path)
    (mount / "dir/tree/zeros").write_bytes(bytes(3_000_000))
    os.link(mount / "dir/tree/zeros", mount / "link")
    assert_usage_matches_tree(mount.path)
    assert_usage_matches_tree(mount / "dir/tree")
    (mount / "dir/tree/zeros").unlink()
    (mount / "dir/tree").rename(mount / "moved")
    os.truncate(mount / "link", 1000)
    for directory in (mount.path, mount / "dir", mount / "moved"):
        assert_usage_matches_tree(directory)
    box.curvefs("info", mount / "moved", says="subtree")
    assert box.json("info", mount / "moved")[0]["rfiles"] == directory_usage(mount / "moved", "rfiles")
    box.curvefs("quota", "check", mount, says="counters are correct")
    mount.umount()
    assert_usage_matches_tree(standalone.mount().path)
    box.curvefs("quota", "check", mount)


@pytest.fixture
def quota_dir(box, mount):
    """A directory limited to 10 MiB and 5 inodes. Its subdirectory `inner` has used up its own 1 MiB."""
    directory = mount / "q"
    (directory / "inner").mkdir(parents=True)
    box.curvefs("quota", "set", directory, "--bytes", "10M", "--inodes", 5)
    box.curvefs("quota", "set", directory / "inner", "--bytes", "1M")
    write_synced(directory / "inner/a", bytes(MIB))
    yield directory
    if not box.failed:
        assert_usage_matches_tree(directory)
        report = box.json("quota", "check", mount)
        assert (report["exit_code"], report["wrong"]) == (0, 0)


def test_quota_set_rejects_invalid_arguments(box, mount):
    (mount / "dir").mkdir()
    (mount / "file").touch()
    box.curvefs("quota", "set", mount / "dir", code=USAGE_ERROR, says="--bytes")
    box.curvefs("quota", "set", mount / "file", "--bytes", "1M", code=OPERATION_FAILED, says="only directories")


def test_inner_quota_limits_writes_and_truncation(box, quota_dir):
    path = quota_dir / "inner/b"
    with raises_errno(errno.EDQUOT):
        write_synced(path, bytes(64 * KIB))
    box.run("dd", "if=/dev/zero", f"of={path}", "bs=64K", "count=1", "oflag=direct", code=1, says="quota exceeded")
    with raises_errno(errno.EDQUOT):
        os.truncate(path, 1)
    path.unlink()


def test_quota_stops_an_endless_buffered_writer(box, quota_dir):
    box.run("dd", "if=/dev/zero", f"of={quota_dir}/endless", "bs=1M", code=1, says="quota exceeded")
    (quota_dir / "endless").unlink()


def test_outer_quota_includes_subdirectories(box, quota_dir):
    write_synced(quota_dir / "b", bytes(9 * MIB))
    with raises_errno(errno.EDQUOT):
        write_in_synced_pieces(quota_dir / "b", bytes(11 * MIB), MIB)
    os.truncate(quota_dir / "b", 8 * MIB)
    (box / "source").write_bytes(bytes(3 * MIB))
    box.run("cp", box / "source", quota_dir / "c", code=1, says="error")
    (quota_dir / "c").unlink()


def test_quota_limits_rename_until_it_is_removed(box, mount, quota_dir):
    (mount / "file").write_bytes(bytes(1000))
    with raises_errno(errno.EDQUOT):
        (mount / "file").rename(quota_dir / "inner/file")
    assert box.json("quota", "remove", quota_dir / "inner")["bytes"] == 0
    (mount / "file").rename(quota_dir / "inner/file")


def test_inode_quota_survives_remount(box, standalone, mount, quota_dir):
    for name in "bcd":
        (quota_dir / name).touch()
    with raises_errno(errno.EDQUOT):
        (quota_dir / "e").touch()
    assert box.json("quota", "get", quota_dir)["used_inodes"] == 5
    box.curvefs("quota", "list", mount, says="/q/inner")
    (mount / "outside").write_bytes(bytes(1000))
    (mount / "outside").rename(quota_dir / "d")  # replacing a file needs no additional inode
    mount.umount()
    standalone.mount()
    with raises_errno(errno.EDQUOT):
        (quota_dir / "e").touch()


def test_bind_mount_reports_the_quota_as_its_size(box, quota_dir):
    box.run("mount", "--bind", quota_dir, box.mkdir("bind"))
    assert total_space(box / "bind") == 10 * MIB
    box.curvefs("quota", "get", box / "bind", says="10 ?MiB")
    box.run("umount", box / "bind")


def test_quota_of_the_root_is_the_capacity(box, standalone, mount):
    (mount / "small").write_bytes(bytes(MIB))
    box.curvefs("quota", "set", mount, "--bytes", "20M")
    assert total_space(mount) == 20 * MIB
    box.run("dd", "if=/dev/zero", f"of={mount}/large", "bs=1M", "count=21", "oflag=dsync", code=1, says="No space")
    (mount / "large").unlink()
    mount.umount()
    with standalone.mount():
        box.run("truncate", "-s", "20M", mount / "large", code=1, says="No space")
        assert_usage_matches_tree(mount.path)
        box.curvefs("quota", "check", mount)
        box.curvefs("quota", "set", mount, "--bytes", 0)
        os.truncate(mount / "large", 20 * MIB)
    standalone.assert_mount_fails("--capacity", "5G", says="quota set")


def test_limits_given_at_creation_are_enforced(box, standalone):
    limits = ("--capacity", "5M", "--inodes", 3)
    with standalone.mount(*limits) as mount:
        for name in "abc":
            (mount / name).touch()
        with raises_errno(errno.ENOSPC):
            os.truncate(mount / "a", 6 * MIB)
        with raises_errno(errno.ENOSPC):
            (mount / "d").touch()
    mount = standalone.mount(*limits)
    box.curvefs("quota", "set", mount, "--inodes", 100)
    (mount / "d").touch()


def test_gc_deletes_only_old_unreferenced_objects(box, standalone):
    data = os.urandom(MIB)
    with standalone.mount() as mount:
        (mount / "file").write_bytes(data)
    box.curvefs("gc", standalone.dir, says="^0 unreferenced objects")
    sample = files_below(standalone.dir / "objects")[0]
    old, young = (box.mkdir("fs/objects/f4240") / f"409600000{i}_0_0_1_77" for i in (1, 2))
    shutil.copy(sample, old)
    shutil.copy(sample, young)
    os.utime(old, (time.time() - 7200,) * 2)

    box.curvefs("gc", standalone.dir, says=["^1 unreferenced object", "^skipped 1 "])
    report = box.json("gc", standalone.dir)
    assert (report["found"], report["kept_young"]) == (1, 1)
    assert old.exists()
    box.curvefs("gc", "--delete", standalone.dir, says="; deleted$")
    assert not old.exists() and young.exists()
    box.curvefs("gc", "--delete", "--older-than", "0s", standalone.dir)
    assert not young.exists()
    assert has_data(standalone.mount() / "file", data)
