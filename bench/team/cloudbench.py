#!/usr/bin/env python3
"""Measures the data path to a distant object store. cloud.sh runs each step on a fresh mount.

    cloudbench.py write|read|shuffle|random MOUNT
"""
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

step, mount = sys.argv[1:]
BIG, BLOCK, FILES, SMALL, CAP = 1 << 30, 4 << 20, 4000, 100 << 10, 10
now = time.monotonic


def report(row, amount, start):
    print(f"{row:32} {amount / (now() - start):8.0f}", flush=True)


def in_parallel(threads, function, items):
    """Applies the function to the items for at most CAP seconds, and returns the number of completed items."""
    end = now() + CAP
    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(lambda item: now() < end and bool(function(item)), items))


def small(i):
    return f"{mount}/set/{i // 500}/{i}"


def put(path, data, sync=False):
    with open(path, "wb", buffering=0) as file:
        file.write(data)
        if sync:
            os.fsync(file.fileno())
    return True


def get(path):
    with open(path, "rb", buffering=0) as file:
        return file.read()


if step == "write":
    block, start = os.urandom(BLOCK), now()
    with open(f"{mount}/big", "wb", buffering=0) as file:
        for _ in range(BIG // BLOCK):
            file.write(block)
        os.fsync(file.fileno())
    report("big.write MB/s", BIG / 1e6, start)
    start = now()
    report("small.write_fsync.1t files/s", in_parallel(1, lambda i: put(f"{mount}/s{i}", block[:SMALL], True), range(1000)), start)
    for d in range(FILES // 500):
        os.makedirs(f"{mount}/set/{d}")
    start = now()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda i: put(small(i), block[i:i + SMALL]), range(FILES)))
    os.system(f"sync -f {mount}; sync {mount}")
    report("small.write.8t files/s", FILES, start)
elif step == "read":
    start = now()
    with open(f"{mount}/big", "rb", buffering=0) as file:
        while file.read(1 << 20):
            pass
    report("big.read MB/s", BIG / 1e6, start)
    start = now()
    report("small.read_in_order.1t files/s", in_parallel(1, lambda i: get(small(i)), range(FILES)), start)
elif step == "shuffle":
    order, start = random.Random(1).sample(range(FILES), FILES), now()
    report("small.read_shuffled.32t files/s", in_parallel(32, lambda i: get(small(i)), order), start)
elif step == "random":
    fd, rng, start = os.open(f"{mount}/big", os.O_RDONLY), random.Random(1), now()
    offsets = [rng.randrange(BIG >> 17) << 17 for _ in range(4000)]
    report("big.random_128k.32t reads/s", in_parallel(32, lambda offset: os.pread(fd, 1 << 17, offset), offsets), start)
