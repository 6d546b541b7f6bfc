"""Continuous backups by the servers, replicas, drills, and the recovery from them."""
import errno
import hashlib
import itertools
import json
import os
import random
import re
import shutil
import signal
import time

import pytest

from harness import system
from harness.bucket import Prefix
from harness.cluster import Cluster
from harness.filesystem import Standalone, acquire_delegation
from harness.s3 import FaultProxy, start_test_server
from harness.sandbox import ANY_FAILURE
from harness.util import (KIB, MIB, OPERATION_FAILED, create_empty_files, describe_tree, fill_tree, fsync, full, has_data,
                          raises_errno, wait_until, write_synced)


@pytest.fixture
def other_s3(box):
    """A second server, which refuses the credentials of the environment."""
    server = start_test_server(box, "--access-key", "OTHER", "--secret-key", "other-secret")
    server.access_key, server.secret_key = "OTHER", "other-secret"
    return server


class Backups:
    """The backups below one prefix, as seen without a server."""

    def __init__(self, box, s3, prefix="fs", *keys):
        self.box, self.objects, self.keys = box, Prefix(s3, prefix), list(keys)
        self.options = [self.objects.url, *s3.options]
        self.env = s3.env
        self._copies = itertools.count()

    def list(self):
        result = self.box.curvefs("backup", "list", *self.options, "--json", env=self.env, code=None)
        return [row for row in json.loads(result.stdout or "[]") if "error" not in row]

    def archives(self):
        return sorted(key for key in self.objects.keys() if key.startswith("objects/8"))

    def restore(self, *options, **run_options):
        """Returns a read-only copy."""
        copy = Standalone(self.box, f"{self.objects.prefix[:-1]}-copy{next(self._copies)}")
        copy.env = self.env
        copy.curvefs("restore", "--from", *self.options, *self.keys, "--standalone", copy.dir, *options, **run_options)
        return copy

    def wait_for(self, path, *options):
        """Waits until the newest backup has the file, and returns a mount of it."""
        def find():
            if not self.list():
                return None
            mount = self.restore(*options).mount()
            return mount if (mount / path).exists() else mount.umount() and None
        return wait_until(find, f"a backup has {path}", interval=0.3)


def create_s3_fs(box, cluster, s3, *options, every="1s"):
    fs = cluster.create_fs(box, *s3.options, *options, data="s3://bucket/fs")
    fs.curvefs("backup", "schedule", fs.name, "--every", every)
    return fs


def add_replica(fs, s3, *options):
    fs.curvefs("replica", "add", getattr(fs, "name", None) or fs.dir, "s3://bucket/replica", *s3.options, *options,
               env=s3.env)
    return Backups(fs.box, s3, "replica")


def wait_for_replica(fs):
    wait_until(lambda: (status := fs.json("replica", "status", fs.name))["age_seconds"] is not None
               and status["lag_seconds"] == 0, "the replica has caught up", interval=0.3)


@pytest.mark.parametrize("passphrase", ["only the mounts know it", full(None)])
def test_servers_back_up_a_file_system_that_only_tenants_mount(box, cluster, s3, passphrase):
    box.env.update(CURVEFS_PASSPHRASE=passphrase)
    name = f"tenants-{bool(passphrase)}".lower()
    fs = cluster.fs(box, name)
    created = fs.json("fs", "create", name, "--data", "s3://bucket/fs", *s3.options, "--require-token", "--trash", "1d",
                      "--capacity", "1GiB", "--partitions", 2)
    with fs.mount("--token-file", fs.create_token("admin")[1]) as mount:
        fill_tree(mount / "alice")
        box.curvefs("quota", "set", mount / "alice", "--bytes", "100MiB")
        box.curvefs("snapshot", "create", mount, "monday")
        box.curvefs("backup", "schedule", mount, "--every", "1s", "--keep", "3d")
        box.curvefs("snapshot", "schedule", mount, "--weekly", 2)
        monday = describe_tree(mount / "alice")
    (_, alice), (revoked_id, revoked) = (fs.create_token(name, "--subdir", "/alice") for name in ("alice", "revoked"))
    fs.curvefs("fs", "token", "revoke", name, revoked_id)
    with fs.mount("--token-file", alice) as mount:
        (mount / "d1/large").unlink()
        write_synced(mount / "last", b"x" * MIB)
        expected = describe_tree(mount.path)
    backups = Backups(box, s3, "fs", "--recovery-key-file", box.write("key", created["recovery_key"]))
    backups.wait_for("alice/last")

    copy = cluster.fs(box, f"{name}-copy")
    copy.curvefs("restore", "--from", *backups.options, *backups.keys, copy.name, "--takeover")
    assert all(copy.info()[field] == fs.info()[field] for field in ("capacity", "trash_seconds"))
    copy.assert_mount_fails("--token-file", revoked, code=ANY_FAILURE)
    with copy.mount("--token-file", alice) as mount:
        assert describe_tree(mount.path) == expected
        assert describe_tree(mount / ".snapshots/monday") == monday
        assert os.statvfs(mount).f_blocks * os.statvfs(mount).f_frsize == 100 * MIB
    with copy.mount("--token-file", box / "admin.token") as mount:
        box.curvefs("trash", "restore", mount / "alice/d1/large")
        schedule = box.json("backup", "schedule", mount)
    assert (schedule["weekly"], schedule["backup_interval_seconds"], schedule["backup_retention_seconds"]) == (2, 1, 3 * 86400)
    copy.fsck("--token-file", box / "admin.token")


