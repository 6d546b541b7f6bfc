#!/usr/bin/env python3
"""usage: read_patterns.py MOUNT [PATTERN...]

Measures read patterns on a mount whose data is in S3. Prints the throughput, the number of GET requests and the read
amplification. Creates 2.5 GB of files in MOUNT/patterns on the first run and does not remove them. Needs root to drop
the kernel's caches.
"""
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from probes import MIB, counters, drop_caches

LARGE = 1 << 30
SETS = {"large": (1, LARGE), "medium": (64, 8 * MIB), "small": (8000, 110_000)}  # (number of files, size in bytes)
mount = os.path.abspath(sys.argv[1])


def fetched():
    now = counters(mount)
    return now["s3_requests_get"], now["s3_received_bytes"]


def read(name, offsets, n):
    with open(name, "rb", buffering=0) as f:
        return sum(len(os.pread(f.fileno(), n, at)) for at in offsets)


def split(readers):
    each = LARGE // readers
    with ThreadPoolExecutor(readers) as pool:
        return sum(pool.map(lambda at: read("large0", range(at, at + each, MIB), MIB), range(0, LARGE, each)))


def shuffled(items):
    return random.Random(1).sample(items, len(items) // 2)


PATTERNS = {
    "forwards": lambda: split(1),
    "backwards": lambda: read("large0", reversed(range(0, LARGE, MIB)), MIB),
    "32_readers": lambda: split(32),
    "random_4k": lambda: read("large0", shuffled(range(0, LARGE, 4096))[:10_000], 4096),
    "random_4k_hot": lambda: read("large0", shuffled(range(0, 80 * MIB, 4096)), 4096),
    "random_2m": lambda: read("large0", shuffled(range(0, LARGE, 2 * MIB)), 2 * MIB),
    "random_8m": lambda: read("large0", shuffled(range(0, LARGE, 8 * MIB)), 8 * MIB),
    "heads_of_files": lambda: sum(read(f"medium{i}", range(0, 65536, 8192), 8192) for i in range(64)),
    "small_in_order": lambda: sum(read(f"small{i}", [0], MIB) for i in range(8000)),
    "small_shuffled": lambda: sum(read(f"small{i}", range(0, 110_000, 8192), 8192) for i in shuffled(range(8000))),
}

os.makedirs(mount + "/patterns", exist_ok=True)
os.chdir(mount + "/patterns")
if not os.listdir():
    noise = os.urandom(MIB)
    for kind, (files, size) in SETS.items():
        for i in range(files):
            with open(f"{kind}{i}", "wb") as f:
                f.writelines(noise[:size - at] for at in range(0, size, MIB))
    os.fsync(os.open(mount, os.O_RDONLY))  # Syncs the whole file system; see docs/semantics.md.
for name in sys.argv[2:] or PATTERNS:
    drop_caches()
    before, began = fetched(), time.monotonic()
    wanted = PATTERNS[name]()
    took, after = time.monotonic() - began, fetched()
    print(f"{name:15} {wanted / took / 1e6:6.1f} MB/s {after[0] - before[0]:5} GETs {(after[1] - before[1]) / wanted:6.2f} x", flush=True)
