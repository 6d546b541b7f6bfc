"""This version reads the golden files of every release, and refuses the formats of later ones."""
import json
import re
import shutil
import struct

import pytest

from harness import golden, system
from harness.cluster import Cluster
from harness.filesystem import FileSystem, Standalone
from harness.hosts import Host
from harness.sandbox import ANY_FAILURE
from harness.util import MIB, files_below, has_data, long, read_log, require_programs, wait_until, write_synced

RELEASES = sorted(path.name for path in golden.RELEASES.iterdir())


@pytest.fixture(params=RELEASES)
def release(request):
    return request.param


def unpack_standalone(box, release, sample):
    """Unpacks a sample, and replaces the absolute paths in it."""
    golden.unpack(box, release, sample)
    fs = Standalone(box)
    if sample == "rocksdb":
        fs.env = golden.PASSPHRASE
    elif sample == "volume":
        replace_in(fs.dir / "curvefs.toml", r"volume:[^\"']*", f"volume:{box / 'volume.img'}")
    elif sample == "bucket":
        golden.start_bucket(box)
    elif sample == "cache":
        replace_in(fs.dir / "writeback", r"cache_dir .*", f"cache_dir {box / 'cache'}")
        fs.mount_options = ["--cache-dir", box / "cache", "--writeback"]
    return fs


def replace_in(path, pattern, replacement):
    text, count = re.subn(pattern, replacement, path.read_text())
    assert count == 1, path.read_text()
    path.write_text(text)


def check_and_modify(box, fs):
    """Checks the contents, and that this version can continue to write."""
    data = b"new data" * (MIB // 8)
    with fs.mount() as mount:
        golden.check(box, mount)
        write_synced(mount / "new", data)
    with fs.mount() as mount:
        golden.check(box, mount)
        assert has_data(mount / "new", data)


def test_current_version_has_golden_files(box):
    assert box.json("version")["version"] in RELEASES, "run scripts/make_golden.sh"


def test_charts_and_changelog_have_the_current_version(box):
    version = box.json("version")["version"]
    charts = "".join(path.read_text() for path in golden.ROOT.glob("deploy/helm/*/Chart.yaml"))
    assert set(re.findall(r"^(?:version|appVersion): (.*)", charts, re.M)) == {version}, "run make docs"
    assert f"\n## {version} " in (golden.ROOT / "CHANGELOG.md").read_text()


def test_protocol_only_grows(box, release):
    require_programs("protoc")
    released = (golden.RELEASES / release / "protocol.txt").read_text().splitlines()
    assert len(released) > 1000
    assert sorted(set(released) - set(golden.protocol_lines(box))) == [], "removed, renamed, renumbered or retyped"


def test_c_abi_only_grows(box, release):
    released = (golden.RELEASES / release / "abi.txt").read_text()
    assert sorted(set(released.splitlines()) - set(golden.abi_lines(golden.HEADER.read_text()))) == [], "removed or changed"
    functions = set(re.findall(r"(curvefs_\w+)\(", released))
    exported = re.findall(r" T (\w+)", box.run("nm", "--dynamic", box.program("libcurvefs.so.0")).stdout)
    assert len(functions) > 50 and functions <= set(exported)


@pytest.mark.parametrize("old, new, compatible", [
    ("int whence", "int origin", True), ("int curvefs_syncfs", "int curvefs_added(void); int curvefs_syncfs", True),
    ("int whence", "long whence", False), ("name[256];", "name[256]; int added;", False), ("EXCHANGE 2", "EXCHANGE 8", False)])
def test_abi_listing_detects_incompatible_changes(old, new, compatible):
    header = golden.HEADER.read_text()
    assert old in header
    assert (set(golden.abi_lines(header)) <= set(golden.abi_lines(header.replace(old, new)))) == compatible


@pytest.mark.parametrize("sample", ["memory", "rocksdb", "volume", "cache", long("bucket")])
def test_standalone_file_system_is_usable(box, release, sample):
    fs = unpack_standalone(box, release, sample)
    if sample in ("volume", "bucket"):
        fs.curvefs("takeover", fs.dir)  # Unpacking has made a copy.
    check_and_modify(box, fs)
    if sample == "bucket":  # Without the manifest and its receipt, the export would refuse the prefix.
        box.curvefs("export", "curvefs:///tree/clone", "s3://bucket/golden/export", "--standalone", fs.dir)
    fs.fsck()


def test_dump_is_loaded(box, release):
    golden.unpack(box, release, "dump")
    fs = Standalone(box, "loaded")
    box.curvefs("load", box / "dump.jsonl", fs.dir)
    shutil.copytree(box / "fs/objects", fs.store, dirs_exist_ok=True)
    check_and_modify(box, fs)
    fs.fsck()


@pytest.mark.parametrize("sample", ["memory", "cluster", "bucket"])
def test_backup_is_restored(box, release, sample):
    golden.unpack(box, release, sample)
    fs = Standalone(box, "restored")
    store = (["dir:fs"] if sample == "memory" else
             ["dir:cluster/objects/golden", "--recovery-key-file", "recovery.key"] if sample == "cluster" else
             ["s3://bucket/golden/store", *golden.start_bucket(box).server.options])
    box.curvefs("restore", "--from", *store, "--standalone", fs.dir)
    golden.check(box, fs.mount(), restored=True)


@pytest.mark.long
def test_cluster_is_usable(box, release):
    cluster = Cluster(box)
    golden.unpack(box, release, "cluster")
    golden.restore_etcd(box, json.loads((box / "etcd.json").read_text()))
    fs = cluster.up().fs(box, "golden")
    store = ["--data", f"dir:{fs.store}"]
    fs.assert_mount_fails(*store, says="token")
    with fs.mount(*store, "--token-file", box / "tenant.token") as mount:
        assert (mount / "inline").exists()
    fs.mount_options = [*store, "--token-file", box / "golden.token"]
    fs.curvefs("takeover", fs.url, *fs.mount_options)  # Unpacking has made a copy.
    check_and_modify(box, fs)
    fs.fsck(*fs.mount_options)
    assert cluster.create_fs(box).info()["id"] > fs.info()["id"]


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES[1:])  # Version 0.1.0 had no hosts.
def test_host_is_usable(box, release):
    golden.unpack(box, release, "host")
    restored = Standalone(box, "restored")
    box.curvefs("restore", "--from", "dir:replica", "--recovery-key-file", "recovery.key", "--standalone", restored.dir)
    golden.check(box, restored.mount(), restored=True)
    with system.new_network():
        host, env = Host(box, 1), {"CURVEFS_STATE_DIR": box / "state"}
        host.curvefs("server", "start")
        fs, fork = (FileSystem(box, [box / name], [box / name], env) for name in ("invitation", "fork.invitation"))
        fs.mount_options = fork.mount_options = ["--data", f"dir:{box / 'golden'}"]
        host.curvefs("fs", "token", "create", "golden", "--out", "admin.token")
        host.curvefs("takeover", "golden", "--token-file", "admin.token", *fs.mount_options)  # Unpacking has made a copy.
        check_and_modify(box, fs)
        with fork.mount() as mount:
            golden.check_fork(box, mount)


