"""The maintenance service of the metaservers, which works without a mount."""
import os
import re
import signal
import urllib.request

import pytest

from harness import disks, system
from harness.s3 import FaultProxy
from harness.util import (DEADLINE, KIB, MIB, disk_usage, files_below, full, has_data, stats_below, wait_until,
                          write_in_synced_pieces, write_synced)

PIECE = 16 * KIB


def helper_pids(cluster):
    servers = set(cluster.pids().values())
    return [pid for pid in system.all_pids() if system.parent_of(pid) in servers]


def metric(cluster, name):
    """Returns the sum of a metric of the maintenance services."""
    total = 0
    for server in cluster.metaservers():
        host, port = server["address"].split(":")
        page = urllib.request.urlopen(f"http://{host}:{int(port) + 2}/metrics").read().decode()
        total += sum(map(int, re.findall(rf"^curvefs_maintenance_{name} (\d+)$", page, re.MULTILINE)))
    return total


def leave_work(fs, directories, *mount_options):
    """Leaves fragmented, truncated and deleted files behind. Returns the data of those that remain, by path."""
    mount, files = fs.mount("--stage-max", 0, "--sync-metadata", *mount_options), {}
    for directory in directories:
        (mount / directory).mkdir()
        (mount / directory / "deleted").write_bytes(bytes(8 * MIB))
        (mount / directory / "truncated").write_bytes(data := os.urandom(4 * MIB))
        files[f"{directory}/truncated"] = data[:100 * KIB]
        files[f"{directory}/fragmented"] = os.urandom(40 * PIECE)
    for directory in directories:
        write_in_synced_pieces(mount / directory / "fragmented", files[f"{directory}/fragmented"], PIECE)
        os.truncate(mount / directory / "truncated", 100 * KIB)
        (mount / directory / "deleted").unlink()
    mount.kill()  # an unmount would compact the files
    return files


def assert_files_intact(fs, files, *mount_options):
    with fs.mount(*mount_options) as mount:
        assert [name for name, data in files.items() if not has_data(mount / name, data)] == []


@pytest.mark.long
def test_space_is_freed_without_a_mount(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3, "--require-token")
    _, token = fs.create_token("mount")
    files = leave_work(fs, "abc", "--token-file", token)
    objects = fs.store / "objects"
    assert len(files_below(objects)) > 40
    wait_until(lambda: len(files_below(objects)) == 6, "each file has one object")
    assert disk_usage(objects) < 1.1 * sum(map(len, files.values()))
    wait_until(lambda: fs.info()["maintenance"]["freed_objects"] == 0, "nothing is waiting")
    fs.curvefs("fs", "info", fs.name, says=[r"maintenance +metaserver \d on host\d", "0 objects to delete"])
    wait_until(lambda: metric(cluster, "deleted_objects_total") >= 120, "the metrics count the deletions")
    assert metric(cluster, "rewritten_bytes_total") == sum(map(len, files.values())), "no work is done twice"
    assert len(fs.json("fs", "token", "list", fs.name)) == 1
    assert_files_intact(fs, files, "--token-file", token)
    fs.fsck("--token-file", token)


@pytest.mark.long
def test_trash_expires_and_packs_shrink_without_a_mount(box, cluster):
    fs, files = cluster.create_fs(box, "--trash", "1h"), {f"{i}": os.urandom(50 * KIB) for i in range(200)}
    with fs.mount() as mount:
        for name, data in files.items():
            (mount / name).write_bytes(data)
        for name in [name for name in files if int(name) % 5 != 0]:
            (mount / name).unlink()
            del files[name]
    fs.update("--trash", "1s")
    wait_until(lambda: disk_usage(fs.store) < 2 * 50 * KIB * len(files), "the deleted data is gone")
    assert_files_intact(fs, files)
    mount = fs.mount()
    wait_until(lambda: not os.listdir(mount / ".trash"), "the last entries expire")
    fs.update("--trash", 0)


