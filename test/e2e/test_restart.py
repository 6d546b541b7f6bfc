"""Mounts that survive a crash or an upgrade of their process (docs/design/client.md)."""
import contextlib
import errno
import fcntl
import json
import mmap
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from harness import system
from harness.cluster import MetaserverGroup
from harness.filesystem import Standalone
from harness.messages import expect_message
from harness.s3 import WITHOUT_KEYS
from harness.util import (DEADLINE, MIB, MOUNT_FAILED, USAGE_ERROR, fsync, long, opened, outcome, require_programs,
                          wait_until, write_synced)
from harness.workloads import RenameStorm

NO_BACKGROUND_SYNC = ["--commit-interval", "60s"]


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    if request.param == "standalone":
        return request.getfixturevalue("standalone")
    return request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)


@pytest.fixture(params=["crash", "upgrade"])
def restart(request):
    """A function that replaces the process of a mount."""
    return lambda mount: getattr(mount, request.param)()


def assert_fails_with_eio(function, *args):
    assert outcome(function, *args) == "EIO"


def assert_cannot_change_data(fd):
    assert_fails_with_eio(os.write, fd, b"without the lock")
    assert_fails_with_eio(os.ftruncate, fd, 0)
    assert_fails_with_eio(os.posix_fallocate, fd, 0, 1)


def is_locked(path):
    with opened(path, os.O_RDWR) as fd:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


@pytest.mark.sanitized
def test_open_files_mappings_and_working_directories_survive(box, fs, restart):
    mount = fs.mount()
    data = os.urandom(3 * MIB)
    (mount / "a/b").mkdir(parents=True)
    for name in ("read", "mapped", "unlinked", "written"):
        write_synced(mount / "a/b" / name, data)
    fsync(mount)  # the new directories are in other partitions
    shell = box.spawn("sh", "-c", "kill -STOP $$; cmp read mapped && mkdir made && pwd -P", cwd=mount / "a/b")
    with (opened(mount / "a/b/read", os.O_RDONLY) as reader, opened(mount / "a/b/unlinked", os.O_RDONLY) as unlinked,
          opened(mount / "a/b/written", os.O_RDWR) as writer, opened(mount / "a/b/mapped", os.O_RDONLY) as mapped,
          mmap.mmap(mapped, 0, prot=mmap.PROT_READ) as mapping, os.scandir(mount / "a/b") as listing):
        os.unlink(mount / "a/b/unlinked")
        os.pwrite(writer, b"before", 0)
        os.fsync(writer)
        for _ in range(2):
            restart(mount)
        for fd in (reader, unlinked, mapped):
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
            assert os.pread(fd, len(data), 0) == data
        assert mapping[:] == data
        assert sorted(entry.name for entry in listing) == ["mapped", "read", "written"]
        os.pwrite(writer, b" after", 6)
        os.fsync(writer)
    wait_until(lambda: system.state_of(shell.pid) == "T", "the shell has stopped")
    shell.send_signal(signal.SIGCONT)
    assert shell.wait(DEADLINE) == 0
    mount.umount()
    with fs.mount() as again:
        assert (again / "a/b/written").read_bytes() == b"before after" + data[12:]
        assert (again / "a/b/made").is_dir()
    fs.fsck()


@pytest.mark.long
def test_options_and_the_mounted_directory_survive(box, fs, restart):
    with fs.mount() as whole:
        (whole / "top").mkdir()
        write_synced(whole / "top/file", b"data")
    mount = fs.mount("--subdir", "top", "-o", "commit-interval=250ms,noatime", env={"CURVEFS_THREADS": "7"})

    def settings():
        return [line for line in (mount / ".curvefs.config").read_text().splitlines() if "mount.pid" not in line]

    before = settings()
    restart(mount)
    assert settings() == before
    assert os.listdir(mount) == ["file"]


@pytest.mark.long
def test_encrypted_mount_restarts_without_its_passphrase_file(box, standalone, restart):
    passphrase = box.write("passphrase", "a long enough secret")
    mount = standalone.mount("--encrypt-passphrase-file", passphrase)
    write_synced(mount / "file", b"x" * MIB)
    passphrase.unlink()
    restart(mount)
    assert (mount / "file").read_bytes() == b"x" * MIB


