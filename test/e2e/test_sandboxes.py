"""Mounts in sandboxes: passed descriptors, user namespaces, ID-mapped mounts and the options of automounters."""
import ctypes
import errno
import os
import shutil
import signal
import stat
import subprocess
from pathlib import Path

import pytest

from harness import system
from harness.filesystem import Mount, Standalone
from harness.sandbox import ANY_FAILURE
from harness.util import (DEADLINE, MOUNT_FAILED, mode_of, opened, outcome, raises_errno, require_fuse,
                          require_programs, wait_until, write_synced)

USER, OTHER = 1000, 1001
POD_ROOT = 100_000  # the host's uid and gid of root in a pod
MS_NOSUID, MS_NODEV = 2, 4
libc = ctypes.CDLL(None, use_errno=True)


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


@pytest.fixture
def program(box):
    """A copy of curvefs that every user can run."""
    require_fuse()
    return shutil.copy(box.program("curvefs"), box / "curvefs")


@pytest.fixture
def home(box):
    os.chown(box.mkdir("home"), USER, USER)
    return box / "home"


@pytest.fixture(params=["standalone", "cluster"])
def fs(request, box):
    """A file system whose mounts have a trash."""
    if request.param == "cluster":
        return request.getfixturevalue("cluster").create_fs(box, "--trash", "1d")
    standalone = Standalone(box)
    standalone.mount_options = ["--trash", "1d"]
    return standalone


# Descriptors that a helper has mounted.

def mount_as_helper(path, kind="fuse.curvefs", uid=0, options="", flags=MS_NOSUID | MS_NODEV):
    """Mounts as a privileged helper does, and returns the descriptor of the connection."""
    require_fuse()
    fd = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
    data = f"fd={fd},rootmode=40000,user_id={uid},group_id={uid}{options}"
    checked(libc.mount(b"helper", bytes(path), kind.encode(), flags, data.encode()))
    return fd


def serve(box, fd, *command):
    """Starts the mount process with the arguments that Apptainer appends."""
    process = box.spawn(*command, f"/dev/fd/{fd}", "-f", pass_fds=[fd], log="passed")
    os.close(fd)
    return process


@pytest.mark.parametrize("ending", ["umount", "sigterm"])
def test_unprivileged_process_serves_a_mount_of_apptainer(box, program, home, ending):
    path = box.mkdir("mnt")
    fd = mount_as_helper(path, "fuse", USER)
    process = serve(box, fd, *system.as_user(USER), program, "mount", "--standalone", home / "fs")

    def use():
        (path / "file").write_text("data")
        (path / "file").chmod(0)
        assert outcome((path / "file").read_text) == "EACCES"  # although the helper omitted default_permissions
        (path / "file").chmod(0o644)
        if ending == "sigterm":
            os.write(os.open(path / "file", os.O_WRONLY), b"DA")  # leaves a dirty page
            os.kill(process.pid, signal.SIGTERM)
            assert system.has_exited(process.pid, DEADLINE)
            assert outcome(os.listdir, path) == "ENOTCONN"

    box.call_as_user(USER, use)
    box.run("umount", "-i", path)
    assert process.wait(DEADLINE) == 0
    box.run(*system.as_user(USER), program, "fsck", home / "fs")
    box.run("chown", "-R", "0:0", home)
    box.curvefs("mount", "--standalone", home / "fs", path)
    assert (path / "file").read_text() == ("DAta" if ending == "sigterm" else "data")
    box.curvefs("umount", path)


def test_passed_mount_survives_restarts_and_accepts_commands(box, fs):
    system.require_kernel(6, 16)
    path = box.mkdir("mnt")
    fd = mount_as_helper(path, options=",allow_other")
    fs.curvefs("mount", *fs.source, f"/dev/fd/{fd}", "--log-file", box / "mnt.log", pass_fds=[fd])
    os.close(fd)
    mount = Mount(box, path, box / "mnt.log", None)
    with opened(mount / "file") as file:
        for restart in mount.upgrade, mount.crash:
            os.write(file, b"1")
            os.fsync(file)
            restart()
    box.curvefs("clone", mount / "file", mount / "copy")
    mount.umount()
    assert system.has_exited(mount.pid, DEADLINE)
    assert (fs.mount() / "copy").read_text() == "11"


