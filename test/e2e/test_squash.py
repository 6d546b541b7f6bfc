"""--root-squash and --all-squash, as mount options and as properties of a token."""
import errno
import os
import shutil
import stat

import pytest

from harness import system
from harness.sandbox import ANY_FAILURE
from harness.util import long, mode_of, opened, partition_of, raises_errno, require_programs, write_synced

ALICE, ANONYMOUS = 1000, 65534


def owner_of(path):
    status = os.lstat(path)
    return status.st_uid, status.st_gid


def populate(box, root):
    require_programs("setfacl", "chattr")
    for name, mode in (("tmp", 0o1777), ("shared", 0o777), ("private", 0o700)):
        (root / name).mkdir()
        (root / name).chmod(mode)
    for name, mode in (("tmp/secret", 0o600), ("tmp/acl", 0o600), ("shared/setuid", 0o4777), ("private/file", 0o644)):
        write_synced(root / name, b"data")
        os.chown(root / name, ALICE, ALICE)
        (root / name).chmod(mode)
    os.chown(root / "private", ALICE, ALICE)
    box.run("setfacl", "-m", f"u:{ANONYMOUS}:r", root / "tmp/acl")
    os.setxattr(root / "tmp/acl", "trusted.a", b"1")
    shutil.copy("/bin/true", root / "tmp/program")
    (root / "tmp/program").chmod(0o711)


@pytest.fixture(params=["option", long("token")])
def mount_with(request, box):
    """Returns a function that mounts a populated file system with squashing options."""
    if request.param == "option":
        fs = request.getfixturevalue("standalone")
    else:
        fs = request.getfixturevalue("cluster").create_fs(box, "--partitions", 3, "--trash", "1d")
    with fs.mount() as mount:
        populate(box, mount.path)
        mount.path.chmod(0o777)
    if request.param == "option":
        return lambda *options: fs.mount("--trash", "1d", *options)
    return lambda *options: fs.mount("--token-file", fs.create_token("squashed", *options)[1])


@pytest.mark.parametrize("option", ["--root-squash", "--all-squash"])
def test_root_has_only_the_rights_of_the_anonymous_user(box, mount_with, option):
    mount = mount_with(option)
    secret, own = mount / "tmp/secret", mount / "tmp/own"
    write_synced(own, b"own")
    assert owner_of(own) == (ANONYMOUS, ANONYMOUS)
    denied = [secret.read_bytes, lambda: os.truncate(secret, 0), lambda: os.utime(secret),
              lambda: os.setxattr(secret, "user.a", b"1"), lambda: os.getxattr(secret, "user.a"),
              lambda: os.listdir(mount / "private"), (mount / "private/file").stat, (mount / "private/new").touch,
              lambda: os.open(mount / "tmp/acl", os.O_WRONLY), (mount / "tmp/program").read_bytes,
              lambda: (mount / "private").rename(mount / "shared/moved")]
    not_permitted = [secret.unlink, lambda: own.rename(secret), lambda: secret.chmod(0o666),
                     lambda: os.utime(secret, (1, 1)), lambda: os.link(secret, mount / "tmp/link"),
                     lambda: os.chown(own, 0, -1), lambda: os.chown(own, ALICE, -1), lambda: os.chown(own, -1, 0),
                     lambda: os.setxattr(own, "trusted.a", b"1"),
                     lambda: os.mknod(mount / "tmp/null", stat.S_IFCHR | 0o666, os.makedev(1, 3))]
    for code, actions in ((errno.EACCES, denied), (errno.EPERM, not_permitted)):
        for number, action in enumerate(actions):
            with pytest.raises(OSError) as raised:
                action()
                pytest.fail(f"action {number} did not fail with {errno.errorcode[code]}")
            assert raised.value.errno == code, f"action {number}"
    box.run("chattr", "+i", own, code=1, says="not permitted")
    box.curvefs("clone", mount / "shared", mount / "copy", code=ANY_FAILURE, says="squashes root")

    assert (mount / "tmp/acl").read_bytes() == b"data"
    assert "trusted.a" not in os.listxattr(mount / "tmp/acl")
    box.run(mount / "tmp/program")
    with opened(mount / "shared/setuid", os.O_WRONLY) as fd:
        os.write(fd, b"x")
    assert mode_of(mount / "shared/setuid") == 0o777
    with opened(own, os.O_WRONLY) as fd:
        own.chmod(0)
        os.write(fd, b"an open descriptor keeps its rights")
        os.ftruncate(fd, 1)
    own.unlink()


