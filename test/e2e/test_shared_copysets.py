"""Small file systems that share a copyset (docs/design/metadata.md)."""
import errno
import itertools
import os
import shutil
import time

import pytest

from harness.cluster import METASERVERS, Cluster
from harness.forged_requests import NOT_PERMITTED, OK, send_to_leader
from harness.util import (KIB, OPERATION_FAILED, create_empty_files, directory_usage, partition_of, raises_errno,
                          retry, wait_until, write_synced)


def sharing_cluster(box, *options):
    cluster = Cluster(box).up_small()
    cluster.replace_mds("--share-copysets-after", 0, "--heartbeat-interval", "200ms", *options)
    return cluster


@pytest.fixture(scope="module")
def cluster(module_box):
    return sharing_cluster(module_box)


def create_neighbors(cluster, box, *options):
    first, second = (cluster.create_fs(box, *options) for _ in range(2))
    assert first.copysets() == second.copysets() and len(first.copysets()) == 1
    return first, second


def records_of(fs):
    """Returns the number of records in each replica of the file system's first copyset."""
    copyset = fs.copysets()[0]
    return [row["pairs"] for address in fs.replica_addresses(copyset)
            for row in fs.json("copyset", "list", "--server", address) if row["copyset"] == copyset]


@pytest.mark.long
def test_tenants_have_their_own_files_limits_and_snapshots(box, cluster):
    first, second = create_neighbors(cluster, box)
    a, b = first.mount(), second.mount()
    first.update("--capacity", "1M")
    for mount, data in (a, b"a"), (b, b"b" * 2048 * KIB):
        (mount / "dir").mkdir()
        write_synced(mount / "dir/file", data)
    with raises_errno(errno.ENOSPC):
        os.truncate(a / "dir/file", 2048 * KIB)
    box.curvefs("quota", "set", b / "dir", "--inodes", 1)
    with raises_errno(errno.EDQUOT):
        (b / "dir/more").touch()
    (a / "dir/more").touch()
    box.curvefs("snapshot", "create", a, "s")
    shutil.rmtree(a / "dir")
    assert (a / ".snapshots/s/dir/file").read_bytes() == b"a"
    assert box.json("snapshot", "list", b) == []
    assert directory_usage(b.path, "rbytes") == 2048 * KIB

    used = {row["name"]: row["used_bytes"] for row in cluster.status()["file_systems"]}
    assert used[second.name] == 2048 * KIB and used[first.name] <= 1
    cluster.wait_for_finding("quotas", object=f"/dir of '{second.name}'")
    assert {first.name, second.name} <= {client["fs"] for client in cluster.json("client", "list")}
    box.curvefs("quota", "remove", b / "dir")
    first.fsck()
    b.umount()

    def look_up():
        for i in itertools.count():
            (a / f"missing{i}").exists()
            time.sleep(0.02)

    reader = box.fork(look_up)
    second.fsck("--repair")  # The leases of another tenant do not prevent it.
    reader.kill()
    (a / "after-repair").touch()


def test_token_of_one_tenant_does_not_open_another(box, cluster):
    first, second = create_neighbors(cluster, box, "--require-token")
    tokens = [fs.create_token(fs.name)[1] for fs in (first, second)]
    write_synced(second.mount("--token-file", tokens[1]) / "secret", b"secret")

    # These requests bypass the MDS, so that only the metaservers check the token.
    secrets = [b"", *(path.read_bytes().strip() for path in tokens)]
    assert [send_to_leader(second, "GetInode", {2: 1}, token) for token in secrets] == [NOT_PERMITTED, NOT_PERMITTED, OK]
    assert os.listdir(cluster.create_fs(box).mount()) == []


@pytest.mark.long
@pytest.mark.parametrize("files", [200, 2_000], ids=["one-batch", "several-batches"])
def test_deleting_a_tenant_removes_only_its_records(box, cluster, files):
    doomed, neighbor = create_neighbors(cluster, box)
    with neighbor.mount() as mount:
        write_synced(mount / "file", b"intact" * 100 * KIB)
    before = max(records_of(neighbor))
    with doomed.mount() as mount:
        create_empty_files(mount.path, files)
        box.curvefs("snapshot", "create", mount, "s")
    doomed.curvefs("fs", "delete", doomed.name, "--yes", "--data")
    margin = 50  # The sessions of the maintenance service come and go.
    wait_until(lambda: max(records_of(neighbor)) <= before + margin, "every replica has purged the records")
    assert os.listdir(cluster.create_fs(box, name=doomed.name).mount()) == []
    assert (neighbor.mount() / "file").read_bytes() == b"intact" * 100 * KIB
    neighbor.fsck()


