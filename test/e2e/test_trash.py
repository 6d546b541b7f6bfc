"""Deleted files: the trash, and how files without a name count against quotas."""
import contextlib
import errno
import os
import re
import shutil
import sqlite3

import pytest

from harness import system
from harness.filesystem import Standalone
from harness.sandbox import ANY_FAILURE
from harness.util import (GUEST, MIB, OPERATION_FAILED, create_empty_files, describe_tree, files_below, fill_tree,
                          has_data, long, opened, raises_errno, retry, wait_until, write_synced)


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    """A new file system. In a cluster, it has three partitions."""
    if request.param == "standalone":
        return Standalone(box)
    return request.getfixturevalue("cluster").create_fs(box, "--partitions", 3, "--trash", "1d")


@pytest.fixture
def pair(fs):
    """Two views of `fs` with a trash. In a cluster they are different mounts."""
    return [fs.mount("--trash", "1d")] * 2 if isinstance(fs, Standalone) else [fs.mount(), fs.mount()]


def test_deleted_inodes_behave_as_without_a_trash(box, pair):
    a, b = pair
    (a / "d").mkdir()
    (a / "other").touch()
    with opened(a / "d/lock") as lock, opened(a / "d", os.O_RDONLY) as directory:
        box.run("rm", "-r", b / "d")
        assert os.fstat(lock).st_nlink == os.fstat(directory).st_nlink == 0
        for change in os.link, os.rename:
            with raises_errno(errno.ENOENT):
                change(a / "other", "new", dst_dir_fd=directory)
        with raises_errno(errno.ENOENT):
            os.mkdir("new", dir_fd=directory)
        assert os.listdir(b) == ["other"]


@pytest.mark.sanitized
def test_restore_revives_inodes_that_are_still_open(box, pair):
    a, b = pair
    (a / "d").mkdir()
    with opened(a / "d/log") as log, opened(a / "d", os.O_RDONLY):
        os.write(log, b"1")
        box.run("rm", "-r", a / "d")
        box.curvefs("trash", "restore", b / "d")
        (a / "d/new").touch()
        os.write(log, b"2")
    assert (a / "d/log").read_bytes() == (b / "d/log").read_bytes() == b"12"


def test_restore_gives_the_tree_as_it_was_when_its_removal_began(box, fs, pair):
    a, b = pair
    fill_tree(a / "tree")
    os.link(a / "tree/d1/small", a / "outside")
    box.curvefs("quota", "set", a / "tree/d2", "--inodes", 100)
    box.run("rm", a / "tree/d3/small")
    expected = describe_tree(a.path)
    box.run("rm", "-rf", a / "tree/d1", a / "tree")
    box.curvefs("trash", "restore", b / "tree", says="1 entry deleted earlier")
    assert describe_tree(a.path) == expected
    assert box.json("quota", "get", a / "tree/d2")["inodes"] == 100

    # This process deletes both the journal and the tree.
    with contextlib.closing(sqlite3.connect(a / "tree/db", isolation_level=None)) as database:
        database.executescript("create table t (v); begin; insert into t values (1)")
        assert "db-journal" in os.listdir(a / "tree")
        database.execute("commit")
    box.run("ls", a / "tree")
    shutil.rmtree(a / "tree")
    box.curvefs("trash", "restore", b / "tree")
    box.curvefs("trash", "restore", b / "tree", code=ANY_FAILURE, says="already been restored")
    assert set(describe_tree(a.path)) == {*expected, "tree/db"}
    box.unmount_all()
    fs.fsck()


def test_restore_explains_a_removal_by_several_processes_through_a_bind_mount(box, standalone):
    mount, bound = standalone.mount("--trash", "1d"), box / "bound"
    box.shell(f"mkdir -p {bound} volume/d; touch volume/d/a volume/d/b; mount --bind volume {bound}", cwd=mount)
    try:
        box.shell("rm d/a; rm d/b; rmdir d", cwd=bound)
        assert [row["path"] for row in box.json("trash", "list", bound / "d/a")] == [f"{bound}/d/a"]
        since = re.search("--since '(.*?)' to restore up to 2", box.curvefs("trash", "restore", bound / "d").stdout)[1]
        box.curvefs("trash", "restore", bound / "d", "--since", "0s", code=ANY_FAILURE, says="nothing")
        box.curvefs("trash", "restore", bound / "d", "--since", since)
        assert sorted(os.listdir(bound / "d")) == ["a", "b"]
    finally:
        box.run("umount", bound)


