"""Data and attributes that a mount stores late, and what another mount sees of them.

A mount that holds the delegation on a directory stores its closed files in batches, together with the attributes
that were set while they were open.
"""
import contextlib
import mmap
import os
import random
import struct
import time

import pytest

from harness import filesystem
from harness.filesystem import acquire_delegation
from harness.sandbox import ANY_FAILURE
from harness.system import frozen
from harness.util import MIB, has_data, wait_until

OLD_TIME = 1_000_000_000
ACL = "system.posix_acl_access"


@pytest.fixture
def layout():
    return "two-mounts"


def matches(path, data):
    return path.exists() and path.stat().st_size == len(data) and has_data(path, data)


def wait_until_unstored_below(mount, size):
    def unstored():
        stats = mount.stats()
        return stats["data_dirty_bytes"] + stats["data_flushing_bytes"]

    wait_until(lambda: unstored() < size, f"fewer than {size} bytes are unstored", interval=0)


def write_until_deferred(mount, directory, seed):
    """Writes, appends to and renames files until some of them are deferred. Returns their data by name."""
    rng, files = random.Random(seed), {}

    def write_ten_files():
        for _ in range(10):
            name = f"f{rng.randrange(1000)}"
            data = rng.randbytes(rng.choice((1, 100, 4096, 5000, 100_000, 300_000)))
            if name in files and rng.random() < 0.3:
                with open(directory / name, "ab") as file:
                    file.write(data)
                files[name] += data
            elif name in files and rng.random() < 0.3:
                (directory / name).rename(directory / f"{name}x")
                files[f"{name}x"] = files.pop(name)
            else:
                (directory / name).write_bytes(data)
                files[name] = data
        return len(files) >= 20 and mount.counter("delegation_deferred_files") > 0

    directory.mkdir(exist_ok=True)
    wait_until(write_ten_files, "the mount defers files", interval=0.02)
    return files


def test_check_detects_different_data(views):
    (views[0] / "f").write_bytes(b"one thing")
    assert not matches(views[1] / "f", b"different")


def test_other_mount_sees_all_closed_files(mounts, views):
    for seed in range(2):
        files, there = write_until_deferred(mounts[0], views[0] / str(seed), seed), views[1] / str(seed)
        last = next(reversed(files))
        assert matches(there / last, files[last])
        assert sorted(os.listdir(there)) == sorted(files)
        assert [name for name, data in files.items() if not matches(there / name, data)] == []


def test_other_mount_sees_the_tail_after_a_stored_block(mounts, views):
    write_until_deferred(mounts[0], views[0], 5)
    data = os.urandom(4 * MIB + 1000)
    wait_until_unstored_below(mounts[0], 1)
    (views[0] / "large").write_bytes(data)
    wait_until_unstored_below(mounts[0], 4 * MIB)
    assert (views[1] / "large").stat().st_size == len(data)


def test_deleted_file_that_the_other_mount_has_open_is_stored(mounts, views):
    (views[0] / "deleted").write_bytes(b"old")
    with open(views[1] / "deleted", "rb", buffering=0) as held:
        write_until_deferred(mounts[0], views[0] / "other", 6)
        with open(views[0] / "deleted", "r+b") as file:
            file.write(b"new")
        (views[0] / "deleted").unlink()
        wait_until_unstored_below(mounts[0], 1)
        assert held.read() == b"new"


@pytest.mark.long
def test_stopped_mount_neither_blocks_nor_overwrites_the_other(box, mounts, views):
    write_until_deferred(mounts[0], views[0], 9)
    (views[0] / "both").write_bytes(b"deferred data")
    with frozen(mounts[0].pid):
        began = time.monotonic()
        os.listdir(views[1])
        assert time.monotonic() - began < 15  # the holder is fenced after 7 s; its session would last 30 s
        (views[1] / "both").write_bytes(b"later data")
    time.sleep(3)  # by now, the deferred data has been stored or discarded
    assert matches(views[0] / "both", b"later data")
    assert matches(views[1] / "both", b"later data")
    if mounts[0].counter("delegation_lost_operations"):  # the next sync reports the loss once
        box.run("sync", mounts[0], code=ANY_FAILURE)
    (views[0] / "after").write_bytes(b"still works")
    assert matches(views[1] / "after", b"still works")