@pytest.mark.long
def test_tenants_grow_into_their_own_copysets_and_survive_failures(box):
    cluster = sharing_cluster(box, "--copyset-records", 30_000)  # A tenant may have about 200 files.
    growing = create_neighbors(cluster, box)
    small = cluster.create_fs(box)
    mounts = [fs.mount() for fs in growing]
    write_synced(small.mount() / "file", b"small")
    for mount in mounts:
        (mount / "q").mkdir()
        box.curvefs("quota", "set", mount / "q", "--inodes", 1_000)
        create_empty_files(mount / "q", 300)

    def leaves(mount):
        (mount / "q/new").mkdir()
        return partition_of(mount / "q/new") != 0 or (mount / "q/new").rmdir()

    for fs, mount in zip(growing, mounts):
        wait_until(lambda: leaves(mount), "new directories go to the file system's own copysets", interval=0.2)
    assert set(growing[0].copysets()) & set(growing[1].copysets()) == set(small.copysets())
    assert cluster.create_fs(box).copysets() != small.copysets()

    cluster.kill(small.leader_process(small.copysets()[0]))
    for mount in mounts:
        create_empty_files(mount / "q/new", 699)
        with raises_errno(errno.EDQUOT):
            (mount / "q/one-more").touch()
        wait_until(lambda: directory_usage(mount / "q", "rfiles") == 999, "the usage covers both copysets")
    cluster.kill(*METASERVERS)
    cluster.start(*METASERVERS)
    assert (small.mount() / "file").read_bytes() == b"small"
    for fs in *growing, small:
        fs.fsck()


@pytest.mark.long
def test_status_reports_the_tenants_that_an_etcd_backup_does_not_match(box):
    cluster = sharing_cluster(box)
    kept, deleted = create_neighbors(cluster, box)
    with kept.mount() as mount:
        write_synced(mount / "file", b"kept")
    cluster.kill("etcd1")
    shutil.copytree(cluster.dir / "etcd1", box / "backup")
    cluster.start("etcd1")
    retry(lambda: cluster.curvefs("fs", "delete", deleted.name, "--yes"), "the MDS serves requests")
    young = cluster.create_fs(box).info()
    copyset = kept.copysets()[0]
    server = kept.replica_addresses(copyset)[0]

    def is_dropped(fs_id):
        """With a wrong UUID, the command changes nothing."""
        return "does not hold" in kept.curvefs("copyset", "drop-fs", copyset, fs_id, "--uuid", "another",
                                               "--server", server, "--cluster", cluster.name, code=None).output

    wait_until(lambda: is_dropped(kept.info()["id"] + 1), "the copyset drops the deleted file system")
    cluster.custom_mds.kill()
    cluster.kill("etcd1")
    shutil.rmtree(cluster.dir / "etcd1")
    (box / "backup").rename(cluster.dir / "etcd1")
    cluster.start("etcd1")
    cluster.start_custom_mds()

    assert cluster.wait_for_finding("file-systems", object=f"'{deleted.name}'")["severity"] == "error"
    cluster.curvefs("fs", "delete", deleted.name, "--yes")

    def drop_as_advised():
        action = cluster.wait_for_finding("file-systems", object=f"file system {young['id']} ")["action"]
        command = action.split("'")[1].split()[1:] + ["--cluster", cluster.name]
        wrong = [word.replace(young["uuid"], "another") for word in command]
        cluster.curvefs(*wrong, code=OPERATION_FAILED)
        cluster.curvefs(*command)

    retry(drop_as_advised, "the unknown file system is dropped")
    wait_until(lambda: is_dropped(young["id"]), "the copyset no longer has it")
    assert cluster.create_fs(box).info()["id"] > young["id"]
    assert (kept.mount() / "file").read_bytes() == b"kept"
    cluster.wait_until_healthy()
