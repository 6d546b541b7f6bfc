"""`curvefs status` and `curvefs ok-to-stop`. Each test causes a real fault, and checks that it is named."""
import contextlib
import ctypes
import itertools
import os
import shlex
import shutil
import signal
import struct

import pytest

from harness import system
from harness.cluster import METASERVERS, Cluster
from harness.disks import ext4_disk, tmpfs_disk
from harness.s3 import Forwarder
from harness.util import (DEADLINE, MIB, OPERATION_FAILED, create_empty_files, has_data, require_programs, retry,
                          wait_until, write_synced)

DEGRADED, BROKEN = 1, 4


def address_of(cluster, name):
    return cluster.processes()[name]["address"]


def followers_of(fs):
    return sorted(set(METASERVERS) - {fs.leader_process(fs.copysets()[0])})


def test_healthy_cluster_has_evidence_for_every_check(cluster, cluster_fs):
    cluster_fs.mount()
    cluster.wait_until_healthy()
    checks = cluster.json("status", "--scrub")["checks"]
    assert len(checks) >= 14 and all(check["severity"] == "ok" and check["evidence"] for check in checks), checks
    cluster.curvefs("ok-to-stop", "host1", says="ok to stop")
    cluster.curvefs("ok-to-stop", "host1", "host2", code=DEGRADED, says="1 of 3 working replicas")
    cluster.curvefs("ok-to-stop", cluster.mds, code=DEGRADED, says="no other MDS")
    cluster.curvefs("ok-to-stop", "no-such-host", code=OPERATION_FAILED)


@pytest.mark.long
def test_replica_behind_a_firewall_lags(box, network):
    cluster = Cluster(box).up_small()
    fs = cluster.create_fs(box)
    mount = fs.mount("--sync-metadata")
    victim, other = followers_of(fs)
    # Each server runs as its own user, so that the rules cut only the connections between the servers.
    addresses = {name: address_of(cluster, name) for name in METASERVERS}
    victim_address, other_address = addresses[victim], addresses[other]
    uids = {name: 60000 + i for i, name in enumerate(METASERVERS)}
    rules = [f"pref 10 uidrange {uids[a]}-{uids[a]} ipproto tcp dport {addresses[b].split(':')[1]} blackhole".split()
             for a, b in itertools.permutations(METASERVERS, 2) if victim in (a, b)]
    for rule in rules:
        box.run("ip", "rule", "add", *rule)
    program = shutil.copy(box.program("curvefs-metaserver"), box.mkdir("bin"))
    for name in METASERVERS:
        own = box.mkdir(f"own-{name}")
        command = cluster.command_of(name, {"--dir": own / "dir", "--log-file": "-"})
        cluster.kill(name)
        shutil.move(cluster.dir / name, own / "dir")
        box.run("chown", "-R", uids[name], own)
        box.spawn(*system.as_user(uids[name]), program, *command[1:], "--maintenance=false", log=name)
    create_empty_files(mount, 200)

    cluster.wait_for_finding("replica-lag", object=victim_address)
    cluster.curvefs("status", code=DEGRADED)
    assert not cluster.json("ok-to-stop", other_address, code=DEGRADED)["ok"]
    assert cluster.json("ok-to-stop", victim_address)["ok"]
    for rule in rules:
        box.run("ip", "rule", "del", *rule)
    cluster.wait_until_healthy()


@pytest.mark.long
def test_lost_quorum(box, private_cluster):
    cluster = private_cluster
    cluster.create_fs(box)
    cluster.kill("metaserver1")
    cluster.wait_for_finding("quorum", severity="warning", cause="unreachable")
    cluster.curvefs("ok-to-stop", "host2", code=DEGRADED)
    cluster.kill("metaserver2")
    cluster.wait_for_finding("quorum", severity="error", object="copyset")
    cluster.curvefs("status", code=BROKEN)
    cluster.start("metaserver1", "metaserver2")
    cluster.wait_until_healthy()


def replace_in_raft_checkpoint(path, old, new):
    """Changes the state of a stopped replica without breaking the checksum. See docs/reference/formats.md."""
    data = path.read_bytes()[:-8]
    assert old in data
    data = data.replace(old, new)
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    xxh3.restype, xxh3.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t]
    path.write_bytes(data + struct.pack("<Q", xxh3(data, len(data))))


