"""Usage, quotas and subtree tokens across partitions, growth under load, and lost partitions."""
import errno
import itertools
import os
import shutil
import time

import pytest

from harness import system
from harness.util import (GUEST, KIB, OPERATION_FAILED, USAGE_ERROR, create_empty_files, directory_usage, fsync,
                          partition_of, raises_errno, wait_until, write_synced)


@pytest.fixture
def sharded_fs(box, cluster):
    return cluster.create_fs(box, "--partitions", 3)


def spread(parent):
    """Creates subdirectories of `parent`, and returns the name of one in each of three partitions."""
    parent.mkdir(parents=True, exist_ok=True)
    names = {}
    for i in range(6):
        (parent / f"d{i}").mkdir()
    for i in range(6):
        if names.setdefault(partition_of(parent / f"d{i}"), f"d{i}") != f"d{i}":
            (parent / f"d{i}").rmdir()
    assert len(names) == 3
    return [names[partition] for partition in sorted(names)]


def usage_of(path):
    return tuple(directory_usage(path, name) for name in ("rfiles", "rsubdirs", "rbytes"))


def wait_for_usage(path, *expected):
    wait_until(lambda: usage_of(path) == expected, lambda: f"{path} has {expected}, not {usage_of(path)}")


def fill(directory, size, code=errno.EDQUOT):
    """Creates files until the limit is reached, and returns their number."""
    with raises_errno(code):
        for written in range(10_000):
            (directory / f"f{written}").write_bytes(b"x" * size)
    fsync(directory)
    return written


@pytest.mark.long
def test_usage_follows_writes_moves_and_failover(box, private_cluster):
    fs = private_cluster.create_fs(box, "--partitions", 3)
    a, b = fs.mount(), fs.mount()
    names = spread(a / "top/middle")
    for name in names:
        for inner in spread(b / "top/middle" / name):
            write_synced(b / "top/middle" / name / inner / "file", bytes(1000))
    wait_for_usage(a / "top", 9, 13, 9000)
    (a / "other").mkdir()
    for name in names[:2]:
        (a / "top/middle" / name).rename(a / "other" / name)
    wait_for_usage(b / "top", 3, 5, 3000)
    wait_for_usage(b / "other", 6, 8, 6000)
    private_cluster.kill(fs.leader_process(fs.copysets()[0]))
    shutil.rmtree(a / "other" / names[0])
    wait_for_usage(b.path, 6, 11, 6000)
    box.curvefs("quota", "check", a, says="counters are correct")
    fs.fsck()


@pytest.mark.long
@pytest.mark.parametrize("option, limit, size, files", [("--inodes", 1003, 0, 1000), ("--bytes", "16M", 64 * KIB, 256)],
                         ids=["inodes", "bytes"])
def test_directory_quota_is_exact_across_partitions(box, sharded_fs, option, limit, size, files):
    mounts = [sharded_fs.mount() for _ in range(3)]
    directories = [mount / "a/q" / name for mount, name in zip(mounts, spread(mounts[0] / "a/q"))]
    box.curvefs("quota", "set", mounts[0] / "a/q", option, limit)
    box.curvefs("quota", "list", mounts[1], says="/a/q")
    written = [child.join() for child in [box.fork(fill, directory, size) for directory in directories]]
    assert 0.95 * files <= sum(written) <= files
    assert [mount.counter("delegation_lost_operations") for mount in mounts] == [0] * 3

    # One partition can use what the others have freed.
    for directory in directories:
        for path in directory.iterdir():
            path.unlink()
        fsync(directory)
    assert box.fork(fill, directories[2], size).join() == files
    box.curvefs("quota", "remove", mounts[2] / "a/q")
    write_synced(directories[1] / "more", bytes(size))


