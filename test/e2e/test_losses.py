"""The contract for lost changes in docs/semantics.md. test_restart.py tests what is special about restarts."""
import contextlib
import ctypes
import errno
import mmap
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import system
from harness.cluster import MetaserverGroup, uncommitted_changes
from harness.filesystem import acquire_delegation
from harness.messages import expect_message
from harness.sandbox import ANY_FAILURE
from harness.util import (DEADLINE, GUEST, KIB, MIB, directory_usage, fsync, has_data, long, opened, outcome,
                          partition_of, raises_errno, retry, wait_until, write_synced)

OLD, NEW = b"o" * 300 * KIB, b"n" * 300 * KIB


def append(path, data):
    with opened(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND) as fd:
        os.write(fd, data)


def wait_until_nothing_is_buffered(mount):
    wait_until(lambda: not any(map(mount.stats().get, ["data_dirty_bytes", "data_flushing_bytes"])),
               "the write cache is empty", retry_on=OSError)


@pytest.fixture(params=["standalone-crash", long("crash"), long("fence")])
def lose(request, box):
    """lose(prepare, change) returns a mount and a directory in which it has lost what `change` did."""
    def on_standalone(prepare, change):
        mount = request.getfixturevalue("standalone").mount("--commit-interval", "60s")
        (mount / "dir").mkdir()
        box.fork(lambda: (os.chdir(mount / "dir"), prepare(), fsync("."), change())[-1]).join()
        mount.crash()
        return mount, mount / "dir"

    def on_cluster(prepare, change):
        cluster = request.getfixturevalue("cluster")
        fs = cluster.create_fs(box, "--partitions", 3)
        mount, other = fs.mount(), fs.mount()
        client = next(row["id"] for row in fs.json("client", "list", fs.name) if row["pid"] == mount.pid)
        with contextlib.ExitStack() as stack:
            with uncommitted_changes(box, cluster, mount, prepare, change) as directory:
                stack.enter_context(system.frozen(mount.pid))
            if request.param == "crash":
                mount.crash()
            elif request.param == "eviction":
                fs.curvefs("client", "evict", client)
            os.listdir(other / directory.name)
        return mount, directory

    return on_standalone if request.param == "standalone-crash" else on_cluster


@pytest.fixture
def impatient(box, cluster, s3):
    """Two mounts without delegations. The first one waits for the data store for only a second."""
    fs = cluster.create_fs(box, *s3.options, data="s3://bucket/fs")
    return fs.mount("--s3-timeout", "1s", "--sync-metadata"), fs.mount("--sync-metadata")


def test_each_loss_is_reported_where_it_happened(box, lose):
    def prepare():
        for name, data in {"target": OLD, "new": b"", "log": b"1\n", "old-name": b"", "forgotten": b""}.items():
            write_synced(name, data)

    def change():
        for name, data in {"new": NEW, "log": b"2\n", "created": b"1\n", "forgotten": b"lost"}.items():
            append(name, data)
        os.rename("old-name", "new-name")

    mount, directory = lose(prepare, change)
    # Neither other programs nor the mount's own syncs take the errors away.
    write_synced(directory / "unrelated", b"data")
    fsync(directory / "target")
    box.curvefs("snapshot", "create", mount, "backup")
    os.sync()
    for name in ("new", "log", "created", "forgotten"):
        path = f"/{directory.name}/{name}"
        wait_until(lambda: path in box.curvefs("status", mount, code=1).stdout, f"{path} is listed")
        expect_message(mount.log(), f"lost unsynced changes.*{path}", "the log")

    for name in ("new", "."):
        with raises_errno(errno.EIO):
            fsync(directory / name)
        fsync(directory / name)
    assert (directory / "old-name").exists()
    for publish, name in (os.rename, "target"), (os.link, "link"):
        with raises_errno(errno.EIO):
            publish(directory / "new", directory / name)
    assert has_data(directory / "target", OLD)
    for name in ("log", "created"):
        with raises_errno(errno.EIO):
            append(directory / name, b"3\n")
    assert has_data(directory / "log", b"1\n")

    (directory / "new").write_bytes(NEW)  # starts over
    os.rename(directory / "new", directory / "target")
    assert has_data(directory / "target", NEW)
    mount.umount(code=ANY_FAILURE, says=f"/{directory.name}/forgotten")
    assert not system.is_mounted(mount.path)


