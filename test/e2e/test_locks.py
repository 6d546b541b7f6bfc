"""Advisory locks, appends and databases on a file system that several mounts use at the same time."""
import contextlib
import errno
import fcntl
import math
import os
import random
import select
import signal
import sqlite3
import struct
import subprocess
import sys
import time

import pytest

from harness import system
from harness.cluster import MetaserverGroup
from harness.filesystem import counter_at
from harness.messages import mentions
from harness.sandbox import join_all
from harness.util import DEADLINE, MIB, fsync, full, opened, require_programs, retry, wait_until, write_synced

LOCK_FUNCTIONS = {"flock": fcntl.flock, "lockf": fcntl.lockf}

# For the tests that also run on four mounts of a file system with three partitions in the default set.
also_on_four_mounts = pytest.mark.parametrize("layout", ["two-mounts", full("sync-metadata"), "four-mounts"])


def try_lock(function, *args):
    """Calls a non-blocking lock function and returns whether it acquired the lock."""
    try:
        function(*args)
    except OSError as error:
        assert error.errno in (errno.EAGAIN, errno.EACCES), error
        return False
    return True


def try_flock(file, kind):
    return try_lock(fcntl.flock, file, kind | fcntl.LOCK_NB)


def write_lock(start=0, length=0):
    return struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, start, length, 0)


def test_flock_excludes_other_mounts_and_descriptions(views):
    with open(views[0] / "f", "w") as a, open(views[1] / "f", "r+") as b, open(views[0] / "f") as same_mount:
        fcntl.flock(a, fcntl.LOCK_EX)
        assert not try_flock(b, fcntl.LOCK_SH)
        fcntl.flock(a, fcntl.LOCK_SH)
        assert try_flock(b, fcntl.LOCK_SH)
        assert not try_flock(a, fcntl.LOCK_EX)
        fcntl.flock(b, fcntl.LOCK_UN)
        assert try_flock(a, fcntl.LOCK_EX)
        assert not try_flock(same_mount, fcntl.LOCK_SH)
        a.close()  # the kernel releases the lock asynchronously
        wait_until(lambda: try_flock(b, fcntl.LOCK_EX), "close releases the lock")


def test_range_locks_conflict_only_where_they_overlap(box, views):
    def probe():
        with open(views[1] / "f", "r+") as file:
            def is_free(start, length, kind=fcntl.LOCK_EX):
                acquired = try_lock(fcntl.lockf, file, kind | fcntl.LOCK_NB, length, start)
                if acquired:
                    fcntl.lockf(file, fcntl.LOCK_UN, length, start)
                return acquired

            kind, _, start, length = struct.unpack_from("hhqq", fcntl.fcntl(file, fcntl.F_GETLK, write_lock(0, 100)))
            assert (kind, start, length) == (fcntl.F_WRLCK, 0, 10)
            assert not is_free(0, 10)
            assert not is_free(9, 1, fcntl.LOCK_SH)
            assert is_free(10, 5)
            assert not is_free(0, 0)

    with open(views[0] / "f", "w+") as a, open(views[1] / "f", "r+") as b:
        fcntl.lockf(a, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 0)
        box.fork(probe).join()
        # Closing any descriptor of the file releases all POSIX locks of the process.
        os.close(os.open(views[0] / "f", os.O_RDONLY))
        fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 0)


def test_ofd_lock_belongs_to_its_description(views):
    with open(views[0] / "f", "w+") as a, open(views[1] / "f", "r+") as b:
        def lock(file):
            return try_lock(fcntl.fcntl, file, fcntl.F_OFD_SETLK, write_lock())

        assert lock(a)
        assert not lock(b)
        os.close(os.open(views[0] / "f", os.O_RDONLY))
        assert not lock(b)
        a.close()
        wait_until(lambda: lock(b), "close releases the lock")


HOLDER = """
import fcntl, os, sys
file = open(sys.argv[1], "r+")
os.write(1, b"waiting\\n")
getattr(fcntl, sys.argv[2])(file, fcntl.LOCK_EX)
os.write(1, b"locked\\n")
sys.stdin.read()
"""