def test_restart_does_not_search_the_mount_for_libraries(box, standalone, restart):
    restart(standalone.mount(at=box.mkdir("apps"), env={"LD_LIBRARY_PATH": box / "apps/lib"}))


def test_files_in_snapshots_keep_their_identity(box, fs, restart):
    mount = fs.mount()
    for name in ("first", "second"):
        write_synced(mount / "file", name.encode())
        box.curvefs("snapshot", "create", mount, name)
    with opened(mount / ".snapshots/second/file", os.O_RDONLY) as second:
        restart(mount)
        assert (mount / ".snapshots/first/file").read_text() == "first"
        assert os.pread(second, 100, 0) == b"second"


@pytest.mark.long
def test_snapshot_mount_never_switches_to_a_newer_snapshot(box, cluster_fs, restart):
    live = cluster_fs.mount()
    for name in "ab":
        write_synced(live / name, b"old")
    box.curvefs("snapshot", "create", live, "s")
    mount = cluster_fs.mount("--snapshot", "s")
    restart(mount)
    assert (mount / "a").read_bytes() == b"old"
    write_synced(live / "b", b"new")
    for command in "delete", "create":
        box.curvefs("snapshot", command, live, "s")
    restart(mount)
    assert outcome((mount / "b").read_bytes) == "ESTALE"


@pytest.mark.long
@pytest.mark.long
def test_directory_that_another_mount_moves_after_a_restart_can_be_moved_again(cluster_fs, restart):
    """The kernel still has the old name, of which the new process knows nothing."""
    mount, other = cluster_fs.mount(), cluster_fs.mount()
    for name in "a/d", "b", "c":
        (other / "top" / name).mkdir(parents=True)
        (mount / "top" / name).stat()
    with opened(mount / "top/a", os.O_RDONLY):
        restart(mount)
        os.rename(other / "top/a/d", other / "top/b/d")
        os.rename(mount / "top/b/d", mount / "top/c/d")
    assert os.listdir(other / "top/c") == ["d"]


def test_append_only_handle_stays_restricted(box, mount):
    require_programs("chattr")
    write_synced(mount / "log", b"first")
    box.run("chattr", "+a", mount / "log")
    with opened(mount / "log", os.O_WRONLY | os.O_APPEND) as fd:
        mount.upgrade()
        os.write(fd, b" second")
        outcome(fcntl.fcntl, fd, fcntl.F_SETFL, 0)
        outcome(os.pwrite, fd, b"X", 0)
    assert (mount / "log").read_bytes().startswith(b"first second")
    box.run("chattr", "-a", mount / "log")


@pytest.mark.long
def test_appender_that_predates_the_append_only_flag_keeps_working(box, fs):
    require_programs("chattr")
    mount = fs.mount()
    with opened(mount / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND) as fd:
        os.write(fd, b"first")
        box.run("chattr", "+a", mount / "log")
        mount.upgrade()
        os.write(fd, b" second")
        os.fsync(fd)
    assert (mount / "log").read_bytes() == b"first second"


def test_upgrade_keeps_unsynced_writes(fs):
    mount = fs.mount(*NO_BACKGROUND_SYNC)
    with opened(mount / "file") as fd:
        os.write(fd, b"a" * MIB)
        os.close(os.dup(fd))
        with mmap.mmap(fd, 0) as mapping:
            mapping[:1] = b"b"
            mount.upgrade()
            mapping[1:2] = b"c"
        os.write(fd, b"end")
        os.fsync(fd)
    fsync(mount)
    mount.umount()
    assert "not closed cleanly" not in mount.log()
    assert (fs.mount() / "file").read_bytes() == b"bc" + b"a" * (MIB - 2) + b"end"


@pytest.mark.long
def test_upgrade_waits_for_commands(box, fs):
    mount = fs.mount()
    for i in range(100):
        (mount / f"tree/{i}").mkdir(parents=True)

    def run_commands():
        while not (box / "stop").exists():
            name = f"copy{len(os.listdir(mount))}"
            box.curvefs("clone", mount / "tree", mount / name)
            box.curvefs("snapshot", "create", mount, name)

    child = box.fork(run_commands)
    wait_until((mount / "copy1").exists, "the commands run")
    for _ in range(3):
        mount.upgrade()
    (box / "stop").touch()
    child.join()
    assert not list(mount.path.glob(".curvefs-clone-*")) and "crash" not in mount.log()


