"""The snapshots of a directory as its users see them: views, comparisons and rollbacks. Also `du`, and clones by users."""
import contextlib
import errno
import json
import os
import random
import shutil

import pytest

from harness import system
from harness.filesystem import Standalone, acquire_delegation
from harness.sandbox import ANY_FAILURE
from harness.util import (GUEST, MIB, OPERATION_FAILED, describe_tree, fill_tree, fsync, long, mode_of, opened,
                          partition_of, raises_errno, wait_until, write_synced)


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    """A new file system. In a cluster, it has three partitions."""
    if request.param == "standalone":
        return Standalone(box)
    return request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)


@pytest.fixture
def as_guest(box):
    """Runs curvefs as an ordinary user."""
    program = shutil.copy(box.program("curvefs"), box / "curvefs")
    return lambda *args, **options: box.run(*system.as_user(GUEST), program, *args, **options)


def changes(box, *command):
    return [(row["change"], *filter(None, [row.get("old_path")]), row["path"]) for row in box.json("snapshot", *command)]


def test_every_directory_shows_its_snapshots(box, fs):
    mount = fs.mount()
    fill_tree(tree := mount / "tree")
    (tree / "d1/hard").unlink()
    expected, view = describe_tree(tree / "d1"), tree / "d1/.snapshots"
    assert not view.exists()
    box.curvefs("snapshot", "create", mount, "first")
    assert os.listdir(view) == ["first"] and not (view / "second").exists() and ".snapshots" not in os.listdir(tree / "d1")
    write_synced(tree / "d1/small", b"new")
    (tree / "new").mkdir()
    assert not (tree / "new/.snapshots").exists()
    box.curvefs("snapshot", "create", mount, "second")
    assert os.listdir(view) == ["first", "second"] and os.listdir(tree / "new/.snapshots") == ["second"]
    assert describe_tree(view / "first") == expected and (view / "second/small").read_bytes() == b"new"
    with raises_errno(errno.EROFS):
        write_synced(view / "first/other", b"")

    # The same directory has several paths, and each has its own parents.
    with opened(view / "first/empty", os.O_RDONLY) as inner, opened(view / "first/small", os.O_RDONLY) as file:
        assert describe_tree(mount / ".snapshots/first/tree/d1") == describe_tree(tree / ".snapshots/first/d1") == expected
        mount.upgrade()
        assert os.stat("../../..", dir_fd=inner).st_ino == (tree / "d1").stat().st_ino
        assert os.read(file, 1000) == (mount / ".snapshots/first/tree/d1/small").read_bytes()
    box.curvefs("clone", view / "first", mount / "copy")
    assert describe_tree(mount / "copy") == expected
    box.curvefs("snapshot", "delete", mount, "first")
    assert os.listdir(view) == ["second"] and not (view / "first").exists()


def test_real_entry_replaces_the_view(box, standalone):
    system.require_kernel(5, 7)
    creations = [os.mkdir, os.mkfifo, lambda path: write_synced(path, b""), lambda path: os.symlink("/", path),
                 lambda path: os.link(mount / "file", path), lambda path: os.rename(mount / "file", path)]
    with standalone.mount() as mount:
        write_synced(mount / "file", b"")
        for i in range(len(creations) + 1):
            (mount / str(i)).mkdir()
        box.curvefs("snapshot", "create", mount, "s")
        for i, create in enumerate(creations):
            assert os.listdir(mount / f"{i}/.snapshots") == ["s"]
            create(mount / f"{i}/.snapshots")
            assert os.listdir(mount / str(i)) == [".snapshots"] and not (mount / f"{i}/.snapshots/s").exists()
        (mount / "0/.snapshots").rmdir()
        assert os.listdir(mount / "0/.snapshots") == ["s"]
    assert box.curvefs("ls", "curvefs:///6/.snapshots/s/..", "--standalone", standalone.dir).stdout == "s\n"