def test_users_restore_their_own_deletions(box, fs, pair):
    mount, _ = pair
    home, private = mount / "home", mount / "private"
    fill_tree(home / "project")
    fill_tree(private)
    for last in "ab":
        (home / "project" / ("n" * 254 + last)).write_text(last)
    box.run("chown", "-R", f"{GUEST}:{GUEST}", home)
    expected = describe_tree(home)
    as_guest = [*system.as_user(GUEST), shutil.copy(box.program("curvefs"), box / "curvefs")]
    box.run(*system.as_user(GUEST), "rm", "-rf", home / "project")
    shutil.rmtree(private)

    listing = box.run(*as_guest, "trash", "list", mount).stdout
    assert f"{home}/project/d0/large" in listing and "private" not in listing
    box.run(*as_guest, "trash", "restore", private, code=ANY_FAILURE)
    box.run(*as_guest, "snapshot", "create", mount, "mine", code=ANY_FAILURE)
    box.run(*as_guest, "trash", "restore", home / "project")
    assert describe_tree(home) == expected and not private.exists()
    box.run(*as_guest, "trash", "empty", mount, says="removed 0 entries")
    private.mkdir()
    (private / "d0").write_text("in the way")
    box.curvefs("trash", "restore", private, code=OPERATION_FAILED, says="the name is in use")
    assert (private / "d0").read_text() == "in the way" and (private / "d1/large").exists()
    box.unmount_all()
    fs.fsck()


def test_trash_restore_respects_permissions(box, standalone):
    mount = standalone.mount("--trash", "1d")
    group = 2000
    as_member = ["setpriv", "--reuid", GUEST, "--regid", GUEST, "--groups", group]
    restore = [*as_member, shutil.copy(box.program("curvefs"), box / "curvefs"), "trash", "restore"]
    box.shell(f"""
        mkdir -m 700 taken locked; mkdir -m 777 locked/open; mkdir -m 2770 team; mkdir own; chgrp {group} team
        touch taken/key locked/open/file team/file own/setuid; chmod 4755 own/setuid
        chown {GUEST} locked/open/file team/file own
        touch locked/private team/other; ln locked/private own/link
        rm -r taken locked/open/file team/file own/setuid own/link
        mkdir -m 700 taken; chown {GUEST} taken""", cwd=mount)
    box.curvefs("trash", "restore", mount / "taken", code=OPERATION_FAILED, says="the name is in use")
    box.run(*as_member, "rm", "-f", mount / "team/other")
    box.run(*restore, mount, "--all")
    assert set(files_below(mount.path)) == {mount / "locked/private", mount / "team/file", mount / "team/other"}


def test_view_is_read_only_and_current_until_the_trash_is_emptied(box, fs, pair):
    (a, b), data = pair, os.urandom(MIB)
    (a / "file").write_bytes(b"old")
    os.link(a / "file", a / "link")
    (a / "link").unlink()
    (deleted,) = b.path.glob(".trash/*/*-link")
    assert deleted.read_bytes() == b"old" and deleted.stat().st_ino < 2 ** 53
    write_synced(a / "file", data)
    (a / "file").unlink()
    assert has_data(deleted, data)
    for change in deleted.unlink, deleted.touch, lambda: deleted.rename(b / "back"), (deleted.parent / "new").mkdir:
        with raises_errno(errno.EROFS):
            change()
    box.run(*system.as_user(GUEST), "ls", b / ".trash", code=2)
    box.curvefs("trash", "empty", b / "file", says="removed 1 entry")
    assert has_data(deleted, data)
    box.curvefs("trash", "empty", b, says="removed 1 entry")
    assert os.listdir(a / ".trash") == []
    wait_until(lambda: fs.object_count() == 0, "the data is freed")


def test_deletions_are_delegated(box, cluster):
    mount = cluster.create_fs(box, "--trash", "1d").mount()
    (mount / "d").mkdir()
    create_empty_files(mount / "d", 500)
    before = mount.counter("delegation_operations")
    shutil.rmtree(mount / "d")
    assert mount.counter("delegation_operations") - before > 100
    assert len(box.json("trash", "list", mount)) == 501


def test_mount_expires_the_trash(standalone):
    mount = standalone.mount("--trash", "1s")
    write_synced(mount / "file", os.urandom(MIB))
    (mount / "file").unlink()
    wait_until(lambda: standalone.object_count() == 0, "the data is freed")


def test_backup_contains_the_trash(box, standalone):
    data, copy = os.urandom(MIB), Standalone(box, "copy")
    with standalone.mount("--trash", "1d") as mount:
        write_synced(mount / "file", data)
        (mount / "file").unlink()
        box.curvefs("backup", "create", mount)
        box.curvefs("trash", "empty", mount)
    standalone.fsck()
    box.curvefs("restore", "--from", f"dir:{standalone.dir}", "--standalone", copy.dir, "--takeover")
    with copy.mount() as mount:
        box.curvefs("trash", "restore", mount / "file")
        assert has_data(mount / "file", data)
    copy.fsck()