@pytest.mark.parametrize("kind", LOCK_FUNCTIONS)
@pytest.mark.sanitized
def test_waiting_for_a_lock_ends_on_release_signal_or_kill(box, views, kind):
    def start_holder(view):
        process = box.spawn(sys.executable, "-c", HOLDER, view / "f", kind, stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE)
        assert os.read(process.stdout.fileno(), 8) == b"waiting\n"
        return process

    def acquires(process, timeout=DEADLINE):
        return bool(select.select([process.stdout], [], [], timeout)[0]) and process.stdout.readline() == "locked\n"

    def wait_until_interrupted():
        def interrupt(*_):
            raise InterruptedError

        signal.signal(signal.SIGALRM, interrupt)
        with open(views[0] / "f", "r+") as file, pytest.raises(InterruptedError):
            signal.setitimer(signal.ITIMER_REAL, 0.3)
            LOCK_FUNCTIONS[kind](file, fcntl.LOCK_EX)

    (views[0] / "f").touch()
    first = start_holder(views[0])
    assert acquires(first)
    second = start_holder(views[1])
    assert not acquires(second, 0.3)
    first.kill()
    assert acquires(second)

    box.fork(wait_until_interrupted).join()
    killed = start_holder(views[0])
    assert not acquires(killed, 0.2)
    killed.kill()
    killed.wait(DEADLINE)
    second.communicate(timeout=DEADLINE)
    last = start_holder(views[0])
    assert acquires(last)
    last.communicate(timeout=DEADLINE)


def test_close_releases_many_ranges_with_few_requests(views, scale):
    ranges = scale(300, 1000)
    with open(views[0] / "f", "wb") as file:
        for i in range(ranges):
            fcntl.lockf(file, fcntl.LOCK_EX, 1, 2 * i)
        before = counter_at(views[0], "meta_calls")
    assert counter_at(views[0], "meta_calls") - before < ranges / 2
    with open(views[1] / "f", "wb") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_fcntl_conformance(box, views):
    box.run(box.program("test/posix/posix_conformance"), views[0], "--filter", "fcntl")


@pytest.mark.long
@also_on_four_mounts
@pytest.mark.parametrize("kind", LOCK_FUNCTIONS)
def test_counter_under_a_lock_loses_no_increment(box, views, kind, scale):
    rounds = scale(15, 40)

    def increment(view):
        for _ in range(rounds):
            with open(view / "f", "r+") as file:
                LOCK_FUNCTIONS[kind](file, fcntl.LOCK_EX)
                value = int(file.read() or 0)
                file.seek(0)
                file.write(str(value + 1))
                file.flush()
                if kind == "flock":
                    fcntl.flock(file, fcntl.LOCK_UN)

    (views[0] / "f").touch()
    join_all([box.fork(increment, view) for view in views])
    assert (views[0] / "f").read_text() == str(4 * rounds)


@pytest.mark.long
def test_counters_in_one_page_under_separate_locks(box, views, scale):
    rounds = scale(40, 500)

    def increment(view):
        with opened(view / "f") as fd:
            for _ in range(rounds):
                offset = 8 * random.randrange(4)
                fcntl.lockf(fd, fcntl.LOCK_EX, 8, offset)
                os.pwrite(fd, struct.pack("q", struct.unpack("q", os.pread(fd, 8, offset))[0] + 1), offset)
                fcntl.lockf(fd, fcntl.LOCK_UN, 8, offset)

    (views[0] / "f").write_bytes(bytes(32))
    join_all([box.fork(increment, view) for view in views * 2])
    assert sum(struct.unpack("4q", (views[0] / "f").read_bytes())) == 8 * rounds


@pytest.mark.long
def test_file_that_grows_under_a_lock_is_read_to_its_end(box, views, scale):
    """The first eight bytes of the file hold its length."""
    def work(view, writes):
        with opened(view / "f") as fd:
            for _ in range(scale(20, 200)):
                fcntl.lockf(fd, fcntl.LOCK_EX if writes else fcntl.LOCK_SH, 8, 0)
                data = os.pread(fd, 1 << 16, 0)
                (length,) = struct.unpack_from("q", data)
                assert len(data) == length
                if writes:
                    os.pwrite(fd, struct.pack("q", length + 1), 0)
                    os.pwrite(fd, b"x", length)
                fcntl.lockf(fd, fcntl.LOCK_UN, 8, 0)

    def write_forever(view):
        with opened(view / "f") as fd:
            while True:
                os.pwrite(fd, b"y", 8)

    (views[0] / "f").write_bytes(struct.pack("2q", 16, 0))
    workers = [box.fork(work, view, writes) for view in views for writes in (True, False)]
    # Concurrent writes make the kernel discard attribute replies that are in flight.
    noise = [box.fork(write_forever, view) for view in views[:2]]
    join_all(workers, scale(180, 1800))  # Each invalidation competes with the writers for the page.
    for child in noise:
        child.kill()