@pytest.mark.long
def test_moves_cannot_exceed_a_quota(box, sharded_fs):
    mount = sharded_fs.mount()
    inside, outside = spread(mount / "q"), spread(mount / "free")
    box.curvefs("quota", "set", mount / "q", "--bytes", "1M")
    for source in outside:
        write_synced(mount / "free" / source / "big", bytes(2048 * KIB))
        for target in inside:
            with raises_errno(errno.EDQUOT):
                (mount / "free" / source / "big").rename(mount / "q" / target / "big")
            (mount / "q" / target / "small").touch()
            with raises_errno(errno.EDQUOT):
                system.exchange(mount / "q" / target / "small", mount / "free" / source / "big")
    for name in spread(mount / "staging"):
        write_synced(mount / "staging" / name / "big", bytes(2048 * KIB))
        with raises_errno(errno.EDQUOT):
            (mount / "staging").rename(mount / "q/staging")
        (mount / "staging" / name / "big").unlink()
        fsync(mount / "staging" / name)
    (mount / "staging").rename(mount / "q/staging")


def test_move_of_a_directory_is_charged_with_its_current_usage(box, sharded_fs):
    mount = sharded_fs.mount("--sync-metadata")
    (mount / "q").mkdir()
    box.curvefs("quota", "set", mount / "q", "--bytes", "1M")
    for name in spread(mount / "staging") * 5:
        (mount / "staging" / name / "big").touch()
        os.truncate(mount / "staging" / name / "big", 2048 * KIB)
        with raises_errno(errno.EDQUOT):
            (mount / "staging").rename(mount / "q/staging")
        (mount / "staging" / name / "big").unlink()
        (mount / "staging").rename(mount / "q/staging")
        (mount / "q/staging").rename(mount / "staging")


@pytest.mark.long
def test_replacing_a_file_cannot_exceed_a_quota(box, sharded_fs):
    mount = sharded_fs.mount()
    inside, outside = spread(mount / "q"), spread(mount / "free")
    box.curvefs("quota", "set", mount / "q", "--bytes", "1M")
    for source, target in itertools.product(outside, inside):
        # Both inodes are in the partition of `source`.
        (mount / "free" / source / "small").touch()
        (mount / "free" / source / "small").rename(mount / "q" / target / "small")
        write_synced(mount / "free" / source / "big", bytes(2048 * KIB))
        with raises_errno(errno.EDQUOT):
            (mount / "free" / source / "big").rename(mount / "q" / target / "small")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["files", "directories"])
def test_concurrent_moves_use_a_quota_exactly(box, sharded_fs, kind):
    mounts = [sharded_fs.mount() for _ in range(3)]
    inside, outside = spread(mounts[0] / "q"), spread(mounts[0] / "free")
    box.curvefs("quota", "set", mounts[0] / "q", "--bytes", 10 * 300 * KIB)
    movers = list(itertools.product(range(3), outside))
    for (i, source), n in itertools.product(movers, range(2)):
        path = mounts[0] / "free" / source / f"{i}-{source}-{n}"
        for file in [path / name / "f" for name in spread(path)] if kind == "directories" else [path]:
            write_synced(file, bytes(100 * KIB if kind == "directories" else 300 * KIB))

    def move(i, source):
        moved = 0
        for name in (f"{i}-{source}-{n}" for n in range(2)):
            try:
                (mounts[i] / "free" / source / name).rename(mounts[i] / "q" / inside[i] / name)
                moved += 1
            except OSError as error:
                assert error.errno == errno.EDQUOT
        return moved

    assert sum(child.join() for child in [box.fork(move, *mover) for mover in movers]) == 10


@pytest.mark.long
def test_quota_holds_while_a_new_leader_counts(box, private_cluster):
    fs = private_cluster.create_fs(box)
    mount = fs.mount()
    (mount / "q").mkdir()
    create_empty_files(mount / "q", 8_000)  # The new leader counts 2,000 inodes before it serves requests.
    box.curvefs("quota", "set", mount / "q", "--inodes", 8_000)
    private_cluster.kill(fs.leader_process(fs.copysets()[0]))
    with raises_errno(errno.EDQUOT):
        (mount / "q/one-more").touch()
    (mount / "outside").touch()


