"""A standalone file system whose data is in S3: crashes, outages, faulty requests and configuration."""
import errno
import os
import random
import re
import shutil
import statistics
import time

import pytest

from harness import disks
from harness.crash_writer import CrashWriter, sleep_until_crash
from harness.filesystem import Standalone
from harness.messages import expect_message
from harness.s3 import UNREACHABLE_ENDPOINT, WITHOUT_KEYS, FaultProxy
from harness.system import frozen
from harness.third_party_s3 import EMULATORS
from harness.util import (MIB, fsync, full, has_data, opened, raises_errno, retry, wait_until,
                          write_in_synced_pieces, write_synced)


class S3FileSystem(Standalone):
    def __init__(self, box, server):
        super().__init__(box)
        self.server, self.data = server, f"{server.scheme}://bucket/fs/{box.path.name}"
        self.foreground = True

    def create(self, *options):
        """Creates and mounts the file system. Later mounts need no S3 options."""
        return self.mount("--data", self.data, *self.server.options, *options)

    def store_frozen(self):
        return frozen(self.server.pid)

    def assert_no_garbage(self):
        self.assert_no_leaks()
        assert self.count_garbage() == 0

    def write_unreferenced_objects(self, template):
        """Writes objects through a temporary copy of the directory `template`, and discards the copy."""
        copy = Standalone(self.box, "copy")
        copy.env = self.env
        self.box.run("cp", "-a", template, copy.dir)
        # Without a directory id, the copy counts as the store's owner, which saves two takeovers.
        settings, copied_settings = self.dir / "curvefs.toml", copy.dir / "curvefs.toml"
        copied_settings.write_text(re.sub(r"(?m)^directory_id.*\n", "", settings.read_text()))
        with copy.mount("--inline-max", 0) as mount:
            for i in range(30):
                (mount / f"stray{i}").write_bytes(os.urandom(200_000))
        generation = re.compile(r"(?m)^store_generation.*")
        settings.write_text(generation.sub(generation.search(copied_settings.read_text())[0], settings.read_text()))
        shutil.rmtree(copy.dir)

    def start_gc(self):
        return self.box.spawn(self.box.program("curvefs"), "gc", self.dir, "--older-than", "0s", "--delete",
                              env=self.env, log="gc")


@pytest.fixture
def fs(box, any_s3):
    return S3FileSystem(box, any_s3)


@pytest.fixture
def writer(box):
    return CrashWriter(box)


def test_location_is_remembered_but_the_secret_key_is_not(box, fs):
    data = os.urandom(9_000_001)
    with fs.create() as mount:
        (mount / "large").write_bytes(data)
    fs.fsck()
    with fs.mount() as mount:
        assert has_data(mount / "large", data)
        (mount / "large").unlink()
    fs.assert_no_leaks()
    assert fs.server.endpoint in (fs.dir / "curvefs.toml").read_text()
    box.run("grep", "-rlF", fs.server.secret_key, fs.dir, code=1)


def test_fsync_uploads_small_files_when_staging_is_off(box, fs):
    mount = fs.create("--stage-max", 0, "--inline-max", 0)
    write_synced(mount / "file", b"x\n")
    assert [record["kind"] for record in box.json("info", mount / "file")[0]["records"]] == ["object"]


@pytest.mark.long
def test_small_files_that_are_renamed_or_copied_share_objects(box, fs):
    data = os.urandom(20_000)
    (box / "source").write_bytes(data)
    with fs.create() as mount:
        began = time.monotonic()
        box.shell(f"for i in $(seq 100); do cp {box / 'source'} new; cp new copy$i; mv new f$i; done", cwd=mount)
        # The periodic commit also uploads an object, so a slow machine gets a larger allowance.
        assert mount.counter("data_objects_put") < max(50, 5 * (time.monotonic() - began))
    fs.fsck()
    mount = fs.mount()
    assert [has_data(path, data) for path in mount.path.iterdir()] == [True] * 200


@pytest.mark.sanitized
def test_crash_during_uploads(fs, writer, scale):
    mount = fs.create()
    for round_number in range(scale(2, 10)):
        workload = writer.start(mount, threads=4, seed=round_number + 1)
        sleep_until_crash(1, 0.3)
        mount.kill(workload)
        fs.fsck()
        mount = fs.mount()
        writer.verify(mount)
    mount.umount()
    fs.assert_no_leaks()


