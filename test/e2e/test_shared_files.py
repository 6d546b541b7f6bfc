"""Processes on two mounts read and write one file at the same time, without locks."""
import ctypes
import fcntl
import mmap
import os
import random
import struct
import time

import pytest

from harness.sandbox import join_all
from harness.util import full, opened, wait_until

buffered_and_direct = pytest.mark.parametrize("layout", ["two-mounts", "direct-io", full("sync-metadata")])
direct = pytest.mark.parametrize("layout", ["direct-io"])


def shared_integers(count):
    """Returns an array that forked processes share."""
    return memoryview(mmap.mmap(-1, 8 * count)).cast("q")


def punch_hole(fd, offset, length):
    keep_size_and_punch = 3
    assert ctypes.CDLL(None).fallocate(fd, keep_size_and_punch, ctypes.c_long(offset), ctypes.c_long(length)) == 0


def find_wrong_read(views, size, steps, sync=os.fsync):
    """Runs random operations through two descriptors, and returns the history of the first wrong read or None.

    A read must return everything that its own mount has written and that the other mount has synced. No
    operation touches bytes that the other mount has written but not synced.
    """
    rng, model, history, unsynced = random.Random(1 + size), bytearray(size), [], [[], []]
    with opened(views[0] / "f") as a, opened(views[1] / "f") as b:
        os.ftruncate(a, size)
        for _ in range(steps):
            side = rng.randrange(2)
            (operation,) = rng.choices(("read", "write", "sync", "punch", "truncate"), (10, 6, 4, 1, 1))
            begin = rng.randrange(size)
            end = size if operation == "truncate" else min(size, begin + int(size ** rng.random()))
            if operation != "sync" and any(begin < stop and start < end for start, stop in unsynced[1 - side]):
                continue
            history.append(f"{'AB'[side]} {operation} {begin}-{end}")
            fd = (a, b)[side]
            if operation == "read":
                if os.pread(fd, end - begin, begin) != model[begin:end]:
                    return f"step {len(history)}: " + "; ".join(history[-14:])
            elif operation == "sync":
                sync(fd)
                unsynced[side].clear()
            elif operation == "write":
                model[begin:end] = rng.randbytes(end - begin)
                assert os.pwrite(fd, model[begin:end], begin) == end - begin
                unsynced[side].append((begin, end))
            else:
                model[begin:end] = bytes(end - begin)
                if operation == "punch":
                    punch_hole(fd, begin, end - begin)
                else:
                    os.ftruncate(fd, begin)
                    os.ftruncate(fd, size)
    return None


@pytest.mark.long
@buffered_and_direct
@pytest.mark.parametrize("size", [3000, 200_000, 10_000_000])
def test_random_operations_match_the_model(views, size, scale):
    assert find_wrong_read(views, size, scale(300, 1000)) is None


@buffered_and_direct
def test_model_detects_a_missing_fsync(views):
    assert find_wrong_read(views, 3000, 1000, sync=lambda fd: None)


@pytest.mark.long
@buffered_and_direct
def test_counters_in_one_page_never_go_back(box, views, scale):
    """Each process increments its own counter, and does things that make the kernel drop the page."""
    paths = [views[side] / "f" for side in (0, 0, 0, 0, 0, 0, 1, 1)]
    written, synced = shared_integers(len(paths)), shared_integers(len(paths))

    def work(me):
        rng, fd = random.Random(me), os.open(paths[me], os.O_RDWR)
        for _ in range(scale(600, 3000)):
            (operation,) = rng.choices(("write", "read", "stat", "open", "sync", "lock", "touch"),
                                       (100, 300, 10, 5, 5, 3, 1))
            if operation == "write":
                value = written[me] + 1
                os.pwrite(fd, struct.pack("q", value), 8 * me)
                written[me] = value
            elif operation == "read":
                # The read must include earlier writes of this mount and synced writes of the other.
                minimums = [(written if path == paths[me] else synced)[i] for i, path in enumerate(paths)]
                values = memoryview(os.pread(fd, 1 << 16, 0)).cast("q")
                for i, minimum in enumerate(minimums):
                    may_be_torn = (written[i] + 1) // 256 != minimum // 256  # a write changed several bytes
                    assert values[i] >= minimum or may_be_torn, f"process {me} read counter {i}"
            elif operation == "stat":
                os.fstat(fd)
            elif operation == "open":
                os.close(os.open(paths[me], os.O_RDONLY))
            elif operation == "sync":
                os.fsync(fd)
                synced[me] = written[me]
            elif operation == "lock":
                fcntl.lockf(fd, fcntl.LOCK_EX, 8, 8 * me)
            else:
                os.utime(fd, (1, 1))

    paths[0].write_bytes(bytes(1 << 16))
    join_all([box.fork(work, me) for me in range(len(paths))])