def test_older_files_that_come_back_report_the_loss(lose):
    rotated = "r" * 250

    def prepare():
        for name in (rotated, "deleted", "replaced", "linked", "leftover", "target"):
            write_synced(name, b"1\n")

    def change():
        os.rename(rotated, "rotated.1")
        for name in (rotated, "deleted"):
            append(name, b"2\n")
        for name in ("deleted", "leftover"):
            os.unlink(name)
        append("leftover", b"2\n")
        for name in ("replaced", "linked"):
            os.symlink("anything", "new")
            os.rename("new", name)
        os.link("linked", "second-name", follow_symlinks=False)

    mount, directory = lose(prepare, change)
    with raises_errno(errno.EIO):
        os.rename(directory / "leftover", directory / "target")
    for name in (rotated, "deleted", "replaced", "linked"):
        with raises_errno(errno.EIO):
            append(directory / name, b"3\n")
        assert has_data(directory / name, b"1\n")
    os.rename(directory / "replaced", directory / "complete")
    with raises_errno(errno.EIO):
        fsync(mount)


def test_older_directory_that_comes_back_reports_the_loss(standalone):
    mount = standalone.mount("--commit-interval", "60s")
    (mount / "logs").mkdir()
    write_synced(mount / "logs/log", b"1\n")
    for _ in range(3):
        os.rename(mount / "logs", mount / "logs.1")
        (mount / "logs").mkdir()
        append(mount / "logs/log", b"2\n")
        mount.crash()
        with raises_errno(errno.EIO):
            fsync(mount)
        with raises_errno(errno.EIO):
            append(mount / "logs/log", b"3\n")
        write_synced(mount / "logs/log", b"1\n")
        with contextlib.suppress(OSError):  # reports the loss of the directory
            fsync(mount / "logs")


@pytest.mark.long
def test_lost_name_passes_to_a_file_that_another_mount_creates_later(box, cluster):
    fs = cluster.create_fs(box)
    mount, other = fs.mount(), fs.mount()

    def change():
        for number in range(70):
            append(f"log{number}", b"1\n")

    with contextlib.ExitStack() as stack:
        with uncommitted_changes(box, cluster, mount, lambda: write_synced("unrelated", b""), change) as directory:
            stack.enter_context(system.frozen(mount.pid))
        mount.crash()
    assert has_data(directory / "unrelated", b"")  # finds that no file has the lost names
    for name, discover in ("log1", lambda: None), ("log2", lambda: box.run("ls", "-l", directory)):
        append(other / directory.name / name, b"other\n")
        discover()
        with raises_errno(errno.EIO):
            append(directory / name, b"2\n")
    mount.umount(code=ANY_FAILURE)


def test_umount_reports_the_failed_writeback_of_a_mapping_without_a_descriptor(box, mount):
    def write_through_mapping():
        libc = ctypes.CDLL(None)  # Python's mmap would retain a descriptor
        libc.mmap.restype = ctypes.c_void_p
        with opened(mount / "file", os.O_RDWR) as fd:
            address = libc.mmap(None, ctypes.c_size_t(KIB), mmap.PROT_WRITE, mmap.MAP_SHARED, fd, ctypes.c_long(0))
        subprocess.run(["chattr", "+i", mount / "file"], check=True)
        ctypes.memset(address, 1, KIB)

    write_synced(mount / "file", OLD)
    box.fork(write_through_mapping).join()
    mount.umount(code=ANY_FAILURE, says="/file")


@pytest.mark.long
@pytest.mark.parametrize("lose", ["eviction"], indirect=True)
def test_evicted_mount_reports_its_loss(lose):
    mount, directory = lose(lambda: write_synced("file", OLD), lambda: append("file", NEW))
    with pytest.raises(OSError):
        fsync(directory / "file")
    mount.umount(code=ANY_FAILURE)