def test_view_is_as_private_as_the_path_was(box, standalone):
    mount = standalone.mount()
    parents = {"public": (0, 0, 0o755), "home": (GUEST, 0, 0o700), "team": (0, GUEST, 0o750), "private": (0, 0, 0o700)}
    for name, (uid, gid, mode) in parents.items():
        (mount / name / "project").mkdir(parents=True)
        write_synced(mount / name / "project/secret", b"")
        os.chown(mount / name / "project", GUEST, 0)
        os.chown(mount / name, uid, gid)
        (mount / name).chmod(mode)
    box.curvefs("snapshot", "create", mount, "s")
    (mount / "private").chmod(0o755)
    paths = [mount / name / "project/.snapshots/s/secret" for name in parents]
    assert all(os.listdir(path.parents[1]) and path.exists() for path in paths)  # The kernel now has the dentries.
    assert box.call_as_user(GUEST, lambda: [os.access(path, os.R_OK) for path in paths]) == [True, True, True, False]


@pytest.mark.long
def test_view_of_a_tenant_shows_only_what_was_in_its_directory(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    admin = fs.mount()
    for name in "home", "a", "b", "c", "later":
        fill_tree(admin / name)
    for name in "abc":
        (admin / name).rename(admin / "home" / name)
    assert len({partition_of(admin / "home" / name) for name in "abc"}) > 1
    box.curvefs("snapshot", "create", admin, "s")
    (admin / "later").rename(admin / "home/later")
    admin.umount()
    _, token = fs.create_token("a", "--subdir", "/home")
    _, whole = fs.create_token("all")
    for options in ("--token-file", token), ("--token-file", whole, "--subdir", "/home"):
        with fs.mount(*options) as mount:
            for name in "abc":
                assert describe_tree(mount / name / "d1/.snapshots/s") == describe_tree(mount / name / "d1")
            assert not (mount / "later/.snapshots").exists() and not (mount / "later/d1/.snapshots").exists()
            box.curvefs("snapshot", "diff", mount / "later", "s", "s", code=OPERATION_FAILED, says="neither")
            box.curvefs("snapshot", "rollback", mount / "later", "s", code=OPERATION_FAILED, says="does not have this path")


def test_diff_covers_one_directory_and_reports_renames(box, fs):
    mount = fs.mount()
    for name in "job", "other":
        fill_tree(mount / name)
    box.curvefs("snapshot", "create", mount, "s")
    job = mount / "job"
    shutil.rmtree(mount / "other/d0")
    (job / "d1").rename(job / "d2/moved")
    (job / "d2/moved/large").unlink()
    (job / "d2/moved/small").rename(job / "edited")
    write_synced(job / "edited", b"new")
    write_synced(job / "temporary", b"new")
    (job / "temporary").rename(job / "d3/small")
    (job / "d3/empty").rename(mount / "other/empty")
    (mount / "other/d1/link").rename(job / "link")
    assert changes(box, "diff", job, "s") == [
        ("-", "/d1/large"), ("R", "/d1", "/d2/moved"), ("-", "/d3/empty"), ("M", "/d3/small"),
        ("R", "/d1/small", "/edited"), ("M", "/edited"), ("+", "/link")]
    assert box.curvefs("snapshot", "diff", job / "d2", "s").stdout.startswith("+ /moved\n+ /moved/empty\n")
    assert "R /d1 -> /d2/moved\n" in box.curvefs("snapshot", "diff", job, "s").stdout
    assert [row["name"] for row in box.json("snapshot", "list", mount)] == ["s"]


def test_rollback_keeps_inodes_quotas_and_mounts_and_can_be_undone(box, fs):
    mount = fs.mount()
    fill_tree(home := mount / "home")
    write_synced(home / "big", os.urandom(5 * MIB))
    for directory, inodes in (home, 500), (home / "d3", 50):
        box.curvefs("quota", "set", directory, "--inodes", inodes)
    user = fs.mount("--subdir", "/home") if fs.env else home
    expected, inodes = describe_tree(home), {path: path.lstat().st_ino for path in (home, home / "d0/large", home / "d1/link")}
    box.curvefs("snapshot", "create", mount, "good")
    (user / "d1").rename(user / "d2/d1")
    (user / "d2").rename(user / "d1")
    shutil.rmtree(user / "d3")
    (user / "big").unlink()
    write_synced(user / "d0/small", b"changed")
    (user / "d0").chmod(0o700)
    os.setxattr(user / "d0", "user.new", b"")
    fill_tree(user / "new")
    write_synced(mount / "outside", b"new")
    changed = describe_tree(home)

    assert ("R", "/d1", "/d2") in changes(box, "rollback", home, "good", "--dry-run") and describe_tree(home) == changed
    with opened(user / "d0/small", os.O_RDONLY) as replaced:
        undo = box.json("snapshot", "rollback", home, "good")["undo"]
        assert os.read(replaced, 100) == b"changed"
    assert describe_tree(home) == describe_tree(user / ".") == expected and (mount / "outside").read_bytes() == b"new"
    assert {path: path.lstat().st_ino for path in inodes} == inodes
    assert [os.statvfs(directory).f_files for directory in (home, home / "d3")] == [500, 50]
    assert changes(box, "diff", home, "good") == changes(box, "diff", home / "d3", "good") == []
    box.curvefs("snapshot", "rollback", home, "good", says="has not changed")
    assert [row["name"] for row in box.json("snapshot", "list", mount)] == ["good", undo]

    box.curvefs("snapshot", "rollback", home, undo)
    assert describe_tree(home) == describe_tree(user / ".") == changed
    for name in os.listdir(mount / ".snapshots"):
        box.curvefs("snapshot", "delete", mount, name)
    assert describe_tree(home) == changed
    mount.umount()
    fs.fsck()


def test_rollback_of_one_entry_leaves_the_others(box, standalone):
    mount = standalone.mount()
    fill_tree(tree := mount / "tree")
    (tree / "d0/small").chmod(0o4755)
    expected = describe_tree(tree)
    box.curvefs("snapshot", "create", mount, "s")
    for name in "small", "large", "new":
        write_synced(tree / "d0" / name, b"changed")
    shutil.rmtree(tree / "d1")
    shutil.rmtree(tree / "d2")
    (tree / "d2").mkdir()
    box.curvefs("snapshot", "rollback", tree / "d1/small", "s", code=OPERATION_FAILED, says="roll back that directory")
    box.curvefs("snapshot", "rollback", tree / "d0/new", "s", code=OPERATION_FAILED, says="does not have this path")
    box.curvefs("snapshot", "rollback", tree / ".snapshots/s", "s", code=OPERATION_FAILED, says="live path")
    for path in "d0/small", "d1", "d2/":
        box.curvefs("snapshot", "rollback", path, "s", cwd=tree)
    now = describe_tree(tree)
    # The copies of a file with several names are no longer links to it.
    assert {path for path in now if now[path] != expected.get(path) and not path.endswith(("hard", "packed"))} == {
        "d0", "d0/large", "d0/new"}
    assert mode_of(tree / "d0/small") == 0o4755


def test_rollback_respects_and_restores_immutable_flags(box, standalone):
    mount = standalone.mount()
    for name in "a", "b":
        write_synced(mount / name, b"old")
    box.run("chattr", "+i", mount / "a")
    box.curvefs("snapshot", "create", mount, "s")
    box.run("chattr", "-i", mount / "a")
    (mount / "a").unlink()
    write_synced(mount / "b", b"new")
    box.run("chattr", "+a", mount / "b")
    box.curvefs("snapshot", "rollback", mount, "s", code=OPERATION_FAILED, says="/b or its directory is immutable")
    assert os.listdir(mount) == ["b"] and os.listdir(mount / ".snapshots") == ["s"]
    box.run("chattr", "-a", mount / "b")
    box.curvefs("snapshot", "rollback", mount, "s")
    with raises_errno(errno.EPERM):
        (mount / "a").unlink()
    assert (mount / "b").read_bytes() == b"old"


def test_failed_rollback_exposes_nothing_and_continues(box, standalone):
    mount = standalone.mount()
    for name in "opened", "replaced":
        (mount / "top" / name).mkdir(0o700, parents=True)
        write_synced(mount / "top" / name / "key", b"secret")
    (mount / "top/z/z").mkdir(parents=True)
    write_synced(mount / "top/z/z/large", bytes(3 * MIB))
    expected = describe_tree(top := mount / "top")
    box.curvefs("snapshot", "create", mount, "s")
    box.run("rm", "-r", top / "opened/key", top / "replaced", top / "z")
    (top / "opened").chmod(0o755)
    (top / "replaced").mkdir()
    os.chown(top / "replaced", GUEST, GUEST)
    planted = (top / "replaced").stat().st_ino
    box.curvefs("quota", "set", top, "--bytes", "1M")
    box.curvefs("snapshot", "rollback", top, "s", code=OPERATION_FAILED, says=["state before this command", "raise the quota"])
    keys = [top / "opened/key", top / "replaced/key"]
    assert all(key.exists() for key in keys) and (top / "replaced").stat().st_ino != planted
    assert not box.call_as_user(GUEST, lambda: any(os.access(key, os.R_OK) for key in keys))
    box.curvefs("quota", "set", top, "--bytes", "4M")
    box.curvefs("snapshot", "rollback", top, "s")
    assert describe_tree(top) == expected


def test_rollback_of_random_changes_reaches_the_kernel_caches(box, fs):
    mount, rng = fs.mount(), random.Random(2)
    user = fs.mount() if fs.env else mount
    for name in "top", "a", "b", "outside":
        fill_tree(user / name)
    for name in "ab":  # These are in other partitions.
        (user / name).rename(user / "top" / name)

    def describe(top):
        """A name outside the tree changes the link count."""
        return {path: (*state[:3], *state[4:]) for path, state in describe_tree(top).items()}

    def change_something():
        existing = [*sorted((user / "top").rglob("*")), *sorted((user / "outside").rglob("*"))]
        existing = [path for path in existing if not path.is_symlink() and not path.is_fifo()]
        old = rng.choice(existing)
        new = rng.choice([user / "top", *(path for path in existing if path.is_dir())]) / rng.choice(["small", "d1", "x"])
        with contextlib.suppress(OSError):  # Many combinations are invalid.
            rng.choice([new.mkdir, old.unlink, lambda: shutil.rmtree(old), lambda: os.link(old, new),
                        *3 * [lambda: old.rename(new)], lambda: write_synced(old, rng.randbytes(9)),
                        lambda: old.chmod(0o700 | rng.randrange(64))])()

    for name in range(4):
        box.curvefs("snapshot", "create", mount, name)
        expected = describe(user / "top")
        for _ in range(20):
            change_something()
        outside, _ = describe(user / "outside"), describe(mount / "top")
        box.curvefs("snapshot", "rollback", mount / "top", name)
        assert describe(mount / "top") == describe(user / "top") == expected and describe(user / "outside") == outside
    mount.umount()
    fs.fsck()


def own_snapshots(box, directory):
    return {row["name"]: row for row in box.json("snapshot", "list", directory) if not row.get("inherited")}


def test_snapshots_belong_to_their_directory(box, fs):
    mount = fs.mount()
    other = fs.mount() if fs.env else mount
    for name in "a", "b":
        fill_tree(mount / name)
    box.curvefs("snapshot", "create", mount, "all")
    expected = describe_tree(mount / "a")
    for name in "a", "b":
        box.curvefs("snapshot", "create", mount / name, "s")
    box.curvefs("snapshot", "create", other / "a", "s", code=OPERATION_FAILED, says="already exists")
    write_synced(mount / "a/d1/small", b"inner")
    box.curvefs("snapshot", "create", mount / "a/d1", "all")
    assert [os.listdir(other / path / ".snapshots") for path in (".", "a", "a/d0", "a/d1")] == [
        ["all"], ["all", "s"], ["all", "s"], ["s", "all"]]
    assert (other / "a/d1/.snapshots/all/small").read_bytes() == b"inner" and list(own_snapshots(box, other / "a")) == ["s"]
    box.curvefs("snapshot", "delete", mount / "a/d0", "s", code=OPERATION_FAILED, says="directory above")
    box.curvefs("snapshot", "delete", mount / "a", "all", code=OPERATION_FAILED, says="whole file system")
    box.curvefs("snapshot", "delete", mount / "a/d1", "all")
    (mount / "b/d2").rename(mount / "a/moved")
    assert os.listdir(other / "a/moved/.snapshots") == ["all"]

    box.curvefs("rm", "-r", mount / "a", code=OPERATION_FAILED, says="--snapshots")
    assert os.listdir(other / "a") == [] and describe_tree(other / "a/.snapshots/s") == expected
    with raises_errno(errno.ENOTEMPTY):
        (other / "a").rmdir()
    box.curvefs("snapshot", "rollback", mount / "a", "s")
    assert describe_tree(other / "a") == expected
    if fs.env:
        with fs.mount("--subdir", "/a", "--snapshot", "s") as frozen:
            assert describe_tree(frozen.path) == expected
    box.curvefs("rm", "-r", "--snapshots", mount / "a", mount / "b")
    assert os.listdir(other) == []
    box.unmount_all()
    fs.fsck()


def test_user_manages_the_snapshots_of_its_own_directories(box, standalone, as_guest):
    mount = standalone.mount()
    fill_tree(home := mount / "home")
    box.run("chown", "-hR", f"{GUEST}:{GUEST}", home)
    (mount / "other").mkdir(0o777)
    box.curvefs("snapshot", "create", mount / "other", "s")
    for path in mount.path, mount / "other":
        for command in ("create", path, "x"), ("delete", path, "s"), ("diff", path, "s"), ("schedule", path, "--daily", 1):
            as_guest("snapshot", *command, code=OPERATION_FAILED, says="only root")
    expected = describe_tree(home)
    as_guest("snapshot", "create", home, "s")
    as_guest("rm", "-r", home / "d1")
    assert "- /d1/small\n" in as_guest("snapshot", "diff", home, "s").stdout
    as_guest("snapshot", "rollback", home, "s")
    assert describe_tree(home) == expected

    (home / "private").mkdir(0o700)
    write_synced(home / "private/secret", b"")
    for command in "diff", "rollback":
        assert "secret" not in as_guest("snapshot", command, home, "s", code=OPERATION_FAILED, says="only root").output
    box.curvefs("snapshot", "create", home, "with-private")
    as_guest("rm", "-r", home / "private", code=OPERATION_FAILED)
    shutil.rmtree(home / "private")
    as_guest("snapshot", "rollback", home, "with-private", code=OPERATION_FAILED, says="only root")
    as_guest("snapshot", "delete", home, "with-private")

    as_guest("snapshot", "schedule", home, "--hourly", 201, code=ANY_FAILURE, says="at most 200")
    as_guest("snapshot", "schedule", home, "--hourly", 2, "--daily", 1, says="2 hourly, 1 daily")
    wait_until(lambda: {"hourly", "daily"} <= {name.split("-")[0] for name in os.listdir(home / ".snapshots")},
               "the schedule is followed")
    assert os.listdir(mount / ".snapshots") == []


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1, 3])
def test_tenant_pays_for_its_snapshots_and_rolls_back(box, cluster, partitions):
    fs = cluster.create_fs(box, "--partitions", partitions)
    with fs.mount() as admin:
        for name in "home", "x", "y", "z", "neighbor":
            fill_tree(admin / name)
        for name in "xyz":
            (admin / name).rename(admin / "home" / name)
        write_synced(admin / "neighbor/big", os.urandom(40 * MIB))
        box.curvefs("quota", "set", admin / "home", "--bytes", "150M")
    home, neighbor = (fs.mount("--token-file", fs.create_token(name, "--subdir", f"/{name}")[1]) for name in ("home", "neighbor"))
    write_synced(home / "big", os.urandom(40 * MIB))
    expected, objects = describe_tree(home.path), fs.object_count()
    box.curvefs("snapshot", "create", home, "s")
    assert own_snapshots(box, neighbor) == {} and os.listdir(neighbor / ".snapshots") == []
    for mount in home, neighbor:
        (mount / "big").unlink()
    (home / "x/d1").rename(home / "y/moved")
    write_synced(home / "z/d0/packed", b"changed")
    assert changes(box, "diff", home, "s") == [
        ("-", "/big"), ("R", "/x/d1", "/y/moved"), *(("M", f"/z/{name}") for name in ("d0/hard", "d0/packed", "d1/hard", "d2/hard", "d3/hard"))]
    wait_until(lambda: own_snapshots(box, home)["s"]["retained_bytes"] >= 40 * MIB, "the snapshot is measured")
    wait_until(lambda: fs.object_count() <= objects - 9, "the neighbor's objects are deleted")
    assert box.json("quota", "get", home)["used_bytes"] > 135 * MIB
    with raises_errno(errno.EDQUOT):
        write_synced(home / "new", os.urandom(30 * MIB))

    shutil.rmtree(home / "z")
    box.curvefs("snapshot", "rollback", home, "s")
    assert describe_tree(home.path) == expected
    for name in own_snapshots(box, home):
        box.curvefs("snapshot", "delete", home, name)
    assert describe_tree(home.path) == expected