@pytest.mark.parametrize("stride", [0, 8], ids=["overwrite", "extend"])
@pytest.mark.sanitized
def test_concurrent_open_readers_see_synced_data(box, views, stride, scale):
    """One reader's attribute request must not let another reader continue before stale pages are dropped."""
    synced, started = shared_integers(1), shared_integers(4)

    def read(me):
        with opened(views[1] / "f", os.O_RDONLY) as fd:
            started[me] = 1
            while (value := synced[0]) >= 0:
                data = os.pread(fd, 8, value * stride)
                assert len(data) == 8 and struct.unpack("q", data)[0] >= value

    (views[0] / "f").write_bytes(bytes(8))
    readers = [box.fork(read, me) for me in range(4)]
    wait_until(lambda: all(started), "the readers have opened the file")
    with opened(views[0] / "f") as fd:
        for value in range(1, scale(80, 400)):
            os.pwrite(fd, struct.pack("q", value), value * stride)
            os.fsync(fd)
            synced[0] = value
    synced[0] = -1
    join_all(readers)


def test_writer_reads_its_own_write_despite_concurrent_readers(box, views, scale):
    """A concurrent reader can refill the page cache with data from before a write.

    The kernel may return that data once, but the write's modification time must then invalidate it.
    """
    path, size = views[0] / "f", 100_000

    def read_forever():
        with opened(path, os.O_RDONLY) as fd:
            while True:
                os.pread(fd, 4096, 0)

    path.write_bytes(bytes(2 * size))
    readers = [box.fork(read_forever) for _ in range(2)]
    end, value = time.monotonic() + scale(1.5, 5), 0
    with opened(path) as fd:
        while time.monotonic() < end:
            time.sleep(0.004)  # gives each round a new modification time
            value = (value + 1) % 100
            for byte in (value, value + 100):
                os.pwrite(fd, bytes([byte]) * size, 0)
            wait_until(lambda: os.pread(fd, 4096, 0) == bytes([value + 100]) * 4096,
                       "the writer reads its last write", timeout=scale(5, 0.05))
    for reader in readers:
        reader.kill()


@direct
def test_direct_readers_see_neither_zeros_nor_truncated_data(box, views, scale):
    """One mount extends and truncates a file that never holds a zero byte, while both mounts read its end."""
    state = shared_integers(3)
    truncations, length, stop = range(3)
    nonempty_reads = shared_integers(6)

    def byte_of(generation):
        return 1 + generation % 250

    def read_end(fd):
        """Returns the bytes that the read must not have returned, and the length of the read."""
        first = state[truncations]
        data = os.pread(fd, 1 << 16, max(0, state[length] - 3000))
        return set(data) - set(map(byte_of, range(first, state[truncations] + 2))), len(data)

    def read(me, view, reopens):
        fd = os.open(view / "f", os.O_RDONLY)
        while not state[stop]:
            if reopens:
                os.close(fd)
                fd = os.open(view / "f", os.O_RDONLY)
            wrong_bytes, size = read_end(fd)
            assert not wrong_bytes
            nonempty_reads[me] += size > 0

    with opened(views[0] / "f") as fd:
        os.ftruncate(fd, 1)
        assert read_end(fd)[0], "the check does not detect a zero byte"
        os.ftruncate(fd, 0)
        readers = [box.fork(read, me, views[side], reopens) for me, (side, reopens) in
                   enumerate([(0, False), (0, True), (1, False), (1, False), (1, False), (1, True)])]
        rng, end = random.Random(1), time.monotonic() + scale(1.5, 5)
        while (time.monotonic() < end or not all(nonempty_reads)) and all(child.running() for child in readers):
            if rng.randrange(8) == 0:
                os.ftruncate(fd, 0)
                state[truncations], state[length] = state[truncations] + 1, 0
            data = bytes([byte_of(state[truncations])]) * rng.choice((100, 5000, 5000, 200_000))
            state[length] += os.pwrite(fd, data, state[length])
            os.fsync(fd)
        state[stop] = 1
        join_all(readers)
    assert all(nonempty_reads)


@pytest.mark.long
@direct
def test_direct_appends_are_whole_when_fcntl_sets_o_append(box, views):
    lines = [byte * 9000 + b"\n" for byte in (b"a", b"b")]

    def append(view, line):
        with opened(view / "f", os.O_WRONLY | os.O_CREAT) as fd:
            fcntl.fcntl(fd, fcntl.F_SETFL, os.O_APPEND)
            for _ in range(100):
                os.write(fd, line)

    join_all([box.fork(append, view, line) for view, line in zip(views, lines)])
    found = (views[0] / "f").read_bytes().splitlines(keepends=True)
    assert (len(found), found.count(lines[0]), found.count(lines[1])) == (200, 100, 100)
