"""The disk cache of a standalone mount: write-back, warm-up, a full cache disk, and encryption."""
import os

import pytest

from harness import disks
from harness.filesystem import Standalone
from harness.messages import mentions
from harness.sandbox import ANY_FAILURE
from harness.util import DEADLINE, KIB, MIB, disk_usage, has_data, read_log, wait_until, write_synced


@pytest.fixture
def fs(standalone):
    standalone.mount_options = ["--inline-max", 0]
    return standalone


@pytest.fixture
def cache(box):
    return box.mkdir("cache")


def write_files(mount, count, size, prefix="f"):
    """Writes and syncs files of random data. Returns the data by name."""
    files = {f"{prefix}{i}": os.urandom(size) for i in range(count)}
    for name, data in files.items():
        write_synced(mount / name, data)
    return files


def assert_has_files(mount, files):
    assert [name for name, data in files.items() if not has_data(mount / name, data)] == []


def blocked_uploads(fs):
    return disks.read_only(fs.box, fs.dir / "objects")


def test_pending_uploads_survive_a_crash(fs, cache):
    mount = fs.mount("--cache-dir", cache, "--writeback")
    files = write_files(mount, 40, 100 * KIB)
    with blocked_uploads(fs):
        files |= write_files(mount, 1, 9 * MIB, "late")
        assert mount.counter("cache_waiting_objects") > 0
        mount.kill()
    assert (fs.dir / "writeback").is_file()
    fs.assert_mount_fails(says=f"cache-dir {cache}")
    fs.fsck()
    with disks.moved_away(cache):
        fs.assert_mount_fails("--cache-dir", cache, says="mount the cache disk")
    with fs.mount("--cache-dir", cache, "--writeback") as mount:
        assert_has_files(mount, files)
    assert not (fs.dir / "writeback").exists()
    fs.fsck()


@pytest.mark.long
def test_umount_waits_for_uploads_and_shows_progress(box, fs, cache):
    mount = fs.mount("--cache-dir", cache, "--writeback")
    with blocked_uploads(fs):
        files = write_files(mount, 1, 5 * MIB)
        umount = box.spawn(box.program("curvefs"), "umount", mount, log="umount")
        wait_until(lambda: mentions(read_log(box / "umount.log"), r"uploads.*[1-9]\d* objects?, [\d.]+ ?[KM]i?B"),
                   "umount reports the pending uploads")
        assert umount.poll() is None
    assert umount.wait(DEADLINE) == 0
    assert not (fs.dir / "writeback").exists()
    assert_has_files(fs.mount(), files)


def test_umount_no_wait_leaves_uploads_to_the_next_mount(fs, cache):
    mount = fs.mount("--cache-dir", cache, "--writeback")
    with blocked_uploads(fs):
        files = write_files(mount, 1, 5 * MIB)
        mount.umount("--no-wait")
        assert (fs.dir / "writeback").is_file()
    with fs.mount("--cache-dir", cache) as mount:
        wait_until(lambda: mount.counter("cache_waiting_objects") == 0, "the uploads finish")
        assert_has_files(mount, files)
    with fs.mount() as mount:
        assert_has_files(mount, files)
    fs.fsck()


def test_warmup_fills_checks_and_evicts(box, fs, cache):
    with fs.mount() as mount:
        files = write_files(mount, 40, 100 * KIB) | write_files(mount, 1, 9 * MIB, "large")
    mount = fs.mount("--cache-dir", cache)
    assert box.json("warmup", "--check", mount)["cached_objects"] == 0
    box.curvefs("warmup", "--threads", 4, mount, says=f"^{len(files)} files")
    report = box.json("warmup", "--check", mount)
    assert report["cached_objects"] == report["objects"] > 0

    paths = "".join(f"{mount}/f{i}\n" for i in range(5))
    box.curvefs("warmup", "--evict", "-", input=paths, says="evicted")
    assert box.json("warmup", "--check", "-", input=paths)["cached_objects"] == 0
    assert_has_files(mount, files)
    assert mount.counter("cache_hits") > 0
    box.curvefs("warmup", mount / "missing", code=ANY_FAILURE, says="[Nn]o such file")


