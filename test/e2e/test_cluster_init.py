"""`curvefs cluster init`. The servers run with the generated files, in a network namespace."""
import os

import pytest

from harness.cluster import Cluster
from harness.util import (MOUNT_FAILED, OPERATION_FAILED, USAGE_ERROR, files_below, mode_of, require_programs, retry,
                          write_synced)

HOSTS = [f"127.0.0.{n}" for n in range(1, 5)]


def test_generated_cluster_works_and_is_secure(box, network):
    require_programs("etcd", "unshare")
    site, config, data = box / "my site", box.mkdir("etc"), box.mkdir("data")
    mds = box.json("cluster", "init", site, "--hosts", ",".join(HOSTS), "--config-dir", config, "--data-dir", data)["mds"]
    keys = list(site.rglob("*.key"))
    assert len(keys) == 17 and all(mode_of(key) == 0o600 for key in keys)
    assert sorted(os.listdir(site / "servers" / HOSTS[3])) == ["ca.pem", "metaserver.toml", "server.key", "server.pem"]

    def start(host, name, *command):
        """Runs a server that sees only the files of `host` in the configuration and data directories."""
        (own_data := box / f"data-{host}").mkdir(mode=0o700, exist_ok=True)
        script = 'mount --bind "$1" "$2"; mount --bind "$3" "$4"; shift 4; exec "$@"'
        box.spawn("unshare", "--mount", "sh", "-ec", script, "sh", site / "servers" / host, config, own_data, data,
                  *command, log=f"{name}-{host}")

    for host in HOSTS[:3]:
        # On loopback, a peer does not connect from the address in its certificate.
        start(host, "etcd", "sh", config / "etcd.sh", "--experimental-peer-skip-client-san-verification")
        start(host, "mds", box.program("curvefs-mds"), "--config", config / "mds.toml")
    lines = box.shell('. "$SITE/admin/env.sh"; env | grep "^CURVEFS_\\(MDS\\|TLS\\)"', env={"SITE": site}).stdout
    cluster = Cluster(box)
    cluster.mds, cluster.env = mds, dict(line.split("=", 1) for line in lines.splitlines())
    retry(lambda: cluster.json("fs", "list"), "an MDS serves requests")
    for host in HOSTS:
        start(host, "metaserver", box.program("curvefs-metaserver"), "--config", config / "metaserver.toml")
    retry(lambda: cluster.curvefs("status", says="4 of 4 up"), "the cluster is healthy")

    store = f"dir:{box / 'objects'}"
    cluster.curvefs("fs", "create", "home", "--data", store, says="fs token create home")
    fs = cluster.fs(box, "home")
    client = {"CURVEFS_TLS_CERT": site / "client/mount.pem", "CURVEFS_TLS_KEY": site / "client/mount.key"}
    fs.curvefs("mount", fs.url, fs.free_mount_point(), env=client, code=MOUNT_FAILED, says="requires a token")
    cluster.curvefs("fs", "token", "create", "home", env=client, code=OPERATION_FAILED, says="certificate")
    with fs.mount("--token-file", fs.create_token("home")[1], env=client) as mount:
        write_synced(mount / "file", b"data")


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


def test_bad_arguments_write_nothing(box):
    site = box / "site"
    for hosts, message in ("a,b", "at least three"), ("a,b,a", "more than once"), ("a,b,../c", "not the DNS name"):
        box.curvefs("cluster", "init", site, "--hosts", hosts, code=(OPERATION_FAILED, USAGE_ERROR), says=message)
    assert not site.exists()
    box.curvefs("cluster", "init", site, "--hosts", "a.example,b.example,c.example")
    assert 'listen = "0.0.0.0:8300"\nadvertise = "b.example:8300"' in (site / "servers/b.example/mds.toml").read_text()
    before = files_below(site), (site / "authority/cluster-ca.key").read_bytes()
    box.curvefs("cluster", "init", site, "--hosts", "d,e,f", code=OPERATION_FAILED, says="not empty")
    assert (files_below(site), (site / "authority/cluster-ca.key").read_bytes()) == before