def test_any_backup_restores_and_a_damaged_delta_is_detected(box, standalone, s3):
    mount, backups, created = standalone.mount("--data", "s3://bucket/fs", *s3.options), Backups(box, s3), []
    create_empty_files(mount, 2000)
    for version in range(3):
        (mount / "version").write_text(str(version))
        before = set(backups.archives())
        created.append({**box.json("backup", "create", mount), "objects": set(backups.archives()) - before})
        time.sleep(1)  # --at takes whole seconds.
    assert [backup["incremental"] for backup in created] == [False, True, True]
    assert created[1]["stored_bytes"] < KIB < 10 * KIB < created[0]["stored_bytes"]
    for version, backup in enumerate(created):
        assert (backups.restore("--at", backup["created"]).mount() / "version").read_text() == str(version)
    backups.restore("--at", "10 minutes ago", code=ANY_FAILURE, says="the oldest is from")

    for key in created[1]["objects"]:
        intact = backups.objects[key]
        flipped = intact[:-1] + bytes([intact[-1] ^ 1])
        for damage in lambda: backups.objects.update({key: flipped}), lambda: backups.objects.__delitem__(key):
            damage()
            backups.restore(code=OPERATION_FAILED, says=["cannot be restored", f"--backup {created[0]['id']}"])
        backups.objects[key] = intact
    del backups.objects[max(created[1]["objects"])]
    box.curvefs("backup", "verify", mount, code=ANY_FAILURE)
    assert not box.json("backup", "create", mount)["incremental"]
    assert (backups.restore().mount() / "version").read_text() == "2"


@pytest.mark.long
def test_backup_does_not_disturb_a_frozen_mount_and_an_idle_file_system_gets_none(box, cluster, s3):
    fs, backups = create_s3_fs(box, cluster, s3, "--partitions", 2), Backups(box, s3)
    mount = fs.mount()
    (mount / "work").mkdir()
    acquire_delegation(mount / "work")
    write_synced(mount / "work/synced", b"data")
    system.send_signal(mount.pid, signal.SIGSTOP)
    try:
        assert has_data(backups.wait_for("work/synced") / "work/synced", b"data")
    finally:
        system.send_signal(mount.pid, signal.SIGCONT)
    write_synced(mount / "work/last", b"data")
    assert mount.counter("delegation_recalls") == 0 and "fenced" not in mount.log()
    mount.umount()
    backups.wait_for("work/last")

    def is_quiet():
        before = backups.archives()
        time.sleep(4)
        return backups.archives() == before
    wait_until(is_quiet, "there are no further backups")


@pytest.mark.long
def test_drill_fails_the_status_until_the_objects_are_back(box, private_cluster, s3):
    fs, backups = create_s3_fs(box, private_cluster, s3, every="off"), Backups(box, s3)
    with fs.mount() as mount:
        write_synced(mount / "file", os.urandom(MIB))
    removed = {key: backups.objects[key] for key in backups.objects.keys() if key.startswith("objects/")}
    for key in removed:
        del backups.objects[key]
    fs.curvefs("backup", "schedule", fs.name, "--every", "1s")
    private_cluster.wait_for_finding("backups", object=fs.name, cause="could not be restored: objects are missing or damaged")
    private_cluster.curvefs("status", code=1)
    backups.objects.update(removed)
    private_cluster.wait_until_healthy()


