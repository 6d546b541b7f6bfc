"""What one mount of a cluster file system sees of the changes that another mount makes."""
import errno
import os
import random
import shutil
import time

import pytest

from harness import system
from harness.filesystem import acquire_delegation, counter_at, wait_until_cheap
from harness.sandbox import join_all
from harness.util import (GUEST, MIB, create_empty_files, full, has_data, mode_of, opened, raises_errno, sample_tree,
                          wait_until)


def assert_missing(path):
    with raises_errno(errno.ENOENT):
        os.stat(path)


def test_data_and_attribute_changes_are_visible_at_once(views):
    a, b = views[:2]
    (a / "f").write_text("one")
    assert (b / "f").read_text() == "one"
    (b / "f").write_text("three")
    assert (a / "f").read_text() == "three"
    os.truncate(a / "f", 2)
    assert (b / "f").stat().st_size == 2
    (b / "d").mkdir()
    (a / "f").rename(a / "d/g")
    assert not (b / "f").exists() and (b / "d/g").exists()
    (b / "d/g").chmod(0o600)
    assert mode_of(a / "d/g") == 0o600
    (a / "d/g").unlink()
    assert_missing(b / "d/g")


@pytest.mark.sanitized
def test_repeated_changes_recall_cached_modes_and_names(views):
    a, b = views[:2]
    (a / "f").touch()
    for i in range(20):
        (b / "f").chmod(0o600 + i % 8 * 8)
        assert mode_of(a / "f") == 0o600 + i % 8 * 8
        (b / "f").rename(b / f"f{i}")
        assert not (a / "f").exists() and (a / f"f{i}").exists()
        (a / f"f{i}").rename(a / "f")
        assert not (b / f"f{i}").exists() and (b / "f").exists()


@pytest.mark.sanitized
def test_tree_is_visible_on_the_other_mount(box, views, scale):
    source = sample_tree(scale("small", "medium"))
    box.run("cp", "-r", source, views[0] / "tree")
    box.assert_same_tree(source, views[1] / "tree")
    shutil.rmtree(views[1] / "tree")
    assert not (views[0] / "tree").exists()


def test_page_cache_is_dropped_only_when_the_file_has_changed(views):
    a, b = views[:2]
    old, new = os.urandom(1_000_000), os.urandom(1_000_000)
    (a / "f").write_bytes(old)
    assert has_data(b / "f", old)
    bytes_read = counter_at(b, "vfs_bytes_read")
    assert has_data(b / "f", old)
    assert counter_at(b, "vfs_bytes_read") == bytes_read
    # The size and the times are the same as before, so they do not reveal the change.
    before = (a / "f").stat()
    (a / "f").write_bytes(new)
    os.utime(a / "f", ns=(before.st_atime_ns, before.st_mtime_ns))
    assert has_data(b / "f", new)
    assert counter_at(b, "vfs_bytes_read") > bytes_read


@pytest.mark.long
def test_access_time_propagates_and_can_be_set(box, views):
    here, there = views[0] / "f", views[1] / "f"
    here.write_text("x")
    time.sleep(0.02)  # one tick of the kernel's clock
    here.read_text()
    accessed = here.stat().st_atime_ns
    assert accessed != here.stat().st_mtime_ns
    wait_until(lambda: there.stat().st_atime_ns == accessed, "the other mount sees the access time")
    here.read_text()
    box.run("touch", "-a", "-d", "@978307200", here)
    time.sleep(2)  # a deferred update of the access time would be sent by now
    assert there.stat().st_atime == 978307200


