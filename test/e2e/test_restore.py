"""Restored backups and interrupted commands: what survives, and which copy owns a data store."""
import contextlib
import errno
import json
import os
import shutil
import socket

import pytest

from harness.cluster import METASERVERS
from harness.filesystem import Standalone
from harness.messages import expect_message
from harness.s3 import Forwarder, start_test_server
from harness.sandbox import ANY_FAILURE
from harness.util import (DEADLINE, MIB, OPERATION_FAILED, files_below, has_data, raises_errno, wait_until,
                          write_synced)

OLD, NEW = b"o" * MIB, b"n" * MIB


def write_file(fs, name, data, *options):
    with fs.mount(*options) as mount:
        write_synced(mount / name, data)


def contents_of(directory):
    return {path: hash(path.read_bytes()) for path in files_below(directory)}


def assert_is_read_only_copy(fs):
    """Checks that `fs`, which has the file /old, can be read but does not own its data store."""
    with fs.mount(says="curvefs takeover") as mount:
        assert has_data(mount / "old", OLD)
        with raises_errno(errno.EROFS):
            write_synced(mount / "rejected", NEW)
    fs.curvefs("gc", *fs.target, "--delete", "--older-than", "0s", code=OPERATION_FAILED, says="does not own")
    fs.curvefs("fsck", *fs.target, "--repair", code=OPERATION_FAILED, says="does not own")


def test_standalone_copy_needs_a_takeover_which_fences_the_original(box, standalone):
    copy, store = Standalone(box, "copy"), box.mkdir("shared", 0o700)
    standalone.mount().umount()
    box.run("mount", "--bind", store, standalone.dir / "objects")
    running = standalone.mount()
    write_synced(running / "old", OLD)
    box.run("cp", "-a", standalone.dir, copy.dir)
    box.run("mount", "--bind", store, copy.dir / "objects")
    assert_is_read_only_copy(copy)

    box.curvefs("takeover", copy.dir)
    before = contents_of(store)
    with contextlib.suppress(OSError):  # The mount has probably not noticed the takeover yet.
        (running / "old").unlink()
    with pytest.raises(OSError):
        write_synced(running / "late", NEW)
    for change in (running / "directory").mkdir, (running / "small").touch, lambda: running.path.chmod(0o700):
        with raises_errno(errno.EROFS):
            change()
    running.umount(code=None)
    assert contents_of(store) == before
    write_file(copy, "new", NEW)
    copy.fsck()


@pytest.mark.long
def test_running_mount_follows_a_changed_s3_endpoint(box, cluster, s3):
    first = Forwarder(box, s3.endpoint)
    fs = cluster.create_fs(box, "--s3-endpoint", first.endpoint, "--s3-region", s3.region, data="s3://bucket/moved")
    with fs.mount() as mount:
        write_synced(mount / "old", OLD)
        fs.update("--s3-endpoint", start_test_server(box).endpoint, code=OPERATION_FAILED,
                  says="curvefs.json is missing")
        fs.curvefs("fs", "info", fs.name, says=first.endpoint)
        first.close()
        fs.update("--s3-endpoint", s3.endpoint, says=s3.endpoint)
        write_synced(mount / "new", NEW)  # retries until the mount has switched
    assert fs.fsck()["verified_objects"] == 2
    box.curvefs("gc", fs.url, "--delete")


@pytest.mark.long
def test_data_option_verifies_the_data_store(box, cluster, cluster_fs):
    empty, foreign = box.mkdir("empty"), cluster.create_fs(box).store
    for store, cause in ((empty, "curvefs.json is missing"), (foreign, "another file system")):
        wrong = ["--data", f"dir:{store}"]
        cluster_fs.assert_mount_fails(*wrong, says=cause)
        box.curvefs("fsck", cluster_fs.url, *wrong, "--repair", code=OPERATION_FAILED, says=cause)
        box.curvefs("gc", cluster_fs.url, *wrong, "--delete", code=OPERATION_FAILED, says=cause)
    assert os.listdir(empty) == []
    write_file(cluster_fs, "old", OLD)
    assert has_data(cluster_fs.mount() / "old", OLD)