@pytest.mark.long
def test_upgrade_keeps_locks_and_their_waiters(box, cluster_fs):
    upgraded, other = cluster_fs.mount(), cluster_fs.mount()
    with opened(upgraded / "held") as held, opened(other / "awaited") as awaited:
        fcntl.flock(held, fcntl.LOCK_EX)
        fcntl.flock(awaited, fcntl.LOCK_EX)
        waiter = box.spawn("flock", upgraded / "awaited", "true")
        wait_until(lambda: "waiting" in box.curvefs("locks", other / "awaited").stdout, "the request is queued")
        contender = box.spawn("flock", other / "held", "true")
        for _ in range(2):
            upgraded.upgrade()
        assert is_locked(other / "held") and waiter.poll() is None and contender.poll() is None
        os.write(held, b"under the lock")
        os.fsync(held)
    assert waiter.wait(DEADLINE) == 0 and contender.wait(DEADLINE) == 0


@pytest.mark.long
def test_fio_and_sqlite_see_no_error_across_upgrades(box, fs):
    require_programs("fio")
    mount = fs.mount()
    fio = box.spawn("fio", "--name=verify", f"--directory={mount}", "--rw=randwrite", "--bs=16k", "--size=8m",
                    "--verify=crc32c", "--verify_backlog=64", "--verify_state_save=0", "--direct=1", "--numjobs=2",
                    "--time_based", "--runtime=5")
    done = box / "done"

    def insert_rows():
        database, rows = sqlite3.connect(mount / "db", isolation_level=None), 0
        database.execute("create table t (n)")
        while not done.exists():
            database.execute("insert into t values (?)", (rows,))
            rows += 1
        assert database.execute("pragma integrity_check").fetchone() == ("ok",)
        assert database.execute("select count(*) from t").fetchone() == (rows,)

    inserter = box.fork(insert_rows)
    wait_until((mount / "db").exists, "the database exists")
    while fio.poll() is None:
        mount.upgrade()
        time.sleep(0.2)  # lets the workloads run between upgrades
    done.touch()
    inserter.join()
    assert fio.returncode == 0


@pytest.mark.long
def test_upgrade_switches_to_the_program_that_runs_the_command(box, mount):
    program = shutil.copy(box.program("curvefs"), box / "new-curvefs")
    box.run(program, "mount", "--upgrade", mount)
    mount.pid = mount.serving_pid()
    os.unlink(program)
    mount.crash()
    assert os.readlink(f"/proc/{mount.pid}/exe") == f"{program} (deleted)"


@pytest.mark.long
def test_upgrade_falls_back_if_the_new_program_cannot_start(box, cluster_fs):
    mount, other = cluster_fs.mount(), cluster_fs.mount()
    program = shutil.copy(box.program("curvefs"), box / "new-curvefs")
    with opened(mount / "file") as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.write(fd, b"unsynced")
        with system.frozen(mount.supervisor_pid):
            command = box.spawn(program, "mount", "--upgrade", mount, log="upgrade")
            wait_until(lambda: os.path.samefile(f"/proc/{command.pid}/exe", program), "the command runs")
            os.chmod(program, 0o644)
        assert command.wait(DEADLINE) == MOUNT_FAILED
        expect_message((box / "upgrade.log").read_text(), "the old program serves the mount again")
        assert is_locked(other / "file")
        os.fsync(fd)
    assert (other / "file").read_text() == "unsynced"


def assert_upgrade_is_refused(box, mount):
    box.curvefs("mount", "--upgrade", mount, code=MOUNT_FAILED, says="could not start now")
    assert mount.serving_pid() == mount.pid
    write_synced(mount / "file", b"data")


@pytest.mark.long
def test_upgrade_is_refused_while_the_mds_is_down(box, private_cluster):
    mount = private_cluster.create_fs(box).mount()
    private_cluster.kill("mds1")
    assert_upgrade_is_refused(box, mount)
    private_cluster.start("mds1")