def test_squashed_root_works_across_partitions(box, mount_with):
    mount = mount_with("--root-squash")
    directories = [mount / name for name in "abc"]
    for directory in directories:
        directory.mkdir()
        box.run("cp", "-a", "--no-preserve=ownership", os.path.dirname(__file__) + "/harness", directory)
        assert owner_of(directory) == (ANONYMOUS, ANONYMOUS)
    assert "mount.client_id" not in (mount / ".curvefs.config").read_text() or len(set(map(partition_of, directories))) > 1
    os.link(mount / "a/harness/util.py", mount / "b/link")
    (mount / "b/harness").rename(mount / "c/moved")
    for directory in directories:
        shutil.rmtree(directory)
    with raises_errno(errno.EACCES):
        os.listdir(mount / ".trash")
    mount.umount()


def test_dentries_of_other_users_do_not_help_root(box, mount_with):
    mount = mount_with("--root-squash")
    for _ in range(2):
        assert box.run(*system.as_user(ALICE), "cat", mount / "private/file").stdout == "data"
        with raises_errno(errno.EACCES):
            (mount / "private/file").read_bytes()
    box.run(*system.as_user(ALICE), "touch", mount / "tmp/new")
    assert owner_of(mount / "tmp/new") == (ALICE, ALICE)
    box.run("setpriv", f"--reuid={ALICE}", "--regid=0", "--clear-groups", "touch", mount / "tmp/group")
    assert owner_of(mount / "tmp/group") == (ALICE, ANONYMOUS)


def test_all_users_become_the_anonymous_user(box, mount_with):
    mount = mount_with("--all-squash", "--anon-uid", 7, "--anon-gid", 8)
    as_alice = system.as_user(ALICE)
    box.run(*as_alice, "sh", "-ec", 'cd "$0"; mkdir -m 700 d; echo 1 >d/f; chmod 600 d/f; echo 2 >>d/f', mount / "tmp")
    assert owner_of(mount / "tmp/d/f") == (7, 8)
    assert box.run(*system.as_user(ALICE + 1), "cat", mount / "tmp/d/f").stdout == "1\n2\n"
    box.run(*as_alice, "cat", mount / "tmp/secret", code=1, says="Permission denied")
    assert os.access(mount / "tmp/d/f", os.W_OK) and not os.access(mount / "tmp/secret", os.R_OK)
    # For these operations, the kernel compares the owner with the real user.
    script = ('cd "$0"; ln -s f d/s; ln -P d/s d/t; setfacl -m u:9:r d/f; cp -r --preserve=mode d e; '
              'cp -r --preserve=mode,timestamps,xattr d g; stat -c %u d e g d/* e/* g/*')
    assert set(box.run(*as_alice, "sh", "-ec", script, mount / "tmp").stdout.split()) == {"7"}
    box.run(*as_alice, "setfacl", "-m", "u:7:r", mount / "tmp/secret", code=1, says="not permitted")


def test_root_manages_a_mount_that_it_cannot_enter(box, standalone):
    with standalone.mount() as mount:
        os.chown(mount, ALICE, ALICE)
        mount.path.chmod(0o700)
    with standalone.mount("--root-squash") as mount:
        with raises_errno(errno.EACCES):
            os.listdir(mount)
        assert 'fs.squash = "root"' in (mount / ".curvefs.config").read_text()
        box.curvefs("quota", "list", mount)


def test_options_cannot_weaken_a_token(box, cluster_fs):
    with cluster_fs.mount() as mount:
        mount.path.chmod(0o777)
    token = ["--token-file", cluster_fs.create_token("t", "--root-squash", "--anon-uid", 7)[1]]
    assert "root squashed to 7:65534" in cluster_fs.curvefs("fs", "token", "list", cluster_fs.name).stdout
    cluster_fs.assert_mount_fails(*token, "--root-squash", "--anon-uid", 9, says="omit --anon-uid")
    cluster_fs.assert_mount_fails(*token, "--anon-uid", 7, code=ANY_FAILURE, says="need --root-squash")
    mount = cluster_fs.mount(*token, "-o", "root-squash=false,all-squash")
    box.run(*system.as_user(ALICE), "touch", mount / "file")
    assert owner_of(mount / "file") == (7, ANONYMOUS)
    cluster_fs.curvefs("fs", "token", "create", cluster_fs.name, "--root-squash", "--anon-uid", 0, code=ANY_FAILURE,
                       says="between 1 and")