@pytest.mark.long
def test_crash_during_compaction(box, fs, writer, scale):
    size = 24 * MIB
    expected = bytearray(size)
    mount = fs.create("--inline-max", 0)
    (mount / "f").write_bytes(expected)
    for round_number in range(1, scale(3, 30) + 1):
        rng = random.Random(round_number)
        with opened(mount / "f") as fd:
            for _ in range(40):
                piece, offset = rng.randbytes(300_000), rng.randrange(size)
                expected[offset:offset + len(piece)] = piece
                os.pwrite(fd, piece, offset)
                os.fsync(fd)
        workload = writer.start(mount, threads=2, seed=round_number)
        if round_number == 1:
            box.curvefs("compact", mount, says=f"{mount}/f: .* -> ")
        compact = box.spawn(box.program("curvefs"), "compact", mount)
        sleep_until_crash(0.2, 0)
        mount.kill(workload, compact)
        fs.fsck()
        mount = fs.mount("--inline-max", 0)
        writer.verify(mount)
        assert has_data(mount / "f", expected), f"round {round_number}"
    mount.umount()
    fs.assert_no_garbage()


@pytest.mark.long
def test_crash_after_compaction_has_uploaded_an_object(box, fs):
    data = os.urandom(9_000_000)
    with fs.create() as mount:
        write_in_synced_pieces(mount / "f", data, MIB)
    proxy = FaultProxy(box, fs.server.endpoint, hold="^(PUT|POST) .*/objects/")
    mount = fs.mount("--s3-endpoint", proxy.endpoint)
    box.spawn(box.program("curvefs"), "compact", mount)
    wait_until(lambda: proxy.injected, "the compaction uploads an object")
    mount.kill()
    fs.fsck()
    assert fs.count_garbage() == 1
    with fs.mount() as mount:
        assert has_data(mount / "f", data)
    assert fs.count_garbage() == 0


@pytest.mark.long
def test_gc_killed_after_the_store_has_deleted_objects(box, fs):
    data = os.urandom(9_000_000)
    with fs.create() as mount:
        write_synced(mount / "f", data)
    proxy = FaultProxy(box, fs.server.endpoint, hold="^(POST .*delete|DELETE .*/objects/0)")
    fs.mount("--s3-endpoint", proxy.endpoint).umount()
    fs.write_unreferenced_objects(fs.dir)
    gc = fs.start_gc()
    wait_until(lambda: proxy.injected, "gc deletes objects")
    gc.kill()
    gc.wait()
    fs.fsck()
    assert fs.count_garbage() == 0
    assert has_data(fs.mount() / "f", data)


@pytest.mark.long
def test_gc_killed_at_random_moments_deletes_nothing_in_use(box, fs, writer, scale):
    """The file system is encrypted, and some of its objects are only in the write-back cache."""
    fs.env["CURVEFS_PASSPHRASE"] = "passphrase"
    with fs.create("--inline-max", 0, "--encrypt-passphrase-file", box.write("passphrase", "passphrase\n")) as mount:
        writer.run(mount, threads=scale(1, 4), seed=3, seconds=scale(1, 2))
    box.run("cp", "-a", fs.dir, box / "template")
    cache, data = ["--cache-dir", box / "cache", "--writeback"], os.urandom(3_000_000)
    mount = fs.mount("--inline-max", 0, *cache, "--s3-timeout", "2s")
    with fs.store_frozen():
        write_synced(mount / "pending", data)
        mount.umount("--no-wait")
    assert (fs.dir / "writeback").exists()

    began = time.monotonic()
    fs.count_garbage()
    gc_seconds = time.monotonic() - began
    for _ in range(scale(2, 30)):
        fs.write_unreferenced_objects(box / "template")
        gc = fs.start_gc()
        sleep_until_crash(2 * gc_seconds, 0)
        gc.kill()
        gc.wait()
        fs.fsck()
    assert fs.start_gc().wait() == 0
    fs.assert_no_garbage()
    with fs.mount(*cache) as mount:
        writer.verify(mount)
        assert has_data(mount / "pending", data)
    fs.assert_no_garbage()


@pytest.mark.long
def test_crash_with_a_full_cache_disk(box, fs):
    options = ["--cache-dir", disks.tmpfs_disk(box, 12, "small"), "--writeback", "--free-space-ratio", 0,
               "--s3-upload-limit", "30MiB"]
    data = os.urandom(50_000_001)
    mount = fs.create(*options)
    write_synced(mount / "f", data)
    assert mount.counter("cache_put_through") > 0, "the cache disk was never full"
    mount.kill()
    fs.mount(*options).umount()
    fs.assert_no_garbage()
    assert has_data(fs.mount() / "f", data)


def test_short_outage_blocks_writers_without_errors(fs, writer, scale):
    with fs.create() as mount:
        workload = writer.start(mount, threads=4, seed=5)
        writer.wait_for_progress()
        with fs.store_frozen():
            time.sleep(scale(1.5, 4))
        writer.wait_for_progress()
        assert workload.poll() is None and not writer.output(), "the writer got an error"
        workload.kill()
        workload.wait()
        writer.verify(mount)
    fs.fsck()
    writer.verify(fs.mount())