@pytest.mark.long
def test_upgrade_of_an_evicted_mount_is_refused(box, cluster_fs):
    mount = cluster_fs.mount()
    (client,) = wait_until(lambda: [row for row in cluster_fs.json("client", "list", cluster_fs.name)
                                    if row.get("pid") == mount.pid], "the mount has reported its pid")
    cluster_fs.curvefs("client", "evict", client["id"])
    box.curvefs("mount", "--upgrade", mount, code=MOUNT_FAILED, says="could not start now.*evicted")
    assert not system.has_exited(mount.pid, 0)
    mount.kill()


@pytest.mark.long
def test_upgrade_is_refused_without_the_credentials_or_the_directory(box, standalone, s3):
    keys = box.write("keys", f"[default]\naws_access_key_id={s3.access_key}\naws_secret_access_key={s3.secret_key}\n")
    mount = standalone.mount("--data", "s3://bucket/fs", *s3.options,
                             env={**WITHOUT_KEYS, "AWS_SHARED_CREDENTIALS_FILE": keys})
    for path in (keys, standalone.dir):
        path.rename(box / "moved")
        assert_upgrade_is_refused(box, mount)
        (box / "moved").rename(path)
    mount.upgrade()


def test_upgrade_ignores_other_readers_of_the_mount_report(box, standalone):
    """The reader has a lower pid than the mount, so a search of /proc finds it first."""
    reader = box.spawn("sh", "-c", 'read -r report; exec 3<"$report"; echo open; exec sleep 600',
                       stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    mount = standalone.mount()
    report = next(fd for fd in Path(f"/proc/{mount.supervisor_pid}/fd").iterdir() if "memfd" in os.readlink(fd))
    print(report, file=reader.stdin, flush=True)
    assert reader.stdout.readline() == "open\n"
    mount.upgrade()
    mount.umount()
    assert reader.poll() is None


def test_upgrade_rejects_other_arguments(box, mount):
    box.curvefs("mount", "--upgrade", "--threads", 4, mount, code=USAGE_ERROR, says="only the mount point")
    box.curvefs("mount", "--upgrade", box.path, code=MOUNT_FAILED, says="nothing is mounted")


def test_crash_fails_the_descriptors_that_lost_writes(fs):
    mount = fs.mount(*NO_BACKGROUND_SYNC)
    write_synced(mount / "file", b"synced")
    with opened(mount / "file", os.O_WRONLY) as fd:
        os.pwrite(fd, b"x" * MIB, 6)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)  # starts the kernel's writeback
        wait_until(lambda: mount.counter("vfs_bytes_written") > MIB, "the mount process has the data")
        mount.crash()
        assert_fails_with_eio(os.fsync, fd)
        assert_fails_with_eio(os.pwrite, fd, b"more", 0)
        os.dup2(0, fd)  # closes the file without reporting the error again
    assert (mount / "file").stat().st_size == 6
    with opened(mount / "file", os.O_WRONLY | os.O_APPEND) as fd:
        os.write(fd, b" again")
        os.fsync(fd)
    mount.umount()
    assert (fs.mount() / "file").read_bytes() == b"synced again"


@pytest.mark.parametrize("chmod", [False, True])
def test_stat_shows_the_stored_size_of_a_file_that_lost_writes(standalone, old_kernel, chmod):
    """An old kernel cannot invalidate the name of an open file below an open directory."""
    mount = standalone.mount(*NO_BACKGROUND_SYNC)
    (mount / "dir").mkdir()
    write_synced(mount / "dir/file", b"synced")
    with opened(mount / "dir", os.O_RDONLY) as directory, opened(mount / "dir/file", os.O_WRONLY) as fd:
        os.pwrite(fd, b"x" * MIB, 6)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)  # starts the kernel's writeback
        wait_until(lambda: mount.counter("vfs_bytes_written") > MIB, "the mount process has the data")
        mount.crash()
        assert_fails_with_eio(os.fsync, fd)
        try:
            if chmod:  # Its reply makes the kernel cache the attributes again.
                os.chmod("file", 0o600, dir_fd=directory)
            assert os.stat("file", dir_fd=directory).st_size == 6
        finally:
            os.dup2(0, fd)  # closes the file without reporting the error again