def test_passed_mounts_of_a_cluster_are_coherent(box, cluster_fs, program):
    paths = [box.mkdir("a"), box.mkdir("b")]
    processes = [serve(box, mount_as_helper(path, "fuse"), program, "mount", *cluster_fs.source) for path in paths]
    for text in "one", "two", "longer":
        (paths[0] / "file").write_text(text)
        assert (paths[1] / "file").read_text() == text
    (paths[0] / "file").unlink()
    assert not (paths[1] / "file").exists()
    box.run("umount", "-i", *paths)
    assert [process.wait(DEADLINE) for process in processes] == [0, 0]


def test_unusable_descriptors_are_refused(box, standalone):
    def refused(fd, says, *options):
        box.curvefs("mount", *standalone.source, f"/dev/fd/{fd}", *options, pass_fds=[fd], code=MOUNT_FAILED, says=says)

    require_fuse()
    box.curvefs("mount", *standalone.source, "/dev/fd/999", code=MOUNT_FAILED, says="not open")
    with opened(os.devnull) as fd:
        refused(fd, "must be /dev/fuse")
    with opened("/dev/fuse") as fd:
        refused(fd, "not mounted")
    fd = mount_as_helper(box.mkdir("mnt"))
    try:
        refused(fd, "--allow-idmap does not work", "--allow-idmap")
        if system.kernel_version() >= (6, 16):
            refused(fd, "without noexec", "-o", "nosuid,noexec")
        os.read(fd, 1 << 20)
        refused(fd, "already served")
    finally:
        os.close(fd)
    assert not standalone.dir.exists()


# User namespaces.

def test_user_mounts_inside_a_user_namespace(box, program, home):
    system.require_private_mounts()
    in_namespace = [*system.as_user(USER), "unshare", "--user", "--map-root-user", "--mount"]
    if box.run(*in_namespace, "true", code=None).code != 0:
        pytest.skip("users cannot create user namespaces")
    # Distributions make /dev/fuse accessible to all users, but containers may not.
    box.run("mount", "-t", "tmpfs", "none", box.mkdir("dev"))
    os.mknod(box / "dev/fuse", stat.S_IFCHR, os.stat("/dev/fuse").st_rdev)
    os.chmod(box / "dev/fuse", 0o666)
    box.run("mount", "--bind", box / "dev/fuse", "/dev/fuse")
    box.defer(system.detach, "/dev/fuse")
    result = box.run(*in_namespace, "sh", "-ec", f"""
        mkdir mnt
        {program} mount --standalone fs mnt
        echo data > mnt/file
        {program} mount --upgrade mnt
        {program} clone mnt/file mnt/copy
        {program} umount mnt
        {program} mount --standalone fs mnt
        echo "result: $(stat -c %u:%g mnt/copy) $(cat mnt/copy)"
        {program} umount mnt""", cwd=home)
    assert "result: 0:0 data" in result.stdout


# ID-mapped mounts.

class Pod:
    """A user namespace whose IDs start at POD_ROOT, and a bind mount with the same mapping."""

    def __init__(self, box):
        self.box, self.path = box, box.mkdir("pod")
        holder = box.spawn("unshare", "--user", "sh", "-c", "echo; exec cat", stdin=subprocess.PIPE,
                           stdout=subprocess.PIPE)
        if not holder.stdout.readline():
            pytest.skip("cannot create a user namespace")
        for name in "uid_map", "gid_map":
            Path(f"/proc/{holder.pid}/{name}").write_text(f"0 {POD_ROOT} 65536")
        self.namespace = f"/proc/{holder.pid}/ns/user"

    def attach(self, source):
        open_tree, move_mount, mount_setattr = 428, 429, 442
        at_cwd, at_empty_path, clone, from_descriptor, idmap = -100, 0x1000, 1, 4, 0x100000
        tree = checked(libc.syscall(open_tree, at_cwd, os.fsencode(source), clone))
        try:
            with opened(self.namespace, os.O_RDONLY) as namespace:
                attributes = (ctypes.c_uint64 * 4)(idmap, 0, 0, namespace)
                checked(libc.syscall(mount_setattr, tree, b"", at_empty_path, attributes, ctypes.c_size_t(32)))
            checked(libc.syscall(move_mount, tree, b"", at_cwd, bytes(self.path), from_descriptor))
        finally:
            os.close(tree)

    def shell(self, uid, script, **options):
        return self.box.run("nsenter", f"--user={self.namespace}", f"--setuid={uid}", f"--setgid={uid}", "sh", "-ec",
                            script, cwd=self.path, **options)

    def denies(self, uid, script, says="Permission denied"):
        self.shell(uid, script, code=ANY_FAILURE, says=says)