def test_newer_cache_directory_is_refused_and_left_intact(box):
    fs = unpack_standalone(box, RELEASES[0], "cache")
    [cache] = (box / "cache").iterdir()
    (cache / "format").write_text("2\n")
    (cache / "write/unknown").write_text("a pending upload")
    before = files_below(cache)
    fs.assert_mount_fails(*fs.mount_options, says="has format 2.*upgrade")
    assert files_below(cache) == before
    (cache / "format").write_text("1\n")
    golden.check(box, fs.mount())


def test_newer_volume_is_refused(box):
    fs = unpack_standalone(box, RELEASES[0], "volume")
    with open(box / "volume.img", "r+b") as volume:
        for superblock in 0, 16384:
            volume.seek(superblock + 8)
            volume.write(struct.pack("<I", 1000))
    fs.assert_mount_fails(says="newer version")


@pytest.mark.long
def test_newer_data_store_is_refused(cluster_fs):
    replace_in(cluster_fs.store / "curvefs.json", r'"curvefs": \d+', '"curvefs": 1000')
    cluster_fs.assert_mount_fails(says="newer version")


@pytest.mark.parametrize("name", ["curvefs-metaserver.toml", "copysets/*/copyset.toml"])
def test_newer_metaserver_directory_is_refused(box, name):
    golden.unpack(box, RELEASES[0], "cluster")
    directory = box / "cluster/metaserver1"
    replace_in(next(directory.glob(name)), r"format = \d+", "format = 1000")
    box.run(box.program("curvefs-metaserver"), "--dir", directory, "--listen", "127.0.0.1:0", code=ANY_FAILURE,
            says="has format 1000.*newer")


@pytest.mark.long
def test_newer_mds_state_is_refused(box, cluster):
    etcd = cluster.processes()["etcd1"]["address"]
    for key, value in ("format", "1000"), ("counter/fs", "a row in a new encoding"):
        golden.etcd_call(etcd, "put", key=golden.to_base64(f"future/state/{key}"), value=golden.to_base64(value))
    address = f"127.0.0.1:{system.free_ports(1)[0]}"
    options = {"--cluster": "future", "--listen": address, "--metrics": "off", "--log-file": box / "mds.log"}
    box.spawn(*cluster.command_of("mds1", options))
    wait_until(lambda: re.search("has format 1000.*upgrade this MDS", read_log(box / "mds.log")), "the MDS refuses")
    box.curvefs("fs", "list", "--mds", address, "--timeout", "1s", code=ANY_FAILURE)
