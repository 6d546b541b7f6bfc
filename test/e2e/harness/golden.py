"""Golden files of releases: samples of everything that a release stores, and listings of its wire protocol and C ABI.

scripts/make_golden.sh writes the samples of the current version, and test_compatibility.py reads those of all versions.
Each sample is an archive of a sandbox's directories. Its file `expected.json` describes the directory `tree` of the
file system.
"""
import base64
import contextlib
import json
import os
import re
import socket
import sys
import urllib.request
from pathlib import Path

from harness import disks, system
from harness.bucket import Prefix
from harness.cluster import METASERVERS, Cluster
from harness.filesystem import Standalone
from harness.hosts import Site
from harness.s3 import start_test_server
from harness.sandbox import Sandbox
from harness.util import DEADLINE, KIB, MIB, describe_tree, files_below, fsync, opened, retry, wait_until, write_synced
from harness.volumes import image_file

ROOT = Path(__file__).resolve().parents[3]
RELEASES = ROOT / "test/support/golden/releases"
PASSPHRASE = {"CURVEFS_PASSPHRASE": "golden"}
QUOTA_INODES = 500
S3_PORT = 19000  # The sample "bucket" records its endpoint.
HEADER = ROOT / "include/curvefs/curvefs.h"


def describe(tree):
    """Returns describe_tree() in the form that JSON can hold."""
    return json.loads(json.dumps(describe_tree(tree), default=bytes.hex))