def test_lock_reveals_writes_of_the_previous_holder(views):
    """The modification time does not reveal them, because this mount wrote later."""
    (views[0] / "f").write_bytes(b"..")
    with opened(views[0] / "f") as a, opened(views[1] / "f") as b:
        fcntl.lockf(b, fcntl.LOCK_EX, 1, 0)
        os.pwrite(b, b"b", 0)
        time.sleep(0.02)  # one tick of the kernel's clock
        fcntl.lockf(a, fcntl.LOCK_EX, 1, 1)
        os.pwrite(a, b"a", 1)
        os.pread(a, 2, 0)
        fcntl.lockf(b, fcntl.LOCK_UN, 1, 0)
        fcntl.lockf(a, fcntl.LOCK_EX, 1, 0)
        assert os.pread(a, 2, 0) == b"ba"


@pytest.mark.long
def test_open_with_o_creat_succeeds_while_others_unlink(box, views, scale):
    def work(view):
        for _ in range(scale(60, 300)):
            os.close(os.open(view / "f", os.O_RDWR | os.O_CREAT))
            (view / "f").unlink(missing_ok=True)

    join_all([box.fork(work, view) for view in views])


@pytest.mark.long
@also_on_four_mounts
def test_lock_file_created_with_o_excl_excludes(box, views, scale):
    rounds, distinct = scale(10, 30), list(dict.fromkeys(views))

    def increment(view):
        for _ in range(rounds):
            wait_until(lambda: (view / "lock").touch(exist_ok=False) is None, "the lock file is created",
                       retry_on=FileExistsError, interval=0.001)
            (view / "f").write_text(str(int((view / "f").read_text() or 0) + 1))
            (view / "lock").unlink()

    (views[0] / "f").touch()
    join_all([box.fork(increment, view) for view in distinct])
    assert (views[1] / "f").read_text() == str(rounds * len(distinct))


def test_concurrent_creators_open_the_same_file(box, views, scale):
    names = [str(i) for i in range(scale(50, 300))]

    def append(view):
        for name in names:
            with opened(view / name, os.O_WRONLY | os.O_CREAT | os.O_APPEND) as fd:
                assert os.write(fd, b"x") == 1

    join_all([box.fork(append, view) for view in views])
    assert [(views[1] / name).read_text() for name in names] == ["xxxx"] * len(names)


def append_lines(path, lines):
    with opened(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT) as fd:
        for line in lines:
            assert os.write(fd, line) == len(line)


def assert_appends_are_whole_and_ordered(box, views, make_line, count):
    expected = [[b"%d %s\n" % (writer, make_line(i)) for i in range(count)] for writer in range(4)]
    join_all([box.fork(append_lines, view / "log", lines) for view, lines in zip(views, expected)])
    for view in views[:2]:
        lines = (view / "log").read_bytes().splitlines(keepends=True)
        assert len(lines) == 4 * count
        for writer in range(4):
            assert [line for line in lines if line.startswith(b"%d " % writer)] == expected[writer]


@pytest.mark.long
@also_on_four_mounts
def test_appends_of_varied_sizes_are_whole_and_ordered(box, views, scale):
    assert_appends_are_whole_and_ordered(box, views, lambda i: b"%d " % i + b"x" * (i * 137 % 3000), scale(20, 60))


@pytest.mark.long
def test_bursts_of_small_appends_are_whole_and_ordered(box, views, scale):
    assert_appends_are_whole_and_ordered(box, views, lambda i: b"%d" % i, scale(150, 3000))


def test_append_follows_completed_append_of_another_mount(views, scale):
    turns = scale(2, 5)
    with open(views[0] / "f", "ab", buffering=0) as a, open(views[1] / "f", "ab", buffering=0) as b:
        for turn in range(1, turns + 1):
            for file, byte in (a, b"a"), (b, b"b"):
                for _ in range(100):
                    file.write(byte)
            assert os.fstat(b.fileno()).st_size == 200 * turn
    assert (views[0] / "f").read_text() == ("a" * 100 + "b" * 100) * turns


