#!/usr/bin/env python3
"""Compares the Python package with a mount of the same cluster file system, in one run.

    scripts/setup_python.sh && build/venv/bin/python bench/library.py [--s3-delay-ms 20]

The script starts a cluster in TMPDIR and imports a data set. Each measurement then uses a new mount or a new client,
and passes over the data twice: first with empty caches, and then again. It prints the medians of --rounds rounds.
Needs root and /dev/fuse.
"""
import argparse
import contextlib
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import curvefs

BATCH = 256


def run(*command):
    return subprocess.run([args.build_dir / "curvefs", *map(str, command)], check=True, capture_output=True).stdout


@contextlib.contextmanager
def mounted(**options):
    run("mount", source, top / "mnt", *(f"--{name.replace('_', '-')}={value}" for name, value in options.items()))
    os.chdir(top / "mnt")
    try:
        yield
    finally:
        os.chdir("/")
        run("umount", top / "mnt")


def read_through_mount(path):
    """The cheapest way to read a small file: three system calls, and no file object."""
    fd = os.open(path, os.O_RDONLY)
    data = os.read(fd, args.file_bytes)
    os.close(fd)
    return data


# Each workload takes a client, or None for the mount, and returns the amount of work.

def stat_files(client):
    stat = client.stat if client else os.stat
    assert sum(stat(path).st_size for path in paths) == len(paths) * args.file_bytes
    return len(paths)


def stat_one_file(client):
    stat, path = client.stat if client else os.stat, paths[0]
    for _ in range(200_000):
        stat(path)
    return 200_000


def read_files(client):
    read = client.read_file if client else read_through_mount
    assert sum(len(read(path)) for path in paths) == len(paths) * args.file_bytes
    return len(paths)


def read_batches(client):
    if not client:
        return read_files(None)
    return sum(len(client.read_files(paths[at:at + BATCH])) for at in range(0, len(paths), BATCH))


def read_large_file(client):
    buffer, total = bytearray(1 << 20), 0
    with (client.open if client else open)("data/large", "rb", buffering=0) as file:
        while count := file.readinto(buffer):
            total += count
    return total / 1e6


WORKLOADS = {"stat": (stat_files, "files/s"), "stat-one": (stat_one_file, "calls/s"), "read": (read_files, "files/s"),
             "batch": (read_batches, "files/s"), "large": (read_large_file, "MB/s")}


@contextlib.contextmanager
def timed(what):
    start = time.perf_counter()
    yield
    print(f"{what}: {time.perf_counter() - start:.2f} s", flush=True)


def rate(workload, client):
    start = time.perf_counter()
    return workload(client) / (time.perf_counter() - start)


def import_data_set():
    block = os.urandom(1 << 20)
    with timed(f"import {len(paths)} files"), curvefs.Client(source, sync_close=False, sync_metadata=False) as client:
        for directory in sorted({os.path.dirname(path) for path in paths}):
            client.makedirs(directory)
        for path in sorted(paths):
            client.write_file(path, block[:args.file_bytes])
    with curvefs.Client(source) as client:
        with timed(f"import {args.large_mib} MiB"), client.open_raw("data/large", "w") as file:
            for _ in range(args.large_mib):
                file.write(block)
        with timed("write 200 files with the default durability"):
            for number in range(200):
                client.write_file(str(number), block[:args.file_bytes])


def compare(**options):
    for name in args.workloads or WORKLOADS:
        workload, unit = WORKLOADS[name]
        rounds = []
        for _ in range(args.rounds):
            rounds.append([])
            for connect in (mounted, lambda **options: curvefs.Client(source, **options)):
                with connect(**options) as client:
                    rounds[-1] += rate(workload, client), rate(workload, client)
        medians = [statistics.median(column) for column in zip(*rounds)]
        for which, mount, library in zip(("first", "again"), medians[:2], medians[2:]):
            print(f"{name:9}{which:6}{unit:8} mount {mount:9.0f}  library {library:9.0f}  ratio {library / mount:5.2f}",
                  flush=True)


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("workloads", nargs="*", help=f"any of {', '.join(WORKLOADS)} (default: all)")
parser.add_argument("--build-dir", type=lambda path: Path(path).resolve(), default=f"{__file__}/../../build/release")
parser.add_argument("--files", type=int, default=20_000)
parser.add_argument("--file-bytes", type=int, default=8 << 10, help="at most 1 MiB")
parser.add_argument("--large-mib", type=int, default=1024)
parser.add_argument("--rounds", type=int, default=3)
parser.add_argument("--snapshot", action="store_true", help="read a snapshot instead of the live file system")
parser.add_argument("--warm", action="store_true", help="read through a disk cache that has been warmed")
parser.add_argument("--s3-delay-ms", type=int, help="store the data in the S3 server of the tests, with this latency")
args = parser.parse_args()

paths = [f"data/class{number // 200}/{number}" for number in range(args.files)]
random.Random(1).shuffle(paths)
with contextlib.ExitStack() as stack:
    top = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-library-")))
    (top / "mnt").mkdir()
    store = [f"dir:{top}/objects"]
    if args.s3_delay_ms is not None:
        os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="secret", AWS_REGION="us-east-1")
        server = subprocess.Popen([args.build_dir / "test/support/s3_test_server", "--secret-key", "secret", "--region",
                                   "us-east-1", "--delay-ms", str(args.s3_delay_ms)], stdout=subprocess.PIPE, text=True)
        stack.callback(server.kill)
        store = ["s3://bucket/bench", "--s3-endpoint", server.stdout.readline().strip()]
    mds = json.loads(run("cluster", "up", top / "cluster", "--etcd", 1, "--mds", 1, "--json"))["mds"]
    stack.callback(run, "cluster", "down", top / "cluster")
    run("fs", "create", "bench", "--mds", mds, "--data", *store)
    source = f"mds://{mds}/bench"
    import_data_set()
    settings = {}
    if args.snapshot:
        settings["snapshot"] = "v1"
        with mounted(), timed("take a snapshot"):
            run("snapshot", "create", top / "mnt", "v1")
    if args.warm:
        settings["cache_dir"] = top / "cache"
        with curvefs.Client(source, **settings) as owner, timed("warm the cache"):
            owner.warmup("data")
    compare(**settings)