@pytest.mark.long
def test_snapshot_of_a_directory_recalls_only_the_delegations_inside(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    admin, inside, elsewhere = fs.mount(), fs.mount(), fs.mount()
    for name in "a", "b":
        (admin / name / "sub").mkdir(parents=True)
    fsync(admin)
    os.listdir(admin / "a")
    acquire_delegation(elsewhere / "b/sub")
    with system.frozen(elsewhere.pid):
        for i in range(5):
            acquire_delegation(inside / "a/sub")
            (inside / f"a/sub/{i}").write_bytes(b"closed")
            box.curvefs("snapshot", "create", admin / "a", i)
            assert (admin / f"a/.snapshots/{i}/sub/{i}").read_bytes() == b"closed"
    fsync(elsewhere / "b/sub")
    assert "session expired" not in elsewhere.log()


@pytest.mark.long
def test_maintenance_removes_the_clone_of_a_killed_mount(box, cluster):
    fs = cluster.create_fs(box)
    mount, observer = fs.mount(), fs.mount()
    for i in range(300):  # Each file with several names takes requests of its own.
        write_synced(mount / f"file{i}", b"")
        os.renames(mount / f"file{i}", mount / f"tree/{i}/file")
        os.link(mount / f"tree/{i}/file", mount / f"tree/{i}/link")
    fsync(mount)

    def kill_during_a_clone():
        clone = box.spawn(box.program("curvefs"), "clone", mount / "tree", mount / "copy")
        wait_until(lambda: os.listdir(observer) != ["tree"], "the clone begins", interval=0.001)
        with system.frozen(mount.pid):
            if "copy" not in os.listdir(observer):
                mount.kill(clone)
                return True
        clone.wait()
        return box.curvefs("rm", "-r", mount / "copy").code != 0

    wait_until(kill_during_a_clone, "the mount is killed in time")
    wait_until(lambda: os.listdir(observer) == ["tree"], "the incomplete clone is removed")


def test_backup_contains_the_snapshots_of_directories(box, standalone):
    with standalone.mount() as mount:
        for name in "a", "b":
            fill_tree(mount / name)
        box.curvefs("backup", "create", mount)
        box.curvefs("snapshot", "create", mount / "a", "s")
        expected = describe_tree(mount / "a")
        for name in "a", "b":
            box.curvefs("rm", "-r", *(mount / name).iterdir())
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount)
    assert "format = 4" in (standalone.dir / "curvefs.toml").read_text()
    copy = Standalone(box, "copy")
    box.curvefs("restore", "--from", f"dir:{standalone.dir}", "--standalone", copy.dir)
    copy.fsck()
    assert "format = 4" in (copy.dir / "curvefs.toml").read_text()
    with copy.mount() as mount:
        box.curvefs("snapshot", "rollback", mount / "a", "s")
        assert describe_tree(mount / "a") == expected


