#!/usr/bin/env python3
"""one_page.py A B [STEPS]: processes on two mounts each count in a place of their own in one page, and do whatever makes the kernel drop it.
Each read has all that was written on the reader's mount before it began, and all that was synced on the other."""
import fcntl
import mmap
import multiprocessing
import os
import random
import struct
import sys

STEPS = int(sys.argv[3]) if sys.argv[3:] else 3000
PATHS = [f"{sys.argv[1 + mount]}/one_page" for mount in (0, 0, 0, 0, 0, 0, 1, 1)]
written, synced = (memoryview(mmap.mmap(-1, 8 * len(PATHS))).cast("q") for _ in range(2))


def work(me):
    rng, fd = random.Random(me), os.open(PATHS[me], os.O_RDWR)
    for _ in range(STEPS):
        what = rng.choices(("write", "read", "stat", "open", "sync", "lock", "touch"), (100, 300, 10, 5, 5, 3, 1))[0]
        if what == "write":
            n = written[me] + 1
            os.pwrite(fd, struct.pack("q", n), 8 * me)
            written[me] = n
        elif what == "read":
            least = [(written if path == PATHS[me] else synced)[i] for i, path in enumerate(PATHS)]
            got = memoryview(os.pread(fd, 1 << 16, 0)).cast("q")
            for i, n in enumerate(least):
                carries = (written[i] + 1) // 256 != n // 256  # a read may have half of a write
                assert got[i] >= n or carries, f"{me} reads {got[i]} of {i}, who is at {n}"
        elif what == "stat":
            os.fstat(fd)
        elif what == "open":
            os.close(os.open(PATHS[me], os.O_RDONLY))
        elif what == "sync":
            os.fsync(fd)
            synced[me] = written[me]
        elif what == "lock":
            fcntl.lockf(fd, fcntl.LOCK_EX, 8, 8 * me)
        else:
            os.utime(fd, (1, 1))


with open(PATHS[0], "wb") as f:
    f.write(bytes(1 << 16))
workers = [multiprocessing.get_context("fork").Process(target=work, args=(me,)) for me in range(len(PATHS))]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
assert not any(worker.exitcode for worker in workers)
print("one_page: ok")