def test_fsync_through_a_new_descriptor_reports_lost_writes(fs):
    """PostgreSQL's checkpointer opens and syncs the files that other processes have written."""
    mount = fs.mount(*NO_BACKGROUND_SYNC)
    for name in ("overwritten", "replaced", "untouched"):
        write_synced(mount / name, b"a" * MIB)
    for name in ("overwritten", "replaced"):
        with opened(mount / name) as fd:
            os.write(fd, b"b" * MIB)
    mount.crash()
    assert_fails_with_eio(fsync, mount)
    mount.upgrade()
    assert_fails_with_eio(fsync, mount / "overwritten")
    fsync(mount / "overwritten")
    fsync(mount / "untouched")
    write_synced(mount / "replaced", b"new")


def test_undone_rename_is_still_reported_after_another_restart(standalone, restart):
    mount = standalone.mount(*NO_BACKGROUND_SYNC)
    (mount / "dir").mkdir()
    write_synced(mount / "dir/old", b"data")
    os.rename(mount / "dir/old", mount / "dir/new")
    mount.crash()
    write_synced(mount / "unrelated", b"data")
    restart(mount)
    for directory in (mount / "dir", mount):
        assert_fails_with_eio(fsync, directory)
        fsync(directory)


def test_append_leaves_no_zeros_in_place_of_the_lost_end_of_a_closed_file(box, standalone):
    mount = standalone.mount(*NO_BACKGROUND_SYNC)

    def append(data):
        with opened(mount / "log", os.O_WRONLY | os.O_APPEND) as fd:
            os.write(fd, data)

    write_synced(mount / "log", b"synced")
    append(b"x" * MIB)
    os.stat(mount / "log")  # lets the next open(2) resolve the path without a request
    with system.frozen(mount.supervisor_pid):
        system.kill_and_wait(mount.pid)
        appender = box.fork(outcome, append, b" again")
        wait_until(lambda: system.state_of(appender.pid) in "SD", "the appender waits for the mount")
    assert appender.join() == "EIO"
    append(b" again")
    mount.umount()
    assert (standalone.mount() / "log").read_bytes()[:100] == b"synced again"


def test_crash_fails_a_descriptor_whose_truncation_may_be_undone(fs):
    mount = fs.mount(*NO_BACKGROUND_SYNC)
    write_synced(mount / "file", b"the old contents")
    with opened(mount / "file", os.O_WRONLY | os.O_TRUNC) as fd:
        mount.crash()
        outcome(os.write, fd, b"new")
        assert_fails_with_eio(os.fsync, fd)
        os.dup2(0, fd)


@pytest.mark.long
def test_crash_spares_a_descriptor_whose_writes_were_stored_in_the_background(fs):
    mount = fs.mount("--commit-interval", "50ms")

    def survives():
        with opened(mount / "log", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_DIRECT) as fd:
            os.write(fd, mmap.mmap(-1, 4096))
            time.sleep(1.5)  # the background sync is not observable
            mount.crash()
            os.fsync(fd)
        return True

    wait_until(survives, "an idle descriptor survives", retry_on=OSError)
    assert (mount / "log").stat().st_size == 4096


def test_kernel_forgets_the_names_that_a_crash_undid(standalone, old_kernel):
    mount = standalone.mount(*NO_BACKGROUND_SYNC)
    (mount / "dir").mkdir()
    write_synced(mount / "dir/old", b"old")
    with opened(mount / "dir", os.O_RDONLY) as directory:
        os.rename(mount / "dir/old", mount / "dir/renamed")
        (mount / "dir/created").write_text("lost")
        lost_inode = (mount / "dir/created").stat().st_ino
        assert sorted(os.listdir(directory)) == ["created", "renamed"] and not (mount / "dir/old").exists()
        mount.crash()
        wait_until(lambda: os.listdir(directory) == ["old"], "the listing is current")
        wait_until(lambda: outcome((mount / "dir/old").read_text) == "old", "the old name is back")
        assert not (mount / "dir/created").exists() and not (mount / "dir/renamed").exists()
        assert_fails_with_eio(os.fsync, directory)
        os.fsync(directory)
    (mount / "new").write_text("new")
    assert (mount / "new").stat().st_ino > lost_inode
    assert_fails_with_eio(fsync, mount)


