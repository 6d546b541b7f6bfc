#!/usr/bin/env python3
"""Measures how metadata throughput grows with the number of metaservers, on one machine.

A control group caps the CPU of each metaserver, so that the servers are the bottleneck. All clients create empty
files in new directories below /data, in a file system with default options. Needs root, /dev/fuse, etcd and the cpu
controller of cgroup v1 or v2.
"""
import argparse
import contextlib
import itertools
import json
import multiprocessing
import os
import subprocess
import tempfile
import time
from pathlib import Path

PERIOD_US = 20_000


def curvefs(*args):
    return subprocess.run([options.curvefs, *map(str, args)], check=True, stdout=subprocess.PIPE, text=True).stdout


def cap_cpu(pid, cleanup):
    version_1 = Path("/sys/fs/cgroup/cpu/cpu.cfs_quota_us").exists()
    group = Path("/sys/fs/cgroup/cpu" if version_1 else "/sys/fs/cgroup") / f"curvefs-bench-{pid}"
    group.mkdir()
    cleanup.callback(group.rmdir)
    cleanup.callback((group.parent / "cgroup.procs").write_text, str(pid))
    quota = int(PERIOD_US * options.cpu / 100)
    limits = {"cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota} if version_1 else {"cpu.max": f"{quota} {PERIOD_US}"}
    for name, value in {**limits, "cgroup.procs": pid}.items():
        (group / name).write_text(str(value))


def cpu_seconds(pid):
    return sum(int(task.read_text().split()[0]) for task in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def create_files(mount, worker, counts):
    for job in itertools.count():
        directory = mount / f"data/job-{worker}-{job}"
        directory.mkdir()
        os.chdir(directory)
        for i in range(options.files):
            os.mknod(str(i))
            counts[worker] += 1


def measure(metaservers):
    """Returns the creations per second, the final number of copysets, and each server's CPU use in percent."""
    with contextlib.ExitStack() as cleanup:
        base = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-scale.", dir=options.work)))
        mds = json.loads(curvefs("cluster", "up", "--etcd", 1, "--mds", 1, "--metaservers", metaservers, "--json",
                                 base / "cluster"))["mds"]
        cleanup.callback(curvefs, "cluster", "down", base / "cluster")
        curvefs("fs", "create", "bench", "--data", f"dir:{base}/objects", "--mds", mds,
                *(["--partitions", metaservers] if options.presplit else []))
        mounts = [base / f"mount{i}" for i in range(options.mounts)]
        for mount in mounts:
            mount.mkdir()
            curvefs("mount", f"mds://{mds}/bench", mount, *(["--sync-metadata"] if options.sync_metadata else []))
            cleanup.callback(curvefs, "umount", mount)
        (mounts[0] / "data").mkdir()
        processes = json.loads(curvefs("cluster", "status", base / "cluster", "--json"))["processes"]
        servers = [process["pid"] for process in processes if process["name"].startswith("metaserver")]
        counts = multiprocessing.RawArray("q", options.workers)
        for worker in range(options.workers):
            process = multiprocessing.get_context("fork").Process(target=create_files, args=(mounts[worker % len(mounts)], worker, counts))
            process.start()
            cleanup.callback(process.join)
            cleanup.callback(process.kill)
        for pid in servers:
            cap_cpu(pid, cleanup)
        time.sleep(options.warmup)
        before, cpu_before = sum(counts), [cpu_seconds(pid) for pid in servers]
        time.sleep(options.seconds)
        rate = (sum(counts) - before) / options.seconds
        cpu = [100 * (cpu_seconds(pid) - used) / options.seconds for pid, used in zip(servers, cpu_before)]
        partitions = json.loads(curvefs("partition", "list", "bench", "--mds", mds, "--json"))
        return rate, len({row["copyset"] for row in partitions}), cpu


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("metaservers", type=int, nargs="*", default=[3, 6, 9])
parser.add_argument("--curvefs", default=Path(__file__).resolve().parent.parent / "build/release/curvefs")
parser.add_argument("--work", default=tempfile.gettempdir(), help="the directory for the cluster's files")
parser.add_argument("--cpu", type=float, default=8, help="the percentage of one core for each metaserver")
parser.add_argument("--mounts", type=int, default=8)
parser.add_argument("--workers", type=int, default=32)
parser.add_argument("--files", type=int, default=100, help="files per directory")
parser.add_argument("--sync-metadata", action="store_true", help="mount without delegations")
parser.add_argument("--presplit", action="store_true", help="start with one partition per metaserver")
parser.add_argument("--warmup", type=float, default=65, help="seconds for the file system to grow")
parser.add_argument("--seconds", type=float, default=15)
options = parser.parse_args()

print("| Metaservers | Copysets | Creations/s | Ratio | CPU of each server, % |\n| ---: | ---: | ---: | ---: | --- |")
first = None
for count in options.metaservers:
    creations, copysets, cpu = measure(count)
    first = first or creations
    print(f"| {count} | {copysets} | {creations:,.0f} | {creations / first:.2f} |",
          *(f"{used:.1f}" for used in cpu), "|", flush=True)