def write_with_manifest(directory, manifest):
    """Appends the name and the hash of each file to `manifest` once the file is synced."""
    with open(manifest, "w", buffering=1) as out:
        for i in itertools.count():
            data = os.urandom(random.choice([100, 40 * KIB, MIB]))
            parent = directory / f"d{i % 7}"
            parent.mkdir(exist_ok=True)
            write_synced(directory / "partial", data)
            (directory / "partial").rename(parent / str(i))
            fsync(parent)
            out.write(f"d{i % 7}/{i} {hashlib.sha1(data).hexdigest()}\n")
            time.sleep(0.02)


@pytest.mark.long
def test_replica_survives_the_loss_of_all_servers_and_the_first_bucket(box, private_cluster, s3, other_s3, seed):
    fs = create_s3_fs(box, private_cluster, s3, "--partitions", 3)
    replica, mount = add_replica(fs, other_s3), fs.mount()
    writer = box.fork(write_with_manifest, mount.path, box / "manifest")
    entries = lambda: [line.split() for line in (box / "manifest").read_text().splitlines()]
    wait_until(lambda: len(entries()) > 20, "files are written", retry_on=OSError)
    required = len(entries())
    replica.wait_for(entries()[required - 1][0])
    time.sleep(random.Random(seed).uniform(0, 3))
    for pid in s3.pid, private_cluster.supervisor_pid(), *private_cluster.pids().values(), writer.pid:
        system.send_signal(pid, signal.SIGKILL)
    mount.kill()
    writer.kill()
    shutil.rmtree(private_cluster.dir)

    box.env.update(other_s3.env)
    recovered = Cluster(box).up_small().fs(box, fs.name)
    recovered.curvefs("restore", "--from", *replica.options, "--takeover")
    with recovered.mount() as mount:
        present = list(itertools.takewhile(lambda entry: (mount / entry[0]).exists(), entries()))
        assert len(present) >= required and not any((mount / name).exists() for name, _ in entries()[len(present):])
        assert all(hashlib.sha1((mount / name).read_bytes()).hexdigest() == digest for name, digest in present)
        write_synced(mount / "after", b"x" * MIB)
    replica.wait_for("after")
    recovered.assert_clean_after_gc()


@pytest.mark.long
def test_replica_resumes_after_an_outage_and_outlives_an_attack(box, private_cluster, s3, other_s3):
    fs, proxy = create_s3_fs(box, private_cluster, s3), FaultProxy(box, other_s3.endpoint)
    fs.curvefs("replica", "add", fs.name, "s3://bucket/replica", "--s3-endpoint", proxy.endpoint, "--s3-region",
               other_s3.region, env=other_s3.env)
    replica, mount = Backups(box, other_s3, "replica"), fs.mount()
    fill_tree(mount / "tree")
    expected = describe_tree(mount / "tree")
    wait_for_replica(fs)
    proxy.deny = "."
    write_synced(mount / "during", b"x" * MIB)
    assert fs.json("replica", "status", fs.name)["lag_seconds"] > 0
    private_cluster.wait_for_finding("replication", object=fs.name, cause="last attempt failed")
    assert fs.json("replica", "status", fs.name)["lag_seconds"] > 5
    proxy.deny = None
    replica.wait_for("during")
    private_cluster.wait_until_healthy()

    before = replica.list()[-1]["id"]
    shutil.rmtree(mount / "tree")
    first = Prefix(s3, "fs")
    for key in first.keys() - {"curvefs.json"}:
        del first[key]
    write_synced(mount / "attacked", b"")
    replica.wait_for("attacked", "--allow-missing-objects")
    copy = replica.restore("--backup", before)
    with copy.mount() as restored:
        assert describe_tree(restored / "tree") == expected
    copy.fsck()


@pytest.mark.long
def test_replica_limits_its_bandwidth(box, standalone, other_s3):
    mount = standalone.mount()
    for i in range(6):
        write_synced(mount / str(i), os.urandom(MIB))
    began = time.monotonic()
    replica = add_replica(standalone, other_s3, "--bandwidth", "1M")
    mount.upgrade()
    wait_until(replica.list, "the replica has a backup", interval=0.2)
    assert time.monotonic() - began > 4
    assert standalone.json("replica", "status", standalone.dir)["age_seconds"] is not None