class Unpacker:
    """Creates files as tar does, and checks them on both mounts.

    If `alone` is set, the first mount holds the delegation, and the checks on the second are postponed to finish().
    """

    def __init__(self, mount, views, alone):
        self.mount, self.views, self.alone = mount, views, alone
        self.open_files = contextlib.ExitStack()
        self._postponed = []

    def create(self, name="f", mode=0o600):
        if self.alone:
            acquire_delegation(self.views[0])
        return OpenFile(self, name, mode)

    def on_other_mount(self, check):
        if self.alone:
            self._postponed.append(check)
        else:
            check()

    def finish(self):
        for check in self._postponed:
            check()


class OpenFile:
    """A new file whose data has not been stored yet."""

    def __init__(self, unpacker, name, mode):
        self._unpacker = unpacker
        self.path, self.other_path = unpacker.views[0] / name, unpacker.views[1] / name
        self._calls_before = unpacker.mount.counter("meta_calls")
        self.fd = os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_RDWR, mode)
        self.close = unpacker.open_files.enter_context(open(self.fd, "r+b", buffering=0)).close
        os.write(self.fd, b"content")

    def requests(self):
        """Returns the number of metadata requests since the file was created."""
        return self._unpacker.mount.counter("meta_calls") - self._calls_before

    def restore_attributes(self, owner=1000):
        os.utime(self.fd, (OLD_TIME, OLD_TIME))
        os.fchown(self.fd, owner, owner)
        os.fchmod(self.fd, 0o640)

    def expect(self, final=True, **expected):
        """Checks attributes on both mounts. Pass final=False if the test will change them again."""
        def check(path):
            assert attributes_of(path).items() >= expected.items(), path

        check(self.path)
        if final or not self._unpacker.alone:
            self._unpacker.on_other_mount(lambda: check(self.other_path))

    def expect_on_other_mount(self, predicate):
        def check():
            assert predicate(self.other_path)

        self._unpacker.on_other_mount(check)


def attributes_of(path_or_fd):
    info = os.stat(path_or_fd)
    return {"mode": info.st_mode & 0o7777, "uid": info.st_uid, "gid": info.st_gid, "mtime": int(info.st_mtime)}


def encode_acl(*entries):
    """Encodes (tag, permissions, id) entries."""
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def is_permitted(function, *args):
    try:
        function(*args)
    except PermissionError:
        return False
    return True


def can_open(path):
    return is_permitted(lambda: os.close(os.open(path, os.O_RDONLY)))


@pytest.fixture(params=["alone", "observed"])
def unpacker(request, box, mounts, views):
    result = Unpacker(mounts[0], views, alone=request.param == "alone")
    with result.open_files:
        yield result
    if not box.failed:
        result.finish()


only_observed = pytest.mark.parametrize("unpacker", ["observed"], indirect=True)


def test_unpacked_file_has_its_attributes(unpacker):
    file = unpacker.create()
    file.restore_attributes()
    assert attributes_of(file.fd) == {"mode": 0o640, "uid": 1000, "gid": 1000, "mtime": OLD_TIME}
    file.expect(mode=0o640, uid=1000, gid=1000)
    file.close()
    file.expect(mode=0o640, uid=1000, gid=1000, mtime=OLD_TIME)
    file.expect_on_other_mount(lambda path: path.read_text() == "content")


def wait_until_cheap(unpacker, set_attributes, count, limit):
    """Creates files until `count` consecutive ones need fewer than `limit` requests each, on average.

    Leases that expire on a busy machine add requests. Without deferral, no series is cheap enough.
    """
    requests = []

    def create_file():
        file = unpacker.create(str(len(requests)))
        set_attributes(file)
        file.close()
        requests.append(file.requests())
        return len(requests) >= count and sum(requests[-count:]) < limit * count and file

    return wait_until(create_file, lambda: f"files need fewer than {limit} requests: {requests[-100:]}", interval=0)


