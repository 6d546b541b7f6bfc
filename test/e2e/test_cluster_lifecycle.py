"""`curvefs cluster`: starting and stopping a cluster, killed servers, and power failures."""
import contextlib
import os
import shutil
import signal
import socket

import pytest

from harness import system
from harness.cluster import METASERVERS, Cluster
from harness.messages import expect_message, mentions
from harness.sandbox import ANY_FAILURE
from harness.util import (DEADLINE, OPERATION_FAILED, USAGE_ERROR, has_data, read_log, retry, sample_tree,
                          wait_until, write_synced)
from harness.workloads import SyncedFiles


@pytest.fixture
def large_cluster(box):
    """A cluster with three hosts."""
    return Cluster(box).up()


@pytest.mark.parametrize("peer", ["refusing", "silent"])
@pytest.mark.parametrize("server, option, waits_for", [("metaserver", "--mds", "waiting for the MDS"),
                                                       ("mds", "--etcd", "waiting for the election in etcd")])
def test_waiting_server_logs_why_and_stops_on_sigterm(box, peer, server, option, waits_for):
    with socket.socket() as unreachable:
        unreachable.bind(("127.0.0.1", 0))
        if peer == "silent":
            unreachable.listen()
        process = box.spawn(box.program(f"curvefs-{server}"), option, "%s:%d" % unreachable.getsockname(), "--listen",
                            "127.0.0.1:0", *["--dir", box / "dir"] * (server == "metaserver"), log=server)
        wait_until(lambda: mentions(read_log(box / f"{server}.log"), waits_for), "the server logs what it waits for")
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == 0  # TimeoutStopSec of the unit


def test_mds_survives_calls_that_end_without_a_status(box):
    """An etcd that uses TLS ends its calls in this way when it stops. RFC 9113 defines the frames."""
    headers, settings, end_stream, end_headers, status_200 = 1, 4, 1, 4, b"\x88"

    def frame(kind, flags=0, stream=bytes(4), payload=b""):
        return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream + payload

    with socket.create_server(("127.0.0.1", 0)) as etcd:
        mds = box.spawn(box.program("curvefs-mds"), "--etcd", "%s:%d" % etcd.getsockname(), "--listen", "127.0.0.1:0",
                        log="mds")
        etcd.settimeout(DEADLINE)
        calls = 0
        while calls < 3:
            assert mds.poll() is None
            # The MDS connects again if the handshake takes too long.
            with etcd.accept()[0] as peer, peer.makefile("rb") as received, contextlib.suppress(ConnectionError):
                received.read(24)  # the connection preface
                peer.sendall(frame(settings))
                while calls < 3 and (header := received.read(9)):
                    received.read(int.from_bytes(header[:3], "big"))
                    if header[3] == headers:
                        peer.sendall(frame(headers, end_headers | end_stream, header[5:], status_200))
                        calls += 1
    mds.terminate()
    assert mds.wait(DEADLINE) == 0


def test_status_of_a_missing_cluster_fails(box):
    box.curvefs("cluster", "status", box / "cluster", code=OPERATION_FAILED, says="does not contain a cluster")


def test_cluster_looks_for_etcd_in_path(box):
    Cluster(box)  # stops the cluster if it starts
    box.curvefs("cluster", "up", box / "cluster", env={"PATH": box.path}, code=OPERATION_FAILED, says="etcd is not in PATH")


def test_new_cluster_becomes_healthy_and_keeps_its_configuration(box):
    cluster = Cluster(box)
    box.curvefs("cluster", "up", cluster.dir, says="metaserver3 .*ready after")
    box.curvefs("cluster", "up", cluster.dir, says="already running")
    cluster.env["CURVEFS_MDS"] = box.json("cluster", "status", cluster.dir)["mds"]
    cluster.curvefs("status", says="healthy")
    box.curvefs("cluster", "up", cluster.dir, "--metaservers", 5, code=USAGE_ERROR, says="cannot be resized")

    wait_until(lambda: len(cluster.json("status", "--operators")["events"]) >= 3, "the MDS has judged the servers")
    assert cluster.json("status", "--operators")["operators"] == []
    for number in (1, 2, 3):
        expect_message(cluster.events(), rf"metaserver is online metaserver={number}\b")
    assert [server["health"] for server in cluster.metaservers()] == ["online"] * 3
    for server in cluster.status()["metaservers"]:
        assert cluster.process_at(server["address"]) == f"metaserver{server['id']}"
    cluster.curvefs("topology", "list", "metaserver", says="host2 +online")
    cluster.curvefs("server", "invite", code=ANY_FAILURE, says="need TLS")

    cluster.down()
    box.curvefs("cluster", "up", "--tls", cluster.dir, code=USAGE_ERROR, says="without --tls")
    wait_until(lambda: not box.running_pids(), "all processes have exited")