@pytest.mark.long
def test_periodic_scrub_finds_diverged_replica(box, private_cluster):
    cluster = private_cluster
    cluster.replace_mds("--heartbeat-interval", "500ms")  # Each step of a rebuild takes one heartbeat.
    fs = cluster.create_fs(box)
    with fs.mount() as mount:
        create_empty_files(mount, 5000)  # several slices
        os.setxattr(mount / "4321", "user.note", b"original value")
    copyset = fs.copysets()[0]
    victim = followers_of(fs)[0]
    address = address_of(cluster, victim)
    assert cluster.json("status", "--scrub")["health"] == "healthy"
    cluster.curvefs("copyset", "checkpoint", copyset, "--server", address)
    checkpoint = cluster.dir / victim / f"copysets/{copyset:016x}/store/snapshot"
    wait_until(lambda: b"original value" in checkpoint.read_bytes(), "the checkpoint is written", retry_on=OSError)
    cluster.kill(victim)
    replace_in_raft_checkpoint(checkpoint, b"original value", b"tampered value")
    cluster.start(victim)
    for name in METASERVERS:
        cluster.restart_with(name, {"--scrub-interval": "1s"})

    finding = cluster.wait_for_finding("replica-digests", severity="error", object=address, action="copyset destroy")
    cluster.curvefs("status", code=BROKEN)
    cluster.curvefs(*shlex.split(finding["action"].split("'")[1])[1:])
    retry(lambda: cluster.curvefs("status", "--scrub"), "the replica is rebuilt")


@pytest.mark.long
def test_scrub_finds_no_difference_while_files_of_a_snapshot_change(box, private_cluster):
    mount = private_cluster.create_fs(box).mount("--sync-metadata")
    create_empty_files(mount, 1000)

    def change(first):
        for i in itertools.cycle(range(first, 1000, 8)):
            os.utime(mount / str(i))

    workers = [box.fork(change, first) for first in range(8)]
    for i in range(10):
        box.curvefs("snapshot", "create", mount, f"s{i}")
        checks = private_cluster.json("status", "--scrub", code=None)["checks"]
        assert [check["severity"] for check in checks if check["name"] == "replica-digests"] == ["ok"]
    for worker in workers:
        worker.kill()
    for name in METASERVERS:  # A later pass would clear a false alarm.
        assert "differs from the leader" not in (private_cluster.dir / f"log/{name}.log").read_text()


def test_nearly_full_disk(box, private_cluster):
    disk = tmpfs_disk(box, 512, "small")
    listen, grpc = (f"127.0.0.1:{port}" for port in system.free_ports(2))
    box.spawn(*private_cluster.command_of("metaserver1", {"--dir": disk / "dir", "--listen": listen, "--grpc-listen": grpc,
                                                          "--metrics": "off", "--host-name": "host4"}))
    wait_until(lambda: any(row["address"] == listen and row["answers"]
                           for row in private_cluster.status()["metaservers"]), "the metaserver has registered")
    box.run("fallocate", "-l", shutil.disk_usage(disk).free - 20 * MIB, disk / "filler")
    private_cluster.wait_for_finding("disk-space", object=listen, cause=r"9\d% full")


@pytest.mark.long
def test_placement_and_status_agree_on_which_disks_are_full(box):
    disk = ext4_disk(box, "256G")  # The image is sparse, and fallocate() does not write to it.
    box.run("fallocate", "-l", shutil.disk_usage(disk).free - 20_000 * MIB, disk / "filler")
    cluster = Cluster(box, disk / "cluster").up_small()
    cluster.create_fs(box)
    cluster.wait_until_healthy()

    box.run("fallocate", "-l", "10G", disk / "more")
    cluster.wait_for_finding("disk-space", cause=r"9\d% full")
    names = (f"more{number}" for number in itertools.count())

    def create():
        name = next(names)
        return cluster.curvefs("fs", "create", name, "--data", f"dir:{box / name}", code=None)

    wait_until(lambda: "too few metaservers have disk space" in create().output, "the MDS names the cause", interval=1)
    (disk / "more").unlink()
    wait_until(lambda: create().code == 0, "the MDS places copysets again", interval=1)
    cluster.down()