def test_crash_releases_locks_and_delegations_without_waiting_for_the_session(cluster_fs):
    fs = cluster_fs
    with fs.mount() as crashed, fs.mount() as other:
        with opened(crashed / "file") as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)
            os.fsync(fd)
            assert is_locked(other / "file")
            crashed.crash()
            assert not is_locked(other / "file")
            assert_cannot_change_data(fd)
            os.dup2(0, fd)
        mounts = [client for client in fs.json("client", "list", fs.name) if client["host"]]  # no maintenance service
        assert sorted(client["pid"] for client in mounts) == sorted([crashed.pid, other.pid])


@pytest.mark.long
@pytest.mark.parametrize("contended", [False, True])
def test_dirty_mapped_page_survives_a_crash_but_undoes_no_write_of_another_mount(cluster_fs, contended):
    crashed, other = cluster_fs.mount("--sync-metadata"), cluster_fs.mount("--sync-metadata")
    write_synced(other / "file", b"....")
    with opened(crashed / "file") as fd, mmap.mmap(fd, 4) as mapping:
        os.ftruncate(fd, 8)  # The mount's own change is no conflict.
        os.fsync(fd)
        mapping[0:2] = b"my"
        system.send_signal(crashed.pid, signal.SIGSTOP)
        if contended:
            with opened(other / "file", os.O_WRONLY) as theirs:
                os.pwrite(theirs, b"go", 2)
        crashed.crash()
        assert outcome(mapping.flush) == ("EIO" if contended else None)
        outcome(os.fsync, fd)
    outcome(fsync, crashed)
    assert (other / "file").read_bytes()[:4] == (b"..go" if contended else b"my..")


@pytest.mark.long
def test_mapping_that_lost_its_lock_is_not_written_through_another_descriptor(cluster_fs, restart):
    crashed, other = cluster_fs.mount(), cluster_fs.mount()
    write_synced(other / "file", b"....")
    with opened(crashed / "file") as old:
        fcntl.flock(old, fcntl.LOCK_EX)
        with mmap.mmap(old, 4) as revoked:
            crashed.crash()
            restart(crashed)
            write_synced(other / "file", b"next")
            with opened(crashed / "file") as new, mmap.mmap(new, 4) as mapping:
                assert mapping[:] == b"next"
                revoked[:] = b"late"
                assert_fails_with_eio(revoked.flush)
                for _ in range(2):  # Both the kernel and the mount have an error to report.
                    outcome(os.fsync, new)
                os.dup2(0, new)
        os.dup2(0, old)
    outcome(fsync, crashed)
    assert (other / "file").read_bytes() == b"next"

    def write_through_a_mapping():
        write_synced(crashed / "file", b"....")
        with opened(crashed / "file") as fd, mmap.mmap(fd, 4) as mapping:
            mapping[:] = b"last"
            mapping.flush()
        return (other / "file").read_bytes() == b"last"

    wait_until(write_through_a_mapping, "the kernel has released the old descriptor", retry_on=OSError)


@pytest.mark.long
def test_transaction_that_lost_its_read_lock_cannot_overwrite_a_later_one(box, cluster_fs):
    require_programs("sqlite3")
    crashed, other = cluster_fs.mount(), cluster_fs.mount()
    box.run("sqlite3", other / "db", "create table t (n); insert into t values (1)")
    with contextlib.closing(sqlite3.connect(crashed / "db", isolation_level=None)) as database:
        database.execute("begin")
        database.execute("select * from t").fetchall()
        crashed.crash()
        box.run("sqlite3", other / "db", "insert into t values (2)")
        with contextlib.suppress(sqlite3.OperationalError):
            database.execute("insert into t values (3)")
            database.execute("commit")
    assert box.run("sqlite3", other / "db", "select * from t").stdout.split() == ["1", "2"]


@pytest.mark.long
def test_read_lock_that_expired_earlier_still_cannot_be_converted(box, restart):
    fs = MetaserverGroup(box, session_timeout="3s").fs(box)
    expired = fs.mount()
    script = "import fcntl, sys; input(); fcntl.lockf(open(sys.argv[1], 'w'), fcntl.LOCK_EX)"
    contender = box.spawn(sys.executable, "-c", script, fs.mount() / "file", stdin=subprocess.PIPE)
    with opened(expired / "file") as fd, opened(expired / "file", os.O_RDONLY) as other:
        fcntl.lockf(fd, fcntl.LOCK_SH)
        os.fsync(fd)
        with system.frozen(expired.pid):
            contender.communicate("\n", DEADLINE)
        for operation in (fcntl.LOCK_SH, fcntl.LOCK_UN):
            wait_until(lambda: outcome(fcntl.flock, other, operation) is None, "the mount has a new session")
        outcome(fsync, expired)  # reports a delegation that ended with the session
        restart(expired)
        assert_fails_with_eio(fcntl.lockf, fd, fcntl.LOCK_EX)
        os.dup2(0, fd)