def test_modification_times_of_buffered_writes_agree(views):
    here, there = views[0] / "f", views[1] / "f"

    def open_with_old_time():
        file = open(os.open(here, os.O_CREAT | os.O_RDWR), "r+b", buffering=0)
        os.utime(file.fileno(), (1000, 1000))
        return file

    with open_with_old_time() as file:
        file.write(b"x")
        written = os.fstat(file.fileno()).st_mtime_ns
        assert abs(written / 1e9 - time.time()) < 60
    assert here.stat().st_mtime_ns == there.stat().st_mtime_ns == written

    with open_with_old_time() as file:
        file.write(b"yy")
        os.utime(file.fileno(), (2000, 2000))
    assert here.stat().st_mtime == there.stat().st_mtime == 2000

    with open_with_old_time() as file:
        file.write(b"z")
        os.fchmod(file.fileno(), 0o600)
    assert there.stat().st_mtime > 2000

    with open_with_old_time() as file:
        file.write(b"z" * 5000)
        os.utime(file.fileno(), (3000, 3000))
        file.write(b"w")
    assert there.stat().st_mtime > 3000
    assert there.stat().st_size == here.stat().st_size
    assert there.stat().st_mtime_ns == here.stat().st_mtime_ns


def test_exactly_one_exclusive_create_succeeds(box, views):
    def create(path):
        try:
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL))
        except FileExistsError:
            return False
        return True

    for i in range(10):
        assert sum(join_all([box.fork(create, view / str(i)) for view in views[:2]])) == 1


def test_seek_end_follows_truncation_by_the_other_mount(views):
    with opened(views[0] / "f") as a, opened(views[1] / "f") as b:
        for length in (10, 9000, 5000, 0, 70):
            for grow in (lambda: None, lambda: os.posix_fallocate(b, 0, 20000), lambda: os.pwrite(b, b"x", 20000)):
                grow()
                os.fsync(b)
                os.ftruncate(a, length)
                assert os.lseek(b, 0, os.SEEK_END) == length


def test_open_reader_sees_synced_data_after_reading_between_commits(views):
    size = 4 * MIB + 4096
    (views[0] / "f").write_bytes(bytes(size))
    with opened(views[0] / "f") as a, opened(views[1] / "f", os.O_RDONLY) as b:
        os.pwrite(a, b"x" * 4096, size - 4096)
        os.pwrite(a, b"x" * (size - 4096), 0)
        wait_until(lambda: os.pread(b, 1, 0) == b"x", "the first block is committed")
        os.pread(b, 1, size - 1)
        os.fsync(a)
        assert os.pread(b, 1, size - 1) == b"x"


def test_reader_that_sets_attributes_sees_synced_data(views):
    with opened(views[0] / "f") as a, opened(views[1] / "f", os.O_RDONLY) as b:
        for data in (b"old", b"new", b"longer", b"cut"):
            os.pwrite(a, data, 0)
            os.ftruncate(a, len(data))
            os.utime(a, (1, 1))
            os.fsync(a)
            os.fchmod(b, 0o644)
            assert os.pread(b, 9, 0) == data
            assert os.fstat(b).st_mtime_ns == 10 ** 9


def test_open_reader_sees_synced_writes_of_an_unprivileged_user(box, views, scale):
    """The kernel asks to clear the set-id bits with each such write, which takes another path than root's."""
    (views[0] / "f").write_bytes(b"0" * 100)
    (views[0] / "f").chmod(0o666)

    def work():
        with opened(views[1] / "f", os.O_RDONLY) as reader:
            os.setgroups([])
            os.setgid(GUEST)
            os.setuid(GUEST)
            with opened(views[0] / "f", os.O_RDWR) as writer:
                for i in range(scale(100, 300)):
                    os.pwrite(writer, b"%03d" % i, 10)
                    os.pread(reader, 100, 0)  # caches a page that the fsync makes stale
                    os.fsync(writer)
                    assert os.pread(reader, 3, 10) == b"%03d" % i

    box.fork(work).join()


def test_copy_file_range_honors_o_sync(views):
    with opened(views[0] / "source") as source, opened(views[0] / "copy", os.O_WRONLY | os.O_CREAT | os.O_SYNC) as copy:
        os.write(source, b"content")
        assert system.copy_file_range(source, copy, 100, 2, 1) == 5
        assert (views[1] / "copy").read_bytes() == b"\0ntent"