@pytest.mark.parametrize("kind", ["standalone", pytest.param("cluster", marks=pytest.mark.long)])
def test_replica_is_the_backup_of_a_volume(request, box, other_s3, kind):
    volume = box / "volume"
    with open(volume, "wb") as file:
        file.truncate(256 * MIB)
    if kind == "cluster":
        fs = request.getfixturevalue("cluster").create_fs(box, data=f"volume:{volume}")
    else:
        fs = Standalone(box)
        fs.mount_options = ["--data", f"volume:{volume}"]
    with fs.mount() as mount:
        fill_tree(mount / "tree")
        box.curvefs("snapshot", "create", mount, "before")
        (mount / "tree/d2/large").unlink()
        expected = [describe_tree(mount / path) for path in ("tree", ".snapshots/before/tree")]
    replica = add_replica(fs, other_s3)
    with fs.mount() as mount:
        wait_until(replica.list, "the replica has a backup", interval=0.2)
        assert "20s" in box.curvefs("backup", "schedule", mount, "--every", "20s").stdout
    copy = replica.restore("--takeover")
    with copy.mount() as mount:
        assert [describe_tree(mount / path) for path in ("tree", ".snapshots/before/tree")] == expected
        write_synced(mount / "new", b"x" * MIB)
    copy.fsck()


@pytest.mark.parametrize("kind", ["standalone", pytest.param("cluster", marks=pytest.mark.long)])
def test_promote_moves_the_file_system_to_its_replica(request, box, s3, kind):
    second = start_test_server(box)
    if kind == "cluster":
        fs = create_s3_fs(box, request.getfixturevalue("cluster"), s3, "--partitions", 2, every="1h")
        name, mount = fs.name, fs.mount()
    else:
        fs = Standalone(box)
        name, mount = fs.dir, fs.mount("--data", "s3://bucket/fs", *s3.options)
    fill_tree(mount / "tree")
    box.curvefs("snapshot", "create", mount, "before")
    fs.curvefs("replica", "add", name, "s3://bucket/fs", *s3.options, code=ANY_FAILURE, says="own data store")
    fs.curvefs("replica", "add", name, "s3://bucket/fs", *second.options)
    fs.curvefs("replica", "add", name, "s3://bucket/fs", *s3.options, code=ANY_FAILURE, says="choose an empty prefix")
    fs.curvefs("replica", "remove", name)
    replica = add_replica(fs, second)
    fs.curvefs("replica", "promote", name, code=ANY_FAILURE, says="mounted|in use")
    write_synced(mount / "tree/d0/large", os.urandom(MIB))
    expected = [describe_tree(mount / path) for path in ("tree", ".snapshots/before/tree")]
    mount.umount()
    fs.curvefs("replica", "promote", name)
    if kind == "standalone":
        assert "replica" not in json.loads(replica.objects["curvefs.json"])
    system.send_signal(s3.pid, signal.SIGKILL)
    with fs.mount() as mount:
        assert [describe_tree(mount / path) for path in ("tree", ".snapshots/before/tree")] == expected
        write_synced(mount / "new", b"x" * MIB)
        box.curvefs("backup", "create", mount)
    fs.fsck()
    fs.curvefs("replica", "status", name, code=ANY_FAILURE, says="has no replica")
    assert has_data(replica.restore().mount() / "new", b"x" * MIB)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["standalone", "cluster"])
def test_promote_retains_the_data_of_the_earlier_backups_in_the_replica(request, box, s3, kind):
    if kind == "cluster":
        fs = create_s3_fs(box, request.getfixturevalue("cluster"), s3)
        name, mount = fs.name, fs.mount()
    else:
        fs = Standalone(box)
        name, mount = fs.dir, fs.mount("--data", "s3://bucket/fs", *s3.options)
        box.curvefs("backup", "schedule", mount, "--every", "1s")
    replica = add_replica(fs, s3)
    mount.upgrade()
    write_synced(mount / "precious", b"p" * MIB)
    replica.wait_for("precious").umount()
    earlier = replica.list()[-1]["id"]
    in_first_bucket = box.json("backup", "create", mount)["id"]
    (mount / "precious").unlink()
    for marker in "first", "second":
        write_synced(mount / marker, b"")
        replica.wait_for(marker).umount()
    mount.umount()
    fs.curvefs("replica", "promote", name)
    with fs.mount() as mount:
        for marker in "third", "fourth":
            write_synced(mount / marker, b"x" * MIB)
            replica.wait_for(marker).umount()
    assert fs.json("gc", *fs.target, "--older-than", "0s", "--delete", *["--idle"] * (kind == "cluster"))["kept_for_backups"] > 0
    for backups, backup in (replica, earlier), (Backups(box, s3), in_first_bucket):
        assert has_data(backups.restore("--backup", backup).mount() / "precious", b"p" * MIB)
    fs.fsck()