def test_directory_that_contains_a_loss_is_not_published(standalone):
    mount = standalone.mount("--commit-interval", "60s")
    for name in ("checkpoint.tmp", "unrelated"):
        (mount / name / "shards").mkdir(parents=True)
        write_synced(mount / name / "shards/0", b"")
    write_synced(mount / "outside", b"")
    (mount / "linked.tmp").mkdir()
    os.link(mount / "outside", mount / "linked.tmp/0")
    fsync(mount)
    append(mount / "outside", NEW)
    append(mount / "checkpoint.tmp/shards/0", NEW)
    (mount / "undone.tmp").mkdir()
    append(mount / "undone.tmp/0", NEW)
    mount.crash()
    with raises_errno(errno.EIO):
        fsync(mount)  # by another program
    os.rename(mount / "unrelated", mount / "moved")
    (mount / "undone.tmp").mkdir()
    for name in ("checkpoint", "undone", "linked"):
        with raises_errno(errno.EIO):
            os.rename(mount / f"{name}.tmp", mount / name)
        os.rename(mount / f"{name}.tmp", mount / f"{name}.damaged")


def test_upgrade_preserves_the_error_of_a_directory_for_each_descriptor(box, standalone):
    mount = standalone.mount("--commit-interval", "60s")
    (mount / "dir").mkdir()
    fsync(mount)
    with opened(mount / "dir", os.O_RDONLY) as directory, opened(mount, os.O_RDONLY) as root:
        (mount / "dir/file").touch()
        mount.crash()
        box.run("sync", mount / "dir", code=1)
        mount.upgrade()
        for fd in (directory, root):
            with raises_errno(errno.EIO):
                os.fsync(fd)
        mount.upgrade()
        os.fsync(directory)


def test_each_open_descriptor_reports_a_loss_once(standalone):
    mount = standalone.mount("--commit-interval", "60s")
    write_synced(mount / "file", OLD)
    with opened(mount / "file", os.O_RDONLY) as first, opened(mount / "file", os.O_RDONLY) as second:
        append(mount / "file", NEW)
        mount.crash()
        for fd in (first, second):
            with raises_errno(errno.EIO):
                os.fsync(fd)
            os.fsync(fd)
    fsync(mount / "file")


def test_no_call_builds_on_a_loss_through_an_old_descriptor(standalone):
    mount = standalone.mount("--commit-interval", "60s")
    write_synced(mount / "source", OLD)
    write_synced(mount / "file", OLD)
    with opened(mount / "source", os.O_RDONLY) as source, opened(mount / "file", os.O_RDWR) as fd:
        with opened(mount / "file", os.O_WRONLY) as other:
            os.write(other, NEW)
        mount.crash()
        with raises_errno(errno.EIO):
            os.fsync(fd)
        calls = [lambda fd: system.copy_file_range(source, fd, len(OLD), 0, MIB), lambda fd: os.ftruncate(fd, 2 * MIB),
                 lambda fd: os.posix_fallocate(fd, 0, 3 * MIB)]
        for call in calls * 2:
            with raises_errno(errno.EIO):
                call(fd)
        with opened(mount / "file", os.O_RDWR | os.O_TRUNC) as new:
            for call in calls:
                call(new)


@pytest.mark.parametrize("length", [MIB, 2 * MIB, 3 * MIB], ids=["shorter", "same", "longer"])
def test_truncation_that_overtakes_dirty_pages_does_not_hide_their_loss(standalone, length):
    mount = standalone.mount("--commit-interval", "60s")
    data = os.urandom(2 * MIB)
    write_synced(mount / "target", OLD)
    write_synced(mount / "replaced", OLD)
    for name in ("synced", "renamed", "unsynced"):
        with opened(mount / name, os.O_WRONLY | os.O_CREAT) as fd:
            os.write(fd, data)
            os.ftruncate(fd, length)
            if name == "synced":
                os.fsync(fd)
    os.rename(mount / "renamed", mount / "target")
    write_synced(mount / "later", b"makes the earlier operations durable")
    mount.crash()
    # A truncation has the pages written back, so they may or may not have been stored in time.
    lost = outcome(os.rename, mount / "unsynced", mount / "replaced")
    assert lost in (None, "EIO")
    if lost:
        with raises_errno(errno.EIO):
            fsync(mount / "unsynced")
    mount.umount()
    mount = standalone.mount()
    for name in ("synced", "target") if lost else ("synced", "target", "replaced"):
        assert has_data(mount / name, (data + bytes(MIB))[:length])