def test_user_and_group_quotas(box, sharded_fs):
    a, b = (sharded_fs.mount("-o", "allow_other") for _ in range(2))
    names = spread(a / "shared")
    for name in names:
        (a / "shared" / name).chmod(0o777)
    box.curvefs("quota", "set", a, "--user", GUEST, "--inodes", 200)

    def fill_as_guest(directory):
        system.become_user(GUEST)
        return fill(directory, 0)

    children = [box.fork(fill_as_guest, mount / "shared" / name) for mount, name in zip((a, b, a), names)]
    assert sum(child.join() for child in children) == 200
    write_synced(b / "shared" / names[1] / "of-root", bytes(5000))
    with raises_errno(errno.EDQUOT):
        os.chown(b / "shared" / names[1] / "of-root", GUEST, -1)

    def report():
        return {row["uid"]: (row["used_inodes"], row["used_bytes"]) for row in box.json("quota", "report", b)
                if "uid" in row}

    wait_until(lambda: report() == {0: (5, 5000), GUEST: (200, 0)}, lambda: f"the report is right: {report()}")
    program = shutil.copy(box.program("curvefs"), box.mkdir("bin"))
    box.run(*system.as_user(GUEST), program, "quota", "remove", a, "--user", GUEST, code=OPERATION_FAILED)
    box.curvefs("quota", "remove", b, "--user", GUEST)
    box.call_as_user(GUEST, (a / "shared" / names[2] / "more").touch)
    box.curvefs("quota", "set", a, "--group", GUEST, "--inodes", 201)
    with raises_errno(errno.EDQUOT):
        os.chown(b / "shared" / names[1] / "of-root", -1, GUEST)
    sharded_fs.fsck()


def test_user_quota_of_a_standalone_file_system_is_durable(box, standalone):
    with standalone.mount("-o", "allow_other") as mount:
        (mount / "d").mkdir()
        (mount / "d").chmod(0o777)
        box.curvefs("quota", "set", mount, "--user", GUEST, "--inodes", 5)
        box.curvefs("quota", "set", mount, "--user", "no-such-user", "--inodes", 5, code=OPERATION_FAILED)
        box.curvefs("quota", "get", mount, "--user", 1, "--group", 1, code=USAGE_ERROR)
    standalone.fsck()
    with standalone.mount("-o", "allow_other") as mount:
        assert box.call_as_user(GUEST, fill, mount / "d", 0) == 5
        assert box.json("quota", "get", mount, "--user", GUEST)["used_inodes"] == 5


def test_subtree_token_works_across_partitions(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3, "--trash", "1d")
    whole = fs.mount("--token-file", fs.create_token("whole")[1])
    for name in spread(whole / "teams"):
        (whole / "teams" / name / "secret").write_text("outside")
    (whole / "teams/a").mkdir()
    team = fs.mount("--token-file", fs.create_token("team", "--subdir", "/teams/a")[1])
    names = spread(team / "work")
    data = os.urandom(300 * KIB)
    for source, target in itertools.permutations(names, 2):
        write_synced(team / "work" / source / "f", data)
        (team / "work" / source / "f").rename(team / "work" / target / "g")
        os.link(team / "work" / target / "g", team / "work" / source / "h")
        assert (whole / "teams/a/work" / source / "h").read_bytes() == data
        clone(team / "work" / source / "h", team / "work" / target / f"copy-{source}")
        assert (whole / "teams/a/work" / target / f"copy-{source}").read_bytes() == data
        (team / "work" / target / "g").unlink()
        (team / "work" / source / "h").unlink()
    (team / "work" / names[1]).rename(team / "work" / names[2] / "moved")

    # The metaservers deny access to a directory that has left the subtree, whichever partition holds it.
    for name in spread(team / "leaving"):
        (team / "leaving" / name / "file").touch()

        def use_after_move():
            os.chdir(team / "leaving" / name)
            (whole / "teams/a/leaving" / name).rename(whole / f"left-{name}")

            def is_denied():
                try:
                    os.chmod("file", 0o600)
                except PermissionError:
                    return True
            wait_until(is_denied, "the token loses access")
        box.fork(use_after_move).join()
    shutil.rmtree(team / "work")
    assert os.listdir(whole / "teams/a") == ["leaving"]
    fs.fsck("--token-file", box / "whole.token")


