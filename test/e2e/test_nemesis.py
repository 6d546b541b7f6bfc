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

from harness.nemesis import Nemesis
from harness.util import require_fuse, require_programs, wait_until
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

    # gc deletes everything that the killed mounts left behind, and nothing else.
    for client in clients:
        client.umount()
    fs.curvefs("gc", fs.url, "--older-than", "0s", "--delete", timeout=900)
    assert fs.count_garbage() == 0
    fs.fsck()


def long_run(*values, id):
    return pytest.param(*values, id=id, marks=[pytest.mark.full, pytest.mark.timeout(7200)])


@pytest.mark.parametrize("seconds, partitions, use_s3", [
    pytest.param(0, 2, True, id="short", marks=pytest.mark.timeout(900)),
    long_run(300, 3, True, id="partitions-s3"),
    long_run(1800, 3, False, id="half-hour"),
    long_run(3600, 1, False, id="one-hour"),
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
    end, queue = time.monotonic() + seconds, rng.sample(kinds, len(kinds))
    snapshots = Snapshots(box, [client.path for client in nemesis.clients]) if seconds else None
    while queue if not seconds else time.monotonic() < end:
        queue = queue or rng.sample(kinds, len(kinds))
        faults, second = [queue.pop()], rng.choice(["kill", "stop", "partition", None])
        if second and faults[0] not in ("power", second) and not chosen:
            faults.append(second)
        nemesis.run_round(faults, max_seconds=8 if seconds else 2)
    if snapshots:
        snapshots.stop()
    for client in nemesis.clients:
        client.stop_load()
    print(f"the file system has grown to {len(nemesis.fs.json('partition', 'list', nemesis.fs.name))} partitions")
    verify(nemesis)
