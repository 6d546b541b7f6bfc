"""Causes each loss that docs/disaster-recovery.md covers, and executes the commands of its runbook."""
import os
import re
import shutil
from pathlib import Path

import pytest

from harness.bucket import Prefix
from harness.cluster import METASERVERS, Cluster
from harness.sandbox import ANY_FAILURE
from harness.util import OPERATION_FAILED, USAGE_ERROR, describe_tree, fill_tree, full, wait_until, write_in_synced_pieces, write_synced

GUIDE = (Path(__file__).resolve().parents[2] / "docs/disaster-recovery.md").read_text()


class Site:
    """A cluster with a mounted file system that has two partitions and its data in S3."""

    def __init__(self, box, cluster, s3):
        self.box, self.cluster = box, cluster
        self.fs = cluster.create_fs(box, *s3.options, "--partitions", 2, name="home", data="s3://bucket/home")
        self.mount = self.fs.mount()
        self.project = self.mount / "project"
        fill_tree(self.project)
        self.expected = describe_tree(self.project)
        self.env = {"PATH": f"{box.build_dir}:{os.environ['PATH']}", "FS": "home", "MNT": self.mount.path,
                    "STORE": "s3://bucket/home", "SECOND": "s3://bucket/second",
                    "ENDPOINT": s3.endpoint, "REGION": s3.region,
                    "DIR": cluster.dir / METASERVERS[0]}

    def runbook(self, title):
        """Returns one function for each block of commands in the section."""
        section = GUIDE.split(f"\n## {title}\n")[1].split("\n## ")[0]
        return [lambda block=block, **env: self.box.shell(block, env={**self.cluster.env, **self.env, **env})
                for block in re.findall(r"```sh\n(.*?)```", section, re.S)]

    def destroy(self, *names):
        self.cluster.kill(*names)
        for name in names:
            shutil.rmtree(self.cluster.dir / name)

    def assert_intact(self):
        """Checks the files through a new mount, and that the file system accepts writes."""
        with self.fs.mount() as mount:
            assert describe_tree(mount / "project") == self.expected
            write_synced(mount / "new", os.urandom(1 << 20))
        self.fs.fsck()


def wait_for_state_copies(fs):
    """Waits until every metaserver has a copy of the MDS state that is newer than all earlier commands."""
    marker = b"\xf1\xe2\xd3\xc4\xb5\x26"  # The protobuf varint of the new limit.
    fs.update("--inodes", sum((byte & 0x7f) << 7 * i for i, byte in enumerate(marker)))
    copies = [fs.cluster.dir / name / "mds-state" for name in METASERVERS]
    wait_until(lambda: all(marker in copy.read_bytes() for copy in copies),
               "the metaservers have the current MDS state", retry_on=OSError)


@pytest.fixture
def site(box, private_cluster, s3):
    return Site(box, private_cluster, s3)


def test_a_deleted_tree(box, site):
    enable, drill = site.runbook("Prepare")
    from_trash, from_snapshot = site.runbook("A deleted tree")
    enable()
    assert "takeover" not in drill().output
    site.mount.umount()
    site.fs.mount()  # A running mount needs up to ten seconds to notice the trash.
    expected = describe_tree(site.project)
    box.curvefs("snapshot", "create", site.mount, "monday")
    box.run("rm", "-rf", site.project)
    from_trash()
    assert describe_tree(site.project) == expected
    from_snapshot()
    assert describe_tree(site.mount / "project-monday") == expected
    site.fs.fsck()


@pytest.mark.long
def test_a_disk(site):
    (wait,) = site.runbook("A disk")
    site.cluster.replace_mds("--heartbeat-interval", "500ms")
    site.destroy(METASERVERS[0])
    site.cluster.start(METASERVERS[0])
    wait()
    site.assert_intact()