@pytest.mark.long
def test_etcd_down_and_wiped(box, private_cluster):
    cluster = private_cluster
    cluster.create_fs(box)
    cluster.kill("etcd1")
    cluster.wait_for_finding("etcd", severity="error", object="etcd member")
    shutil.rmtree(cluster.dir / "etcd1")
    cluster.start("etcd1")
    cluster.wait_for_finding("etcd", severity="error", cause="lost its data")
    cluster.curvefs("status", code=BROKEN)


def test_no_metaservers(box, private_cluster):
    address = f"127.0.0.1:{system.free_ports(1)[0]}"
    box.spawn(*private_cluster.command_of("mds1", {"--cluster": "empty", "--listen": address, "--metrics": "off"}))
    retry(lambda: box.curvefs("fs", "list", "--mds", address), "the MDS serves requests")
    box.curvefs("status", "--mds", address, code=BROKEN, says="no metaserver is registered")


@pytest.mark.long
def test_different_configuration_and_skewed_clock(box, private_cluster):
    cluster = private_cluster
    cluster.restart_with("metaserver2", {"--session-timeout": "77s"})
    cluster.wait_for_finding("configuration", object=address_of(cluster, "metaserver2"), cause="session-timeout")
    cluster.restart_with("metaserver3", {}, env=box.wrong_clock(90))
    cluster.wait_for_finding("clock-skew", object=address_of(cluster, "metaserver3"), cause="ahead of")


@pytest.mark.long
def test_overdue_backups_and_snapshots_of_a_changed_file_system(box, private_cluster):
    cluster = private_cluster
    fs = cluster.create_fs(box, "--partitions", 2)
    with fs.mount() as mount:
        for name in "a", "b":
            write_synced(box.mkdir(mount / name) / "file", b"old")
        box.curvefs("snapshot", "schedule", mount, "--hourly", 2)
        wait_until(lambda: os.listdir(mount / ".snapshots"), "the scheduled snapshot exists")
        box.curvefs("backup", "schedule", mount, "--every", "2s")
        box.curvefs("backup", "create", mount)
        assert (mount / "a/file").read_bytes() == b"old"  # An access time is not a change.
    token = fs.create_token("tenant", "--subdir", "/b")[1]

    def overdue():
        return {row["name"]: row["summary"] for row in cluster.status()["checks"]
                if row["name"] in ("backups", "snapshots") and row["severity"] not in ("ok", "notice")}

    for name in METASERVERS:  # Three hours pass.
        cluster.restart_with(name, {"--maintenance": "false"}, env=box.wrong_clock(3 * 3600))
    wait_until(lambda: cluster.status()["copysets"]["led"] == len(fs.copysets()), "the copysets have leaders")
    assert overdue() == {}
    with fs.mount("--token-file", token) as tenant:
        write_synced(tenant / "file", b"new")
    finding = cluster.wait_for_finding("backups", object=fs.name, cause="no backup")
    assert {summary.split(";")[0] for summary in overdue().values()} == {"1 problem"} and len(overdue()) == 2
    token = fs.create_token("whole")[1]
    cluster.curvefs(*finding["action"].split("'")[1].replace("FILE", str(token)).split()[1:])
    assert "backups" not in overdue()
    with fs.mount("--token-file", token):
        wait_until(lambda: not overdue(), "the mount has taken the snapshot")


@pytest.mark.long
def test_store_errors_and_dead_write_back_client(box, private_cluster, s3):
    cluster, route = private_cluster, Forwarder(box, s3.endpoint)
    fs = cluster.create_fs(box, *s3.options, data="s3://bucket/health")
    cache, data = ["--cache-dir", box / "cache", "--writeback"], os.urandom(5 * MIB)
    mount = fs.mount(*cache, "--s3-endpoint", route.endpoint, "--s3-timeout", "2s")
    route.close()
    write_synced(mount / "file", data)
    cluster.wait_for_finding("store-errors", object=str(mount))
    cluster.wait_for_finding("pending-uploads", cause="cache disk has the only copy")
    assert "store" in {check["name"] for check in box.json("doctor", mount, code=BROKEN)["checks"]
                       if check["severity"] == "error"}
    mount.kill()
    cluster.wait_for_finding("pending-uploads", object=str(box / "cache"), cause="only copy")
    cluster.curvefs("status", code=DEGRADED)
    with fs.mount(*cache) as mount:
        assert has_data(mount / "file", data)
        cluster.wait_until_healthy()
        with system.frozen(mount.pid):
            cluster.wait_for_finding("pending-uploads", object=str(mount), cause="has not reported")
    cluster.wait_until_healthy()


