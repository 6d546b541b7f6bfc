"""The command line with a standalone file system: help, mount, umount, the mount helper, fsck, dump and load."""
import contextlib
import errno
import os
import re
import signal
import subprocess

import pytest

from harness import disks, system
from harness.filesystem import Standalone
from harness.messages import expect_message
from harness.util import (DEADLINE, FSCK_ERRORS_LEFT, MOUNT_FAILED, OPERATION_FAILED, USAGE_ERROR, files_below,
                          has_data, mode_of, raises_errno, read_log, require_fuse, sample_tree, write_synced, wait_until)


@pytest.fixture
def populated(standalone, box):
    """An unmounted file system that has the sample tree in /tree, a small file /note and a large file."""
    with standalone.mount() as mount:
        box.run("cp", "-a", sample_tree(), mount / "tree")
        (mount / "note").write_text("a note")
        (mount / "large").write_bytes(os.urandom(300_000))
    return standalone


@pytest.fixture
def foreign_directory(box):
    """A directory that is not empty and holds no file system."""
    box.mkdir("foreign")
    return box.write("foreign/file", "precious").parent


def run_with_full_stdout(box, *args, says):
    with open("/dev/full", "wb") as stdout:
        box.curvefs(*args, stdout=stdout, code=OPERATION_FAILED, says=says)


@pytest.mark.parametrize("command", ["mount", "umount", "info", "fsck", "dump", "load", "config", "version",
                                     "compact", "gc", "quota", "quota set"])
def test_help_has_examples(box, command):
    box.curvefs(*command.split(), "--help", says="Examples:")


@pytest.mark.parametrize("args, message", [
    ("", ()),
    ("bake", "'bake'"),
    ("quota bake", "curvefs quota: unknown command 'bake'"),
    ("mount --standalone fs", ()),
    ("mount --standalone fs mnt --commit-interval 1h", "commit-interval"),
    ("mount --standalone fs mnt -o bogus", "bogus"),
    ("gc --older-than tomorrow fs", ()),
])
def test_invalid_arguments_are_usage_errors(box, args, message):
    box.mkdir("mnt")
    box.curvefs(*args.split(), code=USAGE_ERROR, says=message)


@pytest.mark.parametrize("command", ["version", "config"])
def test_json_output_is_valid(box, command):
    assert box.json(command)


@pytest.mark.parametrize("args", ["version", "version --json", "config", "config --json", "--help"])
def test_failed_write_to_stdout_is_an_error(box, args):
    run_with_full_stdout(box, *args.split(), says="standard output.*No space left on device")


def test_failed_write_to_stdout_is_an_error_for_commands_on_a_mount(box, mount):
    (mount / "file").touch()
    for args in (["info", "--json", mount], ["info", mount / "file"], ["quota", "list", mount]):
        run_with_full_stdout(box, *args, says="standard output")


def test_closed_stdout_does_not_change_exit_code(box):
    box.shell(f"{box.program('curvefs')} mount --standalone missing/fs missing/mnt >&-", code=MOUNT_FAILED)


def test_mount_rejects_missing_mount_point(box):
    require_fuse()
    box.curvefs("mount", "--standalone", box / "fs", box / "missing", code=MOUNT_FAILED, says="mkdir")


def test_mount_rejects_missing_parent_directory(box):
    Standalone(box, "a/b/c").assert_mount_fails()


def test_mount_rejects_directory_inside_mount_point(box):
    Standalone(box, "mnt/fs").assert_mount_fails(says="overlap")


def test_mount_rejects_foreign_directory(box, foreign_directory):
    Standalone(box, foreign_directory.name).assert_mount_fails(says="contains 'file'")
    assert os.listdir(foreign_directory) == ["file"]


def test_read_only_mount_does_not_create_file_system(standalone):
    standalone.assert_mount_fails("--read-only", says="holds no CurveFS")


@pytest.mark.parametrize("engine", ["memory", "rocksdb"])
def test_mount_rejects_newer_format(standalone, engine):
    standalone.mount("--meta-engine", engine).umount()
    path = standalone.dir / "curvefs.toml"
    text, count = re.subn(r"(?m)^format *=.*", "format = 99", path.read_text())
    assert count == 1
    path.write_text(text)
    standalone.assert_mount_fails(says="format 99")


def test_mount_rejects_options_of_another_engine(populated):
    populated.assert_mount_fails("--metadata-cache-size", "64MiB", says="rocksdb")
    populated.assert_mount_fails("--meta-engine", "rocksdb", says="memory engine")