@pytest.mark.long
@pytest.mark.parametrize("failed_before", [False, True], ids=["unsynced", "failed-fsync"])
@pytest.mark.parametrize("old", [b"", OLD * 4], ids=["empty", "overwritten"])
def test_own_truncation_during_an_outage_discards_nothing(impatient, s3, failed_before, old):
    (mount, other), data = impatient, os.urandom(2 * MIB)
    write_synced(other / "file", old)
    with opened(mount / "file", os.O_RDWR) as fd:
        with system.frozen(s3.pid):
            os.write(fd, data)
            if failed_before:
                with raises_errno(errno.EIO):
                    os.fsync(fd)
                with raises_errno(errno.EIO):
                    os.ftruncate(fd, 3 * MIB)
            os.ftruncate(fd, MIB)
            assert os.fstat(fd).st_size == MIB
            assert (other / "file").stat().st_size == min(len(old), MIB), "zeros stand in for unstored data"
        wait_until_nothing_is_buffered(mount)
        os.fsync(fd)
    assert has_data(other / "file", data[:MIB])


@pytest.mark.long
def test_error_of_a_reader_does_not_count_as_a_report_to_the_writer(impatient, s3):
    (mount, other), data = impatient, os.urandom(2 * MIB)
    write_synced(other / "file", b"....")
    with opened(mount / "file", os.O_WRONLY) as fd:
        with system.frozen(s3.pid):
            os.pwrite(fd, data, 4)
            with contextlib.suppress(OSError):
                os.close(os.open(mount / "file", os.O_RDONLY))
            with opened(other / "file", os.O_WRONLY | os.O_SYNC) as header:
                os.write(header, b"head")
        wait_until_nothing_is_buffered(mount)
    assert has_data(other / "file", b"head" + data)


@pytest.mark.long
def test_file_is_damaged_if_only_another_program_saw_its_writes_fail(impatient, s3):
    mount, other = impatient
    write_synced(other / "file", b"....")
    with opened(mount / "file", os.O_WRONLY) as fd:
        with system.frozen(s3.pid):
            os.pwrite(fd, os.urandom(2 * MIB), 4)
            with raises_errno(errno.EIO):
                os.truncate(mount / "file", 3 * MIB)
            write_synced(other / "file", b"head")
        wait_until_nothing_is_buffered(mount)
        for call in (lambda: os.rename(mount / "file", mount / "target"), lambda: fsync(mount), lambda: os.fsync(fd)):
            with raises_errno(errno.EIO):
                call()


@pytest.mark.long
def test_failed_write_of_a_mapping_is_stored_if_the_other_mount_wrote_earlier(impatient, s3):
    (mount, other), data = impatient, os.urandom(2 * MIB)
    write_synced(other / "file", b"")
    with opened(mount / "file", os.O_RDWR) as fd:
        write_synced(other / "file", b"o" * len(data))
        with mmap.mmap(fd, os.fstat(fd).st_size) as mapping:
            assert mapping[:] == b"o" * len(data)
            with system.frozen(s3.pid), raises_errno(errno.EIO):
                mapping[:] = data
                mapping.flush()
            wait_until_nothing_is_buffered(mount)
    assert has_data(other / "file", data)


@pytest.mark.long
def test_failed_write_does_not_overwrite_what_another_mount_wrote_later(box, cluster, s3):
    fs = cluster.create_fs(box, *s3.options, data="s3://bucket/fs")
    failing, other = fs.mount("--s3-timeout", "1s"), fs.mount()
    with system.frozen(s3.pid):
        for name in ("repeated", "left", "truncated"):
            with raises_errno(errno.EIO):
                write_synced(failing / name, OLD * 4)
        write_synced(other / "repeated", b"second attempt")  # needs no object
        write_synced(other / "truncated", b"second attempt")
        os.truncate(failing / "truncated", len(b"second"))
    wait_until_nothing_is_buffered(failing)
    for mount in (failing, other):
        assert has_data(mount / "repeated", b"second attempt")
        assert has_data(mount / "left", OLD * 4)
        assert has_data(mount / "truncated", b"second")