def test_export_of_a_snapshot_of_a_directory(box, standalone, s3):
    mount = standalone.mount()
    (mount / "a").mkdir()
    write_synced(mount / "a/file", b"old")
    box.curvefs("snapshot", "create", mount / "a", "s")
    write_synced(mount / "a/file", b"new")
    box.curvefs("export", mount / "a/.snapshots/s", "s3://bucket/out", *s3.options)
    box.curvefs("import", "s3://bucket/out", mount / "b", *s3.options)
    assert (mount / "b/file").read_bytes() == b"old"


def test_diff_compares_files_with_holes(box, standalone):
    mount = standalone.mount()
    for data in b"a", b"b":
        with opened(mount / "file") as fd:
            os.write(fd, data)
            os.ftruncate(fd, 100_000)
        os.utime(mount / "file", (1000, 1000))
        box.curvefs("snapshot", "create", mount, data.decode())
    assert changes(box, "diff", mount, "a", "b") == [("M", "/file")]


@pytest.mark.long
def test_tenant_finds_a_directory_that_has_moved_between_partitions(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    with fs.mount() as admin:
        for name in "home", "a", "b", "c", "gift":
            (admin / name / "project").mkdir(parents=True)
            write_synced(admin / name / "file", name.encode())
        box.curvefs("snapshot", "create", admin / "gift", "before")
        far = next(name for name in "abc" if partition_of(admin / name) != partition_of(admin / "home"))
        (admin / "home/x").mkdir()
        (admin / far).rename(admin / "home/x/far")
        (admin / "gift").rename(admin / "home/gift")
    token = fs.create_token("home", "--subdir", "/home")[1]
    with fs.mount("--token-file", token) as home:
        box.curvefs("snapshot", "create", home, "s")
        (home / "project").rename(home / "replaced")
        (home / "x/far").rename(home / "project")
    with fs.mount("--token-file", token) as home:
        box.curvefs("snapshot", "rollback", home / "project", "s", says="has not changed")
        assert (home / "project/.snapshots/s/file").read_text() == far
        box.curvefs("snapshot", "diff", home / "gift", "before", code=OPERATION_FAILED, says="outside this mount")


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1, 3])
def test_mounted_directory_has_only_the_snapshots_of_ancestors_that_contained_it(box, cluster, partitions):
    fs = cluster.create_fs(box, "--partitions", partitions)
    with fs.mount() as admin:
        for path in "old/tenant", "new", "middle/lower":
            (admin / path).mkdir(parents=True)
        (admin / "middle").rename(admin / "new/middle")
        write_synced(admin / "old/tenant/file", b"outside")
        box.curvefs("snapshot", "create", admin / "new", "without")
        (admin / "old/tenant").rename(tenant := admin / "new/middle/lower/tenant")
        write_synced(tenant / "file", b"inside")
        box.curvefs("snapshot", "create", admin / "new", "with")
    path = "/new/middle/lower/tenant"
    for as_tenant in False, True:
        options = ("--token-file", fs.create_token("tenant", "--subdir", path)[1]) if as_tenant else ("--subdir", path)
        with fs.mount(*options) as mount:
            write_synced(mount / "file", b"latest")
            assert os.listdir(mount / ".snapshots") == ["with"]
            assert not (mount / ".snapshots/without").exists()
            for command in "diff", "rollback":
                box.curvefs("snapshot", command, mount, "without", code=OPERATION_FAILED, says="was elsewhere")
            undo = box.json("snapshot", "rollback", mount, "with")["undo"]
            assert (mount / "file").read_bytes() == b"inside"
            box.curvefs("snapshot", "delete", mount, undo)