@pytest.fixture
def pod(box):
    require_fuse()
    system.require_kernel(6, 12)
    require_programs("unshare", "nsenter", "setfacl")
    pod = Pod(box)
    yield pod
    system.detach(pod.path)


@pytest.fixture
def mapped(fs, pod):
    """A mount that `pod` has attached."""
    mount = fs.mount("--allow-idmap")
    pod.attach(mount)
    return mount


def owner_of(path):
    return os.lstat(path).st_uid, os.lstat(path).st_gid


def test_pod_stores_its_own_ids(box, mapped, pod):
    pod.shell(0, f"mkdir home; chown {USER}:{USER} home")
    mapped.upgrade()
    pod.shell(USER, "cd home; echo data > file; mkdir dir; ln -s file link; mkfifo fifo; ln file hard; mv hard moved;"
                    "chmod 600 file; touch -d @1 file; echo more > gone; mv gone dir; rm dir/gone")
    assert {owner_of(path) for path in (mapped / "home").iterdir()} == {(USER, USER)}
    assert owner_of(pod.path / "home/file") == (POD_ROOT + USER, POD_ROOT + USER)
    pod.denies(OTHER, "cat home/file")
    pod.denies(OTHER, "chmod 666 home/file", says="not permitted")

    pod.shell(USER, f"setfacl -m u:{OTHER}:rw home/file")
    assert f"user:{OTHER}:rw-" in box.run("getfacl", "-n", mapped / "home/file").stdout
    pod.shell(USER, "chmod u+s home/file")
    pod.shell(OTHER, "echo more >> home/file")
    assert mode_of(mapped / "home/file") == 0o660


def test_quotas_count_the_mapped_user(box, mapped, pod):
    os.chmod(mapped, 0o777)
    box.curvefs("quota", "set", mapped, "--user", USER, "--inodes", 2)
    pod.denies(USER, "for i in $(seq 100); do touch $i; done", says="quota exceeded")
    pod.shell(OTHER, "touch a b c")


def test_root_of_a_pod_has_no_power_over_the_mount(box, mapped, pod, program):
    box.shell("mkdir -p closed/open public/open; echo data | tee closed/open/f public/open/f gone; chmod 705 closed",
              cwd=mapped)
    os.setxattr(mapped / "public", "trusted.secret", b"1")
    box.curvefs("snapshot", "create", mapped, "old")
    box.shell("chmod 755 closed; rm gone", cwd=mapped)
    assert os.listdir(mapped / ".trash") and os.listdir(mapped / "closed/open/.snapshots/old")

    for name in ".curvefs.control", ".curvefs.user":
        assert (mapped / name).exists()
        pod.denies(0, f"exec 3<> {name}")
    pod.denies(0, "ls .trash")
    pod.denies(USER, "cat closed/open/.snapshots/old/f")  # The group could not search the old directory.
    pod.shell(USER, "cat public/open/.snapshots/old/f .curvefs.stats")
    pod.shell(0, f"{system.PUBLIC_PYTHON} -c 'import os; assert not os.listxattr(\"public\")'")


def test_users_of_the_host_retain_their_rights(box, mapped, pod, program):
    file = mapped / "file"
    write_synced(file, b"data")
    os.setxattr(file, "trusted.note", b"1")
    assert os.listxattr(file) == ["trusted.note"]
    file.chmod(0o6744)
    with opened(file) as fd:
        os.posix_fallocate(fd, 0, 100)
    assert mode_of(file) == 0o6744
    require_programs("chattr")
    box.shell("chattr +i file; chattr -i file; mkdir -m 1777 tmp", cwd=mapped)

    as_user = system.as_user(USER)
    box.run(*as_user, "sh", "-ec", "mkdir d; echo data > d/f; rm -r d", cwd=mapped / "tmp")
    box.run(*as_user, program, "trash", "restore", mapped / "tmp/d")
    assert owner_of(mapped / "tmp/d/f") == (USER, USER)
    box.run(*as_user, program, "compact", mapped / "tmp/d/f", code=ANY_FAILURE, says="only root")


