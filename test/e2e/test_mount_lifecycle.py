"""Path checks, file permissions, repeated mounts, remounts and SIGHUP, standalone and in a cluster."""
import contextlib
import errno
import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from harness import system
from harness.filesystem import Standalone
from harness.messages import expect_message, mentions
from harness.s3 import UNREACHABLE_ENDPOINT, WITHOUT_KEYS
from harness.sandbox import ANY_FAILURE
from harness.util import (DEADLINE, MIB, MOUNT_FAILED, OPERATION_FAILED, files_below, fsync, long, mode_of,
                          raises_errno, read_log, require_fuse, require_programs, require_root, wait_until, write_synced)

OTHER_UID = 54321
INTO_MOUNT_POINT = "leads into the mount point"
OTHER_OWNER = "owned by another user"


@pytest.fixture(scope="module")
def shared_fs(cluster, module_box):
    return cluster.create_fs(module_box)


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    require_fuse()
    if request.param == "standalone":
        return Standalone(box)
    shared = request.getfixturevalue("shared_fs")
    return shared.cluster.fs(box, shared.name)


def assert_private(top):
    exposed = []
    for path in [top, *top.rglob("*")]:
        with contextlib.suppress(FileNotFoundError):  # running servers delete files
            if path.lstat().st_mode & 0o077:
                exposed.append(f"{path} {path.lstat().st_mode:o}")
    assert exposed == []


def assert_read_only(mount):
    with raises_errno(errno.EROFS):
        (mount / "rejected").touch()


def assert_reopens_log(pid, log):
    log.rename(log.with_suffix(".old"))
    os.kill(pid, signal.SIGHUP)
    wait_until(lambda: mentions(read_log(log), "reopened"), "the log is reopened")
    assert mode_of(log) == 0o600


def test_refuses_paths_into_the_mount_point(box, fs):
    (box / "alias").symlink_to("mnt")
    (box / "dangling").symlink_to("mnt/missing")
    box.run("mount", "--bind", box.path, box.mkdir("bind"))
    for path in ("mnt/new/x", "alias/x", "dangling", "bind/mnt/x"):
        for option in ("--cache-dir", "--log-file"):
            fs.assert_mount_fails(option, path, cwd=box.path, says=INTO_MOUNT_POINT)
    for option in ("encrypt-passphrase-file", "encrypt-rsa-key", "token-file", "tls-ca",
                   "tls-cert", "tls-key", "s3-ca"):
        fs.assert_mount_fails(f"--{option}", box / "alias/x", says=INTO_MOUNT_POINT)
    assert os.listdir(box / "mnt") == []


def test_refuses_paths_of_other_users(box, fs):
    public = box.mkdir("public")
    public.chmod(0o1777)
    box.run(*system.as_user(OTHER_UID), "sh", "-c", f"mkdir theirs && touch log && ln -s {box.path} link", cwd=public)
    for option, path in (("--cache-dir", "theirs"), ("--cache-dir", "theirs/new"), ("--cache-dir", "link"),
                         ("--log-file", "log"), ("--log-file", "link/log")):
        fs.assert_mount_fails(option, public / path, says=OTHER_OWNER)
    fs.mount("--cache-dir", public).umount()
    (lock,) = public.glob("*-*/LOCK")
    assert_private(lock.parent)
    lock.unlink()
    lock.symlink_to(box / "victim")
    fs.assert_mount_fails("--cache-dir", public, says="is a symbolic link")
    fs.assert_mount_fails("--log-file", lock, says="is a symbolic link")
    assert not (box / "victim").exists()
    lock.unlink()
    os.chown(lock.parent / "read", OTHER_UID, 0)
    fs.assert_mount_fails("--cache-dir", public, says=OTHER_OWNER)


def test_mounts_again_while_the_previous_process_is_exiting(box, fs):
    options = ["--cache-dir", box / "cache", "--log-file", box / "mnt.log"]
    old = fs.mount(*options)
    (old / "again").write_text("data")
    fsync(old / "again")
    with system.frozen(old.pid):
        box.run("umount", "-c", "-i", old)
        new = box.spawn(box.program("curvefs"), "mount", *fs.source, old, *options)
        with pytest.raises(subprocess.TimeoutExpired):
            new.wait(0.5)
    assert new.wait(DEADLINE) == 0
    assert (old / "again").read_text() == "data"