def test_cluster_with_tls_stops_all_its_processes(box):
    Cluster(box).up_small("--tls").down()
    wait_until(lambda: not box.running_pids(), "all processes have exited")


@pytest.mark.long
def test_hosts_with_tls_admit_clients_by_invitation_and_survive_the_loss_of_one(box):
    box.env["CURVEFS_STATE_DIR"] = box / "state"
    cluster = Cluster(box).up("--tls")
    assert [host["name"] for host in cluster.json("server", "list")["hosts"]] == ["host1", "host2", "host3"]
    invitation = cluster.json("fs", "create", "home", "--data", f"dir:{box / 'objects'}")["invitation"]
    retry(lambda: cluster.curvefs("ok-to-stop", "host2"), "a host may stop")
    cluster.kill("host2")
    box.curvefs("cp", box.write("file", "text"), invitation + "/file")
    retry(lambda: cluster.curvefs("ok-to-stop", "host3", code=1, says="etcd would be left with 1 of 3"), "an MDS leads")
    wait_until(lambda: [(host["name"], host["state"]) for host in cluster.status().get("hosts", [])] == [
        ("host1", "ready"), ("host2", "down"), ("host3", "ready")], "the status lists the dead host")
    cluster.curvefs("cluster", "start", cluster.dir, "mds2", code=OPERATION_FAILED, says="host2 is down")
    cluster.start("host2")
    cluster.kill("etcd2")
    cluster.start("host2")
    cluster.wait_until_healthy()
    for command in "stop", "start":
        box.curvefs("server", command, "--dir", cluster.dir / "hosts/host3")
    address = cluster.processes()["mds3"]["address"]
    cluster.kill("host3")
    shutil.rmtree(cluster.dir / "hosts/host3")
    box.curvefs("cluster", "status", cluster.dir, code=1, says="metaserver3 +lost")
    for command in ["up", cluster.dir], ["start", cluster.dir, "host3"]:
        box.curvefs("cluster", *command, code=OPERATION_FAILED, says="host3 has lost its directory")
    box.curvefs("server", "join", cluster.json("server", "invite")["invitation"], "--dir", cluster.dir / "hosts/host3",
                "--address", address)
    assert [server["name"] for server in cluster.json("topology", "list")["servers"]] == ["host1", "host2", "host3"]
    box.curvefs("cat", invitation + "/file", says="text")
    cluster.down()
    wait_until(lambda: not box.running_pids(), "all processes have exited")


def test_loss_of_the_mds_leader_and_a_metaserver_causes_no_error(box, large_cluster):
    cluster = large_cluster
    fs = cluster.create_fs(box)
    a, b = fs.mount(), fs.mount()
    (a / "f").write_text("one")
    load = SyncedFiles(box, a / "load")
    load.wait_for_progress()
    mds_leader = next(name for name, row in cluster.processes().items() if row["leads"])
    cluster.kill(mds_leader, "metaserver2")

    cluster.curvefs("fs", "list", "--timeout", f"{DEADLINE}s", says=fs.name)  # the command waits for a new leader
    cluster.curvefs("status", code=1, says="degraded")
    box.curvefs("cluster", "status", cluster.dir, code=1, says="killed")
    for _ in range(3):
        fs.fsck()
    with fs.mount() as third:
        assert (third / "f").read_text() == "one"
    load.wait_for_progress()
    load.stop()
    load.verify(b / "load")
    cluster.start(mds_leader, "metaserver2")
    cluster.wait_until_healthy()
    box.unmount_all()
    fs.assert_clean_after_gc()


