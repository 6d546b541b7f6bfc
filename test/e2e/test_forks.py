"""Forks, alone and together with the other features. See docs/forks.md."""
import datetime
import errno
import itertools
import os
import shutil
import time

import pytest

from harness.bucket import Prefix
from harness.cluster import Cluster
from harness.control import send_command
from harness.s3 import start_test_server
from harness.sandbox import ANY_FAILURE
from harness.system import copy_file_range, frozen
from harness.util import (MIB, describe_tree, files_below, fill_tree, full, has_data, long, opened, partition_of,
                          raises_errno, stats_below, total_space, wait_until, write_in_synced_pieces, write_synced)

DATA = os.urandom(3 * MIB)


def fork(base, source, suffix, *options, **run_options):
    """Forks the path `source` of the file system `base`. The commands of the result use its first token."""
    fs = base.cluster.fs(base.box, f"{base.name}-{suffix}")
    fs.store = base.store
    fs.env["CURVEFS_TOKEN"] = base.json("fork", source, fs.name, *options, **run_options).get("token")
    return fs


def identities(root):
    return {str(path.relative_to(root)): (st.st_ino, st.st_ctime_ns, st.st_mtime_ns, st.st_nlink)
            for path in root.rglob("*") for st in [path.lstat()]}


def scramble(root, tag):
    """Changes a tree from fill_tree in every way, and returns its description."""
    root = root / ""
    write_synced(root / f"new-{tag}", tag.encode() * MIB)
    with open(root / "d0/large", "r+b") as file:
        file.seek(1000)
        file.write(tag.encode() * 200_000)
        os.fsync(file.fileno())
    os.setxattr(root / "d0/large", "user.tag", tag.encode())
    (root / "d1").rename(root / f"d0/moved-{tag}")
    os.link(root / "d0/large", root / f"d0/moved-{tag}/second")
    shutil.rmtree(root / "d2")
    (root / "d1").mkdir()
    (root / "d2").mkdir()
    os.sync()
    return describe_tree(root)


def objects_of_forks(fs):
    ids = [int(path.name.split("_")[0]) for path in files_below(fs.store / "objects") if path.name[0].isdigit()]
    return [i for i in ids if 1 << 61 <= i < 1 << 62 or i >= (1 << 63) + (1 << 49)]


@pytest.mark.parametrize("partitions, subdir", [(3, "tree"), long(1, ""), long(3, "")])
def test_neither_side_sees_the_changes_of_the_other(box, cluster, partitions, subdir):
    fs = cluster.create_fs(box, "--partitions", partitions, "--trash", "1d")
    origin = fs.mount()
    tree = origin / subdir
    fill_tree(tree)
    before, numbers = describe_tree(tree), identities(tree)
    child = fork(fs, tree, "child")
    in_origin = scramble(tree, "o")
    first, second = child.mount(), child.mount()
    assert describe_tree(first.path) == before and identities(first.path) == numbers
    assert box.json("fork", "diff", first) == []
    in_child = scramble(first, "c")
    assert describe_tree(second.path) == in_child and describe_tree(tree) == in_origin
    changes = {(row["change"], row["path"].strip("/")) for row in box.json("fork", "diff", second)}
    assert {("+", "new-c"), ("R", "d0/moved-c"), ("M", "d0/large")} <= changes

    grandchild = fork(child, first, "child")
    scramble(first, "d")
    with grandchild.mount() as mount:
        assert describe_tree(mount.path) == in_child
        scramble(mount, "g")
    for member in fs, child, grandchild:
        member.assert_clean_after_gc()
    rows = wait_until(lambda: (rows := fs.json("fork", "list", fs.name)) and all(row["added_bytes"] for row in rows) and rows,
                      "the forks report their data")
    assert [(row["name"], row["origin"]) for row in rows] == [(child.name, fs.name), (grandchild.name, child.name)]

    first.umount()
    fs.curvefs("fork", "delete", child.name, code=ANY_FAILURE, says="has 1 mount")
    second.umount()
    fs.curvefs("fork", "delete", child.name, code=ANY_FAILURE, says=grandchild.name)
    for member in grandchild, child:
        fs.curvefs("fork", "delete", member.name)
    wait_until(lambda: not objects_of_forks(fs), "the objects of the forks are deleted")
    assert describe_tree(tree) == in_origin
    fs.fsck()