def test_mounts_again_after_a_container_restart(box, fs):
    system.require_private_mounts()
    curvefs, path = box.program("curvefs"), box.mkdir("mnt")
    mount = shlex.join(map(str, [curvefs, "mount", *fs.source, path]))
    # Holding the first PID namespace open prevents the kernel from reusing its number.
    box.run("unshare", "--mount", f"--pid={box.write('namespace', '')}", "--fork", "--mount-proc", "sh", "-c", mount)
    box.run("unshare", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-c", f"{mount} && {curvefs} umount {path}")


def test_refuses_to_stack_on_a_live_mount(box, fs):
    mount = fs.mount()
    for source in (fs.source, ["--standalone", box / "second"]):
        box.curvefs("mount", *source, mount, code=MOUNT_FAILED, says="is already mounted at")
    assert len(system.mounts_at(mount)) == 1
    mount.kill_processes()
    fs.mount(at=mount.path)
    assert len(system.mounts_at(mount)) == 1


def test_sighup_reopens_the_log(fs):
    mount = fs.mount()
    assert_reopens_log(mount.pid, mount.log_file)
    assert os.readlink(f"/proc/{mount.pid}/fd/2") == str(mount.log_file)
    assert mount.serving_pid() == mount.pid


@pytest.mark.parametrize("level, lines", [("info", 0), ("debug", 1)])
def test_only_the_debug_level_logs_ordinary_failures(standalone, level, lines):
    mount = standalone.mount("--log-level", level)
    (mount / "parent/child").mkdir(parents=True)
    with pytest.raises(OSError):
        (mount / "parent").rmdir()
    assert mount.log_file.read_text().count('error="directory not empty') == lines


def test_remounts_read_only_and_back(box, fs, mount_helpers):
    mount = fs.mount("-o", "nosuid,nodev,atime=strict,commit-interval=60s")
    file = mount / "remounted"
    with file.open("w") as writer:
        writer.write("data")
        box.run("mount", "-o", "remount,ro", mount, code=ANY_FAILURE, says="open for writing")
    box.run("mount", "-o", "remount,ro,threads=3", mount, code=ANY_FAILURE, says="cannot change.*'threads'")
    box.run("mount", "-o", "remount,ro,commit-interval=60s", mount)
    assert_read_only(mount)
    box.curvefs("compact", file, code=ANY_FAILURE, says="read-only")
    box.run("mount", "-o", "remount,rw,noexec", mount)
    assert {"rw", "nosuid", "nodev", "noexec"} <= system.mounts_at(mount)[0]
    box.run("mount", "-o", "remount,exec", mount)
    assert "noexec" not in system.mounts_at(mount)[0]
    file.write_text("synced by the remount")
    box.run("/sbin/mount.curvefs", fs.source[-1], mount, "-o", "remount,ro")
    mount.kill_processes()
    fs.mount(at=mount.path)
    assert file.read_text() == "synced by the remount"


@pytest.fixture
def classic_mount(mount_helpers, monkeypatch):
    """Prevents util-linux 2.39 and later from holding the mount point open."""
    monkeypatch.setenv("LIBMOUNT_FORCE_MOUNT2", "always")


def test_remount_names_the_remedy_if_the_mount_command_holds_the_mount_point(box, standalone, mount_helpers):
    standalone.mount().umount()
    mount = standalone.mount("--read-only")
    box.run("sh", "-c", 'exec mount -o remount,rw "$0" 9<"$0"', mount, code=ANY_FAILURE, says="LIBMOUNT_FORCE_MOUNT2")
    assert_read_only(mount)


def test_remount_keeps_a_directory_that_was_renamed(box, cluster_fs, classic_mount):
    whole = cluster_fs.mount()
    (whole / "top/original").mkdir(parents=True)
    mount = cluster_fs.mount("--subdir", "/top", "--read-only")
    (whole / "top").rename(whole / "moved")
    (whole / "top").mkdir()
    box.run("mount", "-o", "remount,rw", mount)
    assert os.listdir(mount) == ["original"]


def test_remounts_writable_when_started_read_only(box, fs, classic_mount):
    fs.mount().umount()
    mount = fs.mount("-o", "ro,noexec")
    root = os.open(mount, os.O_RDONLY)
    box.run("mount", "-o", "remount,rw", mount, code=ANY_FAILURE, says="in use")
    os.close(root)
    assert_read_only(mount)
    box.run("mount", "-o", "remount,rw", mount)
    (mount / "writable").write_text("data")
    fsync(mount / "writable")
    assert {"rw", "noexec"} <= system.mounts_at(mount)[0]
    assert mount.serving_pid() == mount.pid


def test_standalone_creates_private_files_under_a_default_acl(box, standalone):
    require_fuse()
    require_programs("setfacl")
    path = box.mkdir("mnt")
    box.run("setfacl", "-d", "-m", "o::rwx", box.path)
    box.curvefs("mount", *standalone.source, path, "--meta-engine", "rocksdb", "--cache-dir", box / "cache")
    (path / "file").write_bytes(os.urandom(MIB))
    assert mode_of(path / "file") == 0o644
    box.curvefs("umount", path)
    (box / "dump.tmp").symlink_to("victim")
    box.curvefs("dump", standalone.dir, box / "dump")
    box.curvefs("load", box / "dump", box / "copy")
    assert not (box / "victim").exists()
    for name in ("fs", "cache", "dump", "copy"):
        assert_private(box / name)


def test_tools_refuse_a_directory_that_others_can_write(box, standalone):
    standalone.mount().umount()
    (standalone.dir / "meta/journal").chmod(0o777)
    standalone.assert_mount_fails(says="writable by other users")
    for tool in ("fsck", "gc", "dump"):
        box.curvefs(tool, standalone.dir, code=ANY_FAILURE, says="writable by other users")


def test_refuses_a_credentials_file_in_the_mount_point(box, standalone):
    standalone.assert_mount_fails("--data", "s3://bucket/prefix", "--s3-endpoint", UNREACHABLE_ENDPOINT,
                                  env={**WITHOUT_KEYS, "HOME": box / "mnt"}, says=INTO_MOUNT_POINT)


def test_cluster_creates_private_files(cluster, cluster_fs):
    with cluster_fs.mount() as mount:
        (mount / "large").write_bytes(os.urandom(MIB))
    assert_private(cluster.dir)


def test_refuses_a_data_store_in_the_mount_point(box, cluster):
    (box / "alias").symlink_to(box.mkdir("mnt"))
    cluster.create_fs(box, data=f"dir:{box / 'alias/data'}").assert_mount_fails(says=INTO_MOUNT_POINT)


def test_default_acl_shares_a_data_store_with_another_user(box, cluster):
    require_programs("setfacl")
    store = box.mkdir("store")
    box.run("setfacl", "-m", f"u:{OTHER_UID}:rwx,d:u:{OTHER_UID}:rwx", store)
    with cluster.create_fs(box, data=f"dir:{store}").mount() as mount:
        (mount / "large").write_bytes(os.urandom(MIB))
    path = files_below(store / "objects")[0]
    box.run(*system.as_user(OTHER_UID), "cksum", store / "curvefs.json", path)
    box.run(*system.as_user(OTHER_UID), "touch", path.parent / "new")


def test_servers_refuse_paths_of_other_users(box, cluster):
    require_root()
    theirs = box.mkdir("theirs")
    os.chown(theirs, OTHER_UID, 0)
    for command in (["metaserver", "--dir", theirs, "--listen", "127.0.0.1:0"],
                    ["metaserver", "--dir", theirs / "new", "--mds", cluster.mds],
                    ["mds", "--etcd", "127.0.0.1:1", "--log-file", theirs / "log"],
                    ["cluster", "up", theirs]):
        box.curvefs(*command, code=ANY_FAILURE, says=OTHER_OWNER)
    assert os.listdir(theirs) == []


def test_sighup_reopens_the_logs_of_servers(box, cluster):
    processes = cluster.processes()
    for command in (["metaserver", "--dir", box / "metaserver", "--id", 1],
                    ["mds", "--etcd", processes["etcd1"]["address"], "--cluster", "another"]):
        log = box / f"{command[0]}.log"
        (port,) = system.free_ports(1)  # the server also needs the next ports, which must not be ephemeral ones
        server = box.spawn(box.program("curvefs"), *command, "--listen", f"127.0.0.1:{port}", "--log-file", log,
                           stdout=subprocess.PIPE)
        expect_message(server.stdout.readline(), "listen")
        assert_reopens_log(server.pid, log)
        server.terminate()
        assert server.wait(DEADLINE) == 0
    for name in ("mds1", "metaserver1"):
        assert_reopens_log(processes[name]["pid"], Path(processes[name]["log"]))
    assert_reopens_log(cluster.supervisor_pid(), cluster.dir / "log/supervisor.log")
    box.curvefs("cluster", "status", cluster.dir)


def test_mount_reports_that_it_cannot_start_threads(box, standalone):
    """A thread's stack has the size of the stack limit, so none fits into the address space."""
    require_fuse()
    box.run("prlimit", f"--stack={1 << 36}", f"--as={1 << 35}", box.program("curvefs"), "mount", "--foreground",
            "--standalone", box / "fs", box.mkdir("mnt"), code=OPERATION_FAILED, says="failed to start a thread")


def test_closed_standard_descriptors_are_not_reused_for_files(standalone):
    mount = standalone.mount(foreground=True, wrapper=["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh"])
    assert [os.readlink(f"/proc/{mount.pid}/fd/{fd}") for fd in range(3)] == ["/"] * 3


def test_read_only_mount_reports_quotas(box, standalone):
    with standalone.mount() as mount:
        (mount / "dir").mkdir()
        box.curvefs("quota", "set", mount / "dir", "--inodes", 10)
        quotas = box.json("quota", "list", mount)
    with standalone.mount("--read-only") as mount:
        assert os.statvfs(mount / "dir").f_files == 10
        assert box.json("quota", "list", mount) == quotas


@pytest.mark.full
def test_idle_mount_returns_free_memory(box):
    mount = Standalone(box).mount("--memory-cache-size", "64MiB")
    before = system.anonymous_memory(mount.pid)
    write_synced(mount / "file", os.urandom(256 * MIB))
    (mount / "file").unlink()
    wait_until(lambda: system.anonymous_memory(mount.pid) < before + 24 * MIB,
               lambda: f"the mount shrinks from {system.anonymous_memory(mount.pid)} to {before} bytes", 40)