@pytest.mark.long
def test_quotas_near_their_limit(box, cluster):
    fs = cluster.create_fs(box, "--capacity", "20MiB")
    mount = fs.mount()
    (mount / "a/b").mkdir(parents=True)
    box.curvefs("quota", "set", mount / "a/b", "--inodes", 100)
    create_empty_files(mount / "a/b", 95)
    write_synced(mount / "large", os.urandom(19 * MIB))
    cluster.wait_for_finding("quotas", object="directory /a/b", cause="95 of 100 inodes")
    cluster.wait_for_finding("quotas", object=f"^file system '{fs.name}'")
    box.run("rm", "-r", mount / "a", mount / "large")
    cluster.wait_until_healthy()


@pytest.mark.long
def test_expiring_certificate(box):
    require_programs("openssl")
    cluster = Cluster(box).up_small("--tls")
    cluster.wait_until_healthy()
    tls = cluster.dir / "tls"
    box.run("openssl", "x509", "-x509toreq", "-in", tls / "metaserver1.pem", "-key", tls / "metaserver1.key",
            "-copy_extensions", "copy", "-out", box / "request.pem")
    box.run("openssl", "x509", "-req", "-in", box / "request.pem", "-copy_extensions", "copy", "-CA", tls / "cluster-ca.pem",
            "-CAkey", tls / "cluster-ca.key", "-days", 2, "-set_serial", 99, "-out", box / "short.pem")
    cluster.restart_with("metaserver1", {"--tls-cert": box / "short.pem"})
    cluster.wait_for_finding("certificates", object=address_of(cluster, "metaserver1"), cause=r"expires in (2|1\.9\d)d")


@pytest.mark.long
def test_reinstalled_metaserver_is_rebuilt_at_once(box, private_cluster):
    cluster = private_cluster
    cluster.replace_mds("--heartbeat-interval", "500ms")  # Each step of a rebuild takes one heartbeat.
    fs = cluster.create_fs(box)
    mount = fs.mount()
    write_synced(mount / "file", b"data")
    old_ids = {row["id"] for row in cluster.status()["metaservers"]}
    cluster.kill("metaserver2")
    shutil.rmtree(cluster.dir / "metaserver2")
    cluster.start("metaserver2")
    wait_until(lambda: {row["id"] for row in cluster.status()["metaservers"]} - old_ids, "it has a new id")
    cluster.wait_until_healthy()  # --offline-after is ten minutes
    assert len(cluster.status()["metaservers"]) == 3
    assert cluster.json("events", "--kind", "repair")
    cluster.kill("metaserver1")
    write_synced(mount / "another", b"data")


@contextlib.contextmanager
def extra_metaserver(box, cluster, *options):
    process = box.spawn(box.program("curvefs-metaserver"), "--dir", box / "extra", "--mds", cluster.mds, "--cluster",
                        cluster.name, "--pool", "cluster", "--zone", "zone1", "--host-name", "host4", "--metrics",
                        "off", *options, log="extra")
    yield process
    process.send_signal(signal.SIGTERM)
    process.wait(DEADLINE)


def test_advertised_address(box, private_cluster):
    cluster, port = private_cluster, system.free_ports(1)[0]
    wildcard = ["--listen", f"0.0.0.0:{port}", "--insecure"]
    for options, message in ((wildcard, "--advertise"),
                             ([*wildcard, "--advertise", "127.0.0.1:1"], "cannot use the address")):
        with extra_metaserver(box, cluster, *options) as process:
            assert process.wait(DEADLINE) != 0
        assert message in (box / "extra.log").read_text()
    with extra_metaserver(box, cluster, *wildcard, "--advertise", "127.0.0.2"):
        wait_until(lambda: any(row["address"] == f"127.0.0.2:{port}" and row["answers"]
                               for row in cluster.status()["metaservers"]), "the metaserver has registered")
        cluster.wait_until_healthy()
