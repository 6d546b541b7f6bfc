"""Two mounts while metaservers, a mount or the data store fail."""
import errno
import fcntl
import os
import signal
import time

import pytest

from harness import disks, system
from harness.cluster import MetaserverGroup
from harness.util import (DEADLINE, MIB, disk_usage, files_below, has_data, opened, raises_errno, retry, sample_tree,
                          wait_until, write_synced)
from harness.workloads import SyncedFiles

# For tests that wait until a session expires. A new leader also waits up to this long before it purges orphans.
short_sessions = pytest.mark.parametrize("group", ["5s"], indirect=True)


@pytest.fixture
def group(request, box):
    return MetaserverGroup(box, session_timeout=getattr(request, "param", "30s"))


@pytest.fixture
def fs(box, group):
    result = group.fs(box)
    yield result
    if not box.failed:
        box.unmount_all()
        result.assert_clean_after_gc()


def is_locked(path):
    with open(path) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def start_blocked(box, mount, *command, **options):
    """Starts a command while no metaserver runs, and returns once its request is being retried."""
    time.sleep(1)  # lets the read leases expire
    before = mount.counter("meta_attempts")
    process = box.spawn(*command, **options)
    wait_until(lambda: mount.counter("meta_attempts") > before + 2 and system.state_of(process.pid) in "SD",
               "the command blocks")
    assert process.poll() is None
    return process


@pytest.mark.long
@short_sessions
def test_deleted_files_are_purged_unless_another_mount_has_them_open(fs, group):
    data = os.urandom(30_000_000)
    a, b = fs.mount(), fs.mount()
    (a / "large").write_bytes(data)
    assert has_data(b / "large", data)
    a.umount()
    a = fs.mount()
    assert has_data(a / "large", data)
    with open(a / "open", "wb", buffering=0) as writer, open(a / "open", "rb") as reader:
        writer.write(b"retained")
        (b / "open").unlink()
        assert not (a / "open").exists()
        (a / "large").unlink()
        wait_until(lambda: disk_usage(group.store) < 20 * MIB, "the objects of the deleted file are freed")
        time.sleep(1)  # the purge of the open file, if it wrongly happens, is in the same pass or the next
        assert reader.read() == b"retained"


@pytest.mark.long
def test_closed_files_survive_a_power_failure_of_the_data_store(box):
    disk = disks.ext4_disk(box, "512M")
    fs = MetaserverGroup(box, store=box.mkdir("disk/store")).fs(box)
    with fs.mount() as a, fs.mount() as b:
        for size in (3_000_000, 300_000, 100_000, 20_000):
            (a / str(size)).write_bytes(os.urandom(size))
        box.run("cp", "-r", sample_tree(), b / "tree")
        write_synced(a / "synced", os.urandom(20_000_000))
        # A copy of the image has what the disk would have after a power failure.
        box.run("cp", "--sparse=always", box / "disk.img", box / "copy.img")
        copy = disks.mount_image(box, box / "copy.img", "copy")
        assert len(files_below(disk / "store/objects")) >= 5
        box.assert_same_tree(disk / "store/objects", copy / "store/objects")
    fs.assert_clean_after_gc()