@pytest.mark.long
def test_operations_of_a_subtree_token_run_once_despite_failovers(box, private_cluster):
    fs = private_cluster.create_fs(box, "--partitions", 3)
    whole = fs.mount("--token-file", fs.create_token("whole")[1])
    names = spread(whole / "team")
    team = fs.mount("--token-file", fs.create_token("team", "--subdir", "/team")[1])

    def work(source, target):
        while not (box / "stop").exists():
            (source / "new").mkdir()
            (source / "new/file").touch()
            os.link(source / "new/file", target / "link")
            (source / "new").rename(target / "moved")
            assert (target / "moved/file").stat().st_nlink == 2 and not (source / "new").exists()
            shutil.rmtree(target / "moved")
            (target / "link").unlink()

    def wait_for_progress():
        before = team.counter("meta_transactions")
        wait_until(lambda: team.counter("meta_transactions") > before + 30, "the tenant makes progress")

    workers = [box.fork(work, team / names[i - 1], team / names[i]) for i in range(3)]
    for copyset in fs.copysets()[:2]:
        leader = fs.leader_process(copyset)
        wait_for_progress()
        private_cluster.kill(leader)
        wait_for_progress()
        private_cluster.start(leader)
    (box / "stop").touch()
    for worker in workers:
        worker.join()
    assert [os.listdir(whole / "team" / name) for name in names] == [[]] * 3
    fs.fsck("--token-file", box / "whole.token")