def test_directory_over_its_quota_gets_no_more_snapshots(box, fs):
    mount = fs.mount()
    (home := mount / "home").mkdir()
    box.curvefs("quota", "set", home, "--bytes", "10M")
    for data, name in (b"a", "first"), (b"b", None):
        with opened(home / "file") as fd:
            os.write(fd, data * 8 * MIB)
            os.fsync(fd)
        if name:
            for i in range(40):
                os.symlink("x" * 4000, home / str(i))
            box.curvefs("snapshot", "create", home, name)
    for i in range(40):
        (home / str(i)).unlink()
    box.curvefs("snapshot", "schedule", mount / "home", "--weekly", 0)  # This also wakes a standalone mount.
    wait_until(lambda: box.json("quota", "get", home)["used_bytes"] > 16 * MIB + 100_000, "the snapshot is charged")
    box.curvefs("snapshot", "create", home, "second", code=OPERATION_FAILED, says="delete snapshots")
    box.curvefs("snapshot", "schedule", home, "--hourly", 1)
    wait_until(lambda: "skipped" in box.curvefs("snapshot", "schedule", home).stdout, "the schedule pauses")
    box.curvefs("snapshot", "rollback", home, "first")
    assert (home / "file").read_bytes() == b"a" * 8 * MIB


def test_rm_does_not_reach_through_a_mount_point(box, standalone):
    mount = standalone.mount()
    (guarded := mount / "tree/guarded").mkdir(parents=True)
    write_synced(guarded / "file", b"data")
    box.run("mount", "--bind", "-o", "ro", guarded, guarded)
    box.curvefs("rm", "-r", mount / "tree", code=OPERATION_FAILED, says="Read-only")
    system.detach(guarded)
    assert (guarded / "file").read_bytes() == b"data"