@pytest.mark.full
def test_outage_longer_than_the_timeout_loses_no_synced_data(fs, writer):
    mount = fs.create("--s3-timeout", "20s", "--inline-max", 0)
    workload = writer.start(mount, threads=4, seed=6, seconds=70)
    writer.wait_for_progress()
    with fs.store_frozen():
        time.sleep(60)
    assert workload.wait() == 0 or os.strerror(errno.EIO) in writer.output()
    writer.verify(mount)
    writer.run(mount, threads=4, seed=7, seconds=3)
    writer.verify(mount)
    mount.kill()
    fs.fsck()
    with fs.mount() as mount:
        writer.verify(mount)
    fs.assert_no_garbage()


@pytest.mark.long
def test_fsync_fails_during_an_outage_and_succeeds_afterward(fs):
    data = os.urandom(6_000_000)
    fs.create().umount()
    mount = fs.mount("--s3-timeout", "1s")
    with fs.store_frozen(), raises_errno(errno.EIO):
        write_synced(mount / "file", data)
    retry(lambda: fsync(mount / "file"), "fsync succeeds")
    mount.kill()
    with fs.mount("--s3-timeout", "1m") as mount:
        assert has_data(mount / "file", data)
    fs.fsck()


@pytest.mark.long
def test_disk_cache_serves_a_mount_while_the_store_is_down(box, fs, scale):
    data, cache = os.urandom(9_000_001), ["--cache-dir", box / "cache"]
    options = [*cache, "--writeback", "--inline-max", 0]
    short_timeout = ["--s3-timeout", scale("1s", "5s")]
    with fs.create(*options) as mount:
        (mount / "file").write_bytes(data)
    with fs.store_frozen():
        mount = fs.mount(*options, *short_timeout)
        expect_message(mount.log(), "the data store is unreachable; serving cached data")
        assert has_data(mount / "file", data)
        write_synced(mount / "new", data)
        (mount / "file").unlink()
        mount.umount("--no-wait", timeout=30)
        fs.assert_mount_fails(*cache, "--s3-endpoint", UNREACHABLE_ENDPOINT, says="cannot be used")

        mount = fs.mount(*options, *short_timeout)
        write_synced(mount / "more", data)
        mount.kill()
        mount = fs.mount(*options, *short_timeout)
        assert has_data(mount / "new", data) and has_data(mount / "more", data)
    mount.umount()
    fs.assert_no_garbage()
    mount = fs.mount()
    assert has_data(mount / "new", data) and has_data(mount / "more", data)


@pytest.mark.long
def test_faulty_requests_are_retried(box, fs, writer, scale):
    """One request in five is delayed, rejected, reset or truncated. In the long form, one gets no response."""
    faults = scale(FaultProxy.QUICK_FAULTS, FaultProxy.ALL_FAULTS)
    proxy = FaultProxy(box, fs.server.endpoint, every=5, faults=faults)
    data = os.urandom(scale(40_000_001, 150_000_001))
    fs.create().umount()
    with fs.mount("--s3-endpoint", proxy.endpoint) as mount:
        writer.run(mount, threads=4, seed=9, seconds=scale(1, 4))
        write_synced(mount / "large", data)
        while len(proxy.injected) < len(faults):
            write_synced(mount / "more", data[:MIB])
    with fs.mount() as mount:
        assert has_data(mount / "large", data)
        writer.verify(mount)
    fs.fsck()
    assert fs.count_garbage() == 0
    assert set(proxy.injected) == set(faults)


def measure_latencies(directory, keep_going):
    """Repeats five namespace operations. Returns the median and the maximum latency in seconds."""
    latencies, path, renamed = [], directory / "file", directory / "renamed"
    while not latencies or keep_going():
        for operation in (path.touch, path.stat, lambda: path.rename(renamed), lambda: os.listdir(directory),
                          renamed.unlink):
            began = time.perf_counter()
            operation()
            latencies.append(time.perf_counter() - began)
    return statistics.median(latencies), max(latencies)