def test_own_writes_do_not_invalidate_the_page_cache(views):
    with opened(views[0] / "f") as fd:
        os.write(fd, bytes(MIB))
        os.fsync(fd)
        bytes_read, modified = counter_at(views[0], "vfs_bytes_read"), os.fstat(fd).st_mtime_ns
        for i in range(1, 100):
            os.pwrite(fd, bytes([i]), i)
            os.fsync(fd)
            assert os.pread(fd, MIB, 0)[i] == i
        assert counter_at(views[0], "vfs_bytes_read") - bytes_read < 10 * MIB
        assert modified < os.fstat(fd).st_mtime_ns == (views[1] / "f").stat().st_mtime_ns


def test_first_reader_of_a_new_file_does_not_fetch_attributes_for_each_read(views):
    with opened(views[0] / "f") as fd:
        os.write(fd, bytes(MIB))
        os.fsync(fd)
    with opened(views[0] / "f", os.O_RDONLY) as fd:
        before = counter_at(views[0], "vfs_calls_getattr")
        while os.read(fd, 256):
            pass
        assert counter_at(views[0], "vfs_calls_getattr") - before < 2048
        info = os.fstat(fd)
        assert info.st_atime_ns >= info.st_mtime_ns


def test_punching_a_huge_range_skips_existing_holes(box, views):
    offsets = (0, 5, 33 << 30, (64 << 30) - 1, 64 << 30)
    with opened(views[0] / "f") as fd:
        for offset in offsets:
            os.pwrite(fd, b"x", offset)
    before = counter_at(views[0], "meta_calls")
    box.run("fallocate", "--punch-hole", "--offset", 1, "--length", offsets[-2], views[0] / "f")
    assert counter_at(views[0], "meta_calls") - before < 500
    with opened(views[1] / "f", os.O_RDONLY) as fd:
        assert b"".join(os.pread(fd, 1, offset) for offset in offsets) == b"x\0\0\0x"
    (views[0] / "f").unlink()


def test_read_lease_serves_repeated_stats(mounts, views):
    (views[0] / "f").touch()
    wait_until_cheap(mounts[0], "meta_calls", lambda: [os.stat(views[0] / "f") for _ in range(1000)], 100)


def test_long_listing_fetches_attributes_in_batches(box, mounts, views, scale):
    count = scale(300, 2000)
    create_empty_files(views[0], count)
    before, began = mounts[1].counter("meta_calls"), time.monotonic()
    assert len(box.run("ls", "-l", views[1]).stdout.splitlines()) == count + 1
    # An idle machine needs at most 20 requests. Leases that expire in the meantime add more.
    assert mounts[1].counter("meta_calls") - before <= 60 + scale(10, 0) * (time.monotonic() - began)


# Dentry leases let the kernel resolve directories on its own. These tests also run with several partitions.
also_partitioned = pytest.mark.parametrize("layout", ["two-mounts", full("sync-metadata"), "four-mounts"])


@pytest.mark.long
@also_partitioned
def test_dentry_leases_avoid_repeated_lookups(mounts, views):
    deep = views[0].joinpath(*"d" * 10)
    deep.mkdir(parents=True)
    create_empty_files(deep, 20)
    wait_until_cheap(mounts[0], "vfs_calls_lookup", lambda: [os.stat(deep / str(i)) for i in range(20)], 99)