def test_user_clones_only_what_it_owns_and_can_reach(box, standalone, as_guest):
    mount = standalone.mount()
    for top in (home := mount / "home"), mount / "private":
        fill_tree(top / "tree")
        box.run("chown", "-hR", f"{GUEST}:{GUEST}", top)
    os.chown(mount / "private", 0, 0)
    box.curvefs("snapshot", "create", mount, "s")
    (mount / "private").chmod(0o700)
    for source, name in (home / "tree", "live"), (home / "tree/.snapshots/s", "old"):
        as_guest("clone", source, home / name)
        assert describe_tree(home / name) == describe_tree(home / "tree")
    as_guest("clone", home / "tree", mount / "copy", code=OPERATION_FAILED, says="may not")
    request = {"source": (mount / "private/tree").stat().st_ino, "parent": home.stat().st_ino, "name": "copy"}

    def send():
        with open(mount / ".curvefs.user", "r+b", buffering=0) as control:
            control.write(json.dumps({"command": "clone", "arguments": request}).encode() + b"\n")
            return control.read()

    assert b"may not reach" in box.call_as_user(GUEST, send)
    file = home / "tree/d2/small"
    for change in (lambda: os.chown(file, 0, GUEST), lambda: os.chown(file, GUEST, 0),
                   lambda: os.chown(file, GUEST, GUEST) or os.setxattr(file, "security.capability", b"\1\0\0\2" + bytes(16)),
                   lambda: os.removexattr(file, "security.capability") or os.setxattr(file.parent, "trusted.label", b"x")):
        change()
        as_guest("clone", home / "tree", home / "copy", code=OPERATION_FAILED, says="only root")
    assert sorted(os.listdir(home)) == ["live", "old", "tree"]
    box.curvefs("snapshot", "create", home, "labeled")
    os.removexattr(file.parent, "trusted.label")
    as_guest("snapshot", "rollback", home, "labeled", code=OPERATION_FAILED, says="only root")