@pytest.mark.long
def test_removing_the_replica_cancels_an_interrupted_move(box, cluster, s3):
    fs, data = create_s3_fs(box, cluster, s3), os.urandom(8 * MIB)
    with fs.mount() as mount:
        for i in range(4):
            write_synced(mount / str(i), data)
    replica = add_replica(fs, s3, "--bandwidth", "100K")
    process = box.spawn(box.program("curvefs"), "replica", "promote", fs.name, env=cluster.env)
    options = ["replica", "add", fs.name, replica.objects.url]
    wait_until(lambda: "is moving" in fs.curvefs(*options, code=None).stderr, "the move has begun")
    process.kill()
    fs.curvefs("replica", "remove", fs.name, says="the move is cancelled")
    with fs.mount() as mount:
        assert has_data(mount / "3", data)
        write_synced(mount / "new", data)


@pytest.mark.long
def test_restored_copy_is_read_only_although_the_owner_has_never_changed_the_marker(box, cluster, s3):
    original, copy, backups = create_s3_fs(box, cluster, s3, every="1h"), cluster.fs(box, "drill"), Backups(box, s3)
    with original.mount() as mount:
        write_synced(mount / "file", b"x" * MIB)
        box.curvefs("backup", "create", mount)
    marker = json.loads(backups.objects["curvefs.json"])
    del marker["generation"]  # As in a store that was full whenever the owner tried to advance it.
    backups.objects["curvefs.json"] = json.dumps(marker).encode()
    copy.curvefs("restore", "--from", *backups.options, copy.name)
    for fs in copy, backups.restore():
        with fs.mount(says="curvefs takeover") as mount, raises_errno(errno.EROFS):
            assert has_data(mount / "file", b"x" * MIB)
            (mount / "file").unlink()
    box.curvefs("takeover", copy.url)
    with copy.mount() as mount:
        write_synced(mount / "new", b"y" * MIB)


def test_promote_of_a_read_only_copy_leaves_the_original_alone(box, cluster, s3):
    original, copy = create_s3_fs(box, cluster, s3), cluster.fs(box, "moved-copy")
    with original.mount() as mount:
        write_synced(mount / "file", b"x" * MIB)
        box.curvefs("backup", "create", mount)
    copy.curvefs("restore", "--from", "s3://bucket/fs", *s3.options, copy.name)
    proxy = FaultProxy(box, s3.endpoint)
    copy.curvefs("replica", "add", copy.name, "s3://bucket/replica", "--s3-endpoint", proxy.endpoint, "--s3-region", s3.region)
    proxy.deny = "^PUT .*/objects/"
    copy.curvefs("replica", "promote", copy.name, code=ANY_FAILURE, says="nothing has changed")
    objects = Prefix(s3, "fs")  # With the lowest generation, any step of the copy would overtake the original.
    objects["curvefs.json"] = json.dumps(json.loads(objects["curvefs.json"]) | {"generation": 1}).encode()
    copy.mount(says="curvefs takeover").umount()
    proxy.deny = None
    copy.curvefs("replica", "promote", copy.name)
    for fs in original, copy:
        with fs.mount() as mount:
            assert has_data(mount / "file", b"x" * MIB)
            write_synced(mount / "new", b"y" * MIB)
        fs.fsck()