@pytest.mark.long
@pytest.mark.parametrize("source", ["tree", ".snapshots/s/tree", "tree/.snapshots/t"])
def test_nothing_in_the_origin_damages_a_fork(box, cluster, source):
    fs = cluster.create_fs(box, "--partitions", 2)
    origin = fs.mount()
    box.curvefs("snapshot", "create", origin, "empty")
    fill_tree(origin / "tree")
    write_in_synced_pieces(origin / "tree/pieces", DATA, MIB // 8)
    os.link(origin / "tree/pieces", origin / "outside")
    box.curvefs("snapshot", "create", origin, "s")
    box.curvefs("snapshot", "create", origin / "tree", "t")
    before = describe_tree(origin / "tree")
    child = fork(fs, origin / source, "child")
    box.curvefs("compact", origin)
    box.curvefs("snapshot", "delete", origin, "s")
    box.curvefs("snapshot", "delete", origin / "tree", "t")
    box.curvefs("snapshot", "rollback", origin, "empty")
    for row in box.json("snapshot", "list", origin):
        box.curvefs("snapshot", "delete", origin, row["name"])
    fs.assert_clean_after_gc()
    with child.mount() as mount:
        assert describe_tree(mount.path) == before
        (mount / "pieces").unlink()
    child.assert_clean_after_gc()
    assert child.json("fsck", "--repair", child.url)["repaired"] == 0
    fs.curvefs("fs", "delete", fs.name, "--yes", code=ANY_FAILURE)
    fs.curvefs("fork", "delete", child.name)
    wait_until(lambda: fs.object_count() == 0, "the origin releases what it has retained for the fork", timeout=120)


@pytest.mark.long
@pytest.mark.parametrize("subdir", ["", "tree"])
def test_fork_has_a_capacity_snapshots_and_a_trash(box, cluster, subdir):
    fs = cluster.create_fs(box, "--partitions", 2, "--trash", "1d")
    origin = fs.mount()
    (origin / "tree").mkdir()
    write_synced(origin / subdir / "file", DATA)
    child = fork(fs, origin / subdir, "child", "--capacity", "8M")
    mount = child.mount()
    wait_until(lambda: total_space(mount) == 8 * MIB, "df shows the capacity")
    with raises_errno(errno.ENOSPC, errno.EDQUOT):
        write_synced(mount / "large", 3 * DATA)
    (mount / "large").unlink()
    child.update("--capacity", "1G")
    box.curvefs("snapshot", "create", mount, "s")
    (mount / "file").unlink()
    assert has_data(mount / ".snapshots/s/file", DATA) and os.listdir(mount / ".trash")
    box.curvefs("trash", "restore", mount / "file")
    write_synced(mount / "file", 3 * DATA)
    box.curvefs("snapshot", "rollback", mount, "s")
    box.curvefs("snapshot", "delete", mount, "s")
    mount.upgrade()
    assert has_data(mount / "file", DATA)
    child.fsck()


@pytest.mark.long
def test_servers_free_the_space_of_an_encrypted_fork(box, cluster):
    key = ["--encrypt-passphrase-file", box.write("passphrase", "secret")]
    fs = cluster.create_fs(box, *key)
    with fs.mount(*key) as origin:
        child = fork(fs, origin, "child")
    wait_until(lambda: child.info()["maintenance"]["by"] == "server", "the servers maintain the fork")
    mount = child.mount(*key)
    write_synced(mount / "file", DATA)
    assert objects_of_forks(fs)
    (mount / "file").unlink()
    wait_until(lambda: not objects_of_forks(fs), "the servers delete the objects, whose names have the id of the origin")


@pytest.mark.long
def test_limits_and_expiry(box, cluster_fs, mount):
    box.curvefs("fork", mount, "alone", code=ANY_FAILURE, says="need a cluster")
    fs, origin = cluster_fs, cluster_fs.mount()
    write_synced(origin / "file", DATA)
    box.curvefs("fork", origin / "file", "x", code=ANY_FAILURE, says="Not a directory")
    box.curvefs("fork", origin, fs.name, code=ANY_FAILURE, says="already exists")
    box.run("unshare", "--pid", "--fork", box.program("curvefs"), "fork", origin, "x", code=ANY_FAILURE, says="container")
    deepest = fs
    for _ in range(8):
        deepest = fork(deepest, deepest.name, "x", "--ttl", "10s")
    with deepest.mount() as held:
        fs.curvefs("fork", held, "deeper", code=ANY_FAILURE, says="nested")
        fork(fs, origin, "brief", "--ttl", "1s")
        wait_until(lambda: len(fs.json("fork", "list", fs.name)) == 8, "the fork expires")
        assert has_data(held / "file", DATA)
    wait_until(lambda: not fs.json("fork", "list", fs.name), "the chain expires", timeout=120)


@pytest.mark.long
def test_tenant_forks_only_its_own_directory(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3, "--require-token")
    admin = fs.mount("--token-file", fs.create_token("admin")[1])
    fill_tree(admin / "tenant/tree")
    fill_tree(admin / "other")
    box.curvefs("quota", "set", admin / "tenant", "--bytes", "100M")
    box.curvefs("snapshot", "create", admin, "s")
    token_id, token = fs.create_token("tenant", "--subdir", "/tenant")
    tenant = fs.mount("--token-file", token)
    reader = fs.mount("--token-file", fs.create_token("reader", "--subdir", "/tenant", "--read-only")[1])
    assert "error" in send_command(tenant, "fork_create", inode=(admin / "other").stat().st_ino, name="eA==")
    box.curvefs("fork", reader / "tree", "x", code=ANY_FAILURE, says="snapshots")
    expected = describe_tree(tenant / "tree")
    for suffix, source in ("read", reader / ".snapshots/s/tree"), ("live", tenant / "tree"):
        child = fork(fs, source, suffix)
        fs.assert_mount_fails(env=child.env, code=ANY_FAILURE)
        with child.mount() as mount:
            assert describe_tree(mount.path) == expected
            wait_until(lambda: total_space(mount) == 100 * MIB, "the fork has the tenant's quota")
            changed = scramble(mount, "t")
            assert box.json("fork", "diff", mount)
            with fork(child, mount, "again").mount() as again:
                assert describe_tree(again.path) == changed
        child.curvefs("fsck", child.url, code=ANY_FAILURE)
        child.fsck("--token-file", child.create_token(suffix, "--trust-client")[1])
    fs.curvefs("fs", "token", "revoke", fs.name, token_id)
    tenant.kill()
    leaked_id, leaked = fs.create_token("leaked")
    survivor = fork(fs, fs.name, "leaked", "--token-file", leaked)
    fs.curvefs("fs", "token", "revoke", fs.name, leaked_id)
    for member in child, survivor:
        wait_until(lambda: "created with the fork" not in member.curvefs("fs", "token", "list", member.name).stdout,
                   "the fork loses its token")


@pytest.mark.long
def test_new_leader_of_a_fork_resumes_counting_its_usage(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 2)
    with fs.mount() as origin:
        for name in "abcd":
            (origin / name).mkdir()
        remote = next(name for name in "abcd" if partition_of(origin / name) != partition_of(origin.path))
        child = fork(fs, origin, "child")
    with child.mount() as mount:
        assert os.getxattr(mount, "curvefs.dir.rfiles") == b"0"
        copyset = child.copysets()[1]
        peers = next(row["peers"] for row in fs.json("copyset", "list") if row["copyset"] == copyset)

        def transfer():
            leader = fs.json("copyset", "status", copyset, "--server", peers[0]["address"])[0]["leader"]
            old, new, *_ = sorted(peers, key=lambda peer: peer["replica"] != leader)
            return fs.curvefs("copyset", "transfer", copyset, new["replica"], "--server", old["address"])
        wait_until(transfer, "the copyset has another leader", retry_on=AssertionError)
        write_synced(mount / remote / "file", DATA)
        wait_until(lambda: os.getxattr(mount, "curvefs.dir.rfiles") == b"1", "the new leader reports the file", 20)


@pytest.mark.long
def test_partitions_of_a_fork_learn_that_a_directory_has_moved(box, cluster):
    """A fork without quotas does not count its usage, but its copysets still need the ancestors of their inodes."""
    fs = cluster.create_fs(box, "--partitions", 2, "--require-token")
    fs.env["CURVEFS_TOKEN"] = fs.create_token("admin")[1].read_text().strip()
    with fs.mount() as origin:
        for name in "abcd":
            (origin / name).mkdir()
        outer = origin / "a"
        inner = next(origin / name for name in "bcd" if partition_of(origin / name) != partition_of(outer))
        (origin / "tenant").mkdir()
        inner.rename(outer / "inner")
        outer.rename(origin / "tenant/outer")
        child = fork(fs, origin, "child")
    token = child.create_token("tenant", "--subdir", "/tenant")[1].read_text().strip()
    admin, tenant = child.mount(), child.mount(env={"CURVEFS_TOKEN": token})
    names = map(str, itertools.count())
    with opened(tenant / "outer/inner", os.O_RDONLY) as fd:
        def is_refused():
            try:
                os.mkdir(next(names), dir_fd=fd)
                os.fsync(fd)
            except OSError:
                return True
            return False
        assert not is_refused()
        (admin / "tenant/outer").rename(admin / "outer")
        wait_until(is_refused, "the tenant loses its access", 20, interval=0.2)
    tenant.umount(code=None)


@pytest.mark.long
def test_forks_share_caches(box, private_cluster, s3):
    fs = private_cluster.create_fs(box, *s3.options, data="s3://bucket/fs", name="cached")
    with fs.mount() as mount:
        (mount / "dir").mkdir()
        write_synced(mount / "dir/file", DATA)
        forks = [fork(fs, mount / "dir", i) for i in range(2)]
    origin = fs.mount("--cache-dir", box / "cache", "--cache-group", "g")
    box.curvefs("warmup", origin)
    before = origin.counter("store_get_bytes")
    for child, options in zip(forks, (["--cache-dir", box / "cache"], ["--cache-group", "g"])):
        with child.mount(*options) as mount:
            assert has_data(mount / "file", DATA)
            assert mount.counter("store_get_bytes") == 0 and origin.counter("store_get_bytes") == before


@pytest.mark.long
def test_family_is_restored_from_the_bucket_alone(box, private_cluster, s3):
    box.env.update(CURVEFS_PASSPHRASE="secret")
    fs = private_cluster.fs(box, "family")
    key = fs.json("fs", "create", fs.name, "--data", "s3://bucket/fs", *s3.options, "--partitions", 2, "--require-token")["recovery_key"]
    fs.env["CURVEFS_TOKEN"] = fs.create_token("admin")[1].read_text().strip()
    with fs.mount() as origin:
        fill_tree(origin / "tree")
        box.curvefs("snapshot", "create", origin, "s")
        whole, part = fork(fs, origin / ".snapshots/s", "whole"), fork(fs, origin / "tree", "part")
        box.curvefs("snapshot", "delete", origin, "s")
        scramble(origin / "tree", "o")
        box.curvefs("backup", "create", origin)
    with whole.mount() as mount:
        scramble(mount / "tree", "w")
        box.curvefs("backup", "create", mount)
        box.curvefs("snapshot", "create", mount / "tree", "inner")
        nested = fork(whole, mount / "tree", "nested")
        scramble(mount / "tree", "x")
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount)
    expected = {}
    for member in fs, whole, part, nested:
        with member.mount() as mount:
            if member in (part, nested):
                scramble(mount, "p")
            expected[member] = describe_tree(mount.path)
    for member in part, nested:
        admin = member.create_token(member.name, "--trust-client")[1]
        member.curvefs("backup", "create", member.name, "--token-file", admin)
    private_cluster.down()
    shutil.rmtree(private_cluster.dir)

    alone = ["restore", "--from", "s3://bucket/fs", *s3.options, "--recovery-key-file", box.write("key", key), "--standalone", box / "alone"]
    box.curvefs(*alone, "--takeover", code=ANY_FAILURE, says="backups of forks")
    box.curvefs(*alone)
    box.curvefs("takeover", box / "alone", code=ANY_FAILURE, says="backups of forks")
    box.curvefs("backup", "verify", "s3://bucket/fs", *s3.options, "--recovery-key-file", box / "key")

    recovered = Cluster(box).up_small()
    restored = recovered.json("restore", "--from", "s3://bucket/fs", *s3.options, "--takeover", "--recovery-key-file", box.write("key", key))
    assert sorted(restored["forks"]) == sorted([whole.name, part.name, nested.name])
    for member, tree in expected.items():
        copy = recovered.fs(box, member.name)
        copy.env["CURVEFS_TOKEN"] = copy.create_token(f"new-{member.name}", *["--trust-client"] * (member is not fs))[1].read_text().strip()
        copy.assert_clean_after_gc()
        with copy.mount(env={"CURVEFS_TOKEN": member.env["CURVEFS_TOKEN"]}) as mount:
            assert describe_tree(mount.path) == tree
            write_synced(mount / "after", DATA)
            if member is whole:
                assert (mount / "tree/.snapshots/inner/new-w").exists() and box.json("fork", "diff", mount)
        copy.fsck()