# ---- Quotas

@pytest.mark.parametrize("subject", ["directory", "user"])
def test_open_files_without_a_name_count_against_quotas(box, pair, subject):
    system.require_kernel(6, 1)  # for O_TMPFILE
    a, b = pair
    (a / "q").mkdir()
    box.curvefs("quota", "set", *([a / "q"] if subject == "directory" else [a, "--user", 0]), "--bytes", "5M")

    def store(how, files):
        (a / "q/d").mkdir(exist_ok=True)
        fd = files.enter_context(opened(a / "q/d", os.O_TMPFILE | os.O_WRONLY) if how == "unnamed" else
                                 opened(a / "q/d/f", os.O_CREAT | os.O_WRONLY))
        if how == "deleted first":
            shutil.rmtree(a / "q/d")
        for _ in range(2):
            os.write(fd, bytes(MIB))
            os.fsync(fd)
        if how != "deleted first":
            shutil.rmtree((b if how == "deleted elsewhere" else a) / "q/d")

    def use_quota():
        with opened(a / "q/whole") as fd:
            os.ftruncate(fd, 5 * MIB)
            os.ftruncate(fd, 0)

    for how in "unnamed", "deleted first", "deleted last", "deleted elsewhere":
        with contextlib.ExitStack() as files:
            for _ in range(2):
                store(how, files)
            with raises_errno(errno.EDQUOT):
                store(how, files)
                store(how, files)
        shutil.rmtree(a / "q/d", ignore_errors=True)
        retry(use_quota, "the closed files no longer count")
    box.curvefs("quota", "check", a)


def test_path_descriptors_do_not_escape_a_quota(box, standalone):
    mount = standalone.mount()
    box.curvefs("quota", "set", mount, "--user", 0, "--bytes", "5M")
    with raises_errno(errno.EDQUOT), contextlib.ExitStack() as files:
        for _ in range(30):
            with opened(mount / "file") as fd:
                os.ftruncate(fd, 2 * MIB)
                os.write(fd, bytes(2 * MIB))
                os.fsync(fd)
            files.enter_context(opened(mount / "file", os.O_PATH))
            (mount / "file").unlink()


@pytest.mark.parametrize("reopened", [False, True])
def test_first_write_to_a_file_without_a_name_is_checked(box, standalone, reopened):
    if not reopened:
        system.require_kernel(6, 1)  # for O_TMPFILE
    mount = standalone.mount()
    box.curvefs("quota", "set", mount, "--user", 0, "--bytes", "5M")
    with raises_errno(errno.EDQUOT), contextlib.ExitStack() as files:
        for _ in range(6):
            if reopened:
                (mount / "file").touch()
                path = f"/proc/self/fd/{files.enter_context(opened(mount / 'file', os.O_PATH))}"
                (mount / "file").unlink()
            fd = files.enter_context(opened(path, os.O_WRONLY) if reopened else
                                     opened(mount.path, os.O_TMPFILE | os.O_WRONLY))
            os.write(fd, bytes(2 * MIB))
            os.fsync(fd)


def test_hard_links_cannot_carry_files_into_a_full_directory(box, pair):
    a, _ = pair
    box.shell("mkdir q free; truncate -s 4M free/1 free/2 free/3", cwd=a)
    box.curvefs("quota", "set", a / "q", "--bytes", "5M")
    box.shell("ln free/1 free/2 q; rm free/1; ln q/1 q/again", cwd=a)
    for change in (a / "free/2").unlink, lambda: os.link(a / "free/3", a / "q/3"):
        with raises_errno(errno.EDQUOT):
            change()
    box.shell("rm q/2 free/2", cwd=a)


@pytest.mark.long
def test_tenant_cannot_outrun_the_trimming_of_its_trash(box, cluster):
    fs = cluster.create_fs(box, "--trash", "1d")
    whole = fs.mount("--token-file", fs.create_token("whole")[1])
    box.shell("mkdir team; touch other; rm other", cwd=whole)
    box.curvefs("quota", "set", whole / "team", "--bytes", "2M")
    team = fs.mount("--token-file", fs.create_token("team", "--subdir", "/team")[1])
    for name in "1234":
        write_synced(team / name, os.urandom(MIB))
        (team / name).unlink()
    names = {os.path.basename(row["path"]) for row in box.json("trash", "list", whole)}
    assert {"other", "4"} <= names and "1" not in names
