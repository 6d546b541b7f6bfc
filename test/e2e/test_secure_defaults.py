"""A server refuses to be reachable without authentication, and limits the request rate of each mount."""
import signal
import subprocess
import time

import pytest

from harness import system
from harness.cluster import Cluster, MetaserverGroup
from harness.sandbox import join_all
from harness.util import DEADLINE, USAGE_ERROR, write_synced


@pytest.fixture(params=["mds", "metaserver"])
def server(request, box):
    """The command line of a server, without its addresses. An MDS listens even while etcd is unreachable."""
    options = ["--etcd", "127.0.0.1:1"] if request.param == "mds" else ["--dir", box / "dir", "--id", 1]
    return [box.program(f"curvefs-{request.param}"), *options]


def assert_starts(box, *command, **options):
    process = box.spawn(*command, stdout=subprocess.PIPE, **options)
    assert "listens on" in process.stdout.readline()
    process.send_signal(signal.SIGTERM)
    assert process.wait(DEADLINE) == 0


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]", "", "192.0.2.1", "server.example.org", "127.example.org"])
def test_server_without_tls_refuses_other_addresses_than_loopback(box, server, host):
    box.run(*server, "--listen", f"{host}:0", code=USAGE_ERROR, says=["without authentication", "--tls-ca", "--insecure"])
    assert not (box / "dir").exists()


def test_metaserver_checks_its_grpc_address_but_not_its_metrics_address(box):
    command = [box.program("curvefs-metaserver"), "--dir", box / "dir", "--id", 1, "--listen", "127.0.0.1:0"]
    box.run(*command, "--grpc-listen", "0.0.0.0:0", code=USAGE_ERROR, says="--grpc-listen.*without authentication")
    assert_starts(box, *command, "--metrics", "0.0.0.0:0")


def test_insecure_is_a_flag_a_key_and_an_environment_variable(box, server):
    command = [*server, "--listen", f"0.0.0.0:{system.free_ports(1)[0]}"]
    assert_starts(box, *command, "--insecure")
    assert_starts(box, command[0], "--insecure", *command[1:])
    box.run(*command, "--insecure", "false", code=USAGE_ERROR, env={"CURVEFS_INSECURE": "true"}, says="without authentication")
    assert_starts(box, *command, env={"CURVEFS_INSECURE": "true"})
    assert_starts(box, *command, "--config", box.write("server.toml", "insecure = true\n"))


def test_server_with_tls_listens_on_any_address(box, server):
    tls = Cluster(box).up("--tls", "--etcd", 1, "--mds", 1).dir / "tls"
    assert_starts(box, *server, "--listen", "0.0.0.0:0", "--tls-ca", tls / "cluster-ca.pem", "--tls-cert", tls / "client.pem",
                  "--tls-key", tls / "client.key")


@pytest.mark.long
def test_rate_limit_slows_a_mount_without_failing_its_calls(box):
    rate, writers, files = 100, 16, 10
    box.env["CURVEFS_CLIENT_RATE"] = rate
    fs = MetaserverGroup(box).fs(box)
    busy, other = fs.mount("--sync-metadata"), fs.mount()

    def write(directory):
        directory.mkdir()
        for i in range(files):
            write_synced(directory / str(i), b"%d" % i)

    start = time.monotonic()
    join_all([box.fork(write, busy / f"d{i}") for i in range(writers)])
    # Each file needs one request to create it and one to store its data. The limit allows a burst of 0.1 s.
    assert time.monotonic() - start > 2 * writers * files / rate - 0.2
    assert [(other / f"d{i}/9").read_bytes() for i in range(writers)] == [b"9"] * writers
    assert "session" not in busy.log()


@pytest.mark.long
def test_restore_into_a_cluster_that_requires_tokens(box, private_cluster):
    cluster = private_cluster
    original = cluster.create_fs(box)
    with original.mount() as mount:
        write_synced(mount / "file", b"data")
        box.curvefs("backup", "create", mount)
    cluster.replace_mds("--require-tokens", "true")
    cluster.wait_until_healthy()
    cluster.curvefs("restore", "--from", f"dir:{original.store}", "--mds", cluster.mds, "copy",
                    says="this new one has full access")
    copy = cluster.fs(box, "copy")
    assert copy.info()["token"] and not original.info()["token"]
    assert (copy.mount("--token-file", copy.create_token("copy")[1]) / "file").read_bytes() == b"data"