def test_mount_serves_files_config_and_stats(box, standalone):
    mount = standalone.mount("--commit-interval", "300ms")
    assert system.is_mounted(mount)
    assert mode_of(standalone.dir / "meta") == 0o700
    box.run("cp", "-a", sample_tree("medium"), mount / "tree")
    box.assert_same_tree(sample_tree("medium"), mount / "tree")
    assert any('commit-interval = "300ms"' in line for line in mount.config())
    assert any("journal_durable" in name for name in mount.stats())


@pytest.mark.parametrize("engine", ["memory", "rocksdb"])
def test_mounted_file_system_is_locked(box, standalone, engine):
    mount = standalone.mount("--meta-engine", engine)
    assert f"pid {mount.pid}" in (standalone.dir / "LOCK").read_text().splitlines()
    standalone.assert_mount_fails(says=[rf"\b{mount.pid}\b", re.escape(str(mount))])
    for command in (["fsck"], ["fsck", "--repair"], ["gc"]):
        box.curvefs(*command, standalone.dir, code=OPERATION_FAILED, says="in use")
    (mount / "file").write_text("x")
    assert (mount / "file").read_text() == "x"


def test_info_describes_files_and_directories(box, populated):
    mount = populated.mount()
    box.curvefs("info", mount / "note", says="inode")
    directory, file = box.json("info", mount / "tree", mount / "note")
    assert file["inode"] == (mount / "note").stat().st_ino
    assert directory["entries"] == len(os.listdir(mount / "tree"))
    box.curvefs("info", mount / "tree", says=rf"entries +{directory['entries']}\b")


@pytest.mark.parametrize("command", ["info", "compact"])
def test_command_rejects_path_outside_a_mount(box, command):
    box.curvefs(command, "/proc", code=OPERATION_FAILED, says="not in a mounted CurveFS")


def test_umount_fails_while_a_file_is_open(box, mount):
    with open(mount / "file", "wb"):
        box.curvefs("umount", mount, code=OPERATION_FAILED, says="in use by")


def test_umount_succeeds_right_after_a_command_was_interrupted(box, mount):
    trace = box.spawn(box.program("curvefs"), "trace", mount, stderr=subprocess.PIPE)
    assert "tracing" in trace.stderr.readline()
    trace.terminate()
    trace.wait()
    mount.umount()


def test_umount_waits_for_the_process_and_releases_the_lock(box, standalone, mount):
    mount.umount()
    assert not system.is_mounted(mount)
    assert system.state_of(mount.pid) == "Z"
    assert not read_log(standalone.dir / "LOCK")
    box.curvefs("umount", mount, code=OPERATION_FAILED, says="nothing is mounted")


def test_umount_rejects_other_file_system(box):
    box.curvefs("umount", "/proc", code=OPERATION_FAILED, says="type proc, not CurveFS")


def test_lazy_umount_serves_open_files_until_they_are_closed(standalone, mount):
    with open(mount / "late", "w") as file:
        mount.umount("--lazy")
        assert not system.is_mounted(mount)
        file.write("written late")
    assert system.has_exited(mount.pid, DEADLINE)
    assert (standalone.mount() / "late").read_text() == "written late"


def test_sigterm_unmounts_and_flushes(standalone):
    mount = standalone.mount(foreground=True)
    (mount / "note").write_text("flushed")
    mount.process.send_signal(signal.SIGTERM)
    assert mount.process.wait(DEADLINE) == 0
    assert not system.is_mounted(mount)
    expect_message(mount.log(), "unmounted cleanly")
    assert (standalone.mount() / "note").read_text() == "flushed"


@pytest.mark.sanitized
def test_sigpwr_stores_open_files_and_fails_later_writes(standalone):
    mount = standalone.mount(foreground=True)
    file, acknowledged = os.open(mount / "open", os.O_CREAT | os.O_WRONLY), []

    def write():
        acknowledged.append(os.write(file, b"x"))

    write()
    mount.process.send_signal(signal.SIGPWR)
    with pytest.raises(OSError, match="not connected"):
        wait_until(write, "a write fails", interval=0.001)
    assert mount.process.wait(DEADLINE) == 0
    with pytest.raises(OSError, match="not connected"):
        write()
    with contextlib.suppress(OSError):
        os.close(file)
    with pytest.raises(OSError, match="not connected"):
        (mount / "underneath").write_text("late")
    assert (standalone.mount() / "open").read_text() == "x" * len(acknowledged)


def test_fsck_reports_clean(box, populated):
    box.curvefs("fsck", "--deep", populated.dir, says="^clean$")
    assert box.json("fsck", populated.dir)["errors"] == 0


def test_fsck_rejects_foreign_directory(box, foreign_directory):
    box.curvefs("fsck", foreign_directory, code=OPERATION_FAILED, says="is not a CurveFS file system")


