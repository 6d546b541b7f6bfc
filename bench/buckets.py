#!/usr/bin/env python3
"""Measures imports and exports against the in-memory S3 server of the tests, and compares with other mounts of a bucket.

Needs root and /dev/fuse, and etcd for a cluster. It measures those of rclone, s3fs and geesefs that are in PATH.
"""
import argparse
import contextlib
import json
import os
import random
import re
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

MIB = 1 << 20
LARGE_MIB = 1024


def run(*command):
    return subprocess.run(list(map(str, command)), check=True, stdout=subprocess.PIPE, text=True).stdout


def curvefs(*args):
    return run(options.build / "curvefs", *args)


def timed(function, *args):
    start = time.monotonic()
    function(*args)
    return time.monotonic() - start


def report(*cells):
    print("| " + " | ".join(cells) + " |", flush=True)


def path_of(i, per_directory=1000):
    return f"train/n{i // per_directory:08}/n{i // per_directory:08}_{i % per_directory:05}.JPEG"


@contextlib.contextmanager
def s3_server(paths, delay_ms):
    (base / "keys").write_text("".join(f"data/{path}\n" for path in paths))
    with subprocess.Popen([options.build / "test/support/s3_test_server", "--keys", base / "keys", "--delay-ms", str(delay_ms),
                           "--secret-key", "secret", "--region", "us-east-1"], stdout=subprocess.PIPE, text=True) as server:
        try:
            yield server.stdout.readline().strip()
        finally:
            server.kill()


@contextlib.contextmanager
def mounted(*command):
    """Runs a command that mounts `root`."""
    subprocess.run(list(map(str, command)), check=True)
    try:
        deadline = time.monotonic() + 10
        while not os.path.ismount(root):
            assert time.monotonic() < deadline, f"{command[0]} did not mount"
            time.sleep(0.05)
        yield
    finally:
        curvefs("umount", root) if command[0] == options.build / "curvefs" else run("umount", root)


def standalone(name, *more):
    return mounted(options.build / "curvefs", "mount", "--standalone", base / name, root, *more)


@contextlib.contextmanager
def in_cluster(name):
    mds = json.loads(curvefs("cluster", "up", "--etcd", 1, "--mds", 1, "--json", base / name))["mds"]
    try:
        curvefs("fs", "create", "bench", "--data", f"dir:{base / name}/data", "--mds", mds)
        with mounted(options.build / "curvefs", "mount", f"mds://{mds}/bench", root):
            yield
    finally:
        curvefs("cluster", "down", base / name)


def memory_bytes():
    return int(re.search(r"meta_memory_bytes (\d+)", (root / ".curvefs.stats").read_text())[1])


def measure_imports():
    for count, per_directory in (options.objects, 1000), (options.objects // 5, 5):
        with s3_server((path_of(i, per_directory) for i in range(count)), delay_ms=0) as endpoint:
            for deployment in standalone, in_cluster:
                with deployment(f"{deployment.__name__}{per_directory}"):
                    rates = [count / timed(curvefs, "import", "s3://bucket/data", root, "--s3-endpoint", endpoint) for _ in range(2)]
                    report(f"{count} objects, {per_directory} per directory, {deployment.__name__}",
                           f"import {rates[0]:.0f}/s", f"refresh {rates[1]:.0f}/s")


def measure_memory(count=50_000):
    with s3_server(map(path_of, range(count)), delay_ms=0) as endpoint, standalone("imported"):
        curvefs("import", "s3://bucket/data", root, "--s3-endpoint", endpoint)
        imported = memory_bytes()
    with standalone("written"):
        for path in map(path_of, range(count)):
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_bytes(b"x" * 5000)
        run("sync", root)
        report("metadata per file", f"imported {imported / count:.0f} B", f"ordinary {memory_bytes() / count:.0f} B")


def read_in_order(top):
    with open(top / "large/file", "rb", buffering=0) as file:
        buffer = bytearray(MIB)
        return LARGE_MIB / timed(lambda: all(iter(lambda: file.readinto(buffer), 0)))


def read_at_random(top, reads=100):
    with open(top / "large/file", "rb", buffering=0) as file:
        pages = random.Random(1).sample(range(LARGE_MIB * 256), reads)
        return reads / timed(lambda: [os.pread(file.fileno(), 4096, page * 4096) for page in pages])


def find(top):
    return timed(run, "find", top / "data", "-size", "+1M")


def measure_reads():
    with s3_server((path_of(i, 100) for i in range(5000)), delay_ms=20) as endpoint:
        with standalone("ordinary", "--data", "s3://bucket/store", "--s3-endpoint", endpoint):
            (root / "large").mkdir()
            (root / "large/file").write_bytes(os.urandom(MIB) * LARGE_MIB)
            run("sync", root)
            report("export of one file", f"{LARGE_MIB / timed(curvefs, 'export', root / 'large', 's3://bucket/large'):.0f} MiB/s")
            report("import with --copy", f"{5000 / timed(curvefs, 'import', 's3://bucket/data', root / 'data', '--copy'):.0f} files/s")
        with standalone("local"):
            curvefs("import", "s3://bucket", root, "--s3-endpoint", endpoint, "--exclude", "/store")
        systems = {"ordinary files": lambda: standalone("ordinary"), "imported files": lambda: standalone("local")}
        rivals = {"rclone": ["mount", "-q", "--daemon", "--use-server-modtime", f":s3,provider=Minio,env_auth,endpoint='{endpoint}':bucket", root],
                  "s3fs": ["bucket", root, "-o", f"url={endpoint},use_path_request_style"],
                  "geesefs": ["--endpoint", endpoint, "bucket", root]}
        systems |= {name: lambda name=name: mounted(name, *rivals[name]) for name in rivals if shutil.which(name)}
        results = {name: {workload: [] for workload in (read_in_order, read_at_random, find)} for name in systems}
        for _ in range(options.rounds):
            for name, mount in systems.items():
                for workload, samples in results[name].items():
                    with mount():
                        samples.append(workload(root))
        report("", "sequential, MiB/s", "random 4 KiB, reads/s", "find, s")
        for name, workloads in results.items():
            report(name, *(f"{statistics.median(samples):.2f}" for samples in workloads.values()))


PARTS = {"imports": measure_imports, "memory": measure_memory, "reads": measure_reads}
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--only", choices=PARTS)
parser.add_argument("--objects", type=int, default=1_000_000)
parser.add_argument("--rounds", type=int, default=3)
parser.add_argument("--build", type=Path, default=Path(__file__).resolve().parent.parent / "build/release")
options = parser.parse_args()
for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]
os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="secret")

with tempfile.TemporaryDirectory(prefix="curvefs-buckets.") as directory:
    base = Path(directory)
    root = base / "mount"
    root.mkdir()
    for part in [options.only] if options.only else PARTS:
        PARTS[part]()
