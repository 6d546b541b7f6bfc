"""What other users and containers on the machine of a mount cannot do. See docs/security.md."""
import errno
import os
import shutil
import stat
import struct
import subprocess
from pathlib import Path

import pytest

from harness import system
from harness.control import send_command
from harness.util import GUEST, OPERATION_FAILED, USAGE_ERROR, mode_of, raises_errno, require_root


@pytest.fixture(autouse=True)
def root():
    require_root()


def test_read_only_bind_mount_changes_nothing(box, standalone):
    mount = standalone.mount("--trash", "1d")
    box.shell(f"mkdir d; touch d/file d/deleted; chown -R {GUEST} d; rm d/deleted", cwd=mount)
    whole, part = box.mkdir("whole"), box.mkdir("part")
    box.run("mount", "--bind", "-o", "ro", mount, whole)
    box.run("mount", "--bind", "-o", "ro", mount / "d", part)
    for view in whole / "d", part:
        for command in (("trash", "restore", view), ("trash", "empty", view), ("snapshot", "create", whole, "s"),
                        ("quota", "set", view, "--inodes", 1), ("compact", view),
                        ("clone", mount / "d/file", view / "copy")):
            box.curvefs(*command, code=OPERATION_FAILED, says="read-only")
        assert len(box.json("trash", "list", view)) == 1
        box.curvefs("snapshot", "create", view, "s", code=(OPERATION_FAILED, USAGE_ERROR))
    assert box.json("snapshot", "list", mount) == []
    for command in "trash_restore", "trash_empty":
        assert "read-only" in box.call_as_user(GUEST, send_command, whole, command, "rb")["error"]["message"]
    assert "result" in send_command(whole, "remount", "rb")
    box.curvefs("clone", whole / "d/file", mount / "copy")
    assert os.listdir(part) == ["file"]
    box.run("umount", whole, part)


def test_snapshots_give_no_privileges_but_preserve_them(box, standalone):
    def privileges(top):
        return mode_of(top / "id"), os.listxattr(top / "id"), os.stat(top / "zero").st_rdev

    def effective_uid(top):
        return int(box.run(*system.as_user(GUEST), top / "id", "-u").stdout)

    with standalone.mount() as mount:
        live, old = mount / "d", mount / ".snapshots/s/d"
        live.mkdir()
        os.chmod(shutil.copy(shutil.which("id"), live), 0o6755)
        os.link(live / "id", live / "link")  # A clone copies such a file in the client.
        os.setxattr(live / "id", "security.capability", struct.pack("<5I", 0x2000001, 2, 0, 0, 0))
        os.mknod(live / "zero", stat.S_IFCHR | 0o666, os.makedev(1, 5))
        original = privileges(live)
        box.curvefs("snapshot", "create", mount, "s")
        assert (effective_uid(live), effective_uid(old)) == (0, GUEST)
        assert privileges(old) == (0o755, [], 0)
        with raises_errno(errno.ENODATA):
            os.getxattr(old / "id", "security.capability")
        with pytest.raises(OSError):
            os.open(old / "zero", os.O_RDONLY)
        box.curvefs("clone", old, mount / "copy")
        assert privileges(mount / "copy") == original
    with standalone.mount("--snapshot", "s") as mount:
        assert privileges(mount / "d") == original
        assert effective_uid(mount / "d") == GUEST
        assert os.statvfs(mount).f_flag & os.ST_NODEV


IMPOSTOR = """import os, sys, time
report = os.memfd_create("curvefs-mount")
os.write(report, sys.stdin.read().encode())
print(flush=True)
time.sleep(600)"""


def test_copy_of_the_report_does_not_make_a_supervisor(box, standalone):
    # They start first, because the search goes by pid.
    impostors = [box.spawn(*prefix, system.PUBLIC_PYTHON, "-c", IMPOSTOR, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
                 for prefix in (system.as_user(GUEST), ["setpriv", "--bounding-set=-all", "--inh-caps=-all"],
                                ["unshare", "--map-root-user"])]
    mount = standalone.mount()
    report = next(fd for fd in Path(f"/proc/{mount.supervisor_pid}/fd").iterdir() if "memfd" in os.readlink(fd))
    for impostor in impostors:
        impostor.stdin.write(report.read_text())
        impostor.stdin.close()
        assert impostor.stdout.readline()
    mount.upgrade()
    mount.kill_processes()
    standalone.mount(at=mount.path).umount()
    assert [impostor.poll() for impostor in impostors] == [None] * 3