def test_site_that_has_taken_over_the_replica_retains_its_history_and_its_store(box, standalone, s3):
    mount = standalone.mount("--data", "s3://bucket/fs", *s3.options)
    standalone.curvefs("backup", "schedule", mount, "--every", "1s")
    write_synced(mount / "precious", b"p" * MIB)
    first, replica = Backups(box, s3), add_replica(standalone, s3, "--keep", "30d")
    mount.upgrade()
    replica.wait_for("precious").umount()
    earlier = replica.list()[-1]["id"]
    (mount / "precious").rename(mount / "emptied")
    write_synced(mount / "emptied", b"")
    write_synced(mount / "last", b"")
    for backups in first, replica:
        backups.wait_for("last").umount()
    mount.umount()

    second = replica.restore("--takeover")
    assert second.json("gc", second.dir, "--older-than", "0s", "--delete")["kept_for_backups"] > 0
    assert has_data(replica.restore("--backup", earlier).mount() / "precious", b"p" * MIB)
    second.curvefs("replica", "add", second.dir, *first.options, code=ANY_FAILURE, says="choose an empty prefix")

    # This copy has the setting for the replica, and starts a later epoch than the second site.
    third = first.restore("--takeover")
    third.curvefs("takeover", third.dir)
    before = replica.objects.keys()
    with third.mount() as mount:
        write_synced(mount / "new", b"x" * MIB)
    third.curvefs("replica", "promote", third.dir, code=ANY_FAILURE, says="has made that its data store")
    assert replica.objects.keys() == before
    with second.mount() as mount:
        write_synced(mount / "new", b"y" * MIB)
        assert "30d" in second.curvefs("backup", "schedule", mount).stdout


@pytest.mark.long
def test_status_of_a_standalone_mount_reports_a_failing_replica(box, standalone):
    mount = standalone.mount()
    box.curvefs("backup", "schedule", mount, "--every", "1s")
    standalone.curvefs("replica", "add", standalone.dir, f"dir:{box / 'replica'}")
    (box / "replica").rename(box / "away")
    write_synced(mount / "file", b"x" * MIB)
    wait_until(lambda: "to the replica failed" in box.curvefs("status", mount, code=None).stdout, "it is reported")
    box.curvefs("status", mount, code=1)
    (box / "away").rename(box / "replica")
    wait_until(lambda: box.curvefs("status", mount, code=None).code == 0, "the replica works again")


@pytest.mark.long
def test_promote_works_after_a_new_recovery_key(box, cluster, s3):
    fs = cluster.fs(box, "rekeyed")
    fs.curvefs("fs", "create", fs.name, "--data", "s3://bucket/fs", *s3.options, "--require-token")
    add_replica(fs, s3)
    wait_for_replica(fs)
    fs.curvefs("fs", "recovery-key", "replace", fs.name, "--yes")
    fs.curvefs("replica", "promote", fs.name)


def test_truncated_object_in_the_replica_is_detected_and_copied_again(box, standalone, s3):
    mount = standalone.mount("--data", "s3://bucket/fs", *s3.options)
    write_synced(mount / "file", b"x" * MIB)
    replica = add_replica(standalone, s3)
    mount.upgrade()
    replica.wait_for("file").umount()
    mount.umount()
    key = next(key for key in replica.objects.keys() if key.startswith("objects/0"))
    replica.objects[key] = replica.objects[key][:1000]
    box.curvefs("backup", "verify", *replica.options, code=ANY_FAILURE, says="missing or damaged")
    standalone.curvefs("replica", "promote", standalone.dir)
    assert has_data(standalone.mount() / "file", b"x" * MIB)


@pytest.mark.long
def test_killed_restore_continues(box, cluster, standalone, s3):
    with standalone.mount("--data", "s3://bucket/fs", *s3.options) as mount:
        create_empty_files(box.mkdir(mount / "many"), 3000)
        fill_tree(mount / "tree")
        box.curvefs("snapshot", "create", mount, "before")
        box.curvefs("backup", "create", mount)
        expected = describe_tree(mount.path)
        # The first read of a part verifies it, and the second loads it.
        proxy, copy = FaultProxy(box, s3.endpoint), cluster.fs(box, "continued")
        restore = ["restore", "--from", "s3://bucket/fs", "--s3-endpoint", proxy.endpoint, "--s3-region", s3.region, copy.name]
        reads = itertools.count(1)
        proxy.next_fault = lambda line: "held" if re.match(r"GET \S+/\d+_1_", line) and next(reads) == 2 else None
        process = box.spawn(box.program("curvefs"), *restore, env=cluster.env)
        wait_until(lambda: proxy.injected, "the restore is loading")
        process.kill()
        (mount / "later").touch()
        box.curvefs("backup", "create", mount)
    copy.assert_mount_fails(code=ANY_FAILURE, says="has not finished")
    copy.curvefs(*restore, "--at", "0 seconds ago", code=ANY_FAILURE, says="continue with --backup")
    copy.curvefs(*restore)
    assert describe_tree(copy.mount().path) == expected
    copy.fsck()