def _pattern(seed, size):
    """Returns data that compresses well, so that the archives stay small. Its period is a prime number."""
    return (bytes((seed + 7 * i) % 256 for i in range(251)) * (size // 251 + 1))[:size]


def _add_files(directory, seed):
    """Creates every kind of file and attribute."""
    (directory / "empty").mkdir(0o750, parents=True)
    for name, size in ("inline", 100), ("packed", 40 * KIB), ("large", MIB + 1):
        write_synced(directory / name, _pattern(seed, size))
    with opened(directory / "large") as fd:
        os.pwrite(fd, b"overwritten", 5000)
        os.pwrite(fd, b"after a hole", 2 * MIB)
        os.fsync(fd)
    os.symlink("large", directory / "symlink")
    os.mkfifo(directory / "fifo")
    os.link(directory / "packed", directory.parent / f"hard link {seed}")
    os.setxattr(directory / "inline", "user.color", b"blue")
    os.chown(directory / "inline", 1000 + seed, 100)
    os.utime(directory / "large", ns=(1, 1_234_567_890_123_456_789))
    fsync(directory)


def _fill(box, mount):
    """Creates the tree, with quotas, and a deleted file that the trash and the snapshot `first` retain."""
    _add_files(mount / "tree/a", 1)
    box.curvefs("quota", "set", mount / "tree", "--inodes", QUOTA_INODES)
    box.curvefs("quota", "set", mount, "--user", 1001, "--inodes", QUOTA_INODES + 1)
    box.curvefs("quota", "set", mount, "--group", 100, "--inodes", QUOTA_INODES + 2)
    box.run("setfacl", "-m", "u:1234:rx,d:g:100:rwx", mount / "tree/a/empty")
    box.curvefs("clone", mount / "tree/a", mount / "tree/clone")
    box.run("chattr", "+i", mount / "tree/a/inline")
    box.curvefs("backup", "schedule", mount, "--keep", 7)
    write_synced(mount / "deleted", _pattern(9, 200 * KIB))
    box.curvefs("snapshot", "create", mount, "first")
    box.curvefs("snapshot", "create", mount / "tree/a", "directory")
    (mount / "deleted").unlink()


def _finish(box, mount):
    """Adds files, which only the log holds if the state was saved before, and records what the tests must find."""
    _add_files(mount / "tree/b", 2)
    fsync(mount / "tree")
    box.write("expected.json", json.dumps(describe(mount / "tree"), indent=0, sort_keys=True))


def check(box, mount, restored=False):
    """Checks a mount of a sample, which may have been `restored` from a backup."""
    is_first_release = (box / "release").read_text() == "0.1.0"  # Its backups have no snapshots.
    assert describe(mount / "tree") == json.loads((box / "expected.json").read_text())
    for i, subject in enumerate([[mount / "tree"], [mount, "--user", 1001], [mount, "--group", 100]]):
        assert str(QUOTA_INODES + i) in box.curvefs("quota", "get", *subject).stdout
    assert "i" in box.run("lsattr", mount / "tree/a/inline").stdout.split()[0]
    schedule = box.json("backup", "schedule", mount)
    assert (schedule["backups"] or schedule["backup_retention_seconds"] / 3600) == 7
    assert [path.read_bytes() for path in (mount / ".trash").glob("*/*-deleted")] == [_pattern(9, 200 * KIB)]
    assert (restored and is_first_release) or (mount / ".snapshots/first/deleted").read_bytes() == _pattern(9, 200 * KIB)
    assert is_first_release or (mount / "tree/a/.snapshots/directory/packed").read_bytes() == _pattern(1, 40 * KIB)


def check_fork(box, mount):
    """Checks a mount of the fork in the sample "host"."""
    assert describe(mount / "tree") == json.loads((box / "fork.json").read_text())


def _crashed_standalone(box, *options, env=None):
    fs = Standalone(box)
    fs.env = env or {}
    with fs.mount("--trash", "1d", *options) as mount:
        _fill(box, mount)
    mount = fs.mount()
    _finish(box, mount)
    return mount


def _make_memory(box):
    """A checkpoint file, a journal that needs a replay, plain objects and a backup."""
    mount = _crashed_standalone(box)
    box.curvefs("backup", "create", mount)
    mount.kill()
    return ["fs"]


def _make_rocksdb(box):
    """A RocksDB database, a wrapped key, and compressed and encrypted objects."""
    _crashed_standalone(box, "--meta-engine", "rocksdb", "--compress", "zstd", env=PASSPHRASE).kill()
    return ["fs"]


def _make_volume(box):
    _crashed_standalone(box, "--data", f"volume:{image_file(box, 256 * MIB)}").umount()
    return ["fs", "volume.img"]


def _make_cache(box):
    """A cache directory that holds the only copy of some objects, which are compressed with LZ4."""
    fs = Standalone(box)
    fs.mount_options = ["--cache-dir", box.mkdir("cache"), "--writeback"]
    with fs.mount("--trash", "1d", "--compress", "lz4") as mount:
        _fill(box, mount)
    mount = fs.mount()
    with disks.read_only(box, fs.store):
        _finish(box, mount)
        assert mount.counter("cache_waiting_objects") > 0
        mount.kill()
    return ["fs", "cache"]


def _make_dump(box):
    _crashed_standalone(box).umount()
    box.curvefs("dump", box / "fs", box / "dump.jsonl")
    return ["dump.jsonl", "fs/objects"]


def start_bucket(box):
    """Starts the S3 server of the sample "bucket", and returns the prefix that has all of its objects."""
    objects = Prefix(start_test_server(box, "--port", S3_PORT), "golden")
    box.env.update(objects.server.env)
    for path in files_below(box / "bucket"):
        objects[str(path.relative_to(box / "bucket"))] = path.read_bytes()
    return objects


def _make_bucket(box):
    """A data store in S3 with a backup, an imported file and an export."""
    objects = start_bucket(box)
    objects["source/object"] = _pattern(3, 100 * KIB)
    with Standalone(box).mount("--trash", "1d", "--data", f"{objects.url}/store", *objects.server.options) as mount:
        _fill(box, mount)
        box.curvefs("import", f"{objects.url}/source", mount / "tree/imported")
        box.curvefs("export", mount / "tree/clone", f"{objects.url}/export")
        _finish(box, mount)
        box.curvefs("backup", "create", mount)
    for key in objects.keys():
        (box.mkdir(Path("bucket", key).parent) / Path(key).name).write_bytes(objects[key])
    return ["fs", "bucket"]


def etcd_call(address, method, **fields):
    """Calls the JSON gateway of etcd, in which keys and values are in base64."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/v3/kv/{method}", json.dumps(fields).encode(), DEADLINE) as reply:
        return json.load(reply)


def to_base64(text):
    return base64.b64encode(text.encode()).decode()


def _make_cluster(box):
    """Three metaserver directories with Raft checkpoints and logs, the MDS state with tokens, and a protected backup.

    The state is stored as keys and values, so that the sample does not depend on the version of etcd.
    """
    cluster = Cluster(box).up_small()
    fs = cluster.create_fs(box, "--partitions", 2, "--require-token", "--trash", "1d", name="golden")
    box.write("recovery.key", fs.curvefs("fs", "recovery-key", "show", fs.name).stdout)
    with fs.mount("--token-file", fs.create_token("golden")[1]) as mount:
        _fill(box, mount)
        fs.update("--trash", "0s")  # Its entry then never expires.
        fs.create_token("tenant", "--subdir", "/tree/a", "--read-only")
        for copyset in fs.copysets():
            for address in fs.replica_addresses(copyset):
                fs.curvefs("copyset", "checkpoint", copyset, "--server", address)
        _finish(box, mount)
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount)
    etcd = cluster.processes()["etcd1"]["address"]
    cluster.kill(*METASERVERS, "mds1")
    rows = etcd_call(etcd, "range", key=to_base64(f"{cluster.name}/state/"), range_end=to_base64(f"{cluster.name}/state0"))
    box.write("etcd.json", json.dumps({row["key"]: row.get("value", "") for row in rows["kvs"]}, indent=0))
    cluster.down("--force")
    return ["etcd.json", "golden.token", "tenant.token", "recovery.key",
            *(f"cluster/{name}" for name in ("cluster.json", "master.key", "objects", *METASERVERS))]


def _make_host(box):
    """The directories of a host and a client, an invitation, a fork, incremental backups and a replica.

    The certificates have expired by the time a test uses them.
    """
    site = Site(box, "--certificate-lifetime", "1m")
    invitation = box.write("invitation", site.create_fs("golden", "--partitions", 2, "--trash", "1d"))
    box.write("recovery.key", site.first.curvefs("fs", "recovery-key", "show", "golden").stdout)
    site.first.curvefs("replica", "add", "golden", f"dir:{box / 'replica'}", "--keep", "7h")
    with site.client(invitation).mount() as mount:
        _fill(box, mount)
        site.first.curvefs("fs", "update", "golden", "--trash", "0s")
        box.curvefs("backup", "create", mount)
        forked = box.write("fork.invitation", box.curvefs("fork", mount, "fork").stdout.strip())
        with site.client(forked).mount() as fork:
            _add_files(fork / "tree/added", 3)
            (fork / "tree/a/packed").unlink()
            write_synced(fork / "tree/a/large", _pattern(4, 300 * KIB))
            box.write("fork.json", json.dumps(describe(fork / "tree"), indent=0, sort_keys=True))
            box.curvefs("backup", "create", fork)
        _finish(box, mount)
        box.curvefs("backup", "create", mount)
    wait_until(lambda: site.first.json("replica", "status", "golden")["lag_seconds"] == 0, "the replica has caught up", 300)
    site.first.curvefs("server", "stop")
    return ["host1", "state", "golden", "replica", "invitation", "fork.invitation", "fork.json", "recovery.key"]


def restore_etcd(box, rows):
    """Creates the etcd directory of the cluster sample. `rows` has the keys and values in base64."""
    plan = json.loads((box / "cluster/cluster.json").read_text())
    address, peer = f"127.0.0.1:{plan['base_port']}", f"http://127.0.0.1:{plan['base_port'] + 1}"
    etcd = box.spawn("etcd", "--name", "etcd1", "--data-dir", box / "cluster/etcd1", "--initial-cluster", f"etcd1={peer}",
                     "--listen-client-urls", f"http://{address}", "--advertise-client-urls", f"http://{address}",
                     "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, log="restore-etcd")
    for key, value in rows.items():
        retry(lambda: etcd_call(address, "put", key=key, value=value), "etcd stores a key")
    etcd.terminate()
    etcd.wait(DEADLINE)


SAMPLES = {"memory": _make_memory, "rocksdb": _make_rocksdb, "volume": _make_volume, "cache": _make_cache,
           "dump": _make_dump, "bucket": _make_bucket, "cluster": _make_cluster, "host": _make_host}


def _cxx_enum(path, name):
    body = re.search(rf"enum class {name} : \w+ {{(.*?)}};", re.sub(r"//.*", "", (ROOT / path).read_text()), re.S)[1]
    number = -1
    for item in filter(None, map(str.strip, body.split(","))):
        constant, _, value = map(str.strip, item.partition("="))
        number = int(value) if value else number + 1
        yield f"constant {name}::{constant} = {number}"


def protocol_lines(box):
    """Returns one line for each field, enum value, gRPC method, frame type and status code of the current sources."""
    from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field, FileDescriptorSet

    def members(scope, messages, enums):
        for enum in enums:
            yield from (f"value {scope}.{enum.name}.{value.name} = {value.number}" for value in enum.value)
        for message in messages:
            name = f"{scope}.{message.name}"
            for field in message.field:
                kind = field.type_name.lstrip(".") or Field.Type.Name(field.type).removeprefix("TYPE_").lower()
                label = ("repeated " if field.label == Field.LABEL_REPEATED else "optional " if field.proto3_optional
                         else "oneof " if field.HasField("oneof_index") else "")
                yield f"field {name}.{field.name} = {field.number} {label}{kind}"
            yield from members(name, message.nested_type, message.enum_type)

    box.run("protoc", "-I", ROOT / "src", "--descriptor_set_out", box / "descriptors", *(ROOT / "src/meta/proto").glob("*.proto"))
    lines = [*_cxx_enum("src/meta/proto/meta_methods.h", "MetaCall"), *_cxx_enum("src/client/meta/net/admin_client.h", "AdminCall"),
             *_cxx_enum("src/common/base/status.h", "Code")]
    for file in FileDescriptorSet.FromString((box / "descriptors").read_bytes()).file:
        lines += members(file.package, file.message_type, file.enum_type)
        lines += [f"rpc {file.package}.{service.name}.{method.name} {method.input_type[1:]} {method.output_type[1:]}"
                  for service in file.service for method in service.method]
    return sorted(line.replace("curvefs.proto.", "") if not line.startswith("rpc ") else line for line in lines)


def abi_lines(header):
    """Returns one line for each macro, type and function in the text of a C header, without the names of parameters."""
    text = re.sub(r"//.*|(?s:#ifdef __cplusplus.*?#endif)", "", header)
    declarations = re.findall(r"[^;{]+(?:{[^}]*}[^;]*)?;", re.sub(r"#.*", "", text))
    lines = [" ".join(line.split()) for line in re.findall(r"#define.*", text) + declarations]
    return sorted(re.sub(r" \w+(?=[,)])", "", line) for line in lines)


def unpack(box, release, sample):
    box.run("tar", "-xf", RELEASES / release / f"{sample}.tar.xz", "--no-same-owner", "-C", box.path)
    box.write("release", release)


def main(build_dir):
    """Writes the golden files of the version in `build_dir`. It must run in its own UTS namespace."""
    socket.sethostname("golden")  # The samples contain the host name.
    os.umask(0o022)
    system.isolate_process()
    with contextlib.closing(Sandbox(build_dir)) as box:
        output = RELEASES / box.json("version")["version"]
        output.mkdir(parents=True, exist_ok=True)
        (output / "protocol.txt").write_text("".join(line + "\n" for line in protocol_lines(box)))
        (output / "abi.txt").write_text("".join(line + "\n" for line in abi_lines(HEADER.read_text())))
    for sample, make in SAMPLES.items():
        with contextlib.closing(Sandbox(build_dir)) as box:
            paths = ["expected.json", *make(box)]
            # Logs and volumes consist mostly of zeros.
            box.run("find", *paths, "-type", "f", "-size", "+1M", "-exec", "fallocate", "--dig-holes", "{}", ";", cwd=box.path)
            box.run("tar", "-cJf", output / f"{sample}.tar.xz", "--sparse", "--sort=name", "--numeric-owner",
                    "--exclude=curvefs.log", "--exclude=server.log", *paths, cwd=box.path)
    print(f"wrote {output.relative_to(ROOT)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
