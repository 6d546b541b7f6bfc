"""Snapshots, clones, backups and restores, on standalone and cluster file systems."""
import collections
import contextlib
import datetime
import errno
import itertools
import os
import random
import shutil
import time
from pathlib import PurePath

import pytest

from harness.filesystem import Standalone
from harness.sandbox import ANY_FAILURE
from harness.util import (GUEST, MIB, OPERATION_FAILED, describe_tree, files_below, fill_tree, has_data, long,
                          partition_of, raises_errno, wait_until, write_in_synced_pieces, write_synced)
from harness.workloads import used_space


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    """A new file system. In a cluster, it has three partitions."""
    if request.param == "standalone":
        return Standalone(box)
    return request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)


def snapshot(mount, command, *args, **options):
    return mount.box.json("snapshot", command, mount, *args, **options)


def backup_objects(store, backup):
    """Returns the manifest and the parts of a backup."""
    return sorted(store.rglob(f"{(1 << 63) + (1 << 48) + backup}_*"))


def test_snapshot_keeps_the_tree_and_returns_its_space(box, fs):
    mount = fs.mount()
    fill_tree(mount / "tree")
    write_in_synced_pieces(mount / "tree/fragments", os.urandom(4 * MIB), MIB // 8)
    expected = describe_tree(mount / "tree")
    with raises_errno(errno.ENOENT):
        os.stat(mount / ".snapshots/first")
    snapshot(mount, "create", "first")
    box.curvefs("snapshot", "create", mount, "first", code=OPERATION_FAILED, says="exists")
    box.curvefs("snapshot", "create", mount, "a/b", code=ANY_FAILURE)

    box.curvefs("compact", mount / "tree/fragments")
    write_synced(mount / "tree/d0/large", b"new" * MIB)
    (mount / "tree/d1/small").rename(mount / "tree/d2/moved")
    assert {(row["change"], row["path"]) for row in snapshot(mount, "diff", "first")} >= {
        ("M", "/tree/d0/large"), ("R", "/tree/d2/moved")}
    changed = describe_tree(mount / "tree")
    snapshot(mount, "create", "second")
    shutil.rmtree(mount / "tree")
    assert os.listdir(mount) == [] and sorted(os.listdir(mount / ".snapshots")) == ["first", "second"]
    with raises_errno(errno.EROFS):
        write_synced(mount / ".snapshots/first/tree/d0/small", b"")
    with raises_errno(errno.EROFS):
        (mount / ".snapshots/first/tree/d0/small").unlink()
    mount.umount()
    fs.fsck()
    fs.curvefs("gc", *fs.target, "--older-than", "0s", "--delete", *(["--idle"] if fs.env else []))

    with fs.mount("--snapshot", "first") as old:
        assert describe_tree(old / "tree") == expected
        with raises_errno(errno.EROFS):
            (old / "new").mkdir()
    fs.assert_mount_fails("--snapshot", "third", says="third")
    mount = fs.mount()
    assert describe_tree(mount / ".snapshots/first/tree") == expected

    # The data of deleted files counts once the leaders have purged them.
    def space_is_attributed():
        first, second = snapshot(mount, "list")
        return first["retained_bytes"] > first["unique_bytes"] >= MIB and second["unique_bytes"] >= 3 * MIB

    wait_until(space_is_attributed, lambda: f"the snapshots hold the deleted data: {snapshot(mount, 'list')}")
    snapshot(mount, "delete", "first")
    assert not (mount / ".snapshots/first").exists()
    assert describe_tree(mount / ".snapshots/second/tree") == changed
    snapshot(mount, "delete", "second")
    wait_until(lambda: fs.object_count() == 0, "the objects are deleted")
    mount.umount()
    fs.assert_no_leaks()


def test_inode_numbers_are_small_and_stable(box, fs):
    def numbers_below(top):
        assert all(entry.inode() == os.lstat(entry).st_ino for entry in os.scandir(top))
        return [path.lstat().st_ino for path in (top, *sorted(top.rglob("*")))]

    with fs.mount() as mount:
        for name in "abc":
            (mount / name).mkdir()
            (mount / name / "file").touch()
        for name in "one", "two":
            snapshot(mount, "create", name)
        live = numbers_below(mount.path)
        numbers = [*live, *numbers_below(mount / ".snapshots"), (mount / ".curvefs.stats").stat().st_ino]
        assert len(set(numbers)) == len(numbers) and max(numbers) < 1 << 53
    with fs.mount("--snapshot", "two") as mount:
        assert numbers_below(mount.path) == live


def test_diff_equals_a_comparison_of_the_trees(box, fs):
    mount, rng = fs.mount(), random.Random(1)

    def paths():
        return [mount.path, *sorted(mount.path.rglob("*"))]

    def read_tree():
        """Maps each path to its inode and its state."""
        tree = {}
        for path in paths():
            status = path.stat()
            data = path.is_file() and (path.read_bytes(), status.st_mtime_ns)
            tree["/" + "/".join(path.relative_to(mount).parts)] = status.st_ino, (status.st_mode, sorted(os.listxattr(path)), data)
        return tree

    def apply(rows, old, new):
        """Follows the changes as the guide describes, and returns the state of each path."""
        moves = collections.defaultdict(list)
        for row in rows:
            if row["change"] in "-R":
                moves[row.get("old_path", row["path"])].append(row["path"] if row["change"] == "R" else None)
        result = {}
        for path, (inode, state) in old.items():
            prefix = next((str(p) for p in (PurePath(path), *PurePath(path).parents) if str(p) in moves), None)
            assert prefix is None or len(moves[prefix]) == 1 and (moves[prefix][0] or prefix == path)
            if target := path if prefix is None else moves[prefix][0] and moves[prefix][0] + path[len(prefix):]:
                assert target not in result and (prefix != path or new[target][0] == inode)
                result[target] = inode, state
        for change, path in ((row["change"], row["path"]) for row in rows if row["change"] in "+M"):
            assert (path in result) == (change == "M") and result.get(path) != new[path]
            result[path] = new[path]
        return {path: state for path, (_, state) in result.items()}

    def change_something():
        existing = paths()
        old, new = rng.choice(existing), rng.choice([p for p in existing if p.is_dir()]) / rng.choice("abcd")
        with contextlib.suppress(OSError):  # Many combinations are invalid.
            rng.choice([new.mkdir, new.mkdir, lambda: os.mknod(new), old.unlink, old.rmdir, lambda: old.rename(new),
                        *3 * [lambda: os.link(old, new)], lambda: write_synced(old, rng.randbytes(9)),
                        lambda: old.chmod(0o700 | rng.randrange(64)),
                        lambda: os.setxattr(old, f"user.{rng.random()}", b"")])()

    trees = []
    for i, changes in enumerate([150, 5, 5, 5, 5, 10, 30]):
        for _ in range(changes):
            change_something()
        snapshot(mount, "create", i)
        trees.append(read_tree())
    for i, j in [*itertools.pairwise(range(len(trees))), (0, 6), (6, 2)]:
        expected = {path: state for path, (_, state) in trees[j].items()}
        assert apply(snapshot(mount, "diff", i, j), trees[i], trees[j]) == expected


@pytest.mark.sanitized
def test_snapshot_is_one_moment_of_all_mounts_and_partitions(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    writer, admin = fs.mount(), fs.mount()
    directories = [f"d{i}" for i in range(6)]
    for name in directories:
        (writer / name).mkdir()
    assert len({partition_of(writer / name) for name in directories}) == 3
    (writer / "d0/token").touch()

    def write():
        for i in itertools.count():
            (writer / directories[i % 6] / str(i)).write_text(str(i))
            (box / "closed").write_text(str(i + 1))
            if i % 5 == 0:
                (writer / directories[i // 5 % 6] / "token").rename(writer / directories[(i // 5 + 1) % 6] / "token")
            if (box / "stop").exists():
                return

    child = box.fork(write)
    closed = []
    for i in range(8):
        closed.append(wait_until(lambda: int((box / "closed").read_text()), "a file is closed",
                                 retry_on=(OSError, ValueError)))
        snapshot(admin, "create", i)
    (box / "stop").touch()
    child.join()
    for i, count in enumerate(closed):
        files = list((writer / f".snapshots/{i}").glob("*/*"))
        numbers = {int(path.name): path for path in files if path.name != "token"}
        assert len(files) == len(numbers) + 1 and sorted(numbers) == list(range(len(numbers)))
        assert len(numbers) >= count and all(numbers[n].read_text() == str(n) for n in range(count))
    fs.fsck()


@pytest.mark.long
def test_snapshots_keep_permissions_and_subtree_limits(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    with fs.mount() as mount:
        fill_tree(mount / "home/a")
        (mount / "secret").mkdir(0o700)
        (mount / "secret/file").write_text("secret")
        expected = describe_tree(mount / "home/a")
        snapshot(mount, "create", "old")
        (mount / "secret").chmod(0o755)
        assert box.call_as_user(GUEST, lambda: [os.access(mount / path, os.R_OK) for path in (
            "secret/file", ".snapshots/old/secret/file", ".snapshots/old/home")]) == [True, False, True]
        shutil.rmtree(mount / "home/a/d0")
    _, token = fs.create_token("a", "--subdir", "/home/a")
    with fs.mount("--token-file", token) as mount:
        assert describe_tree(mount / ".snapshots/old") == expected
        box.curvefs("snapshot", "delete", mount, "old", code=OPERATION_FAILED)
        box.curvefs("backup", "create", mount, code=OPERATION_FAILED)


@pytest.mark.long
def test_schedule_takes_snapshots_and_retains_backups(box, fs):
    mount = fs.mount()
    snapshot(mount, "schedule", "--hourly", 2, "--daily", 1)
    wait_until(lambda: {name.split("-")[0] for name in os.listdir(mount / ".snapshots")} == {"hourly", "daily"},
               "the snapshots exist")
    box.curvefs("backup", "schedule", mount, "--every", "1s", "--keep", 2)
    seen = set()

    def has_expired_backups():
        os.utime(mount)
        current = {row["id"] for row in box.json("backup", "list", mount) if "error" not in row}
        seen.update(current)
        return len(seen) >= 3 and len(current) == 2

    wait_until(has_expired_backups, "old backups have expired")


@pytest.mark.long
@pytest.mark.parametrize("error", [400 * 86400, -400 * 86400])
def test_wrong_clock_of_a_client_changes_neither_order_nor_expiry(box, cluster, error):
    fs, env = cluster.create_fs(box, "--trash", "1d"), box.wrong_clock(error)
    right, wrong = fs.mount(), fs.mount(env=env)
    began = time.time()

    def is_now(text):
        return began - 60 < datetime.datetime.fromisoformat(text[:19] + "+00:00").timestamp() < time.time() + 60

    ids = [box.json("backup", "create", mount)["id"] for mount in (right, wrong, right)]
    assert ids == sorted(set(ids))
    box.curvefs("backup", "schedule", right, "--every", "1s", "--keep", 100)
    wait_until(lambda: len(box.json("backup", "list", right)) > len(ids), "the schedule continues")
    box.curvefs("backup", "schedule", right, "--every", "off")
    assert all(is_now(row["created"]) for row in box.json("backup", "list", right) if "created" in row)
    assert is_now(box.json("snapshot", "create", wrong, "s")["created"])

    for mount, data in (wrong, "first"), (right, "second"), (wrong, "third"):
        write_synced(right / "file", data.encode())
        box.run("rm", mount / "file")
    assert [is_now(row["deleted"]) for row in box.json("trash", "list", right)] == [True] * 3
    box.curvefs("trash", "restore", wrong / "file", "--since", "10m", env=env)
    assert (right / "file").read_text() == "third"
    right.umount()
    wrong.umount()
    fs.curvefs("fs", "token", "create", fs.name, "--expires", "30s", env=env)
    assert is_now(fs.json("fs", "token", "list", fs.name)[0]["expires"])


@pytest.mark.sanitized
def test_clone_shares_the_data(box, fs):
    mount = fs.mount()
    fill_tree(mount / "tree")
    expected = describe_tree(mount / "tree")
    snapshot(mount, "create", "old")
    objects = fs.object_count()
    box.curvefs("clone", mount / "tree", mount / "live")
    box.curvefs("clone", mount / "tree", mount / "live", code=OPERATION_FAILED, says="exists")
    assert describe_tree(mount / "live") == expected
    write_synced(mount / "live/d0/small", b"changed")
    assert describe_tree(mount / "tree") == expected
    for name in "tree", "live":
        shutil.rmtree(mount / name)
    box.curvefs("clone", mount / ".snapshots/old/tree", mount / "copy")
    box.curvefs("clone", mount / ".snapshots/old/tree/d0/large", mount / "file")
    assert fs.object_count() <= objects + 1 and sorted(os.listdir(mount)) == ["copy", "file"]
    snapshot(mount, "delete", "old")
    mount.umount()
    fs.fsck()
    mount = fs.mount()
    assert describe_tree(mount / "copy") == expected
    assert has_data(mount / "file", (mount / "copy/d0/large").read_bytes())
    box.run("rm", "-r", mount / "copy", mount / "file")
    wait_until(lambda: fs.object_count() == 0, "the objects are deleted")


@pytest.mark.long
def test_encrypted_file_system_migrates_to_a_cluster_and_back(box, cluster, s3):
    box.env.update(CURVEFS_PASSPHRASE="correct horse")
    store = ["--from", "s3://bucket/moving", *s3.options]
    first, second, third = Standalone(box, "first"), cluster.fs(box, "migrated"), Standalone(box, "third")
    with first.mount("--data", "s3://bucket/moving", *s3.options, "--compress", "zstd") as mount:
        fill_tree(mount / "tree")
        box.curvefs("quota", "set", mount / "tree", "--inodes", 100)
        expected = describe_tree(mount / "tree")
        box.curvefs("backup", "create", mount)
    second.curvefs("restore", *store, env={"CURVEFS_PASSPHRASE": "wrong"}, code=ANY_FAILURE, says="passphrase")
    second.curvefs("restore", *store, second.name, "--takeover")
    with first.mount(says="curvefs takeover") as mount, raises_errno(errno.EROFS):
        (mount / "new").mkdir()

    second.update("--partitions", 3)
    with second.mount() as mount:
        assert describe_tree(mount / "tree") == expected
        fill_tree(mount / "more")
        box.curvefs("clone", mount / "tree", mount / "more/d1/clone")
        more = describe_tree(mount / "more")
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount)
    second.fsck()
    box.curvefs("restore", *store, "--standalone", third.dir, "--takeover")
    third.fsck()
    with third.mount() as mount:
        assert describe_tree(mount / "tree") == expected and describe_tree(mount / "more") == more
        with raises_errno(errno.EDQUOT):
            for i in range(100):
                (mount / f"tree/{i}").touch()
        (mount / "more/d0/large").rename(mount / "more/d2/moved")
        fill_tree(mount / "more/d2/new")
        shutil.rmtree(mount / "more")
    third.fsck()


@pytest.mark.long
def test_drill_is_harmless_and_a_damaged_backup_is_refused(box, cluster):
    fs, drill = cluster.create_fs(box, "--partitions", 3), Standalone(box, "drill")
    mount = fs.mount()
    fill_tree(mount / "tree")
    expected = describe_tree(mount / "tree")
    older = box.json("backup", "create", mount)["id"]
    shutil.rmtree(mount / "tree")
    newer = box.json("backup", "create", mount)["id"]
    mount.umount()
    fs.assert_clean_after_gc()

    manifest, part = backup_objects(fs.store, newer)
    restore = ["restore", "--from", f"dir:{fs.store}"]
    damaged = bytearray(part.read_bytes())
    damaged[20] ^= 1
    part.write_bytes(damaged)
    for damage in (lambda: None), part.unlink:
        damage()
        box.curvefs(*restore, "--standalone", drill.dir, code=OPERATION_FAILED, says=f"--backup {older}")
        box.curvefs("backup", "verify", f"dir:{fs.store}", code=OPERATION_FAILED, says="unusable")
        assert not drill.dir.exists()
    with fs.mount() as mount:
        box.curvefs("backup", "verify", mount, code=OPERATION_FAILED, says="cannot be restored")

    before = {path: path.stat().st_mtime_ns for path in files_below(fs.store)}
    restored = box.json(*restore, drill.dir, "--backup", older)
    assert restored["backup"] == older and restored["created"].endswith("Z") and restored["writable"]
    cluster.curvefs(*restore, "drill", "--backup", older)
    for copy in drill, cluster.fs(box, "drill"):
        with copy.mount() as mount:
            assert describe_tree(mount / "tree") == expected
        copy.fsck()
    with cluster.fs(box, "drill").mount() as mount, raises_errno(errno.EROFS):
        (mount / "tree/d0/large").unlink()
    cluster.curvefs("fs", "delete", "drill", "--yes", "--data", code=ANY_FAILURE)
    assert {path: path.stat().st_mtime_ns for path in files_below(fs.store)} == before
    write_synced(fs.mount() / "new", os.urandom(MIB))


def test_dump_and_load_of_a_cluster(box, cluster):
    fs, copy = cluster.create_fs(box, "--partitions", 3), cluster.fs(box, "loaded")
    with fs.mount() as mount:
        fill_tree(mount / "tree")
        expected = describe_tree(mount / "tree")
        box.write("dump", fs.curvefs("dump", fs.url).stdout)
        assert snapshot(mount, "list") == []
    loaded = fs.json("load", box / "dump", copy.name, "--data", f"dir:{fs.store}")
    assert loaded["source"].endswith(f"/{copy.name}") and loaded["records"] > 0 and not loaded["writable"]
    assert describe_tree(copy.mount() / "tree") == expected
    copy.fsck()


@pytest.mark.long
def test_space_of_snapshots_counts_on_a_volume(box, standalone):
    box.run("truncate", "-s", "128M", box / "volume")
    mount = standalone.mount("--data", f"volume:{box.path}/volume")
    write_synced(mount / "file", os.urandom(80 * MIB))
    snapshot(mount, "create", "old")
    (mount / "file").unlink()
    wait_until(lambda: snapshot(mount, "list")[0]["retained_bytes"] >= 80 * MIB, "the file is deleted")
    with raises_errno(errno.ENOSPC):
        write_synced(mount / "file", os.urandom(70 * MIB))
    (mount / "file").unlink()
    wait_until(lambda: 80 * MIB < used_space(mount) < 90 * MIB, "the snapshot's space counts")
    box.curvefs("clone", mount / ".snapshots/old/file", mount / "file")
    snapshot(mount, "delete", "old")
    wait_until(lambda: 80 * MIB < used_space(mount) < 90 * MIB, "the space counts once")
    snapshot(mount, "create", "new")
    (mount / "file").unlink()
    snapshot(mount, "delete", "new")
    wait_until(lambda: used_space(mount) < 10 * MIB, "the space is free")
    mount.umount()
    standalone.fsck()