@pytest.mark.long
def test_a_majority(site):
    find, recover, retire, finish = site.runbook("A majority")
    survivor, *lost = METASERVERS
    site.mount.umount()
    address = site.cluster.processes()[survivor]["address"]
    replicas = {row["copyset"]: peer["replica"] for row in site.cluster.json("copyset", "list")
                for peer in row["peers"] if peer["address"] == address}
    site.fs.fsck()  # This leaves the survivor time to receive the last changes.
    lost_ids = [server["id"] for server in site.cluster.metaservers() if server["address"] != address]
    site.destroy(*lost)
    # The MDS fails over too, so the lost metaservers never report to it. Each step of a rebuild takes one heartbeat,
    # and a new metaserver receives replicas after three times --unstable-after.
    site.cluster.replace_mds("--heartbeat-interval", "500ms", "--unstable-after", "6s")
    find()
    site.cluster.kill(survivor)
    for copyset, replica in replicas.items():
        recover(COPYSET=copyset, REPLICA=replica)
    for lost_id in lost_ids:
        retire(ID=lost_id)
    site.cluster.start(*METASERVERS)
    finish()
    site.assert_intact()


@pytest.mark.long
def test_etcd(site):
    (restore,) = site.runbook("etcd")
    wait_for_state_copies(site.fs)
    site.cluster.kill("mds1")
    site.destroy("etcd1")
    site.cluster.start("etcd1", "mds1")
    write_synced(site.mount / "during", b"x" * (1 << 20))
    restore(DIR=max((site.cluster.dir / name for name in METASERVERS),
                    key=lambda directory: (directory / "mds-state").stat().st_mtime_ns))
    site.assert_intact()
    write_synced(site.mount / "after", b"y" * (1 << 20))
    assert site.cluster.create_fs(site.box).info()["id"] > site.fs.info()["id"]
    site.cluster.curvefs("restore-mds", site.env["DIR"], code=OPERATION_FAILED, says="nothing to restore")
    site.fs.fsck()


@pytest.mark.long
def test_stale_copy_of_the_mds_state_is_refused(box, private_cluster):
    cluster, stale = private_cluster, box.mkdir("stale")
    current = cluster.dir / METASERVERS[0]
    cluster.replace_mds("--heartbeat-interval", "500ms")
    wait_until(lambda: shutil.copy(current / "mds-state", stale), "there is a copy", retry_on=OSError)
    fs = cluster.create_fs(box, name="latecomer")
    wait_for_state_copies(fs)

    def lose_etcd():
        cluster.custom_mds.kill()
        cluster.kill("etcd1")
        shutil.rmtree(cluster.dir / "etcd1")
        cluster.start("etcd1")
        cluster.start_custom_mds()

    lose_etcd()
    cluster.curvefs("restore-mds", stale, code=OPERATION_FAILED, says="has a newer copy")
    cluster.curvefs("restore-mds", stale, "--force", says="0 file systems")
    wait_until((current / "mds-state.previous").exists, "the metaserver has received the stale state")
    lose_etcd()
    cluster.curvefs("restore-mds", current, "--previous", says="1 file system")
    cluster.wait_until_healthy()
    write_synced(fs.mount() / "file", b"data")


@pytest.mark.long
def test_etcd_is_lost_while_all_servers_are_down(box, site):
    site.mount.umount()
    cluster, directory = site.cluster, site.env["DIR"]
    wait_for_state_copies(site.fs)
    cluster.kill("mds1", *METASERVERS)
    site.destroy("etcd1")
    cluster.start("etcd1", "mds1")
    cluster.curvefs("restore-mds", directory, code=OPERATION_FAILED, says="--force")
    cluster.curvefs("restore-mds", directory, "--force")
    cluster.start(*METASERVERS)
    cluster.wait_until_healthy()
    site.assert_intact()


@pytest.mark.long
def test_the_whole_cluster(box, site, s3):
    inspect, restore = site.runbook("The whole cluster")
    box.curvefs("backup", "create", site.mount)
    site.mount.kill()
    site.cluster.down()
    shutil.rmtree(site.cluster.dir)
    assert "verified" in inspect().stdout
    site.cluster = Cluster(box).up_small()
    site.fs = site.cluster.fs(box, "home")
    site.cluster.curvefs("fs", "create", "home", "--data", "s3://bucket/home", *s3.options, code=OPERATION_FAILED,
                         says="curvefs restore --from s3://bucket/home")
    restore()
    box.curvefs("umount", site.mount)
    site.assert_intact()


