#!/usr/bin/env python3
"""one_file.py A B [STEPS [SEED]]: two mounts keep one file open, and at random write, cut, punch, sync and read it. Each read is compared with
a model: all that the reader's mount has written is there, and all that the other has synced. Bytes that the other has not synced yet are left alone."""
import ctypes
import os
import random
import sys

STEPS, SEED = [*map(int, sys.argv[3:]), *(1000, 1)[len(sys.argv) - 3:]]
PUNCH_HOLE = 3
fallocate = ctypes.CDLL(None).fallocate
fallocate.argtypes = ctypes.c_int, ctypes.c_int, ctypes.c_long, ctypes.c_long


def run(size, sync=os.fsync):
    """What was wrong first, or None."""
    rng, model, story = random.Random(SEED + size), bytearray(size), []
    fds = [os.open(f"{mount}/one_file", os.O_RDWR | os.O_CREAT) for mount in sys.argv[1:3]]
    os.ftruncate(fds[0], size)
    unsynced = [[], []]
    try:
        for _ in range(STEPS):
            who, what = rng.randrange(2), rng.choices(("read", "write", "sync", "punch", "cut"), (10, 6, 4, 1, 1))[0]
            begin = rng.randrange(size)
            end = size if what == "cut" else min(size, begin + int(size ** rng.random()))
            if what != "sync" and any(begin < e and b < end for b, e in unsynced[1 - who]):
                continue
            story.append(f"{'AB'[who]} {what} {begin}-{end}")
            fd = fds[who]
            if what == "read":
                if os.pread(fd, end - begin, begin) != model[begin:end]:
                    return f"size {size}, step {len(story)}: " + "; ".join(story[-14:])
            elif what == "sync":
                sync(fd)
                unsynced[who].clear()
            elif what == "write":
                model[begin:end] = rng.randbytes(end - begin)
                assert os.pwrite(fd, model[begin:end], begin) == end - begin
                unsynced[who].append((begin, end))
            else:
                model[begin:end] = bytes(end - begin)
                if what == "punch":
                    assert fallocate(fd, PUNCH_HOLE, begin, end - begin) == 0
                else:
                    os.ftruncate(fd, begin)
                    os.ftruncate(fd, size)
        return None
    finally:
        for fd in fds:
            os.close(fd)
        os.unlink(sys.argv[1] + "/one_file")


assert run(3000, sync=lambda fd: None), "the check is blind"
wrong = [found for size in (3000, 200_000, 10_000_000) if (found := run(size))]
assert not wrong, "\n".join(wrong)
print("one_file: ok")