@pytest.mark.long
def test_recovery_reports_what_it_lacks_of_a_fork(box, private_cluster):
    fs = private_cluster.create_fs(box)
    restore = ["restore", "--from", f"dir:{fs.store}"]
    fs.curvefs("backup", "create", fs.name)
    time.sleep(3)  # The health check compares seconds.
    child = fork(fs, fs.name, "child")
    fs.curvefs("dump", fs.name, box / "dump", says="omits the forks")
    fs.curvefs("load", box / "dump", "loaded")
    fs.curvefs("takeover", "loaded", code=ANY_FAILURE, says=child.name)
    fs.curvefs("backup", "create", child.name, says="its origin also needs")
    private_cluster.wait_for_finding("backups", object=child.name, cause="older than the fork")
    fs.curvefs(*restore, "without", says=f"not restored.*{child.name}")
    fs.curvefs("takeover", "without", code=ANY_FAILURE, says=child.name)
    fs.curvefs(*restore, "--takeover", "refused", code=ANY_FAILURE, says=f"{child.name}.*read-only")
    fs.curvefs("backup", "create", fs.name)
    private_cluster.wait_until_healthy()
    fs.curvefs(*restore, "outdated")
    newest = box.json("backup", "list", f"dir:{fs.store}")[-1]["id"]
    before = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    time.sleep(2)  # --at compares seconds.
    with child.mount() as mount:
        write_synced(mount / "later", DATA)
        box.curvefs("backup", "create", mount)
    fs.curvefs("takeover", "outdated", code=ANY_FAILURE, says=child.name)
    fs.curvefs(*restore, "--at", before, "--takeover", "earlier", code=ANY_FAILURE, says=child.name)
    fs.curvefs(*restore, "drill")
    fs.curvefs("fork", "delete", f"drill-{child.name}")
    fs.curvefs("takeover", "drill", code=ANY_FAILURE, says=child.name)
    fs.curvefs(*restore, "--backup", newest, "--takeover", "current")
    with private_cluster.fs(box, f"current-{child.name}").mount() as mount:
        write_synced(mount / "after", DATA)
        assert has_data(mount / "later", DATA)


