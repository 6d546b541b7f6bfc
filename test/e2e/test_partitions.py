"""File systems with several partitions, and changes of the cluster's topology."""
import errno
import shutil

import pytest

from harness import system
from harness.cluster import Cluster
from harness.sandbox import ANY_FAILURE
from harness.util import (OPERATION_FAILED, create_empty_files, files_below, partition_of, raises_errno,
                          require_programs, retry, wait_until)
from harness.workloads import RenameStorm


def test_topology_is_created_idempotently_and_deleted_from_the_leaves(cluster):
    def topology(*args, **options):
        return cluster.curvefs("topology", *args, **options).stdout

    before = topology("list")
    for _ in range(2):
        topology("create", "pool", "spare")
        topology("create", "zone", "rack", "--in", "spare")
        topology("create", "server", "host", "--in", "rack")
        topology("create", "metaserver", "127.0.0.1:1", "--in", "host", "--grpc-address", "127.0.0.1:2",
                 "--uuid", "manual")
    listing = cluster.json("topology", "list")
    for kind, name in (("pools", "spare"), ("zones", "rack"), ("servers", "host"), ("metaservers", "127.0.0.1:1")):
        assert [row.get("name") or row["address"] for row in listing[kind]].count(name) == 1
    topology("delete", "pool", "spare", code=ANY_FAILURE, says="zone")
    topology("delete", "zone", "rack", code=ANY_FAILURE, says="server")
    for server in ("host", "host1"):
        topology("delete", "server", server, code=OPERATION_FAILED, says="metaserver")
    for args in (("metaserver", "127.0.0.1:1"), ("server", "host"), ("zone", "rack"), ("pool", "spare")):
        topology("delete", *args)
    assert topology("list") == before


def test_retire_warns_if_no_other_metaserver_can_take_the_replicas(cluster, partitioned_fs):
    before = cluster.json("topology", "list")
    cluster.curvefs("topology", "retire", 1, code=None, says="replicas of metaserver 1 cannot move")
    cluster.curvefs("topology", "retire", 1, "--undo")
    assert cluster.json("topology", "list") == before


@pytest.mark.long
@pytest.mark.parametrize("layout", ["four-mounts"])
def test_git_repository_is_shared_by_four_mounts(box, views):
    require_programs("git")

    def git(view, *args):
        return box.run("git", "-C", view, "-c", "user.name=Test", "-c", "user.email=test@example.org", *args).stdout

    git(views[0], "init", "-q")
    for round_number in range(2):
        for number, view in enumerate(views):
            assert git(view, "status", "--porcelain") == ""
            with open(view / "all", "a") as file:
                print(round_number, file=file)
            (view / f"of{number}").write_text(str(round_number))
            git(view, "add", "-A")
            git(view, "commit", "-qm", round_number)
        git(views[round_number], "gc", "-q")
    git(views[0], "fsck", "--strict")
    assert int(git(views[2], "rev-list", "--count", "HEAD")) == 8


@pytest.mark.long
def test_renames_between_partitions_survive_a_killed_mount_and_leader(box, private_cluster, scale):
    cluster = private_cluster
    cluster.replace_mds("--heartbeat-interval", "500ms", "--unstable-after", "4s")  # a mount's record lasts 12 s
    fs = cluster.create_fs(box, "--partitions", 3, "--trash", "1d")
    survivor, victim = fs.mount(), fs.mount()
    RenameStorm.create_directories(survivor)
    assert len({partition_of(path) for path in survivor.path.glob("d*")}) == 3
    assert survivor.counter("meta_transactions") >= 3
    storms = [RenameStorm(box, survivor.path, f"a{i}") for i in range(3)]
    doomed = [RenameStorm(box, victim.path, f"b{i}") for i in range(2)]

    def wait_for_progress():
        targets = [storm.steps + scale(17, 100) for storm in storms]
        for storm, target in zip(storms, targets):
            storm.wait_for_progress(max(target - storm.steps, 0))

    for _ in range(3):
        fs.fsck()
    wait_for_progress()
    victim.kill_processes()
    models = [storm.stop(allow_error=True) for storm in doomed]
    victim.detach()
    wait_for_progress()
    leader = fs.leader_process(fs.copysets()[1])
    cluster.kill(leader)
    wait_for_progress()
    cluster.start(leader)
    wait_until(lambda: survivor.counter("meta_transactions") >= 100, "the storms have run 100 transactions")
    models += [storm.stop() for storm in storms]
    survivor.umount()

    with fs.mount() as mount:
        assert RenameStorm.find_problems(mount.path, models) == []
        next(path for top in mount.path.glob("d?") for path in files_below(top) if path.name.startswith("a1.")).unlink()
        assert RenameStorm.find_problems(mount.path, models), "the check does not detect a lost name"
    fs.assert_clean_after_gc()
    wait_until(lambda: fs.info()["mounts"] == [], "the killed mount's record expires", interval=0.2)
    assert box.json("fsck", "--repair", fs.url)["errors"] == 0