@pytest.mark.long
@pytest.mark.parametrize("count", [3000, full(100_000), full(1_000_000)])
@pytest.mark.s3_only
def test_mass_deletion_does_not_stall_other_operations(box, fs, count):
    if count > 100_000 and fs.server.name != "builtin":
        pytest.skip("too slow for a third-party server")
    compares_latencies = count >= 100_000  # a short run on a shared machine would only measure noise
    with fs.create("--inline-max", 0) as mount:
        (mount / "work").mkdir()
        for directory in (mount / f"many/{i}" for i in range(count // 1000)):
            directory.mkdir(parents=True)
            for i in range(1000):
                (directory / str(i)).write_bytes(b"x" * 100)
        box.run("sync", "-f", mount)

        def measure_for_a_while():
            end = time.monotonic() + (3 if compares_latencies else 0.1)
            return measure_latencies(mount / "work", lambda: time.monotonic() < end)

        before = measure_for_a_while()
        remove = box.spawn("rm", "-rf", mount / "many")
        during_removal = measure_latencies(mount / "work", lambda: remove.poll() is None)
        during_purge = measure_for_a_while()
        after = measure_for_a_while()
        assert remove.returncode == 0
        if compares_latencies:
            for median, worst in (during_removal, during_purge):
                assert median <= 20 * max(before[0], after[0])
                assert worst <= 100 * max(before[1], after[1], 10 * before[0])
    fs.assert_no_leaks()


@pytest.fixture
def existing_fs(fs):
    with fs.create() as mount:
        (mount / "file").write_text("x")
    return fs


@pytest.mark.long
def test_delayed_write_of_the_marker_does_not_undo_a_takeover(box, existing_fs):
    if existing_fs.server.name not in ("builtin", *EMULATORS):
        pytest.skip("the server may not support If-Match")
    proxy, copy = FaultProxy(box, existing_fs.server.endpoint), Standalone(box, "copy")
    box.run("cp", "-a", existing_fs.dir, copy.dir)
    proxy.throttle = "^(PUT|POST) .*curvefs.json"
    former = box.spawn(box.program("curvefs"), "mount", "--standalone", existing_fs.dir, box.mkdir("former"),
                       "--s3-endpoint", proxy.endpoint)
    wait_until(lambda: proxy.injected, "the former owner writes the marker")
    box.curvefs("takeover", copy.dir)
    proxy.throttle = None
    former.wait()
    box.curvefs("umount", box / "former", code=None)
    with existing_fs.mount() as mount, raises_errno(errno.EROFS):
        (mount / "new").touch()


def test_mount_rejects_the_store_of_another_file_system(box, existing_fs):
    Standalone(box, "second").assert_mount_fails("--data", existing_fs.data, *existing_fs.server.options,
                                                 says="another file system")


def test_mount_rejects_a_different_data_location(existing_fs):
    existing_fs.assert_mount_fails("--data", "s3://bucket/elsewhere", says="stores its data in")


def test_mount_rejects_a_missing_bucket(fs):
    if fs.server.name == "seaweedfs":
        pytest.skip("SeaweedFS creates buckets automatically")
    fs.assert_mount_fails("--data", f"{fs.server.scheme}://no-such-bucket/x", *fs.server.options, says="create the .* first")


@pytest.mark.s3_only
def test_mount_rejects_wrong_or_missing_keys(box, existing_fs):
    existing_fs.assert_mount_fails(env={"AWS_SECRET_ACCESS_KEY": "wrong"}, says="SignatureDoesNotMatch")
    existing_fs.assert_mount_fails(env={"AWS_ACCESS_KEY_ID": "unknown"}, says="InvalidAccessKeyId")
    existing_fs.assert_mount_fails(env={**WITHOUT_KEYS, "HOME": box.path}, says="no S3 credentials found")


@pytest.mark.long
def test_mount_rejects_an_unreachable_endpoint_and_forgets_it(existing_fs):
    existing_fs.assert_mount_fails("--s3-endpoint", UNREACHABLE_ENDPOINT, says="cannot connect")
    mount = existing_fs.mount("--read-only")
    assert (mount / "file").read_text() == "x"
    with raises_errno(errno.EROFS):
        (mount / "new").touch()


@pytest.mark.s3_only
def test_storage_class_is_validated_and_remembered(fs):
    fs.create("--s3-storage-class", "STANDARD").umount()
    fs.assert_mount_fails("--s3-storage-class", "GLACIER", says="archive class")
    assert 'fs.s3_storage_class = "STANDARD"' in (fs.mount() / ".curvefs.config").read_text().splitlines()


@pytest.mark.s3_only
def test_relative_credentials_file_works_in_the_background(box, existing_fs):
    server = existing_fs.server
    box.write("keys", f"[default]\naws_access_key_id = {server.access_key}\n"
                      f"aws_secret_access_key = {server.secret_key}\n")
    env = {**WITHOUT_KEYS, "AWS_SHARED_CREDENTIALS_FILE": "keys", "CURVEFS_TLS_CA": "/unused"}
    mount = existing_fs.mount(foreground=False, env=env, cwd=box.path)
    write_synced(mount / "file", os.urandom(MIB))