@pytest.mark.long
def test_failed_commit_does_not_arrive_after_a_network_partition(box, network):
    fs = MetaserverGroup(box).fs(box)
    isolated, other = fs.mount("--allow-other", "--sync-metadata", "--timeout", "2s", foreground=True,
                               wrapper=system.with_network_uid(GUEST)), fs.mount()
    write_synced(isolated / "file", bytes(len(OLD)))  # also allocates object ids for the next write
    rule = f"pref 10 uidrange {GUEST}-{GUEST} blackhole"
    # Started first, because a child that inherits the descriptor would store the data by closing it.
    isolate = box.spawn("sh", "-c", f"read -r _; ip rule add {rule}", stdin=subprocess.PIPE)
    fd = os.open(isolated / "file", os.O_WRONLY)
    os.write(fd, OLD)
    isolate.communicate("\n", DEADLINE)
    with raises_errno(errno.EIO):
        os.fsync(fd)
    with contextlib.suppress(OSError):
        os.close(fd)
    write_synced(other / "file", NEW)
    time.sleep(1)  # lets the other mount's leases expire, so that a late commit would not wait for a recall
    box.run("ip", "rule", "del", *rule.split())
    wait_until_nothing_is_buffered(isolated)
    wait_until(lambda: "timer:(on" not in box.run("ss", "-Htno", "exclude", "time-wait").stdout, "nothing is resent")
    assert has_data(other / "file", NEW) and retry((isolated / "file").read_bytes, "the mount is connected") == NEW


@pytest.mark.long
def test_fsync_does_not_wait_for_an_unrelated_copyset(box, private_cluster):
    cluster = private_cluster
    fs = cluster.create_fs(box, "--partitions", 2)
    mount = fs.mount()
    for number in range(4):
        (mount / str(number)).mkdir()
    directories = {partition_of(path): path for path in mount.path.iterdir()}
    fsync(mount)

    def keep_changing():
        os.chdir(directories[1])
        while True:
            os.utime(".")
            time.sleep(0.01)

    acquire_delegation(directories[1])
    changer = box.fork(keep_changing)
    for server in cluster.metaservers():
        fs.curvefs("copyset", "destroy", fs.copysets()[1], "--force", "--server", server["address"],
                   "--cluster", cluster.name)
    began = time.monotonic()
    write_synced(directories[0] / "file", NEW)
    fsync(directories[0])
    assert time.monotonic() - began < 20  # the mount gives up on a copyset after a minute
    changer.kill()
    mount.kill()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["standalone", "cluster_fs"])
def test_quota_never_discards_a_write_that_succeeded(request, box, kind):
    fs = request.getfixturevalue(kind)
    mount = fs.mount()
    directory = mount / "limited"
    directory.mkdir()
    write_synced(directory / "conf", b"old")
    box.curvefs("quota", "set", directory, "--bytes", MIB)
    accepted = {}
    for number in range(200):  # a shell does not check close(2)
        name = "conf" if number % 2 else f"file{number}"
        script = f"printf %{20_000 + number}s . >new && mv new {name}"
        if box.run("bash", "-c", script, cwd=directory, code=None).code == 0:
            accepted[name] = 20_000 + number
    assert 40 < len(accepted) < 60
    assert directory_usage(directory, "rbytes") < MIB + 50_000
    mount.umount()
    with fs.mount() as again:
        assert {name: len(Path(again / "limited" / name).read_bytes().strip(b"\0")) for name in accepted} == accepted


def test_refused_write_is_not_a_loss_for_a_concurrent_fsync(box, cluster_fs):
    mount = cluster_fs.mount("--sync-metadata")
    (mount / "limited").mkdir()
    box.curvefs("quota", "set", mount / "limited", "--bytes", MIB)
    with opened(mount / "limited/file") as fd, opened(mount.path, os.O_RDONLY) as root, ThreadPoolExecutor() as pool:
        def write_beyond_the_quota():
            for _ in range(300):
                with raises_errno(errno.EDQUOT):
                    os.pwrite(fd, b"data", 2 * MIB)

        writer = pool.submit(write_beyond_the_quota)
        while not writer.done():
            os.fsync(root)
        writer.result()
        os.fsync(fd)


def test_chown_does_not_make_a_quota_refuse_buffered_data(box, cluster_fs):
    mount = cluster_fs.mount("--sync-metadata")
    box.curvefs("quota", "set", mount, "--user", GUEST, "--bytes", MIB)
    with opened(mount / "file") as fd:
        os.write(fd, OLD * 10)
        with raises_errno(errno.EDQUOT):
            os.fchown(fd, GUEST, GUEST)
    assert has_data(mount / "file", OLD * 10)
