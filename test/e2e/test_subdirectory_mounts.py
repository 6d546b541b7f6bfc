"""`curvefs mount --subdir`, standalone and in a cluster."""
import errno
import os

import pytest

from harness.control import send_command
from harness.util import MOUNT_FAILED, OPERATION_FAILED, long, raises_errno, write_synced


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    if request.param == "standalone":
        fs = request.getfixturevalue("standalone")
    else:
        fs = request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)
    with fs.mount() as mount:
        (mount / "users/alice/project").mkdir(parents=True)
        write_synced(mount / "users/alice/file", b"inside")
        write_synced(mount / "users/outside", b"outside")
        (mount / "link").symlink_to("users")
        os.link(mount / "users/outside", mount / "users/alice/project/linked")
        box.curvefs("snapshot", "create", mount, "s")
    return fs


def test_mount_shows_only_the_directory(box, fs):
    with fs.mount("--subdir", "/users//alice/") as mount:
        assert sorted(os.listdir(mount)) == ["file", "project"]
        assert (mount / "file").read_bytes() == b"inside"
        write_synced(mount / "project/new", b"new")
        (mount / "file").unlink()
        assert sorted(os.listdir(mount / ".snapshots/s")) == ["file", "project"]
    with fs.mount("--subdir", "users/alice", "--snapshot", "s") as mount:
        assert (mount / "file").read_bytes() == b"inside"
    with fs.mount() as mount:
        assert (mount / "users/alice/project/new").read_bytes() == b"new"
    fs.fsck()


def test_commands_stay_inside_the_directory(box, fs):
    with fs.mount() as mount:
        write_synced(mount / "secret", b"secret")
        os.link(mount / "secret", mount / "users/secret")
        users, secret = (os.stat(mount / name).st_ino for name in ("users", "secret"))
    with fs.mount("--subdir", "/users/alice") as mount:
        top, old_top = os.stat(mount).st_ino, os.stat(mount / ".snapshots/s").st_ino
        for source, parent in (users, top), (secret, top), (old_top - top + users, top), (top, users):
            assert "error" in send_command(mount, "clone", source=source, parent=parent, name="loot")
        for command in ("snapshot", "delete", mount, "s"), ("quota", "remove", mount), ("backup", "list", mount):
            box.curvefs(*command, code=OPERATION_FAILED, says="whole file system")
        box.curvefs("quota", "set", mount / "project", "--inodes", 9)
        for i, source in enumerate(["file", "project/linked", ".snapshots/s/file", ".snapshots/s/project/linked"]):
            box.curvefs("clone", mount / source, mount / f"copy{i}")


def test_quota_of_the_directory_applies(box, fs):
    with fs.mount() as mount:
        box.curvefs("quota", "set", mount / "users/alice", "--inodes", 2)
    with fs.mount("--subdir", "/users/alice") as mount:
        assert os.statvfs(mount).f_files == 2
        with raises_errno(errno.EDQUOT):
            (mount / "third").touch()


def test_path_must_name_a_directory(fs):
    for path, message in (("/missing", "lookup of 'missing'"), ("/users/outside", "not a directory"),
                          ("/link", "not a directory"), ("/users/..", "must not contain")):
        fs.curvefs("mount", *fs.source, fs.free_mount_point(), "--subdir", path, code=MOUNT_FAILED, says=message)
    with fs.mount() as mount:
        assert (mount / "users/outside").read_bytes() == b"outside"


def test_path_is_relative_to_the_directory_of_the_token(box, cluster_fs):
    with cluster_fs.mount() as mount:
        (mount / "team/project").mkdir(parents=True)
        write_synced(mount / "team/project/file", b"data")
    token = ["--token-file", cluster_fs.create_token("team", "--subdir", "/team")[1]]
    assert os.listdir(cluster_fs.mount(*token, "--subdir", "/project")) == ["file"]
    cluster_fs.curvefs("mount", cluster_fs.url, cluster_fs.free_mount_point(), *token, "--subdir", "/team",
                       code=MOUNT_FAILED, says="lookup of 'team'")