def test_fsck_reports_missing_object_and_repair_keeps_the_reference(box, populated):
    path = files_below(populated.dir / "objects")[0]
    saved = path.rename(box / "object")
    box.curvefs("fsck", populated.dir, code=FSCK_ERRORS_LEFT, says="missing")
    box.curvefs("fsck", "--repair", populated.dir, code=FSCK_ERRORS_LEFT)
    saved.rename(path)
    box.curvefs("fsck", populated.dir)


def test_dump_and_load_convert_to_another_engine(box, populated):
    copy = Standalone(box, "copy")
    box.curvefs("dump", populated.dir, box / "dump")
    box.curvefs("load", "--meta-engine", "rocksdb", box / "dump", copy.dir)
    box.curvefs("load", box / "dump", copy.dir, code=OPERATION_FAILED, says="already")
    box.curvefs("dump", copy.dir, box / "dump2")
    assert (box / "dump").read_bytes().split(b"\n")[1:] == (box / "dump2").read_bytes().split(b"\n")[1:]
    box.run("cp", "-a", f"{populated.dir}/objects/.", copy.dir / "objects")
    copy.fsck()
    box.assert_same_tree(sample_tree(), copy.mount("--metadata-cache-size", "32MiB") / "tree")


def test_mount_helper_follows_the_conventions_of_mount8(box, populated):
    helper, path = box / "mount.curvefs", box / "mnt"
    helper.symlink_to(box.program("curvefs"))
    box.run(helper, populated.dir, code=1)
    box.run(helper, populated.dir, path, "-o", "nonsense", code=1)
    box.run(helper, populated.dir, path, "-f", "-o", "rw")  # -f requests a fake mount
    assert not system.is_mounted(path)
    box.run(helper, populated.dir, path, "-o", "rw,nosuid,nodev,noatime,nofail,_netdev,x-systemd.automount,sync_close")
    assert system.is_mounted(path)
    assert {"nosuid", "nodev", "noatime"} <= system.mounts_at(path)[0]
    assert (path / "note").read_text() == "a note"
    assert "sync-close = true" in (path / ".curvefs.config").read_text()
    box.curvefs("umount", path)


def test_crash_is_reported_by_umount_and_by_the_next_mount(box, standalone, mount):
    data = os.urandom(40 << 16)
    write_synced(mount / "synced", data)
    mount.kill_processes()
    mount.umount(code=OPERATION_FAILED, says="before all data was stored")
    standalone.fsck()
    box.curvefs("mount", *standalone.source, mount)
    assert has_data(mount / "synced", data)
    expect_message(read_log(standalone.dir / "curvefs.log"), rf"not closed cleanly.* pid={mount.pid}\b")
    box.curvefs("umount", mount)


def test_dead_mount_is_replaced_by_the_next_mount(standalone, mount):
    data = os.urandom(40 << 16)
    write_synced(mount / "synced", data)
    mount.kill_processes()
    assert has_data(standalone.mount(at=mount.path) / "synced", data)


def test_read_only_mount_modifies_nothing(box, populated):
    def contents():
        return {path: hash(path.read_bytes()) for path in files_below(populated.dir) if path.name != "LOCK"}

    before = contents()
    with populated.mount("--read-only") as mount:
        with raises_errno(errno.EROFS):
            (mount / "new").touch()
        box.assert_same_tree(sample_tree(), mount / "tree")
    box.curvefs("mount", *populated.source, mount,
                env={"CURVEFS_READ_ONLY": "true", "CURVEFS_LOG_FILE": box / "environment.log"})
    with raises_errno(errno.EROFS):
        (mount / "note").unlink()
    box.curvefs("umount", mount)
    assert contents() == before
    expect_message(mount.log(), "mounted the file system")
    expect_message(read_log(box / "environment.log"), "mounted the file system")


def test_read_only_directory_can_only_be_mounted_read_only(box, populated):
    disks.bind_read_only(box, populated.dir, box.mkdir("bind"))
    fs = Standalone(box, "bind")
    with fs.mount("-o", "ro") as mount:
        assert (mount / "note").read_text() == "a note"
    fs.assert_mount_fails("--log-file", box / "mount.log")


def test_relative_paths_resolve_against_the_working_directory(box):
    require_fuse()
    box.write("passphrase", "open sesame\n")
    box.mkdir("cache")
    box.mkdir("mnt")
    box.curvefs("mount", "--standalone", "fs", "mnt", "--encrypt-passphrase-file", "passphrase",
                "--cache-dir", "cache", "--log-file", "mount.log", cwd=box.path)
    assert system.is_mounted(box / "mnt")
    assert os.listdir(box / "cache")
    box.curvefs("umount", "mnt", cwd=box.path)
    expect_message(read_log(box / "mount.log"), "mounted the file system")
