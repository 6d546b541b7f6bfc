"""Random faults in a whole cluster under load, in the style of Jepsen.

Servers and mounts are killed, stopped, restarted and cut off, disks fill up or slow down, and the power fails.
Afterward, both mounts must have everything that was synced or seen on the other mount, and show the same tree.
Unsynced operations must have survived in order, and only a mount that was killed or cut off may have lost any. The
replicas must be equal, and fsck must find nothing. The long runs also take snapshots, and check that a sample
of them are consistent trees.

--seed repeats the sequence of faults, but not their exact timing. --faults restricts their kinds.
"""
import collections
import concurrent.futures
import os
import random
import stat
import time
import warnings

import pytest

from harness import system
from harness.bucket import Prefix
from harness.filesystem import Standalone
from harness.nemesis import STORE, Nemesis
from harness.util import MIB, describe_tree, disk_usage, require_fuse, require_programs, wait_until
from harness.workloads import RenameStorm, Snapshots

pytestmark = pytest.mark.nemesis

Entry = collections.namedtuple("Entry", "mode size links inode")


def list_tree(root):
    entries = {}
    for directory, subdirectories, files, fd in os.fwalk(root):
        for name in subdirectories + files:
            info = os.stat(name, dir_fd=fd, follow_symlinks=False)
            entries[os.path.relpath(f"{directory}/{name}", root)] = Entry(
                info.st_mode, 0 if stat.S_ISDIR(info.st_mode) else info.st_size, info.st_nlink, info.st_ino)
    return entries


def find_tree_problems(first, second):
    """Returns the differences between two listings of one file system, and the wrong link counts."""
    problems = [f"{path}: {first.get(path)} on one mount, {second.get(path)} on the other"
                for path in sorted(first.keys() | second.keys()) if first.get(path) != second.get(path)]
    names = collections.Counter(entry.inode for entry in first.values())
    subdirectories = collections.Counter(os.path.dirname(path) for path, entry in first.items()
                                         if stat.S_ISDIR(entry.mode))
    for path, entry in first.items():
        expected = 2 + subdirectories[path] if stat.S_ISDIR(entry.mode) else names[entry.inode]
        if entry.links != expected:
            problems.append(f"{path}: {entry.links} links instead of {expected}")
        if stat.S_ISDIR(entry.mode) and names[entry.inode] != 1:
            problems.append(f"{path}: the directory has several names")
    return problems


def assert_replicas_converge(fs):
    digests = {}

    def are_equal():
        for copyset in fs.copysets():
            digests[copyset] = {fs.curvefs("copyset", "digest", copyset, "--server", server["address"],
                                           "--cluster", fs.cluster.name).stdout for server in fs.cluster.metaservers()}
        return all(len(values) == 1 for values in digests.values())

    wait_until(are_equal, lambda: f"the replicas have equal digests: {digests}", retry_on=AssertionError)


def check_unless_uploading(fs):
    """Runs fsck, and returns False if it refuses to start because of pending uploads."""
    try:
        fs.fsck()
    except AssertionError as error:
        if "run fsck after the uploads have finished" not in str(error):
            raise
        return False
    return True


def verify(nemesis):
    clients, fs = nemesis.clients, nemesis.fs
    writers = {name: writer for client in clients for name, writer in client.writers.items()}
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for check in [pool.submit(writer.verify, client.path / name)
                      for client in clients for name, writer in writers.items()]:
            check.result()
    for client, other in zip(clients, reversed(clients)):
        for name, sequence in client.sequences.items():
            sequence.verify(other.path / name, fenced=name in client.fenced_sequences)
    if nemesis.has_storms:
        models = [model for client in clients for model in client.models]
        assert RenameStorm.find_problems(clients[0].path / "storm", models) == []
    tree = list_tree(clients[0].path)
    assert find_tree_problems(tree, list_tree(clients[1].path)) == []
    snapshots = sorted((clients[0].path / ".snapshots").glob("*"))
    for snapshot in nemesis.rng.sample(snapshots, min(len(snapshots), 5)):  # a late one takes minutes to walk
        old_tree = list_tree(snapshot)
        assert find_tree_problems(old_tree, old_tree) == [], snapshot
    wait_until(lambda: check_unless_uploading(fs), "the write-back cache has reported that it is empty")
    assert_replicas_converge(fs)

    # The checks themselves must detect damage.
    name, writer = list(clients[0].writers.items())[-1]
    writer.assert_detects_lost_file(clients[0].path / name)
    last = max(tree)
    assert find_tree_problems({path: entry for path, entry in tree.items() if path != last}, tree)
    damaged = {**tree, last: tree[last]._replace(links=tree[last].links + 1)}
    assert find_tree_problems(damaged, damaged)


def collect_garbage(nemesis):
    """Checks that gc deletes everything that the killed mounts left behind, and nothing else."""
    fs = nemesis.fs
    for client in nemesis.clients:
        client.umount()
    fs.curvefs("gc", fs.url, "--older-than", "0s", "--delete", timeout=900)
    assert fs.count_garbage() == 0
    fs.fsck()


def inject_faults(nemesis, kinds, max_seconds, combine=True, until=float("inf")):
    """Injects each kind of fault once, in random order and mostly along with the failure of a server."""
    for kind in nemesis.rng.sample(kinds, len(kinds)):
        second = nemesis.rng.choice(["kill", "stop", "partition", None])
        if time.monotonic() < until:
            nemesis.run_round([kind, second] if combine and second and kind not in ("power", second) else [kind], max_seconds)


def long_run(*values, id):
    return pytest.param(*values, id=id, marks=[pytest.mark.full, pytest.mark.timeout(7200)])