def test_encrypted_space_is_freed_while_only_a_tenant_is_mounted(box, cluster):
    key = ["--encrypt-passphrase-file", box.write("passphrase", "secret")]
    fs = cluster.create_fs(box, *key, "--trash", "1s")
    with fs.mount(*key) as mount:
        (mount / "tenant").mkdir()
    mount = fs.mount(*key, "--token-file", fs.create_token("tenant", "--subdir", "/tenant")[1])
    write_synced(mount / "file", bytes(MIB))
    assert fs.object_count() == 1
    (mount / "file").unlink()
    wait_until(lambda: fs.object_count() == 0, "the service expires the trash and deletes the object")
    assert "failed" not in mount.log()
    fs.update("--trash", 0)


@pytest.mark.full
def test_damaged_files_do_not_stop_the_service(box, cluster):
    fs = cluster.create_fs(box)
    leave_work(fs, "abcd")
    pieces = [path for path, info in stats_below(fs.store / "objects").items() if info.st_size < 2 * PIECE]
    missing, garbage, *unreadable = {path.name.split("_")[-1]: path for path in pieces}.values()
    missing.unlink()
    garbage.write_bytes(os.urandom(PIECE))
    for path in unreadable:
        path.unlink()
        path.mkdir()
    errors = metric(cluster, "errors_total")
    leave_work(fs, "e")
    wait_until(lambda: disk_usage(fs.store) < 5 * MIB and fs.object_count() < 170, "the other files are compacted")
    assert fs.info()["maintenance"]["by"] == "server" and metric(cluster, "errors_total") == errors


@pytest.mark.long
def test_mounts_take_over_if_servers_cannot_reach_the_store(box, cluster):
    fs = cluster.create_fs(box)
    wait_until(lambda: fs.info()["maintenance"]["by"] == "server", "a service has the file system")
    with disks.moved_away(fs.store):
        mount = fs.mount("--data", f"dir:{fs.store}.moved", "--sync-metadata")
        (mount / "file").write_bytes(bytes(MIB))
        (mount / "file").unlink()
        wait_until(lambda: not files_below(f"{fs.store}.moved/objects"), "the mount deletes the object")
        assert fs.info()["maintenance"]["by"] == "mounts"
        mount.umount()


STEPS = {"read": "^GET [^?]*/objects/", "write": "^PUT .*/objects/", "delete": "^(POST .*delete|DELETE .*/objects/0)"}


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("step", [full("read"), "write", full("delete")])
def test_worker_may_be_killed_at_any_step(box, private_cluster, s3, step):
    """Kills the helpers after the store has executed one of their requests, but before the response arrives."""
    proxy, direct = FaultProxy(box, s3.endpoint, hold=STEPS[step]), s3.options
    fs = private_cluster.create_fs(box, "--s3-endpoint", proxy.endpoint, "--s3-region", s3.region, data="s3://bucket/fs")
    files = leave_work(fs, "ab", *direct)
    wait_until(lambda: proxy.injected, f"a worker begins to {step} objects")
    for pid in helper_pids(private_cluster):
        system.send_signal(pid, signal.SIGKILL)

    def is_done():
        return fs.fsck()["objects"] == len(files) and fs.info()["maintenance"]["freed_objects"] == 0

    wait_until(is_done, "another worker finishes the work", 2 * DEADLINE, interval=1)
    assert_files_intact(fs, files, *direct)
    assert fs.fsck()["leaked_objects"] <= (2 if step == "write" else 0)


@pytest.mark.full
def test_trash_that_is_turned_off_is_trimmed_to_the_quota(box, cluster):
    fs = cluster.create_fs(box, "--trash", "1h")
    with fs.mount() as mount:
        (mount / "dir").mkdir()
        for i in range(4):
            write_synced(mount / f"dir/{i}", os.urandom(2 * MIB))
            (mount / f"dir/{i}").unlink()
        fs.update("--trash", 0)
        box.curvefs("quota", "set", mount / "dir", "--bytes", "5M")
        (mount / "dir/new").touch()
    wait_until(lambda: fs.object_count() == 2, "only the entries beyond the quota are removed")