@pytest.mark.long
def test_metaservers_restart_without_an_mds(box, private_cluster):
    mount = private_cluster.create_fs(box).mount()
    (mount / "before").mkdir()
    private_cluster.kill("mds1", *METASERVERS)
    private_cluster.start(*METASERVERS)
    box.run("mkdir", mount / "after")
    private_cluster.start("mds1")
    private_cluster.wait_until_healthy()


@pytest.mark.long
def test_data_survives_a_restart_and_a_power_failure(box, large_cluster):
    cluster = large_cluster
    fs = cluster.create_fs(box)
    with fs.mount() as mount:
        box.run("cp", "-r", sample_tree(), mount / "tree")
        load = SyncedFiles(box, mount / "load")
        load.wait_for_progress(50)
        load.stop()
        box.curvefs("cluster", "down", cluster.dir, code=OPERATION_FAILED, says="would hang")
    assert fs.info()["mounts"] == []
    cluster.curvefs("fs", "info", fs.name, says="mounts +0")
    expect_message(cluster.down().output, "is down")
    cluster.curvefs("fs", "list", "--timeout", "1s", code=OPERATION_FAILED, says="no MDS is reachable")

    cluster.up()
    with fs.mount() as mount:
        box.assert_same_tree(sample_tree(), mount / "tree")
        load.verify(mount / "load")
        (mount / "f").write_text("one")
        system.kill_and_wait(cluster.supervisor_pid())  # the kernel then kills all servers
        box.curvefs("cluster", "status", cluster.dir, code=ANY_FAILURE)
        retry(cluster.up, "the cluster starts after the power failure")
        assert (mount / "f").read_text() == "one"
        (mount / "f").write_text("two")
    fs.assert_clean_after_gc()


@pytest.mark.long
def test_rolled_back_metaserver_cannot_outvote_synced_changes(box, private_cluster):
    """A metaserver is restored from an old copy while the only other up-to-date replica is down."""
    cluster = private_cluster
    cluster.replace_mds("--heartbeat-interval", "200ms", "--unstable-after", "1s")
    fs = retry(lambda: cluster.create_fs(box, name="fs"), "the file system is created")
    files = {f"file{i}": bytes([i + 1]) * 100_000 for i in range(5)}
    directory, backup = cluster.dir / "metaserver2", box / "backup"
    with fs.mount(foreground=True) as mount:
        cluster.kill("metaserver3")
        retry(lambda: box.run("cp", "-aT", directory, backup), "the running server's directory is copied")
        for name, data in files.items():
            write_synced(mount / name, data)
    cluster.kill("metaserver2", "metaserver1")
    cluster.custom_mds.send_signal(signal.SIGTERM)
    cluster.custom_mds.wait(DEADLINE)
    shutil.rmtree(directory)
    backup.rename(directory)

    cluster.start_custom_mds()
    cluster.start("metaserver2", "metaserver3")
    wait_until(lambda: mentions("\n".join(cluster.status()["problems"]), "rolled back"), "status reports the rollback")
    assert cluster.status()["copysets"]["led"] == 0, "the rolled-back and the lagging replica elected a leader"

    cluster.start("metaserver1")
    wait_until(lambda: cluster.status()["health"] == "healthy", "the replica is rebuilt")
    expect_message(cluster.events(), "rolled back")
    cluster.kill("metaserver1")  # the quorum now needs the rebuilt replica
    with fs.mount(foreground=True) as mount:
        assert all(has_data(mount / name, data) for name, data in files.items())


# ---- Growth from one metaserver

@pytest.fixture
def one_server(box):
    """A cluster with one process of each kind, whose MDS schedules quickly."""
    cluster = Cluster(box).up_small("--metaservers", 1)
    cluster.replace_mds("--heartbeat-interval", "200ms", "--unstable-after", "1s")
    return cluster


def add_metaserver(cluster, number):
    """Starts a metaserver in a new zone, outside the supervisor."""
    listen, grpc = (f"127.0.0.1:{port}" for port in system.free_ports(2))
    return cluster.box.spawn(cluster.box.program("curvefs-metaserver"), "--dir", cluster.box / f"added{number}",
                             "--mds", cluster.mds, "--cluster", cluster.name, "--pool", "cluster", "--zone", f"zone{number}",
                             "--host-name", f"host{number}", "--listen", listen, "--grpc-listen", grpc, "--metrics", "off",
                             log=f"added{number}")