def test_clone_leaves_nothing_in_an_append_only_directory(box, standalone):
    mount = standalone.mount()
    write_synced(mount / "file", b"data")
    (mount / "log").mkdir()
    box.run("chattr", "+a", mount / "log")
    box.curvefs("clone", mount / "file", mount / "log/copy", code=OPERATION_FAILED, says="append-only")
    assert os.listdir(mount / "log") == []


def test_du_lists_the_largest_directories(box, fs, as_guest):
    mount = fs.mount()
    for path, size in ("a/file", 100), ("b/deep/er/file", 2000), ("b/file", 30), ("c/file", 500):
        (mount / path).parent.mkdir(parents=True, exist_ok=True)
        write_synced(mount / path, bytes(size))

    def du(*options):
        return [(row["path"], row["bytes"], row["files"], row["directories"]) for row in box.json("du", ".", *options, cwd=mount)]

    expected = [(".", 2630, 4, 5), ("./b", 2030, 2, 2), ("./b/deep", 2000, 1, 1), ("./b/deep/er", 2000, 1, 0)]
    wait_until(lambda: du("--top", 4) == expected, "the partitions have exchanged their totals")
    assert [row[0] for row in du("--depth", 1)] == [".", "./b", "./c", "./a"]
    (mount / "c").chmod(0o700)
    as_guest("du", mount / "b", says="deep/er")
    as_guest("du", mount, code=OPERATION_FAILED, says=["deep/er", "/c.*denied"])