@pytest.mark.long
@pytest.mark.parametrize("lost", ["inherited", "own"])
def test_verification_and_takeover_notice_a_damaged_fork(box, private_cluster, lost):
    fs = private_cluster.create_fs(box)
    store, sizes = f"dir:{fs.store}", {"inherited": 400_000, "own": 700_000}
    with fs.mount() as origin:
        write_synced(origin / "inherited", DATA[:sizes["inherited"]])
        child = fork(fs, origin, "child")
        (origin / "inherited").unlink()
        box.curvefs("backup", "create", origin)
    with child.mount() as mount:
        write_synced(mount / "own", DATA[:sizes["own"]])
        box.curvefs("backup", "create", mount)
    box.curvefs("backup", "verify", store)
    [victim] = [path for path, info in stats_below(fs.store / "objects").items() if 0 <= info.st_size - sizes[lost] < 4096]
    victim.unlink()
    box.curvefs("backup", "verify", store, code=ANY_FAILURE)
    fs.curvefs("backup", "verify", (fs if lost == "inherited" else child).name, code=ANY_FAILURE)
    fs.curvefs("restore", "--from", store, "--takeover", f"{fs.name}-copy", code=ANY_FAILURE)
    with fs.mount() as origin:
        write_synced(origin / "still-the-owner", DATA)