# Without delegations, a file needs one request for its creation and one for its data and attributes.
request_limits = pytest.mark.parametrize("layout, unpacker, limit",
                                         [("two-mounts", "alone", 0.5), ("sync-metadata", "observed", 3)],
                                         indirect=["unpacker"])


@request_limits
def test_unpacking_needs_few_requests(unpacker, limit, scale):
    wait_until_cheap(unpacker, lambda file: file.restore_attributes(owner=0), scale(10, 100), limit)


def test_fsync_stores_the_attributes(unpacker):
    file = unpacker.create()
    file.restore_attributes()
    os.fsync(file.fd)
    file.expect(final=False, mode=0o640, uid=1000, mtime=OLD_TIME)
    os.fchmod(file.fd, 0o600)
    file.expect(mode=0o600)


def test_later_write_overrides_the_restored_time(unpacker):
    file, began = unpacker.create(), time.time()
    file.restore_attributes()
    os.write(file.fd, b" and more")
    file.close()
    file.expect(mode=0o640)
    file.expect_on_other_mount(lambda path: path.stat().st_mtime > began - 60)


def test_truncation_overrides_a_deferred_time(unpacker):
    file = unpacker.create()
    file.close()
    os.utime(file.path, (OLD_TIME, OLD_TIME))
    os.truncate(file.path, 3)
    assert file.path.stat().st_mtime > OLD_TIME
    file.expect_on_other_mount(lambda path: path.stat().st_mtime > OLD_TIME)


def test_write_and_chown_clear_set_id_bits(unpacker):
    file = unpacker.create("written")
    os.fchmod(file.fd, 0o4755)
    os.seteuid(1000)
    try:
        os.write(file.fd, b"by another user")
    finally:
        os.seteuid(0)
    assert attributes_of(file.fd)["mode"] == 0o755
    file.close()
    file.expect(mode=0o755)

    file = unpacker.create("chowned")
    os.fchmod(file.fd, 0o6755)
    os.fchown(file.fd, 1000, 1000)
    file.close()
    file.expect(mode=0o755, uid=1000)


def test_acl_overrides_a_deferred_mode(unpacker):
    file = unpacker.create()
    os.fchmod(file.fd, 0o600)
    # user::rw-, user:1000:r--, group::---, mask::r--, other::---
    acl = encode_acl((1, 6, -1), (2, 4, 1000), (4, 0, -1), (16, 4, -1), (32, 0, -1))
    os.setxattr(file.fd, ACL, acl)
    file.close()
    file.expect(mode=0o640)
    file.expect_on_other_mount(lambda path: os.getxattr(path, ACL) == acl)


def test_acl_that_equals_a_mode_is_applied_like_one(unpacker, scale):
    def set_attributes(file):
        os.utime(file.fd, (OLD_TIME, OLD_TIME))
        os.setxattr(file.fd, ACL, encode_acl((1, 7, -1), (4, 5, -1), (32, 1, -1)))

    file = wait_until_cheap(unpacker, set_attributes, scale(10, 30), 0.5)
    file.expect(mode=0o751, mtime=OLD_TIME)


def test_attributes_are_stored_when_the_data_was_discarded(unpacker):
    file = unpacker.create("reopened")
    os.close(os.open(file.path, os.O_WRONLY | os.O_TRUNC))
    os.chmod(file.path, 0o640)
    os.chown(file.path, 1000, 1000)
    file.expect(mode=0o640, uid=1000)
    file.close()

    file = unpacker.create("truncated")
    file.restore_attributes()
    os.ftruncate(file.fd, 0)
    file.expect(final=False, mode=0o640, uid=1000)
    os.fchmod(file.fd, 0o600)
    file.expect(mode=0o600)
    file.close()
    file.expect(mode=0o600, uid=1000)


def test_attributes_survive_truncate_rename_link_and_unlink(unpacker):
    file = unpacker.create("truncated")
    file.restore_attributes()
    os.ftruncate(file.fd, 3)
    file.close()
    file.expect(mode=0o640, uid=1000)
    file.expect_on_other_mount(lambda path: path.read_text() == "con")

    file = unpacker.create("renamed")
    file.restore_attributes()
    os.link(file.path.rename(file.path.with_suffix(".new")), file.path)
    file.close()
    file.expect(mode=0o640, uid=1000, mtime=OLD_TIME)

    file = unpacker.create("deleted")
    file.restore_attributes()
    file.path.unlink()
    assert attributes_of(file.fd)["uid"] == 1000
    file.close()
    file.expect_on_other_mount(lambda path: not path.exists())