@pytest.mark.parametrize("seconds, partitions, use_s3", [
    pytest.param(0, 2, True, id="short", marks=pytest.mark.timeout(900)),
    long_run(300, 3, True, id="partitions-s3"),
    long_run(1800, 1, False, id="half-hour"),
])
def test_cluster_survives_random_faults(pytestconfig, box, network, seed, seconds, partitions, use_s3):
    """Injects faults for `seconds`. With 0, it briefly injects each kind once, except for session expiry."""
    require_fuse()
    require_programs("ss", "setpriv", "losetup", "mkfs.ext4")
    rng = random.Random(seed)
    nemesis = Nemesis(box, rng, seed, partitions, use_s3, seconds)
    if "slow-disk" not in nemesis.faults:
        warnings.warn("slow disks are not tested, because this system cannot throttle a control group")
    chosen = pytestconfig.getoption("faults")
    kinds = chosen.split(",") if chosen else [kind for kind in nemesis.faults if seconds or kind != "expire-session"]
    end = time.monotonic() + seconds
    snapshots = Snapshots(box, [client.path for client in nemesis.clients]) if seconds else None
    if not seconds:
        inject_faults(nemesis, kinds, 2, combine=not chosen)
    while time.monotonic() < end:
        inject_faults(nemesis, kinds, 8, combine=not chosen, until=end)
    if snapshots:
        snapshots.stop()
    for client in nemesis.clients:
        client.stop_load()
    print(f"the file system has grown to {len(nemesis.fs.json('partition', 'list', nemesis.fs.name))} partitions")
    verify(nemesis)
    collect_garbage(nemesis)


def measure_resources(nemesis, pids):
    """Returns what the processes use, in descriptors and in MiB."""
    usage = {}
    for name, pid in pids.items():
        usage[f"{name} memory"] = system.anonymous_memory(pid) // MIB
        usage[f"{name} descriptors"] = len(os.listdir(f"/proc/{pid}/fd"))
    for directory in nemesis.cluster.dir_of("metaserver1"), nemesis.cluster.dir_of("etcd1"), nemesis.box / "cache1":
        usage[f"{directory.name} disk"] = disk_usage(directory) // MIB
    # The Raft log can take more than an hour to reach its limit (docs/servers.md), so its growth is not a leak.
    log_mib = disk_usage(nemesis.cluster.dir_of("metaserver1") / "log") // MIB
    assert 0 < log_mib <= 640
    usage["metaserver disk"] -= log_mib
    return usage


def find_growth(samples):
    """Returns the series that stay well above their earlier peak throughout the last third of the samples."""
    series, late = {name: [sample[name] for sample in samples] for name in samples[0]}, max(len(samples) // 3, 1)
    return {name: values for name, values in series.items() if min(values[-late:]) > 1.1 * max(values[:len(values) // 2]) + 32}


def test_growth_is_detected():
    assert list(find_growth([{"leak": 200 + 20 * i, "log": 100 * (i % 3)} for i in range(13)])) == ["leak"]


@pytest.mark.parametrize("seconds", [long_run(0, id="brief"), long_run(3600, id="one-hour")])
def test_all_features_survive_random_faults_and_a_restore(box, network, seed, seconds):
    """Repeats cycles of faults, checks and deletions. With 0 seconds, it runs two short ones, which cannot show a leak."""
    require_fuse()
    require_programs("ss", "setpriv", "losetup", "mkfs.ext4")
    nemesis = Nemesis(box, random.Random(seed), seed, 3, True, seconds, all_features=True)
    fs, root, bucket = nemesis.fs, nemesis.clients[0].path, Prefix(nemesis.s3, "fs")
    key = box.write("recovery.key", fs.curvefs("fs", "recovery-key", "show", fs.name).stdout)
    kinds = [kind for kind in nemesis.faults if seconds or kind != "expire-session"]
    end, samples, survivors = time.monotonic() + seconds, [], {}

    def is_released():
        os.utime(root)  # Without a change, no new backups replace those that have the deleted files.
        return bucket.stored_bytes() < (32 + 16 * len(samples)) * MIB  # Only gc deletes what a killed mount has uploaded.

    while True:
        snapshots = Snapshots(box, [client.path for client in nemesis.clients])
        inject_faults(nemesis, kinds, 4 if seconds else 1)
        snapshots.stop()
        for client in nemesis.clients:
            client.stop_load()
        verify(nemesis)
        if not survivors:  # A restart would hide a leak.
            kinds.remove("power")
            nemesis.spared = {"metaserver1", "mount1"}
            survivors = {name: pid for name, pid in nemesis.pids().items() if name in nemesis.spared}
        # An MDS exits when it loses its leadership.
        samples.append(measure_resources(nemesis, survivors | {"mds1": nemesis.pids()["mds1"]}))
        print(f"cycle {len(samples)}: {samples[-1]}, bucket {bucket.stored_bytes() // MIB} MiB", flush=True)
        if len(samples) > 1 and time.monotonic() > end:
            break
        nemesis.remove_files()
        wait_until(is_released, lambda: f"the trash and the backups release {bucket.stored_bytes() // MIB} MiB", 600, interval=2)
        nemesis.start_load()

    expected = describe_tree(root)
    box.curvefs("backup", "schedule", root, "--every", "off")
    box.curvefs("backup", "create", root)
    collect_garbage(nemesis)
    nemesis.cluster.down("--force")
    restored = Standalone(box, "restored")
    box.curvefs("restore", "--from", STORE, *nemesis.s3.options, "--recovery-key-file", key, "--standalone", restored.dir)
    assert len(expected) > 100 and describe_tree(restored.mount().path) == expected
    print(f"the restored file system has all {len(expected)} paths")
    assert not seconds or find_growth(samples) == {}