@pytest.mark.long
@pytest.mark.parametrize("holder", ["fork", "snapshot"])
def test_verification_knows_which_deleted_data_a_fork_retains(box, private_cluster, holder):
    fs = private_cluster.create_fs(box, "--partitions", 2)
    store, sizes = f"dir:{fs.store}", {"tree/unchanged/dir/held": 400_000, "other/unchanged/dir/garbage": 700_000}

    def delete_object(name):
        for path, info in stats_below(fs.store / "objects").items():
            if 0 <= info.st_size - sizes[name] < 4096:
                path.unlink(missing_ok=True)

    with fs.mount() as origin:
        for name in sizes:
            (origin / name).parent.mkdir(parents=True)
        parent = fork(fs, origin, "parent")
        # The forks still have the directories in their old places.
        (origin / "tree/unchanged").rename(origin / "moved")
        (origin / "other/unchanged").rename(origin / "tree/unchanged")
        box.curvefs("backup", "create", origin)
    child = fork(parent, parent.name, "child")
    parent.curvefs("backup", "create", parent.name)
    with child.mount() as mount:
        for name, size in sizes.items():
            write_synced(mount / name, DATA[:size])
        if holder == "fork":
            grandchild = fork(child, mount / "tree", "grandchild")
            fs.curvefs("backup", "create", grandchild.name)
        else:
            box.curvefs("snapshot", "create", mount / "tree", "before")
        for name in sizes:
            write_synced(mount / name, b"")
        box.curvefs("backup", "create", mount)
    held, garbage = sizes
    delete_object(garbage)  # The next sweep would do that.
    box.curvefs("backup", "verify", store)
    fs.curvefs("backup", "verify", child.name)
    delete_object(held)
    box.curvefs("backup", "verify", store, code=ANY_FAILURE)
    fs.curvefs("backup", "verify", child.name, code=ANY_FAILURE)


