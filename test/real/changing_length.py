#!/usr/bin/env python3
"""changing_length.py A B [SECONDS]: a file in which no byte is ever zero grows and is cut on one mount, while processes of both read its end
without a lock. None may read a zero, or a byte that was cut off before its read began. For mounts with --direct-io."""
import mmap
import multiprocessing
import os
import random
import sys
import time

SECONDS = float(sys.argv[3]) if sys.argv[3:] else 5
LIVES = 250
PATHS = [f"{mount}/changing_length" for mount in sys.argv[1:3]]
shared = memoryview(mmap.mmap(-1, 8 * 3)).cast("q")
LIFE, END, STOP = range(3)  # how often it was cut; how much has been written since


def byte_of(life):
    return 1 + life % LIVES


def wrong_bytes(fd):
    first = shared[LIFE]
    got = os.pread(fd, 1 << 16, max(0, shared[END] - 3000))
    return set(got) - {byte_of(life) for life in range(first, shared[LIFE] + 2)}, len(got)


def read(path, reopens):
    fd, reads, full, wrong = os.open(path, os.O_RDONLY), 0, 0, []
    while not shared[STOP]:
        if reopens:
            os.close(fd)
            fd = os.open(path, os.O_RDONLY)
        found, size = wrong_bytes(fd)
        reads, full, wrong = reads + 1, full + (size > 0), wrong + list(found)
    assert full > 0, "it never read anything"
    assert not wrong, f"{path}: {wrong.count(0)} of {reads} reads had zeros, {len(wrong) - wrong.count(0)} bytes of before a cut"


def write(fd):
    rng, end = random.Random(1), time.monotonic() + SECONDS
    while time.monotonic() < end:
        if rng.randrange(8) == 0:
            os.ftruncate(fd, 0)
            shared[LIFE], shared[END] = shared[LIFE] + 1, 0
        size = rng.choice((100, 5000, 5000, 200_000))
        shared[END] += os.pwrite(fd, bytes([byte_of(shared[LIFE])]) * size, shared[END])
        os.fsync(fd)


writer = os.open(PATHS[0], os.O_RDWR | os.O_CREAT | os.O_EXCL)
os.ftruncate(writer, 1)
assert wrong_bytes(writer)[0], "the check is blind"
os.ftruncate(writer, 0)
readers = [multiprocessing.get_context("fork").Process(target=read, args=(PATHS[mount], reopens))
           for mount, reopens in ((0, False), (0, True), (1, False), (1, False), (1, False), (1, True))]
for reader in readers:
    reader.start()
try:
    write(writer)
finally:
    shared[STOP] = 1
    for reader in readers:
        reader.join()
    os.unlink(PATHS[0])
assert not any(reader.exitcode for reader in readers)
print(f"changing_length: ok, cut {shared[LIFE]} times")