@pytest.mark.long
def test_restored_cluster_needs_a_takeover(box, private_cluster, s3):
    """The copy runs on the original's addresses, before the original has written anything new."""
    cluster, store = private_cluster, box / "store"
    local = cluster.create_fs(box, data=f"dir:{store}")
    remote = cluster.create_fs(box, "--s3-endpoint", Forwarder(box, s3.endpoint).endpoint, "--s3-region", s3.region,
                               data="s3://bucket/fs")
    remote.update("--s3-endpoint", s3.endpoint)  # a new endpoint must not change the owner
    write_file(local, "old", OLD)
    write_file(remote, "old", OLD)
    before = contents_of(store)

    cluster.down()
    cluster.dir.rename(box / "original")
    box.run("cp", "-a", box / "original", cluster.dir)
    cluster.up()
    for fs in (local, remote):
        assert_is_read_only_copy(fs)
        cluster.curvefs("fs", "delete", fs.name, "--yes", "--data", code=OPERATION_FAILED, says="does not own")
    assert contents_of(store) == before

    box.curvefs("takeover", local.url)
    write_file(local, "new", NEW)
    (added,) = contents_of(store).keys() - before.keys()
    assert int(added.name.split("_")[0]) >= 1 << 44, "the new owner may reuse an object id of the original"

    cluster.down()
    cluster.dir.rename(box / "restored")
    (box / "original").rename(cluster.dir)
    cluster.up()
    assert_is_read_only_copy(local)
    cluster.curvefs("fs", "delete", remote.name, "--yes", "--data", says="1 object")  # a restart needs no takeover


@pytest.mark.long
def test_repeated_fs_create_completes_an_interrupted_one(box, cluster):
    fs = cluster.fs(box, "interrupted")

    def record():
        return next(row for row in cluster.json("fs", "list") if row["name"] == fs.name)

    with socket.create_server(("127.0.0.1", 0)) as silent_store:
        silent_store.settimeout(DEADLINE)
        create = box.spawn(box.program("curvefs"), "fs", "create", fs.name, "--data", "s3://bucket/fs",
                           "--s3-endpoint", f"http://127.0.0.1:{silent_store.getsockname()[1]}", env=cluster.env)
        with silent_store.accept()[0]:
            create.kill()
            create.wait()
    assert record()["state"] == "incomplete"
    fs.assert_mount_fails(says=f"curvefs fs create {fs.name}")

    # After an etcd restore, the store of an incomplete file system can hold data that was written later.
    (box.mkdir("used/objects/0", 0o700) / "1_0_0_1_2").touch()
    box.write("used/curvefs.json", json.dumps({"curvefs": 1, "uuid": record()["uuid"], "name": fs.name}))
    cluster.curvefs("fs", "create", fs.name, "--data", f"dir:{box / 'used'}", code=ANY_FAILURE, says="already holds")
    assert record()["state"] == "incomplete"

    # This is what a command leaves when it is killed while it claims a directory.
    box.mkdir("store/objects", 0o700)
    cluster.create_fs(box, name=fs.name, data=f"dir:{box / 'store'}")
    assert record()["state"] == "ready"
    write_file(fs, "file", OLD)
    result = cluster.curvefs("fs", "create", fs.name, "--data", f"dir:{box / 'store'}", code=ANY_FAILURE)
    expect_message(result.stderr, "'interrupted' already exists", "the standard error")
    assert has_data(fs.mount() / "file", OLD)


@pytest.mark.long
def test_etcd_restore_keeps_revocations_ids_and_replicas(box, private_cluster):
    cluster = private_cluster

    def replica_directories(copyset, suffix=""):
        return list(cluster.dir.glob(f"metaserver*/copysets/{copyset:016x}{suffix}"))

    home, deleted = cluster.create_fs(box), cluster.create_fs(box)
    write_file(home, "file", OLD)
    write_file(deleted, "file", NEW)
    revoked_id, revoked_token = home.create_token("revoked")
    (deleted_copyset,) = deleted.copysets()
    cluster.down()
    shutil.copytree(cluster.dir / "etcd1", box / "backup")
    cluster.up()

    # The backup has none of these changes.
    newer_id, newer_token = home.create_token("newer")
    cluster.curvefs("fs", "token", "revoke", home.name, revoked_id)
    young = cluster.create_fs(box)
    young_id, (young_copyset,) = young.info()["id"], young.copysets()
    cluster.curvefs("fs", "delete", deleted.name, "--yes")
    wait_until(lambda: len(replica_directories(deleted_copyset, ".destroyed-*")) == 3, "the replicas are moved aside")

    cluster.down()
    shutil.rmtree(cluster.dir / "etcd1")
    (box / "backup").rename(cluster.dir / "etcd1")
    for name in METASERVERS:
        box.curvefs("copyset", "restore", deleted_copyset, "--dir", cluster.dir / name)
    cluster.up()

    cluster.curvefs("fs", "create", young.name, "--data", f"dir:{young.store}", code=ANY_FAILURE,
                    says="another file system")
    home.assert_mount_fails("--token-file", revoked_token, says="was revoked")
    with home.mount("--token-file", newer_token) as mount:
        assert has_data(mount / "file", OLD)
    assert home.create_token("next")[0] > newer_id
    assert cluster.create_fs(box).info()["id"] > young_id
    assert has_data(deleted.mount() / "file", NEW)
    assert len(replica_directories(young_copyset)) == 3