@pytest.mark.long
def test_restore_spares_a_fork_that_has_outlived_its_ttl(box, private_cluster):
    fs = private_cluster.create_fs(box)
    child = fork(fs, fs.name, "child", "--ttl", "8s")

    def wait_for_expiry(ttl):
        fork(fs, fs.name, "timer", "--ttl", ttl)
        wait_until(lambda: len(fs.json("fork", "list", fs.name)) == 1, "the MDS has deleted a later fork")

    with child.mount() as mount:
        write_synced(mount / "result", DATA)
        fs.curvefs("backup", "create", fs.name)
        box.curvefs("backup", "create", mount)
        wait_for_expiry("8s")
        fs.curvefs("restore", "--from", f"dir:{fs.store}", f"{fs.name}-copy")
        wait_for_expiry("1s")
        with private_cluster.fs(box, f"{fs.name}-copy-{child.name}").mount() as restored:
            assert has_data(restored / "result", DATA)


@pytest.mark.long
def test_fsck_counts_the_copies_between_the_partitions_of_a_fork(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 2)

    def copy(source, target):
        with open(source, "rb") as reader, open(target, "wb") as writer:
            assert copy_file_range(reader.fileno(), writer.fileno(), len(DATA)) == len(DATA)
        assert partition_of(source) != partition_of(target)

    with fs.mount() as origin:
        for name in "ab":
            (origin / name).mkdir()
        write_synced(origin / "a/old", DATA)
        copy(origin / "a/old", origin / "b/old")
        child = fork(fs, origin, "child")
    with child.mount() as mount:
        write_synced(mount / "a/new", DATA)
        for source, target in ("a/new", "b/new"), ("b/new", "a/new2"), ("a/old", "b/old2"), ("b/old", "a/old2"):
            copy(mount / source, mount / target)
        assert child.json("fsck", child.url)["findings"] == []
        box.curvefs("snapshot", "create", mount / "b", "s")
        for name in "a/new", "a/new2", "b/new", "a/old", "b/old":
            (mount / name).unlink()
    assert child.json("fsck", "--repair", child.url)["repaired"] == 0
    child.assert_clean_after_gc()
    with child.mount() as mount:
        assert all(has_data(mount / name, DATA) for name in ("b/.snapshots/s/new", "a/old2", "b/old2"))


