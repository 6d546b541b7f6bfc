"""Starts object stores of other projects on loopback, and installs them first if necessary."""
import base64
import dataclasses
import glob
import hashlib
import hmac
import json
import os
import shutil
import urllib.parse
import uuid
from pathlib import Path

import pytest

from harness import system
from harness.s3 import ACCESS_KEY, SECRET_KEY, S3Server
from harness.util import DEADLINE, require_programs, retry, wait_until


def _conda_program(box, name, package):
    if path := shutil.which(name):
        return path
    if not shutil.which("micromamba"):
        pytest.skip(f"{name} is not installed, and micromamba is not available to install it")
    with system.host_network():
        result = box.run("micromamba", "create", "-y", "-q", "-p", box / package, "-c", "conda-forge", package,
                         code=None, timeout=900)
    if result.code != 0:
        pytest.skip(f"cannot install {package}: {result.output[-200:]}")
    return box / package / "bin" / name


def _install_ceph(box):
    if all(map(shutil.which, ("ceph-mon", "ceph-osd", "radosgw", "radosgw-admin", "ceph", "monmaptool"))):
        return
    if os.geteuid() != 0:
        pytest.skip("radosgw is not installed, and only root can install it")
    install = "apt-get install -y -q --no-install-recommends ceph-mon ceph-osd ceph-common radosgw"
    with system.host_network():
        result = box.shell(f"{install} || {{ apt-get update -q && {install}; }}", code=None, timeout=900,
                           env={"DEBIAN_FRONTEND": "noninteractive"})
    if result.code != 0:
        pytest.skip(f"cannot install radosgw: {result.output[-200:]}")


def _launch(box, name, port, *command, region="us-east-1", **options):
    server = S3Server(name, f"http://127.0.0.1:{port}", region, box.spawn(*command, log=name, **options).pid)
    retry(lambda: box.run("curl", "-s", server.endpoint), f"{name} accepts requests", 2 * DEADLINE)
    return server


def _request(box, server, method, path):
    box.run("curl", "-fsS", "--aws-sigv4", f"aws:amz:{server.region}:s3", "-X", method,
            "--user", f"{server.access_key}:{server.secret_key}",
            "-H", f"x-amz-content-sha256: {hashlib.sha256().hexdigest()}", f"{server.endpoint}/{path}")


def _create_bucket(box, server):
    retry(lambda: _request(box, server, "PUT", "bucket"), "the bucket is created")
    return server


def _start_radosgw(box):
    """Runs Ceph's gateway over one monitor and one OSD that stores everything in memory."""
    _install_ceph(box)
    monitor_port, port = system.free_ports(2)
    fsid, osd_uuid, top = uuid.uuid4(), uuid.uuid4(), box.path
    for name in ("run", "mon", "osd0", "rgw"):
        box.mkdir(name)
    config = box.write("ceph.conf", f"""
[global]
fsid = {fsid}
mon host = [v1:127.0.0.1:{monitor_port}]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind ipv6 = false
ms bind msgr2 = false
auth cluster required = none
auth service required = none
auth client required = none
auth allow insecure global id reclaim = false
run dir = {top}/run
admin socket = {top}/run/$name.$pid.asok
pid file =
log file = {top}/$name.log
log to stderr = false
mon cluster log file = {top}/cluster.log
mon data avail crit = 1
mon data avail warn = 2
mon allow pool size one = true
mon max pg per osd = 1000
osd pool default size = 1
osd pool default min size = 1
osd pool default pg num = 8
osd pool default pgp num = 8
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
[mon]
mon data = {top}/mon
[osd]
osd data = {top}/osd$id
osd objectstore = memstore
memstore device bytes = {64 << 30}
osd class update on start = false
osd crush update on start = false
[client]
rgw frontends = beast endpoint=127.0.0.1:{port} tcp_nodelay=1
rgw data = {top}/rgw
rgw dns name = localhost
rgw enable usage log = false
""")

    def ceph(*args):
        return box.run("ceph", "-c", config, *args, timeout=30).stdout

    box.run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", f"[v1:127.0.0.1:{monitor_port}]", "monmap")
    box.run("ceph-mon", "-c", config, "-i", "a", "--mkfs", "--monmap", box / "monmap")
    box.spawn("ceph-mon", "-c", config, "-i", "a", "-f")
    retry(lambda: ceph("mon", "stat"), "the Ceph monitor is up")
    ceph("osd", "new", osd_uuid)
    ceph("osd", "crush", "add", "osd.0", "1.0", "host=local", "root=default")
    box.run("ceph-osd", "-c", config, "-i", 0, "--mkfs", "--osd-uuid", osd_uuid)
    box.spawn("ceph-osd", "-c", config, "-i", 0, "-f")
    wait_until(lambda: json.loads(ceph("osd", "stat", "-f", "json"))["num_up_osds"] == 1, "the OSD is up")
    server = _launch(box, "radosgw", port, "radosgw", "-c", config, "-n", "client.rgw", "-f", region="default")
    box.run("radosgw-admin", "-c", config, "-n", "client.rgw", "user", "create", "--uid=curvefs",
            "--display-name=curvefs", f"--access-key={ACCESS_KEY}", f"--secret-key={SECRET_KEY}")
    return _create_bucket(box, server)


def _start_minio(box):
    port, console_port = system.free_ports(2)
    env = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_UPDATE": "off"}
    return _create_bucket(box, _launch(
        box, "minio", port, _conda_program(box, "minio", "minio-server"), "server", "--quiet",
        "--address", f"127.0.0.1:{port}", "--console-address", f"127.0.0.1:{console_port}", box.mkdir("data"),
        env=env))