@pytest.mark.long
def test_file_system_grows_as_its_partitions_fill_up(box, private_cluster):
    cluster = private_cluster
    cluster.replace_mds("--heartbeat-interval", "300ms", "--copyset-records", 600)
    fs = cluster.create_fs(box, "--inodes", 900)
    a, b = fs.mount(), fs.mount()

    def wait_for_copysets(count):
        wait_until(lambda: len(fs.copysets()) == count, f"the file system has {count} copysets", interval=0.2)

    (a / "a/b").mkdir(parents=True)
    box.curvefs("quota", "set", a / "a", "--bytes", "1G")
    create_empty_files(a / "a", 300)
    wait_for_copysets(4)  # the full one, and three with free space
    with system.frozen(cluster.custom_mds.pid):
        box.run("cat", a / ".curvefs.stats", timeout=10)

    def uses_new_partitions():
        """The MDS lists a copyset before it is ready."""
        with fs.mount() as mount:
            (mount / "a/b/probe").mkdir()
            partition = partition_of(mount / "a/b/probe")
            (mount / "a/b/probe").rmdir()
        return partition != 0

    wait_until(uses_new_partitions, "new directories leave the full partition")
    new = fs.mount()
    (new / "a/b/c/d").mkdir(parents=True)
    (new / "a/b/c/d/f").write_text("new")
    (new / "a/b/f").write_text("old")
    assert partition_of(new / "a/b/c") != 0
    assert partition_of(new / "a/b/c/d") == partition_of(new / "a/b/c")

    # The older mounts discover the new partitions.
    assert ((a / "a/b/c/d/f").read_text(), (a / "a/b/f").read_text()) == ("new", "old")
    (b / "a/b/f").rename(b / "a/b/c/g")
    assert (a / "a/b/c/g").is_file()
    create_empty_files(a / "a/b/c", 300)
    wait_for_copysets(5)
    with raises_errno(errno.ENOSPC):  # the inode limit applies to all partitions together
        create_empty_files(a / "a/b", 400)
    wait_until(lambda: box.json("quota", "get", b / "a")["used_inodes"] == 899, "the quota covers all partitions")
    fs.fsck()
    shutil.rmtree(b / "a")
    assert not (new / "a").exists()
    box.unmount_all()
    fs.assert_clean_after_gc()


@pytest.fixture
def six_metaservers(box):
    return Cluster(box).up_small("--metaservers", 6)


def run_under_load(box, cluster, change):
    """Calls change(addresses) for the replicas of the root partition while a rename storm runs."""
    fs = cluster.create_fs(box, "--partitions", 3)
    with fs.mount() as mount:
        RenameStorm.create_directories(mount)
        storm = RenameStorm(box, mount.path, "a")
        change(fs.replica_addresses(fs.copysets()[0]))
        model = storm.stop()
        with fs.mount() as new:
            assert RenameStorm.find_problems(new.path, [model]) == []
    fs.assert_clean_after_gc()


def destroy_metaserver(cluster, address):
    name = cluster.process_at(address)
    cluster.kill(name)
    shutil.rmtree(cluster.dir / name)


@pytest.mark.full
def test_lost_metaservers_are_replaced_under_load(box, six_metaservers):
    """In the end, no replica of the root is on a server that the mount knew at the start."""
    cluster = six_metaservers
    cluster.replace_mds("--heartbeat-interval", "300ms", "--unstable-after", "6s", "--offline-after", "8s")

    def is_replaced(address):
        peers = [[peer["address"] for peer in copyset["peers"]] for copyset in cluster.json("copyset", "list")]
        return all(len(addresses) == 3 and address not in addresses for addresses in peers)

    def lose_one_by_one(addresses):
        for address in addresses:
            destroy_metaserver(cluster, address)
            wait_until(lambda: is_replaced(address), lambda: f"{address} is replaced: {cluster.events()}", 180)

    run_under_load(box, cluster, lose_one_by_one)


@pytest.mark.full
def test_retired_metaservers_are_drained_under_load(box, six_metaservers):
    cluster = six_metaservers
    cluster.replace_mds("--heartbeat-interval", "300ms", "--unstable-after", "6s")

    def is_drained(address):
        return [server["replicas"] for server in cluster.metaservers() if server["address"] == address] == [0]

    def retire_together(addresses):
        for address in addresses:
            cluster.curvefs("topology", "delete", "metaserver", address, code=ANY_FAILURE, says="replica")
            cluster.curvefs("topology", "retire", address)
        for address in addresses:
            wait_until(lambda: is_drained(address), lambda: f"{address} is drained: {cluster.events()}", 180)
            destroy_metaserver(cluster, address)
        for address in addresses:
            retry(lambda: cluster.curvefs("topology", "delete", "metaserver", address), f"{address} is deleted")
        cluster.wait_until_healthy()

    run_under_load(box, cluster, retire_together)