def wait_for_members(cluster, voters, learners):
    def roles():
        return {tuple(sorted(peer["learner"] for peer in row["peers"])) for row in cluster.json("copyset", "list")}
    wait_until(lambda: roles() == {(False,) * voters + (True,) * learners}, lambda: f"the members change:\n{cluster.events()}",
               retry_on=AssertionError, interval=0.2)


def restore_metaserver(cluster, backup):
    cluster.kill("metaserver1")
    shutil.rmtree(cluster.dir / "metaserver1")
    backup.rename(cluster.dir / "metaserver1")
    cluster.start("metaserver1")


@pytest.mark.long
def test_one_metaserver_grows_to_three_under_a_writer(box, one_server):
    cluster = one_server
    fs = retry(lambda: cluster.create_fs(box, "--partitions", 2, name="fs"), "the file system is created")
    cluster.wait_until_healthy()
    cluster.wait_for_finding("quorum", cause="only voter of .* since the last backup")
    cluster.curvefs("ok-to-stop", "host1", code=1, says="0 of 1 working replica\\b")
    with fs.mount() as mount:
        load = SyncedFiles(box, mount / "load")
        load.wait_for_progress()
        second = add_metaserver(cluster, 2)
        wait_for_members(cluster, voters=1, learners=1)
        system.send_signal(second.pid, signal.SIGSTOP)
        load.wait_for_progress()  # A learner is not part of the majority.
        system.send_signal(second.pid, signal.SIGCONT)
        add_metaserver(cluster, 3)
        wait_for_members(cluster, voters=3, learners=0)
        cluster.wait_until_healthy()
        cluster.kill("metaserver1")  # It was the only server that the mount knew at first.
        load.wait_for_progress()
        load.stop()
    with fs.mount() as mount:
        load.verify(mount / "load")


@pytest.mark.long
def test_copy_from_before_the_growth_does_not_elect_itself(box, one_server):
    cluster = one_server
    fs = retry(lambda: cluster.create_fs(box, name="fs"), "the file system is created")
    cluster.kill("metaserver1")
    box.run("cp", "-a", cluster.dir / "metaserver1", box / "backup")
    cluster.start("metaserver1")
    others = [add_metaserver(cluster, number) for number in (2, 3)]
    wait_for_members(cluster, voters=3, learners=0)
    with fs.mount() as mount:
        write_synced(mount / "new", b"data")
    for other in others:
        system.send_signal(other.pid, signal.SIGSTOP)
    restore_metaserver(cluster, box / "backup")
    wait_until(lambda: "rolled back" in cluster.curvefs("copyset", "status", 1, "--server", cluster.processes()["metaserver1"]["address"],
                                                        code=None).output, "the replica is stopped")
    for other in others:
        system.send_signal(other.pid, signal.SIGCONT)
    cluster.wait_until_healthy()
    with fs.mount() as mount:
        assert (mount / "new").read_bytes() == b"data"


@pytest.mark.long
def test_old_copy_of_the_only_metaserver_needs_unsafe_recovery(box, one_server):
    cluster = one_server
    fs = retry(lambda: cluster.create_fs(box, name="fs"), "the file system is created")
    with fs.mount() as mount:
        write_synced(mount / "old", b"data")
    cluster.kill("metaserver1")
    box.run("cp", "-a", cluster.dir / "metaserver1", box / "backup")
    cluster.start("metaserver1")
    with fs.mount() as mount:
        write_synced(mount / "new", b"data")
    restore_metaserver(cluster, box / "backup")
    cluster.wait_for_finding("quorum", cause="rolled back")
    cluster.kill("metaserver1")
    box.curvefs("copyset", "recover", 1, 1, "--dir", cluster.dir / "metaserver1", "--yes-i-know-data-may-be-lost")
    cluster.start("metaserver1")
    cluster.wait_until_healthy()
    with fs.mount("--read-only") as mount:
        assert os.listdir(mount) == ["old"]
    assert not list((cluster.dir / "metaserver1").glob("copysets/*/recovered")), "a later copy would be exempt"