@pytest.mark.long
def test_leader_resolves_the_transaction_of_a_stopped_mount(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    whole = fs.create_token("whole")[1]
    with fs.mount("--token-file", whole) as mount:
        names = {team: spread(mount / team) for team in "ab"}
        for team in "ab":
            (mount / team / names[team][1] / "dir").mkdir()

    # Moving a directory takes a lock that all tokens share.
    def move(mount, team):
        source, target = sorted(names[team][1:], key=lambda name: not (mount / name / "dir").exists())
        (mount / source / "dir").rename(mount / target / "dir")

    def move_forever(mount):
        with pytest.raises(OSError):
            while True:
                move(mount, "a")

    survivor = fs.mount("--token-file", fs.create_token("b", "--subdir", "/b")[1])
    victim = fs.mount("--token-file", whole, "--subdir", "/a", "--sync-metadata")
    mover = box.fork(move_forever, victim)

    def is_resolved_while_frozen():
        before = victim.counter("meta_transactions")
        wait_until(lambda: victim.counter("meta_transactions") > before + 1, "the other mount makes progress")
        with system.frozen(victim.pid):
            began = time.monotonic()
            move(survivor, "b")
        return time.monotonic() - began > 0.5

    wait_until(is_resolved_while_frozen, "the mount is stopped while it holds the lock")
    victim.kill_processes()
    mover.join()
    victim.detach()
    move(survivor, "b")
    fs.fsck("--token-file", whole)


def test_mkdir_and_rename_across_partitions_take_few_requests(sharded_fs):
    """The counter includes the kernel's lookups and the mount's background requests."""
    mount = sharded_fs.mount("--sync-metadata")
    names = spread(mount.path)

    def calls_per_transaction(operations):
        costs = []
        for operation in operations:
            before = mount.stats()
            operation()
            after = mount.stats()
            if int(after["meta_transactions"]) > int(before["meta_transactions"]):
                costs.append(int(after["meta_calls"]) - int(before["meta_calls"]))
        return min(costs)

    assert calls_per_transaction((mount / f"new{i}").mkdir for i in range(30)) <= 4 + 3
    create_empty_files(mount / names[1], 20)
    assert calls_per_transaction(lambda i=i: os.rename(mount / names[1] / str(i), mount / names[2] / str(i))
                                 for i in range(20)) <= 4 + 5


@pytest.mark.long
def test_lost_partition_is_reported_and_can_be_abandoned(box, private_cluster):
    cluster = private_cluster
    fs = cluster.create_fs(box, "--partitions", 3)
    with fs.mount() as mount:
        names = spread(mount.path)
        for name in names:
            for inner in spread(mount / name):
                write_synced(mount / name / inner / "file", name.encode() * 100 * KIB)
    abandon = ["partition", "abandon", fs.name, 2, "--cluster", cluster.name]
    fs.curvefs(*abandon, code=USAGE_ERROR, says="--yes")
    fs.curvefs(*abandon, "--yes", code=OPERATION_FAILED, says="is not lost")
    copyset = fs.copysets()[2]
    for server in cluster.metaservers():
        fs.curvefs("copyset", "destroy", copyset, "--force", "--server", server["address"], "--cluster", cluster.name)

    tools = [box.fork(lambda tool=tool: fs.curvefs(tool, fs.url, code=OPERATION_FAILED,
                                                   says=f"partition 2 in copyset {copyset}").code)
             for tool in ("fsck", "gc")]
    mount = fs.mount()
    box.run("df", mount, timeout=60)
    assert "a partition is unavailable" in mount.log()
    box.curvefs("quota", "list", mount, code=OPERATION_FAILED, says="partition 2 .* is unavailable")
    fs.curvefs(*abandon, "--yes", code=OPERATION_FAILED, says="is mounted")
    mount.umount()
    for tool in tools:
        tool.join()

    assert fs.json(*abandon, "--yes") == {"abandoned": 2, "removed_entries": 3, "lost_and_found": 2, "errors_left": 0}
    with fs.mount() as mount:
        assert sorted(os.listdir(mount)) == sorted([*names[:2], "lost+found"])
        assert [path.read_bytes() for path in mount.path.glob("lost+found/*/file")] == [names[2].encode() * 100 * KIB] * 2
        wait_for_usage(mount.path, 6, 9, 6 * 200 * KIB)
        for i in range(6):
            (mount / f"new{i}").mkdir()
            assert partition_of(mount / f"new{i}") != 2
    fs.assert_clean_after_gc()
    cluster.wait_until_healthy()


def clone(source, target, offset=0):
    with open(source, "rb") as reader, open(target, "wb") as writer:
        size = os.fstat(reader.fileno()).st_size
        assert system.copy_file_range(reader.fileno(), writer.fileno(), size, 0, offset) == size
        os.fsync(writer.fileno())


@pytest.mark.long
def test_copies_share_objects_between_partitions(box, sharded_fs):
    a, b = sharded_fs.mount(), sharded_fs.mount()
    first, second, third = (name + "/file" for name in spread(a.path))
    data = os.urandom(9000 * KIB)
    write_synced(a / first, data)
    objects = sharded_fs.object_count()
    clone(a / first, a / second, offset=64 * KIB * KIB - 4096)  # The copy spans two chunks.
    clone(b / second, b / third)
    assert sharded_fs.object_count() == objects
    for name in first, second:
        (a / name).unlink()
        sharded_fs.fsck("--deep")
    assert (a / third).read_bytes()[-len(data):] == data
    (b / third).unlink()
    wait_until(lambda: sharded_fs.object_count() == 0, "the objects are deleted")
    sharded_fs.fsck()


@pytest.mark.long
def test_concurrent_transactions_keep_the_counters_of_their_parent(box, sharded_fs):
    mounts = [sharded_fs.mount() for _ in range(3)]
    (mounts[0] / "data").mkdir()

    def create_and_remove(mount, worker):
        for i in range(30):
            (mount / f"data/{worker}-{i}").mkdir()
        for i in range(10):
            (mount / f"data/{worker}-{i}").rmdir()
        fsync(mount.path)

    for child in [box.fork(create_and_remove, mount, worker) for worker, mount in enumerate(mounts)]:
        child.join()
    assert (mounts[0] / "data").stat().st_nlink == 2 + len(os.listdir(mounts[1] / "data")) == 62
    sharded_fs.fsck()