@pytest.mark.long
def test_descriptor_that_lost_its_lock_earlier_still_cannot_write(box, restart):
    fs = MetaserverGroup(box, session_timeout="3s").fs(box)
    expired = fs.mount()
    # Started first, because a child that inherits the descriptor cannot close it while the mount is frozen.
    contender = box.spawn("sh", "-c", 'read -r _; flock "$0" true', fs.mount() / "file", stdin=subprocess.PIPE)
    with opened(expired / "file") as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.fsync(fd)
        with system.frozen(expired.pid):
            contender.communicate("\n", DEADLINE)
            assert contender.returncode == 0
        wait_until(lambda: not is_locked(expired / "file"), "the mount has a new session", retry_on=OSError)
        outcome(fsync, expired)  # reports a delegation that ended with the session
        restart(expired)
        assert_cannot_change_data(fd)
        os.dup2(0, fd)


@pytest.mark.long
def test_request_in_flight_is_repeated_only_if_that_is_safe(box, private_cluster, old_kernel):
    fs = private_cluster.create_fs(box)
    mount = fs.mount("--sync-metadata")
    write_synced(mount / "file", b"data")
    (mount / "dir").mkdir()
    mount.upgrade()  # empties the caches
    with opened(mount / "file", os.O_RDONLY) as reader, opened(mount / "dir", os.O_RDONLY) as directory:
        os.posix_fadvise(reader, 0, 0, os.POSIX_FADV_DONTNEED)
        with system.frozen(*(pid for name, pid in private_cluster.pids().items() if "metaserver" in name)):
            children = [box.fork(outcome, os.pread, reader, 10, 0), box.fork(outcome, os.fchmod, directory, 0o700)]
            wait_until(lambda: mount.counter("vfs_calls_setattr") == 1, "the mutation is in flight")
            system.kill_and_wait(mount.pid)
        read, changed = (child.join() for child in children)
        assert changed == ("ECONNABORTED" if old_kernel else "EIO")
        assert read == b"data" or (old_kernel and read == "ECONNABORTED")
        assert os.pread(reader, 10, 0) == b"data"


@pytest.mark.long
def test_crashes_under_load_lose_no_synced_data(box, fs, old_kernel):
    mount = fs.mount()
    stop, synced = threading.Event(), []

    def write_files(worker):
        for number in range(1 << 30):
            path, data = mount / f"{worker}-{number}", os.urandom(1 + number * 7919 % 300_000)
            try:
                with open(path, "wb") as file:
                    file.write(data)
                    file.flush()
                    os.stat(path)  # makes the mount process wait for the kernel's writeback
                    os.fsync(file.fileno())
                synced.append((path.name, data))
            except OSError as error:
                assert error.errno in (errno.EIO, errno.ESTALE, errno.ENOENT, errno.ECONNABORTED), error
            if stop.is_set():
                return

    workers = [threading.Thread(target=write_files, args=(i,)) for i in range(3)]
    for worker in workers:
        worker.start()
    try:
        for number in (signal.SIGKILL, signal.SIGSEGV, signal.SIGKILL, signal.SIGABRT):
            count = len(synced)
            wait_until(lambda: len(synced) > count + 10, "the workers make progress")
            mount.crash(number)
    finally:
        stop.set()
        for worker in workers:
            worker.join()
    assert all((mount / name).read_bytes() == data for name, data in synced)
    outcome(fsync, mount)  # reports the remaining losses
    mount.umount()
    fs.fsck()


@pytest.mark.long
def test_mount_waits_for_unreachable_servers_after_a_crash(box, private_cluster):
    mount = private_cluster.create_fs(box).mount()
    write_synced(mount / "file", b"data")
    private_cluster.kill("mds1")
    system.kill_and_wait(mount.pid)
    reader = box.fork((mount / "file").read_bytes)
    wait_until(lambda: "restarting it" in mount.log(), "the supervisor notices the crash")
    private_cluster.start("mds1")
    assert reader.join() == b"data"