def test_lock_survives_leader_failover(fs, group):
    a, b = fs.mount(), fs.mount()
    with open(a / "f", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        leader = group.leader()
        group.kill(leader)
        assert is_locked(b / "f")
    wait_until(lambda: not is_locked(b / "f"), "the lock is released")
    group.start(leader)


@pytest.mark.long
@short_sessions
def test_lock_of_a_killed_mount_expires_with_its_session(box, fs):
    a, b = fs.mount(), fs.mount()
    (a / "f").touch()
    holder = box.spawn("flock", "--no-fork", b / "f", "sleep", 600)
    wait_until(lambda: is_locked(a / "f"), "the file is locked")
    b.kill()
    holder.kill()
    wait_until(lambda: not is_locked(a / "f"), "the lock expires")


@pytest.mark.long
def test_process_exit_waits_for_a_new_leader_to_store_its_data(box, fs, group):
    a, b = fs.mount(), fs.mount()
    leader = group.leader()

    def write_and_exit_without_closing():
        os.write(os.open(a / "f", os.O_WRONLY | os.O_CREAT), b"last words")
        os.kill(group.processes[leader].pid, signal.SIGKILL)

    box.fork(write_and_exit_without_closing).join()
    with system.frozen(a.pid):
        assert (b / "f").read_bytes() == b"last words"
    group.kill(leader)
    group.start(leader)


def test_data_that_unlock_cannot_store_does_not_overwrite_the_next_holder(fs, group):
    first, second = fs.mount(), fs.mount()
    with opened(first / "f") as a, opened(second / "f") as b:
        with disks.moved_away(group.store):
            fcntl.lockf(a, fcntl.LOCK_EX)
            os.write(a, b"a" * 300_000)
            with pytest.raises(OSError):
                fcntl.lockf(a, fcntl.LOCK_UN)
            fcntl.lockf(a, fcntl.LOCK_SH)
            assert os.pread(a, 1, 0) == b""
            fcntl.lockf(a, fcntl.LOCK_UN)
            fcntl.lockf(b, fcntl.LOCK_EX)
            os.write(b, b"b")
            os.fsync(b)
        with pytest.raises(OSError):
            os.fsync(a)
        assert (second / "f").read_bytes() == b"b"


@pytest.mark.sanitized
def test_leader_failover_under_load_causes_no_error_or_loss(box, fs, group, scale):
    a, b = fs.mount(), fs.mount()
    load = SyncedFiles(box, a / "load")
    (a / "deleted").write_text("still open")
    with open(a / "deleted") as deleted:
        (a / "deleted").unlink()
        for _ in range(2):
            load.wait_for_progress(scale(20, 500))
            leader = group.leader()
            group.kill(leader)
            load.wait_for_progress()
            group.start(leader)
        assert deleted.read() == "still open"
    load.stop()
    load.verify(b / "load")


@pytest.mark.long
def test_outage_of_all_metaservers_allows_kill_and_umount(box, fs, group):
    a, b = fs.mount(), fs.mount()
    (a / "f").write_text("before")
    os.stat(b / "f")
    group.kill(1, 2, 3)
    reader = start_blocked(box, b, "cat", b / "f", log="reader")
    killed = start_blocked(box, a, "stat", a / "f")
    killed.kill()
    killed.wait(DEADLINE)
    box.curvefs("umount", a, timeout=DEADLINE)
    a.process.wait(DEADLINE)

    group.start(1, 2, 3)
    assert reader.wait(DEADLINE) == 0
    assert (box / "reader.log").read_text() == "before"
    fs.mount()


@pytest.mark.long
def test_second_sigterm_stops_a_mount_with_blocked_requests(box, fs, group):
    mount = fs.mount()
    (mount / "f").touch()
    group.kill(1, 2, 3)
    blocked = start_blocked(box, mount, "stat", mount / "f")
    mount.process.terminate()
    time.sleep(1)  # two signals that are pending at the same time would merge into one
    mount.process.terminate()
    mount.process.wait(DEADLINE)
    blocked.wait(DEADLINE)
    mount.detach()
    group.start(1, 2, 3)
    group.leader()
    fs.mount()


@pytest.mark.long
def test_timeout_option_fails_calls_during_an_outage(fs, group):
    b = fs.mount()
    a = retry(lambda: fs.mount("--timeout", "2s"), "the mount starts within its timeout")
    group.kill(1, 2, 3)
    with raises_errno(errno.EIO):
        (a / "d").mkdir()
    group.start(1, 2, 3)
    retry(lambda: (a / "d").mkdir(exist_ok=True), "the mount works again")
    assert (b / "d").is_dir()


@pytest.mark.long
@short_sessions
def test_fenced_mount_cannot_write_under_its_lost_lock(fs):
    first, second = fs.mount(), fs.mount()
    with opened(first / "f") as a, opened(second / "f") as b:
        fcntl.flock(a, fcntl.LOCK_EX)
        with system.frozen(first.pid):
            fcntl.flock(b, fcntl.LOCK_EX)  # waits until the first mount's session has expired
            os.pwrite(b, b"next", 0)
            fcntl.flock(b, fcntl.LOCK_UN)
        for _ in range(3):  # before and after the mount learns that it was fenced
            with raises_errno(errno.EIO):
                os.ftruncate(a, 0)
            with raises_errno(errno.EIO):
                os.posix_fallocate(a, 0, 999)
            with raises_errno(errno.EIO):
                os.pwrite(a, b"late", 0)
                os.fsync(a)
        with raises_errno(errno.EIO):
            fcntl.flock(a, fcntl.LOCK_UN)
        fcntl.flock(a, fcntl.LOCK_EX)
        assert os.pread(a, 9, 0) == os.pread(b, 9, 0) == b"next"
        os.pwrite(a, b"last", 0)
        fcntl.flock(a, fcntl.LOCK_UN)
        assert (second / "f").read_text() == "last"


@pytest.mark.parametrize("group", ["10m"], indirect=True)
def test_new_leader_purges_as_soon_as_all_mounts_have_replayed(group, fs):
    holder, remover = fs.mount(), fs.mount()
    data = os.urandom(5 * MIB)
    write_synced(holder / "open", data)
    write_synced(holder / "closed", data)
    with opened(holder / "open") as fd:
        (remover / "open").unlink()
        group.kill(leader := group.leader())
        group.start(leader)
        (remover / "closed").unlink()
        wait_until(lambda: disk_usage(group.store) < 7 * MIB, "the closed file is purged")
        assert os.pread(fd, len(data), 0) == data