@pytest.mark.long
def test_option_preserves_posix_conformance(box, fs):
    system.require_kernel(6, 12)
    mount = fs.mount("--allow-idmap", "-o", "suid,dev")
    (mount / "work").mkdir()
    box.run(box.program("test/posix/posix_conformance"), mount / "work", timeout=None)


def test_former_owner_cannot_change_an_open_file(box, cluster_fs, pod):
    mount, other = cluster_fs.mount("--allow-idmap"), cluster_fs.mount()
    pod.attach(mount)
    pod.shell(0, f"touch file; chown {USER} file")

    def change_modes():
        system.become_user(POD_ROOT + USER)
        with opened(pod.path / "file") as fd:
            os.fchmod(fd, 0o640)
            os.kill(os.getpid(), signal.SIGSTOP)
            return outcome(os.fchmod, fd, 0o4777)

    child = box.fork(change_modes)
    wait_until(lambda: system.state_of(child.pid) in "TZ", "the owner has opened the file")
    os.chown(other / "file", OTHER, OTHER)
    os.kill(child.pid, signal.SIGCONT)
    assert child.join() == "ESTALE"
    assert mode_of(other / "file") == 0o640
    pod.shell(OTHER, "chmod 600 file")
    os.chown(other / "file", USER, USER)
    pod.shell(0, f"{system.PUBLIC_PYTHON} -c 'import os; os.chmod(\"file\", 0o644)'")  # without a stat(2) first


def test_mapping_is_refused_without_the_option_or_with_squashing(cluster_fs, pod):
    with cluster_fs.mount() as mount, raises_errno(errno.EINVAL):
        pod.attach(mount)
    for option in "--root-squash", "--all-squash":
        cluster_fs.assert_mount_fails("--allow-idmap", option, says="omit one of the options")
    token = cluster_fs.create_token("squashed", "--root-squash")[1]
    cluster_fs.assert_mount_fails("--allow-idmap", "--token-file", token, says="token squashes")


def test_old_kernel_refuses_the_option(box, standalone):
    standalone.assert_mount_fails("--allow-idmap", says="needs Linux 6.12",
                                  env={"LD_PRELOAD": box.program("old_kernel.so"), "E2E_KERNEL": "6.1"})


# The options of mount(8).

def test_helper_accepts_generic_options(box, standalone, mount_helpers):
    require_fuse()
    system.require_kernel(5, 10)
    path = box.mkdir("mnt")
    box.run("mount", "-t", "curvefs", standalone.dir, path, "-o", "lazytime,nosymfollow,iversion,nomand,silent")
    (path / "file").touch()
    (path / "link").symlink_to("file")
    assert outcome(os.stat, path / "link") == "ELOOP"
    box.run("mount", "-o", "remount,noexec", path)
    assert {"nosymfollow", "noexec"} <= system.mounts_at(path)[0]
    box.run("/sbin/mount.curvefs", standalone.dir, path, "-s", "-o", "remount,symfollow,soft")
    os.stat(path / "link")
    box.curvefs("umount", path)


def test_sloppy_helper_ignores_only_unknown_options(box, standalone, mount_helpers):
    require_fuse()
    path = box.mkdir("mnt")
    command = ["mount", "-t", "curvefs", standalone.dir, path, "-o"]
    box.run(*command, "intr", code=ANY_FAILURE, says="unknown mount option 'intr'")
    box.run(*command, "threads=many", "-s", code=ANY_FAILURE, says="threads")
    result = box.run(*command, "intr,password=secret,noexec,threads=3", "-s", says="ignoring.*'password'")
    assert "secret" not in result.output
    assert "noexec" in system.mounts_at(path)[0]
    assert "mount.threads = 3" in (path / ".curvefs.config").read_text()
    box.curvefs("umount", path)