@pytest.mark.long
def test_mount_waits_for_a_failing_credential_process_after_a_crash(box, standalone, s3):
    keys = box.write("keys", json.dumps({"Version": 1, "AccessKeyId": s3.access_key, "SecretAccessKey": s3.secret_key}))
    config = box.write("config", f"[default]\ncredential_process = cat '{keys}'\n")
    mount = standalone.mount("--data", "s3://bucket/fs", *s3.options, env={**WITHOUT_KEYS, "AWS_CONFIG_FILE": config})
    write_synced(mount / "file", b"data")
    keys.rename(box / "moved")
    system.kill_and_wait(mount.pid)
    assert not system.has_exited(mount.supervisor_pid, 5)  # ten counted failures would take about 2 s
    (box / "moved").rename(keys)
    assert (mount / "file").read_bytes() == b"data"


@pytest.mark.long
def test_crash_loop_stops_and_is_logged(box, standalone, mount):
    (standalone.dir / "curvefs.toml").write_text("damaged")
    system.kill_and_wait(mount.pid)
    assert system.has_exited(mount.supervisor_pid, DEADLINE)
    expect_message(mount.log(), r"failed 10 times within a minute and is not restarted again.*curvefs\.toml")
    with pytest.raises(OSError) as failure:
        os.statvfs(mount)
    assert failure.value.errno == errno.ENOTCONN
    mount.detach()


@pytest.mark.long
@pytest.mark.parametrize("replaced", [False, True])
def test_restart_never_continues_on_another_file_system(box, standalone, mount, replaced):
    standalone.dir.rename(box / "moved")
    if replaced:
        other = Standalone(box, "other")
        other.mount().umount()
        other.dir.rename(standalone.dir)
    system.kill_and_wait(mount.pid)
    assert outcome(os.statvfs, mount) in ("ECONNABORTED", "ENOTCONN")
    assert standalone.dir.exists() == replaced
    assert system.has_exited(mount.supervisor_pid, DEADLINE)
    mount.detach()


@pytest.mark.long
@pytest.mark.parametrize("command", ["mount", "umount"])
def test_next_command_ends_the_deadlock_of_a_killed_mount(box, cluster_fs, command):
    """The child that invalidates a name survives SIGKILL while it waits for the directory, and retains the connection."""
    def kill_during_an_invalidation():
        victim = cluster_fs.mount()
        storms = [RenameStorm(box, victim.path, f"{victim.pid}-{i}") for i in range(8)]

        def kill_if_a_child_waits():
            system.send_signal(victim.pid, signal.SIGSTOP)
            time.sleep(0.05)
            waits = any(system.parent_of(pid) == victim.pid and system.state_of(pid) == "D" for pid in system.all_pids())
            system.send_signal(*((victim.supervisor_pid, signal.SIGKILL) if waits else (victim.pid, signal.SIGCONT)))
            return waits

        wait_until(kill_if_a_child_waits, "a child of the mount waits for the directory")
        time.sleep(1)
        if any(storm.running() for storm in storms):
            return victim, storms
        victim.detach()

    other = cluster_fs.mount()
    RenameStorm.create_directories(other)
    cause = RenameStorm(box, other.path, "other")
    victim, storms = wait_until(kill_during_an_invalidation, "calls hang")
    victim.active = False
    if command == "mount":
        assert (cluster_fs.mount(at=victim.path) / "d0").is_dir()
    else:
        victim.umount()
    for storm in *storms, cause:
        storm.stop(allow_error=True)


def test_signal_to_both_processes_counts_once(standalone):
    mount = standalone.mount(foreground=True)
    mount.crash()
    with open(mount / "file", "w") as file:
        for pid in (mount.pid, mount.supervisor_pid):
            os.kill(pid, signal.SIGTERM)
            wait_until(lambda: not system.is_mounted(mount), "the mount is detached")
        file.write("written after the signals")
    assert mount.process.wait(DEADLINE) == 0
    assert "second signal" not in mount.log()
    mount.active = False
    assert (standalone.mount() / "file").read_text() == "written after the signals"