@pytest.mark.long
def test_the_bucket(site, s3):
    (enable, _), (promote,) = site.runbook("Prepare"), site.runbook("The bucket")
    write_in_synced_pieces(site.project / "fragments", os.urandom(4 << 20), 1 << 18)
    site.expected = describe_tree(site.project)
    enable()
    wait_until(lambda: site.fs.json("replica", "status", "home")["age_seconds"] is not None, "the replica is complete")
    # The unchanged files now refer to objects that the replica lacks.
    assert site.box.json("compact", site.mount)[0]["changed"] > 0
    site.mount.umount()
    first = Prefix(s3, "home")
    for key in first.keys():
        del first[key]
    promote()
    site.assert_intact()


def test_messages_lead_from_a_lost_directory_to_its_backup(box, standalone, s3):
    store, secret = "s3://bucket/lost", ["--encrypt-passphrase-file", box.write("secret", "passphrase")]
    with standalone.mount("--data", store, *s3.options, *secret) as mount:
        (mount / "file").write_text("data")
        backups = [box.json("backup", "create", mount)["id"] for _ in range(2)]
    shutil.rmtree(standalone.dir)

    advice = f"curvefs restore --from {store}"
    standalone.assert_mount_fails("--data", store, *s3.options, says=advice)
    for command in ["fsck", store], ["snapshot", "list", store], ["takeover", store], ["mount", store, mount]:
        box.curvefs(*command, code=ANY_FAILURE, says=advice)
    box.curvefs("backup", "list", "s3://bucket/typo", *s3.options, code=OPERATION_FAILED, says="location")
    assert [row["id"] for row in box.json("backup", "list", store, *s3.options)] == backups
    box.curvefs("backup", "verify", store, *s3.options, code=ANY_FAILURE, says="passphrase")
    assert len(box.json("backup", "verify", store, "--all", *s3.options, *secret)) == 2
    box.curvefs("restore", "--from", store, *s3.options, *secret, "--standalone", standalone.dir, "--takeover",
                "--backup", backups[0], says="newer backups")
    assert (standalone.mount(*secret) / "file").read_text() == "data"


@pytest.mark.parametrize("kind", ["standalone", full("cluster")])
def test_old_drill_does_not_take_over_from_a_newer_backup(request, box, standalone, s3, kind):
    secret = ["--encrypt-passphrase-file", box.write("secret", "passphrase")]
    cluster = request.getfixturevalue("private_cluster") if kind == "cluster" else None

    def restore(name):
        command = ["restore", "--from", "s3://bucket/fs", *s3.options, *secret]
        if cluster:
            cluster.curvefs(*command, name)
            return cluster.fs(box, name).url
        box.curvefs(*command, "--standalone", box / name)
        return box / name

    with standalone.mount("--data", "s3://bucket/fs", *s3.options, *secret) as mount:
        box.curvefs("backup", "create", mount)
        old = restore("old")
        (mount / "later").write_bytes(os.urandom(1 << 20))
        newest = box.json("backup", "create", mount)["id"]
    gc = ["gc", old, "--delete", "--older-than", "0s"]
    box.curvefs("takeover", old, code=ANY_FAILURE, says=f"backup {newest}")
    box.curvefs(*gc, code=ANY_FAILURE, says="does not own")
    box.curvefs("takeover", restore("current"))
    box.curvefs("takeover", "--force", old)
    box.curvefs(*gc, says="1 unreferenced object.*deleted")


@pytest.mark.long
def test_wrong_endpoint_is_reported_without_a_long_wait(box):
    box.curvefs("backup", "list", "s3://bucket/fs", "--s3-endpoint", "http://127.0.0.1:9", code=ANY_FAILURE, says="cannot be used",
                timeout=40)


def test_commands_for_the_whole_file_system_refuse_a_directory(box, standalone):
    with standalone.mount() as mount:
        (project := mount / "project").mkdir()
        box.curvefs("snapshot", "create", ".", "old", cwd=mount)
        box.curvefs("backup", "create", project, code=USAGE_ERROR, says=f"whole file system.*give {mount} ")
        box.curvefs("snapshot", "delete", project, "old", code=OPERATION_FAILED, says="belongs to the whole file system")
    box.curvefs("snapshot", "create", "curvefs:///project", "new", "--standalone", standalone.dir)  # of the directory only
    assert [row["name"] for row in box.json("snapshot", "list", standalone.dir)] == ["old"]