def minio_client(box, server):
    """Returns a function that runs MinIO's `mc`, in which the alias "s3" is the server."""
    program = _conda_program(box, "mc", "minio-client")

    def run(*args, user=(ACCESS_KEY, SECRET_KEY), **options):
        host = server.endpoint.replace("//", f"//{':'.join(user)}@")
        return box.run(program, "--config-dir", box / "mc-config", *args, env={"MC_HOST_s3": host}, **options)
    return run


def _start_seaweedfs(box):
    port, master, volume, filer, iceberg = ports = system.free_ports(5)
    identity = {"name": "test", "actions": ["Admin"],
                "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]}
    config = box.write("s3.json", json.dumps({"identities": [identity]}))

    def remove_sockets():  # SeaweedFS also uses each port plus 10000, and names sockets in /tmp after them
        for number in ports + [port + 10000 for port in ports]:
            for path in glob.glob(f"/tmp/seaweedfs-*-{number}.sock"):
                os.unlink(path)

    box.defer(remove_sockets)
    server = _create_bucket(box, _launch(
        box, "seaweedfs", port, _conda_program(box, "weed", "seaweedfs"), f"-logdir={box.path}", "server",
        f"-dir={box.mkdir('data')}", "-ip=127.0.0.1", f"-master.port={master}", f"-volume.port={volume}",
        "-volume.max=100", "-master.volumeSizeLimitMB=256", "-filer", f"-filer.port={filer}", "-s3",
        f"-s3.port={port}", f"-s3.port.iceberg={iceberg}", f"-s3.config={config}"))
    # One of the first writes can take 20 seconds while the server creates its volumes.
    for i in range(5):
        box.run("curl", "-fsS", "--aws-sigv4", f"aws:amz:{server.region}:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}",
                "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-T", "-", f"{server.endpoint}/bucket/warm{i}",
                input="x")
        _request(box, server, "DELETE", f"bucket/warm{i}")
    return server


def _start_garage(box):
    port, rpc_port = system.free_ports(2)
    garage = [_conda_program(box, "garage", "garage"), "-c", box.write("garage.toml", f"""
metadata_dir = "{box / 'meta'}"
data_dir = "{box / 'data'}"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:{rpc_port}"
rpc_public_addr = "127.0.0.1:{rpc_port}"
rpc_secret = "{7:064d}"
[s3_api]
s3_region = "us-east-1"
api_bind_addr = "127.0.0.1:{port}"
""")]
    server = _launch(box, "garage", port, *garage, "server")
    server.access_key, server.secret_key = f"GK{5:024d}", f"{6:064d}"  # Garage requires this format
    node = box.run(*garage, "node", "id", "-q").stdout.split("@")[0]
    box.run(*garage, "layout", "assign", "-z", "here", "-c", "100G", node)
    box.run(*garage, "layout", "apply", "--version", 1)
    box.run(*garage, "key", "import", "--yes", "-n", "test", server.access_key, server.secret_key)
    box.run(*garage, "bucket", "create", "bucket")
    box.run(*garage, "bucket", "allow", "--read", "--write", "--owner", "bucket", "--key", server.access_key)
    return server


def _start_rclone(box):
    (port,) = system.free_ports(1)
    return _launch(box, "rclone", port, _conda_program(box, "rclone", "rclone"), "serve", "s3",
                   "--config", "/dev/null", "--addr", f"127.0.0.1:{port}",
                   "--auth-key", f"{ACCESS_KEY},{SECRET_KEY}", box.mkdir("data/bucket").parent)


def _emulator(path):
    program = Path(__file__).resolve().parents[3] / "build/clouds" / path
    assert program.exists(), "run scripts/setup_clouds.sh first"
    return program


def _start_fake_gcs(box):
    (port,) = system.free_ports(1)
    server = _launch(box, "fake-gcs", port, _emulator("fake-gcs-server"), "-scheme", "http", "-host", "127.0.0.1",
                     "-port", port, "-backend", "memory", "-log-level", "error")
    box.run("curl", "-fsS", "--json", '{"name": "bucket"}', f"{server.endpoint}/storage/v1/b")
    return dataclasses.replace(server, scheme="gs")


def azure_sas():
    """Returns a shared access signature for the whole account in Azurite."""
    fields = {"sp": "rwdlc", "ss": "b", "srt": "sco", "st": "", "se": "2100-01-01T00:00:00Z", "sip": "", "spr": "", "sv": "2019-12-12"}
    signed = "\n".join(["account", *fields.values(), ""])
    fields["sig"] = base64.b64encode(hmac.digest(SECRET_KEY.encode(), signed.encode(), "sha256"))
    return urllib.parse.urlencode({name: value for name, value in fields.items() if value})


def _start_azurite(box):
    (port,), key = system.free_ports(1), base64.b64encode(SECRET_KEY.encode()).decode()
    server = _launch(box, "azurite", port, _emulator("node_modules/.bin/azurite-blob"), "--blobPort", port, "--silent",
                     "--inMemoryPersistence", "--disableTelemetry", env={"AZURITE_ACCOUNTS": f"account:{key}"})
    endpoint = f"{server.endpoint}/account"
    box.run("curl", "-fsS", "-X", "PUT", f"{endpoint}/bucket?restype=container&{azure_sas()}")
    return dataclasses.replace(server, scheme="az", endpoint=endpoint, access_key="account", secret_key=key)


EMULATORS = {"fake-gcs": _start_fake_gcs, "azurite": _start_azurite}
SERVERS = {"radosgw": _start_radosgw, "minio": _start_minio, "seaweedfs": _start_seaweedfs,
           "garage": _start_garage, "rclone": _start_rclone, **EMULATORS}


def start(box, name):
    require_programs("curl")
    return SERVERS[name](box)
