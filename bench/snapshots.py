#!/usr/bin/env python3
"""Measures snapshots, clones, backups and restores. Needs root and /dev/fuse, and etcd for a cluster."""
import argparse
import contextlib
import itertools
import json
import multiprocessing
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

SEED_DIRECTORIES, FILES_PER_DIRECTORY = 20, 1000


def curvefs(*args):
    return subprocess.run([options.curvefs, *map(str, args)], check=True, stdout=subprocess.PIPE, text=True).stdout


def timed(*args):
    start = time.monotonic()
    curvefs(*args)
    return time.monotonic() - start


def report(name, value):
    print(f"| {name} | {value} |", flush=True)


def mount(name):
    """Creates and mounts a file system. Returns the mount point and the URL of the data store."""
    path, store = base / f"{name}.mount", base / name
    path.mkdir()
    if options.standalone:
        curvefs("mount", "--standalone", store, path)
    else:
        curvefs("fs", "create", name, "--data", f"dir:{store}", "--partitions", options.partitions, "--mds", mds)
        curvefs("mount", f"mds://{mds}/{name}", path)
    cleanup.callback(curvefs, "umount", path)
    return path, f"dir:{store}"


def write_tree(top):
    for i in range(SEED_DIRECTORIES):
        (top / f"d{i}").mkdir(parents=True)
        for j in range(FILES_PER_DIRECTORY):
            (top / f"d{i}/file{j:06}").write_bytes(b"x" * 100)


def rewrite_tree(top):
    """Modifies 2,000 files and returns the seconds that this takes."""
    start = time.monotonic()
    for i, j in itertools.product(range(2), range(FILES_PER_DIRECTORY)):
        (top / f"d{i}/file{j:06}").write_bytes(b"y" * 100)
    subprocess.run(["sync", top], check=True)
    return time.monotonic() - start


def create_files(directory, slowest):
    for i in itertools.count():
        start = time.monotonic()
        os.mknod(directory / str(i))
        slowest.value = max(slowest.value, time.monotonic() - start)
        time.sleep(0.001)


def measure_creation(root, files):
    directory, slowest = Path(tempfile.mkdtemp(dir=root)), multiprocessing.RawValue("d", 0)
    writer = multiprocessing.Process(target=create_files, args=(directory, slowest))
    writer.start()
    times, pauses = [], []
    for i in range(9):
        time.sleep(0.2)
        slowest.value = 0
        times.append(timed("snapshot", "create", root, f"{files}-{i}"))
        time.sleep(0.05)
        pauses.append(slowest.value)
    writer.kill()
    writer.join()
    for name, values in ("Snapshot", times), ("Longest call of a writer during a snapshot", pauses):
        report(f"{name}, {files:,} files", f"{1000 * statistics.median(values):.0f} ms (max {1000 * max(values):.0f})")


def main():
    (root, store), (plain, _) = mount("bench"), mount("plain")
    measure_creation(root, 0)
    for path in root, plain:
        write_tree(path / "seed")
    for i in range(90):
        (root / f"seed/d0/file{i:06}").touch()
        curvefs("snapshot", "create", root, f"s{i}")
    ratios = []
    for i in range(3):  # After a new snapshot, every change has to save a version.
        curvefs("snapshot", "create", root, f"round{i}")
        ratios.append(rewrite_tree(plain / "seed") / rewrite_tree(root / "seed"))
    report("Rewriting files with 100 snapshots, relative to none", f"{statistics.median(ratios):.2f}")

    seed = SEED_DIRECTORIES * FILES_PER_DIRECTORY
    copies = options.files // seed - 1
    seconds = sum(timed("clone", root / "seed", root / f"copy{i}") for i in range(copies))
    report("Clone", f"{copies * seed / seconds:,.0f} files/s")
    measure_creation(root, options.files)
    report("Backup", f"{options.files / timed('backup', 'create', root):,.0f} files/s")
    target = ["--standalone", base / "restored"] if options.standalone else ["--mds", mds, "restored"]
    report("Restore", f"{options.files / timed('restore', '--from', store, *target):,.0f} files/s")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--files", type=int, default=1_000_000, help="the number of files, each of 100 bytes")
parser.add_argument("--standalone", action="store_true")
parser.add_argument("--partitions", type=int, default=1)
parser.add_argument("--curvefs", default=Path(__file__).resolve().parent.parent / "build/release/curvefs")
options = parser.parse_args()

with contextlib.ExitStack() as cleanup:
    base = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-snapshots.")))
    if not options.standalone:
        mds = json.loads(curvefs("cluster", "up", "--etcd", 1, "--mds", 1, "--json", base / "cluster"))["mds"]
        cleanup.callback(curvefs, "cluster", "down", base / "cluster")
    main()