def test_warmup_reports_a_cache_that_is_too_small(box, fs, cache):
    mount = fs.mount("--cache-dir", cache, "--cache-size", "16M")
    write_synced(mount / "large", os.urandom(40 * MIB))
    box.curvefs("warmup", "--threads", 1, mount / "large", code=ANY_FAILURE, says="too small")


def test_warmup_requires_a_disk_cache(box, mount):
    box.curvefs("warmup", mount, code=ANY_FAILURE, says="no disk cache")


def test_writeback_requires_a_disk_cache(fs):
    fs.assert_mount_fails("--writeback", says="needs a disk")


def test_two_file_systems_share_a_cache_directory(box, fs, cache):
    fs.mount("--cache-dir", cache)
    Standalone(box, "fs2").mount("--cache-dir", cache).umount()


def test_mount_warns_if_the_cache_disk_has_too_little_free_space(box, fs):
    disk = disks.tmpfs_disk(box, 32, "small")
    box.run("fallocate", "-l", "30M", disk / "filler")
    with fs.mount("--cache-dir", disk, "--free-space-ratio", 0.1, "--log-file", box / "full.log") as mount:
        assert_has_files(mount, write_files(mount, 2, 200 * KIB))
    assert "less free space than --free-space-ratio" in (box / "full.log").read_text()


@pytest.mark.long
def test_full_cache_disk_loses_nothing(box, fs):
    disk = disks.ext4_disk(box, "24M")
    with fs.mount("--cache-dir", disk, "--writeback", "--free-space-ratio", 0, "--cache-size", "1G") as mount:
        files = write_files(mount, 60, 1000 * KIB)
        assert_has_files(mount, files)
        assert mount.counter("cache_disks_out") == 0, "the full disk was treated as a broken one"
    box.run("umount", disk)
    with fs.mount() as mount:
        assert_has_files(mount, files)
    fs.fsck()


PASSPHRASE = "correct horse battery staple"
SECRET = b"a secret that repeats itself\n" * 100_000


@pytest.fixture
def key_option(box, fs, cache):
    """Creates `fs` with compression and encryption and a file /text. Returns the option that unlocks it."""
    option = ["--encrypt-passphrase-file", box.write("passphrase", PASSPHRASE + "\n")]
    with fs.mount("--cache-dir", cache, "--writeback", "--compress", "zstd", *option) as mount:
        (mount / "text").write_bytes(SECRET)
    return option


@pytest.mark.sanitized
def test_objects_and_cache_are_compressed_and_encrypted(box, fs, cache, key_option):
    assert disk_usage(fs.dir / "objects") < 500 * KIB
    box.run("grep", "-rl", "a secret", fs.dir / "objects", cache, code=1)
    (info,) = box.json("info", fs.dir)
    assert (info["compress"], info["encrypted"]) == ("zstd", True)
    box.curvefs("info", fs.dir, says=["zstd", "encrypt"])


@pytest.mark.long
def test_encrypted_mount_requires_the_passphrase(box, fs, key_option):
    fs.assert_mount_fails(says="is encrypted")
    fs.assert_mount_fails("--encrypt-passphrase-file", box.write("wrong", "wrong\n"), says="passphrase is wrong")
    assert has_data(fs.mount(env={"CURVEFS_PASSPHRASE": PASSPHRASE}) / "text", SECRET)


@pytest.mark.long
def test_only_deep_fsck_requires_the_passphrase(box, fs, key_option):
    box.curvefs("fsck", fs.dir)
    box.curvefs("fsck", "--deep", fs.dir, code=ANY_FAILURE, says="key")
    fs.fsck(*key_option)


@pytest.mark.long
def test_dump_and_load_preserve_encryption(box, fs, key_option):
    copy = Standalone(box, "copy")
    box.curvefs("dump", fs.dir, box / "dump")
    box.curvefs("load", box / "dump", copy.dir)
    box.run("cp", "-a", f"{fs.dir}/objects/.", copy.dir / "objects")
    assert has_data(copy.mount(*key_option) / "text", SECRET)