def test_deferred_owner_and_mode_are_enforced(box, unpacker):
    file = unpacker.create("private", 0o644)
    os.fchown(file.fd, 1000, 1000)
    os.fchmod(file.fd, 0o600)
    assert not box.call_as_user(1001, can_open, file.path)
    assert box.call_as_user(1000, can_open, file.path)

    file = unpacker.create("chowned", 0o644)
    os.fchown(file.fd, 1000, 1000)
    box.call_as_user(1000, os.fchmod, file.fd, 0o640)
    assert not box.call_as_user(1001, is_permitted, os.fchmod, file.fd, 0o666)
    file.expect(mode=0o640, uid=1000, gid=1000)


@only_observed
def test_last_chmod_of_either_mount_wins(unpacker):
    file = unpacker.create()
    file.restore_attributes()
    os.chmod(file.other_path, 0o444)
    file.expect(mode=0o444)
    os.write(file.fd, b".")
    os.fchmod(file.fd, 0o600)
    file.expect(mode=0o600)
    file.close()
    file.expect(mode=0o600, uid=1000)


@only_observed
def test_chmod_restricts_the_other_mount_at_once(box, unpacker):
    file = unpacker.create(mode=0o644)
    os.fchmod(file.fd, 0o600)
    assert not box.call_as_user(1000, can_open, file.other_path)


@only_observed
def test_chown_on_the_other_mount_clears_a_set_id_bit(box, unpacker):
    file = unpacker.create(mode=0o700)
    os.fchown(file.fd, 1000, 1000)
    os.fsync(file.fd)
    box.call_as_user(1000, os.fchmod, file.fd, 0o4755)
    os.chown(file.other_path, 0, 0)
    file.close()
    file.expect(mode=0o755, uid=0)


@only_observed
def test_previous_owner_cannot_chmod_after_chown_on_the_other_mount(box, unpacker):
    file = unpacker.create(mode=0o755)
    os.fchown(file.fd, 1000, 1000)
    os.fsync(file.fd)
    os.fstat(file.fd)
    os.chown(file.other_path, 0, 0)
    assert not box.call_as_user(1000, is_permitted, os.fchmod, file.fd, 0o4755)
    file.close()
    file.expect(mode=0o755, uid=0)


def test_background_syncs_leave_small_files_in_packs(mounts, views):
    """A sync for which a program waits stores small files in the metadata, from where they must be compacted."""
    def write_for_a_second():
        acquire_delegation(views[0])
        for _ in range(100):
            (views[0] / os.urandom(8).hex()).write_bytes(os.urandom(20_000))
            time.sleep(0.01)

    filesystem.wait_until_cheap(mounts[0], "data_inline_records", write_for_a_second, 1)


@pytest.mark.long
def test_times_do_not_change_when_the_data_is_stored(cluster_fs):
    def times_of(file):
        status = os.stat(file)
        return status.st_mtime_ns, status.st_ctime_ns

    def date_ahead(fd):
        os.ftruncate(fd, 100)
        os.utime(fd, (1 << 32, 1 << 32))

    seen = {}
    with cluster_fs.mount() as mount:
        acquire_delegation(mount.path)
        for i, extend in enumerate(10 * [lambda fd: os.ftruncate(fd, 100), lambda fd: os.posix_fallocate(fd, 0, 100),
                                         date_ahead]):
            with open(mount / str(i), "w+b") as file:
                extend(file.fileno())
                if i % 2:
                    file.write(b"x")
                else:
                    with mmap.mmap(file.fileno(), 100) as mapping:
                        mapping[0] = 1
            seen[str(i)] = times_of(mount / str(i))
    with cluster_fs.mount() as mount:
        assert {name: times_of(mount / name) for name in seen} == seen