@pytest.mark.long
@also_partitioned
@pytest.mark.parametrize("separator", ["/", "."], ids=["nested", "in-root"])
def test_moved_or_removed_directory_disappears_from_the_other_mount(views, separator, scale):
    """Directories in the root can be in different partitions."""
    here, there = (f"{view}{separator}" for view in views[:2])
    rng = random.Random(4)
    for i in range(scale(4, 20)):
        os.makedirs(f"{there}a{i}/b/c")
        with open(f"{there}a{i}/b/c/file", "w") as file:
            file.write(str(i))
        for _ in range(rng.randrange(1, 4)):
            with open(f"{here}a{i}/b/c/file") as file:
                assert file.read() == str(i)
        move = [(f"a{i}", f"z{i}", "b/c/file"), (f"a{i}/b", f"z{i}", "c/file"), (f"a{i}/b/c", f"a{i}/c", "file"),
                None][i % 4]
        began = time.monotonic()
        if move:
            os.rename(there + move[0], there + move[1])
        else:
            os.unlink(f"{there}a{i}/b/c/file")
            os.rmdir(f"{there}a{i}/b/c")
        seconds = time.monotonic() - began
        assert_missing(f"{here}a{i}/b/c/file")
        assert_missing(f"{here}a{i}/b/c")
        assert seconds < scale(20, 1.5)  # the dentry lease lasts half a second
        if move:
            os.stat(f"{here}{move[1]}/{move[2]}")
        else:
            for path in (f"a{i}/b", f"a{i}"):
                os.listdir(here + path)
                os.rmdir(there + path)
                assert_missing(here + path)
        if i % 4 == 0:  # create another directory under the old name
            os.makedirs(f"{there}a{i}/b/c")
            assert os.listdir(f"{here}a{i}/b/c") == []


@pytest.mark.long
@also_partitioned
def test_directory_moved_by_the_other_mount_can_be_moved_again(views, scale):
    """The kernel caches the old name, and cannot update it during a rename (src/client/fuse/directory_aliases.h)."""
    for name in ("a/d", "b", "c"):
        (views[0] / name).mkdir(parents=True)
    for _ in range(scale(1, 3)):
        for view, source, target in ((1, "a", "b"), (0, "b", "c"), (1, "c", "b"), (0, "b", "a")):
            os.rename(views[view] / source / "d", views[view] / target / "d")
    for first, second in (views[:2], views[1::-1]):
        (first / "q/x/d").mkdir(parents=True)
        for name in "yz":
            (first / "q" / name).mkdir()
        for name in ("x/d", "y", "z"):
            os.stat(second / "q" / name)
        for source in "xz":
            os.rename(first / "q" / source / "d", first / "q/y/d")
            os.rename(second / "q/y/d", second / "q/z/d")
        shutil.rmtree(first / "q")


@pytest.mark.parametrize("layout", ["two-mounts"])
def test_holder_of_a_delegation_sees_a_moved_directory(views):
    acquire_delegation(views[0])
    (views[0] / "a").mkdir()
    (views[0] / "a/b").mkdir()
    (views[1] / "a/b").rename(views[1] / "b")
    assert_missing(views[0] / "a/b")


def test_unnamed_file_is_complete_when_it_is_linked(views):
    """S3 gateways publish an object in this way, and close the file afterward."""
    system.require_kernel(6, 1)  # for O_TMPFILE
    data = os.urandom(100_000)
    with opened(views[0], os.O_RDONLY) as directory, opened(views[0], os.O_RDWR | os.O_TMPFILE) as fd:
        os.posix_fallocate(fd, 0, len(data))
        os.write(fd, data)
        os.link(f"/proc/self/fd/{fd}", "object", dst_dir_fd=directory)
        assert has_data(views[1] / "object", data)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["file", "symlink"])
def test_name_always_exists_while_another_mount_replaces_it(box, views, kind):
    a, b = views[:2]
    content = "data"
    (a / "target").write_text(content)

    def replace(times):
        for _ in range(times):
            if kind == "symlink":
                (a / "new").symlink_to("target")
            else:
                (a / "new").write_text(content)
            (a / "new").rename(a / "name")

    def read():
        while not (box / "done").exists():
            assert (b / "name").stat().st_size == len(content)
            assert (b / "name").read_text() == content

    replace(1)
    readers = [box.fork(read) for _ in range(3)]
    replace(100)
    (box / "done").touch()
    join_all(readers)