@pytest.mark.long
@pytest.mark.parametrize("layout", ["two-mounts", full("four-mounts")])
def test_contended_appends_are_batched(box, views, scale):
    count = scale(20, 500)
    gate, gate_opener = os.pipe()

    def append(view):
        os.close(gate_opener)
        with opened(view / "log", os.O_WRONLY | os.O_APPEND | os.O_CREAT) as fd:
            os.read(gate, 1)
            for _ in range(count):
                os.write(fd, b"line\n")

    workers = [box.fork(append, view) for view in views[:2] for _ in range(8)]
    before = counter_at(views[0], "data_flushes")
    os.close(gate_opener)
    join_all(workers)
    os.close(gate)
    assert (views[1] / "log").stat().st_size == 16 * count * 5
    # An idle machine needs about 200 flushes for this mount's 4000 appends. Batching depends on timing, so the
    # short form, which shares the machine with other tests, does not check it.
    assert counter_at(views[0], "data_flushes") - before < scale(math.inf, 3000)


@pytest.mark.long
@also_on_four_mounts
def test_sqlite_with_a_writer_on_each_mount(box, views, scale):
    rows, distinct = scale(8, 25), list(dict.fromkeys(views))

    def query(view, *statements):
        database = sqlite3.connect(view / "db", timeout=DEADLINE, isolation_level=None)
        try:
            return [database.execute(statement).fetchall() for statement in statements][-1]
        finally:
            database.close()

    def insert(writer, view):
        query(view, *(statement for i in range(rows)
                      for statement in ("begin immediate", f"insert into t values ({writer}, {i})", "commit")))

    query(views[0], "pragma journal_mode = delete", "create table t (writer int, i int)")
    join_all([box.fork(insert, writer, view) for writer, view in enumerate(distinct)])
    for view in views[:2]:
        assert query(view, "select writer, count(*), max(i) from t group by writer") == [
            (writer, rows, rows - 1) for writer in range(len(distinct))]
        assert query(view, "pragma integrity_check") == [("ok",)]


@pytest.mark.long
def test_transaction_whose_read_lock_expired_cannot_overwrite_a_later_one(box):
    require_programs("sqlite3")
    fs = MetaserverGroup(box, session_timeout="3s").fs(box)
    expired, other = fs.mount(), fs.mount()
    box.run("sqlite3", other / "db", "create table t (n); insert into t values (1)")
    # Started first, because a child that inherits the descriptor cannot close it while the mount is frozen.
    writer = box.spawn("sqlite3", "-cmd", f".timeout {DEADLINE * 1000}", other / "db", stdin=subprocess.PIPE)
    with contextlib.closing(sqlite3.connect(expired / "db", isolation_level=None)) as database:
        database.execute("begin")
        database.execute("select * from t").fetchall()
        with system.frozen(expired.pid):
            writer.communicate("insert into t values (2);", DEADLINE)
        with pytest.raises(sqlite3.OperationalError):
            database.execute("insert into t values (3)")
            database.execute("commit")
        database.rollback()
        database.execute("insert into t values (4)")
    assert box.run("sqlite3", other / "db", "select * from t").stdout.split() == ["1", "2", "4"]


@pytest.mark.long
def test_write_that_waits_while_its_lock_expires_is_never_stored(box, s3):
    fs = MetaserverGroup(box, session_timeout="3s", s3=s3).fs(box)
    expired, other = fs.mount("--memory-cache-size=16MiB", "--sync-metadata"), fs.mount()
    write_synced(other / "file", b"0" * MIB)

    def write_under_lock():
        with contextlib.suppress(OSError), opened(expired / "file") as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)
            os.write(fd, b"1" * MIB)

    with system.frozen(s3.pid):
        filler = box.fork(write_synced, expired / "filler", bytes(64 * MIB))
        waits = wait_until(lambda: expired.counter("data_writer_waits"), "the cache is full")
        writer = box.fork(write_under_lock)
        wait_until(lambda: expired.counter("data_writer_waits") > waits, "the write waits for memory")
        with system.frozen(expired.pid), opened(other / "file") as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)
        wait_until(lambda: mentions(expired.log(), "file locks were lost"), "the mount notices the loss")
    join_all([filler, writer])
    retry(lambda: fsync(expired.path), "the mount has reported the loss, and has stored everything else")
    assert set((other / "file").read_bytes()) == set(b"0")