@pytest.mark.long
def test_files_that_a_fork_hides_do_not_distort_its_capacity(box, private_cluster):
    fs = private_cluster.create_fs(box, "--partitions", 2, "--trash", "1d")
    with fs.mount() as origin:
        for name in "inside", "outside":
            (origin / name).mkdir()
        for name in "abc":
            write_synced(origin / "outside" / name, b"x")
            os.link(origin / "outside" / name, origin / "inside" / name)
        for i in range(4):  # Some of them are in another partition than their parents.
            (origin / f"inside/{i}/below").mkdir(parents=True)
            write_synced(origin / f"inside/{i}/below/file", b"x")
            os.link(origin / f"inside/{i}/below/file", origin / f"inside/{i}/below/link")
        write_synced(origin / "deleted", 3 * DATA)
        (origin / "deleted").unlink()
        part, whole = (fork(fs, origin / path, path, "--capacity", "5M") for path in ("inside", ""))
    with part.mount() as mount:
        (mount / "a").unlink()
        (mount / "b").rename(mount / "renamed")
        os.link(mount / "renamed", mount / "linked")
        for name in "renamed", "c":
            with raises_errno(errno.ENOSPC, errno.EDQUOT):
                write_synced(mount / name, 3 * DATA)
            os.truncate(mount / name, 0)
        for i in range(4):
            box.curvefs("quota", "set", mount / str(i), "--bytes", "100K")
            with raises_errno(errno.EDQUOT):
                write_synced(mount / f"{i}/below/file", DATA)
        write_synced(mount / "c", DATA)
    part.assert_clean_after_gc()
    assert part.json("quota", "check", part.name)["wrong"] == 0
    mount = whole.mount()
    wait_until(lambda: shutil.disk_usage(mount).free > 4 * MIB, "df leaves out the trash of the origin")
    private_cluster.wait_until_healthy()


@pytest.mark.long
def test_servers_replicate_a_fork_of_imported_data(box, private_cluster, s3):
    other, source = start_test_server(box), Prefix(s3, "source")
    source.update({"imported": DATA})
    fs = private_cluster.create_fs(box, *s3.options, data="s3://bucket/fs")
    fs.curvefs("backup", "schedule", fs.name, "--every", "1s")
    fs.curvefs("replica", "add", fs.name, "s3://bucket/replica", *other.options)
    with fs.mount() as origin:
        box.curvefs("import", source.url, origin / "tree")
        fill_tree(origin / "tree")
        child = fork(fs, origin / "tree", "child")
        shutil.rmtree(origin / "tree")
    with child.mount() as mount:
        assert has_data(mount / "imported", DATA)
        box.curvefs("export", mount, "s3://bucket/exported")
        assert Prefix(s3, "exported")["imported"] == DATA
        (mount / "imported").unlink()
        expected = scramble(mount, "c")
        nested = fork(child, mount, "nested")
    with nested.mount() as mount:
        (mount / "imported").write_bytes(b"other data")
        box.curvefs("export", mount, source.url, "--overwrite", code=ANY_FAILURE, says="origin of this fork")
    fs.curvefs("fork", "delete", nested.name)
    child.fsck()
    copies = (f"copy{i}" for i in itertools.count())

    def is_restored():
        name = next(copies)
        fs.curvefs("restore", "--from", "s3://bucket/replica", *other.options, name, "--allow-missing-objects")
        with private_cluster.fs(box, f"{name}-{child.name}").mount() as restored:
            return describe_tree(restored.path) == expected
    wait_until(is_restored, "the replica has the fork", retry_on=AssertionError, interval=2)
    wait_until(lambda: fs.json("replica", "status", fs.name)["lag_seconds"] == 0, "the replica has all changes")
    with frozen(other.pid), child.mount() as mount:
        write_synced(mount / "late", DATA)
        wait_until(lambda: fs.json("replica", "status", fs.name)["lag_seconds"] > 1, "the lag includes that of the fork")
    fs.curvefs("fork", "delete", child.name)
    wait_until(lambda: not any(key.startswith("objects/2") for key in Prefix(other, "replica").keys() | Prefix(s3, "fs").keys()),
               "both stores lose the objects of the fork")


@pytest.mark.parametrize("depth", [full(1), long(2)])
def test_conformance(box, cluster, depth):
    member = cluster.create_fs(box, "--partitions", 2)
    for level in range(depth):
        with member.mount() as mount:
            fill_tree(mount / "tree")
            member = fork(member, mount / "tree", level)
    with member.mount("-o", "suid,dev") as mount:
        box.run(box.program("test/posix/posix_conformance"), "--here", mount, timeout=None)
    member.fsck()
