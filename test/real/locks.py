#!/usr/bin/env python3
"""locks.py A B [C D] [TEST...]: advisory locks, appends and databases of a file system that is mounted at each of those.

Each test is a function; what is wrong is an AssertionError. Ends with "ok" and a line of what was counted."""
import errno, fcntl, mmap, os, signal, sqlite3, struct, subprocess, sys, tempfile, threading, time

from stats import counter_at

MOUNTS = [argument for argument in sys.argv[1:] if os.path.isdir(argument)]
A, B, C, D = (MOUNTS * 2)[:4]
done = []


def run(code, *args):
    return subprocess.Popen([sys.executable, "-c", "import fcntl, os, struct, sys, time\n" + code, *map(str, args)],
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def refused(f):
    try:
        f()
    except OSError as e:
        assert e.errno in (errno.EAGAIN, errno.EACCES), e
        return True
    return False


def flock_excludes_the_other_mount():
    a, b = open(f"{A}/lock", "w"), open(f"{B}/lock", "r+")
    fcntl.flock(a, fcntl.LOCK_EX)
    assert refused(lambda: fcntl.flock(b, fcntl.LOCK_SH | fcntl.LOCK_NB))
    fcntl.flock(a, fcntl.LOCK_SH)
    fcntl.flock(b, fcntl.LOCK_SH | fcntl.LOCK_NB)
    assert refused(lambda: fcntl.flock(a, fcntl.LOCK_EX | fcntl.LOCK_NB))
    fcntl.flock(b, fcntl.LOCK_UN)
    fcntl.flock(a, fcntl.LOCK_EX | fcntl.LOCK_NB)
    again = open(f"{A}/lock")  # the same mount, another description
    assert refused(lambda: fcntl.flock(again, fcntl.LOCK_SH | fcntl.LOCK_NB))
    a.close()
    until(lambda: not refused(lambda: fcntl.flock(b, fcntl.LOCK_EX | fcntl.LOCK_NB)))  # closed in the background


def ranges_and_who_has_them():
    a, b = open(f"{A}/ranges", "w+"), open(f"{B}/ranges", "r+")
    fcntl.lockf(a, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 0)
    child = run("""
f = open(sys.argv[1], "r+")
def can(start, n, kind=fcntl.LOCK_EX):
    try: fcntl.lockf(f, kind | fcntl.LOCK_NB, n, start)
    except OSError: return False
    fcntl.lockf(f, fcntl.LOCK_UN, n, start)
    return True
got = struct.unpack("hhqqi", fcntl.fcntl(f, fcntl.F_GETLK, struct.pack("hhqqi", fcntl.F_WRLCK, 0, 0, 100, 0))[:28])
print(can(0, 10), can(9, 1, fcntl.LOCK_SH), can(10, 5), can(0, 0), got[0] == fcntl.F_WRLCK, got[2], got[3])
""", f"{B}/ranges")
    assert child.communicate()[0].split() == "False False True False True 0 10".split(), child
    # Closing any descriptor of the file gives all of the process's back.
    os.close(os.open(f"{A}/ranges", os.O_RDONLY))
    fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 0)


def open_file_description_locks():
    F_OFD_SETLK = 37
    a, b = open(f"{A}/ofd", "w+"), open(f"{B}/ofd", "r+")
    whole = struct.pack("hhqqi", fcntl.F_WRLCK, 0, 0, 0, 0)
    fcntl.fcntl(a, F_OFD_SETLK, whole)
    assert refused(lambda: fcntl.fcntl(b, F_OFD_SETLK, whole))
    os.close(os.open(f"{A}/ofd", os.O_RDONLY))  # another description: nothing is given back
    assert refused(lambda: fcntl.fcntl(b, F_OFD_SETLK, whole))
    a.close()
    until(lambda: not refused(lambda: fcntl.fcntl(b, F_OFD_SETLK, whole)))


def until(f, seconds=10):
    end = time.time() + seconds
    while not f():
        assert time.time() < end, "not within %d s" % seconds
        time.sleep(0.02)


HOLD = """
f = open(sys.argv[1], "r+")
fcntl.flock(f, fcntl.LOCK_EX) if sys.argv[2] == "flock" else fcntl.lockf(f, fcntl.LOCK_EX)
print("has", flush=True)
sys.stdin.read()
"""


def whoever_waits_gets_it_and_the_killed_give_it_back():
    for kind in "flock", "lockf":
        path = f"wait.{kind}"
        open(f"{A}/{path}", "w").close()
        first = run(HOLD, f"{A}/{path}", kind)
        assert first.stdout.readline() == "has\n"
        second = run(HOLD, f"{B}/{path}", kind)
        heard = []
        threading.Thread(target=lambda: heard.append(second.stdout.readline()), daemon=True).start()
        time.sleep(0.3)
        assert not heard
        first.kill()
        until(lambda: heard == ["has\n"])
        # A signal ends the waiting.
        third = run("""
import signal
def stop(*_): raise InterruptedError
signal.signal(signal.SIGALRM, stop); signal.setitimer(signal.ITIMER_REAL, 0.3)
f = open(sys.argv[1], "r+")
try: fcntl.flock(f, fcntl.LOCK_EX) if sys.argv[2] == "flock" else fcntl.lockf(f, fcntl.LOCK_EX)
except InterruptedError: print("interrupted")
""", f"{A}/{path}", kind)
        assert third.communicate(timeout=10)[0] == "interrupted\n"
        waiting = run(HOLD, f"{A}/{path}", kind)
        time.sleep(0.2)
        waiting.kill()
        waiting.wait(10)
        second.stdin.close()
        second.wait(10)
        last = run(HOLD, f"{A}/{path}", kind)
        assert last.stdout.readline() == "has\n"
        last.stdin.close()
        last.wait(10)


COUNT = """
import fcntl
for _ in range(int(sys.argv[2])):
    with open(sys.argv[1], "r+") as f:
        fcntl.flock(f, fcntl.LOCK_EX) if sys.argv[3] == "flock" else fcntl.lockf(f, fcntl.LOCK_EX)
        n = int(f.read() or 0)
        f.seek(0); f.write(str(n + 1)); f.flush()
        if sys.argv[3] == "flock": fcntl.flock(f, fcntl.LOCK_UN)
"""


def counters_under_a_lock():
    for kind in "flock", "lockf":
        open(f"{A}/count.{kind}", "w").close()
        workers = [run(COUNT, f"{m}/count.{kind}", 40, kind) for m in (A, B, C, D)]
        assert all(w.wait(120) == 0 for w in workers)
        counted = open(f"{A}/count.{kind}").read()
        assert counted == "160", counted


def counters_in_one_page_each_under_its_own_lock():
    code = """
import random
fd = os.open(sys.argv[1], os.O_RDWR)
for _ in range(int(sys.argv[2])):
    at = 8 * random.randrange(4)
    fcntl.lockf(fd, fcntl.LOCK_EX, 8, at)
    os.pwrite(fd, struct.pack("q", struct.unpack("q", os.pread(fd, 8, at))[0] + 1), at)
    fcntl.lockf(fd, fcntl.LOCK_UN, 8, at)
"""
    with open(f"{A}/counters", "wb") as f: f.write(bytes(32))
    workers = [run(code, f"{m}/counters", 500) for m in (A, B, C, D) * 2]
    assert all([w.wait(180) == 0 for w in workers])
    counted = sum(struct.unpack("4q", open(f"{A}/counters", "rb").read()))
    assert counted == 4000, counted


def a_file_that_grows_under_a_lock_is_read_to_its_end():
    code = """
fd, writes = os.open(sys.argv[1], os.O_RDWR), sys.argv[2] == "True"
for _ in range(200):
    fcntl.lockf(fd, fcntl.LOCK_EX if writes else fcntl.LOCK_SH, 8, 0)
    content = os.pread(fd, 1 << 16, 0)
    length, = struct.unpack_from("q", content)
    assert len(content) == length, (len(content), length)
    if writes: os.pwrite(fd, struct.pack("q", length + 1), 0); os.pwrite(fd, b"x", length)
    fcntl.lockf(fd, fcntl.LOCK_UN, 8, 0)
"""
    with open(f"{A}/grows", "wb") as f: f.write(struct.pack("2q", 16, 0))
    workers = [run(code, f"{m}/grows", writes) for m in (A, B, C, D) for writes in (True, False)]
    # What else goes on makes the kernel ignore attributes that are on their way.
    noise = [run("fd = os.open(sys.argv[1], os.O_RDWR)\nwhile True: os.pwrite(fd, b'y', 8)", f"{m}/grows") for m in (A, B)]
    try:
        assert all([w.wait(180) == 0 for w in workers])
    finally:
        for process in noise: process.kill(); process.wait()


def a_lock_brings_what_the_last_holder_wrote():
    """Though the time of the file says nothing of it: this mount has written later."""
    with open(f"{A}/records", "wb") as f: f.write(b"..")
    a, b = os.open(f"{A}/records", os.O_RDWR), os.open(f"{B}/records", os.O_RDWR)
    fcntl.lockf(b, fcntl.LOCK_EX, 1, 0); os.pwrite(b, b"b", 0)
    time.sleep(0.02)  # a tick of the clock
    fcntl.lockf(a, fcntl.LOCK_EX, 1, 1); os.pwrite(a, b"a", 1); os.pread(a, 2, 0)
    fcntl.lockf(b, fcntl.LOCK_UN, 1, 0)
    fcntl.lockf(a, fcntl.LOCK_EX, 1, 0)
    assert os.pread(a, 2, 0) == b"ba"
    os.close(a); os.close(b)


def who_has_it_open_reads_all_that_is_synced():
    """Also if he has looked between the commits of one write."""
    size = (4 << 20) + 4096
    with open(f"{A}/halves", "wb") as f: f.write(bytes(size))
    a, b = os.open(f"{A}/halves", os.O_RDWR), os.open(f"{B}/halves", os.O_RDONLY)
    os.pwrite(a, b"x" * 4096, size - 4096); os.pwrite(a, b"x" * (size - 4096), 0)
    until(lambda: os.pread(b, 1, 0) == b"x")
    os.pread(b, 1, size - 1)
    os.fsync(a)
    assert os.pread(b, 1, size - 1) == b"x"
    os.close(a); os.close(b)


def several_who_have_it_open_read_all_that_is_synced():
    """One reader's request for the attributes must not let another go on before the old pages are gone."""
    code = """
import mmap
fd, stride, synced = os.open(sys.argv[1], os.O_RDONLY), int(sys.argv[2]), mmap.mmap(os.open(sys.argv[3], os.O_RDWR), 8)
print(flush=True)
while (n := memoryview(synced).cast("q")[0]) >= 0:
    got = os.pread(fd, 8, n * stride)
    assert len(got) == 8 and struct.unpack("q", got)[0] >= n, (stride, n, got)
"""
    for stride in (0, 8):
        with tempfile.NamedTemporaryFile() as told, open(f"{A}/watched{stride}", "wb", buffering=0) as f:
            told.truncate(8); f.truncate(8)
            synced = memoryview(mmap.mmap(told.fileno(), 8)).cast("q")
            readers = [run(code, f"{B}/watched{stride}", stride, told.name) for _ in range(4)]
            try:
                for reader in readers: reader.stdout.readline()
                for n in range(1, 400):
                    os.pwrite(f.fileno(), struct.pack("q", n), n * stride); os.fsync(f)
                    synced[0] = n
            finally:
                synced[0] = -1
            assert all([reader.wait(60) == 0 for reader in readers])


def who_sets_attributes_reads_all_that_is_synced():
    with open(f"{A}/touched", "wb", buffering=0) as a, open(f"{B}/touched", "rb", buffering=0) as b:
        for content in (b"old", b"new", b"longer", b"cut"):
            os.pwrite(a.fileno(), content, 0); a.truncate(len(content)); os.utime(a.fileno(), (1, 1)); os.fsync(a)
            os.fchmod(b.fileno(), 0o644)
            assert os.pread(b.fileno(), 9, 0) == content
            assert os.fstat(b.fileno()).st_mtime_ns == 10 ** 9


def own_writes_leave_the_other_pages():
    size = 1 << 20
    with open(f"{A}/table", "w+b", buffering=0) as f:
        f.write(bytes(size)); os.fsync(f)
        before, mtime = counter_at(A, "vfs_bytes_read"), os.fstat(f.fileno()).st_mtime_ns
        for i in range(1, 100):
            os.pwrite(f.fileno(), bytes([i]), i); os.fsync(f)
            assert os.pread(f.fileno(), size, 0)[i] == i
        assert counter_at(A, "vfs_bytes_read") - before < 10 * size
        assert mtime < os.fstat(f.fileno()).st_mtime_ns == os.stat(f"{B}/table").st_mtime_ns


def the_first_reader_of_a_new_file_does_not_ask_for_each_read():
    with open(f"{A}/new", "wb") as f:
        f.write(bytes(1 << 20))
        os.fsync(f)
    with open(f"{A}/new", "rb", buffering=0) as f:
        before = counter_at(A, "vfs_calls_get_attr")
        while f.read(256): pass
        assert counter_at(A, "vfs_calls_get_attr") - before < 2048
        seen = os.fstat(f.fileno())
        assert seen.st_atime_ns >= seen.st_mtime_ns, seen


def a_copy_to_a_file_with_o_sync_is_synced():
    with open(f"{A}/source", "w+b", buffering=0) as source, open(os.open(f"{A}/copy", os.O_WRONLY | os.O_CREAT | os.O_SYNC), "wb") as copy:
        source.write(b"content")
        assert os.copy_file_range(source.fileno(), copy.fileno(), 100, 2, 1) == 5
        with open(f"{B}/copy", "rb") as there: assert there.read() == b"\0ntent"


def many_ranges_go_at_once():
    with open(f"{A}/many", "wb") as f:
        for i in range(1000): fcntl.lockf(f, fcntl.LOCK_EX, 1, 2 * i)
        before = counter_at(A, "meta_calls")
    assert counter_at(A, "meta_calls") - before < 500
    with open(f"{B}/many", "wb") as f: fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)


def a_hole_is_punched_only_where_there_is_none():
    places = (0, 5, 33 << 30, (64 << 30) - 1, 64 << 30)
    with open(f"{A}/image", "wb") as f:
        for at in places: os.pwrite(f.fileno(), b"x", at)
    before = counter_at(A, "meta_calls")
    subprocess.run(["fallocate", "-p", "-o", "1", "-l", str(places[-2]), f"{A}/image"], check=True)
    assert counter_at(A, "meta_calls") - before < 500
    with open(f"{B}/image", "rb") as f: assert b"".join(os.pread(f.fileno(), 1, at) for at in places) == b"x\0\0\0x"
    os.unlink(f"{A}/image")


def the_end_is_where_the_other_has_put_it():
    with open(f"{A}/end", "wb", buffering=0) as a, open(f"{B}/end", "r+b", buffering=0) as b:
        for length in (10, 9000, 5000, 0, 70):
            for grow in (lambda: None, lambda: os.posix_fallocate(b.fileno(), 0, 20000), lambda: os.pwrite(b.fileno(), b"x", 20000)):
                grow(); os.fsync(b)
                a.truncate(length)
                assert b.seek(0, os.SEEK_END) == length


def a_name_that_comes_and_goes_can_be_opened():
    code = """
for _ in range(300):
    os.close(os.open(sys.argv[1], os.O_RDWR | os.O_CREAT))
    try: os.unlink(sys.argv[1])
    except FileNotFoundError: pass
"""
    workers = [run(code, f"{m}/fleeting") for m in (A, B, C, D)]
    assert all([w.wait(180) == 0 for w in workers])


def lock_files_made_with_o_excl():
    code = """
for _ in range(int(sys.argv[2])):
    while True:
        try: os.close(os.open(sys.argv[1] + ".lock", os.O_CREAT | os.O_EXCL)); break
        except FileExistsError: time.sleep(0.001)
    n = int(open(sys.argv[1]).read() or 0)
    with open(sys.argv[1], "w") as f: f.write(str(n + 1))
    os.unlink(sys.argv[1] + ".lock")
"""
    open(f"{A}/excl", "w").close()
    workers = [run(code, f"{m}/excl", 30) for m in MOUNTS]
    assert all(w.wait(120) == 0 for w in workers)
    assert open(f"{B}/excl").read() == str(30 * len(MOUNTS))


def whoever_creates_second_opens_what_is_there():
    code = """
for i in range(int(sys.argv[2])):
    fd = os.open(f"{sys.argv[1]}/{i}", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    assert os.write(fd, b"x") == 1
    os.close(fd)
"""
    os.mkdir(f"{A}/made")
    workers = [run(code, f"{m}/made", 300) for m in (A, B, C, D)]
    assert all(w.wait(180) == 0 for w in workers)
    for i in range(300): assert open(f"{B}/made/{i}").read() == "xxxx", i


def appends_lose_nothing():
    code = """
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
for i in range(int(sys.argv[3])):
    line = f"{sys.argv[2]} {i} " + "x" * (i * 37 % 3000) + "\\n"
    assert os.write(fd, line.encode()) == len(line)
"""
    each = 60
    workers = [run(code, f"{m}/log", k, each) for k, m in enumerate((A, B, C, D))]
    assert all(w.wait(180) == 0 for w in workers)
    for m in A, B:
        lines = open(f"{m}/log").read().splitlines()
        assert len(lines) == 4 * each, len(lines)
        last = {}
        for line in lines:
            who, i, x = (line.split(" ") + [""])[:3]
            assert int(i) == last.get(who, -1) + 1, line[:40]
            assert x == "x" * (int(i) * 37 % 3000), line[:40]
            last[who] = int(i)


def bursts_of_appends_lose_nothing_and_take_turns():
    code = """
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
for i in range(3000): os.write(fd, f"{sys.argv[2]} {i}\\n".encode())
os.close(fd)
"""
    workers = [run(code, f"{m}/burst", k) for k, m in enumerate((A, B, C, D))]
    assert all(w.wait(180) == 0 for w in workers)
    lines = [line.split() for line in open(f"{B}/burst")]
    for k in range(4): assert [int(i) for who, i in lines if who == str(k)] == list(range(3000))
    # Who appends after another's write has returned comes behind it, and the writer sees his own.
    with open(f"{A}/turns", "ab", buffering=0) as a, open(f"{B}/turns", "ab", buffering=0) as b:
        for turn in range(1, 6):
            for f, byte in (a, b"a"), (b, b"b"):
                for _ in range(100): f.write(byte)
            assert os.fstat(b.fileno()).st_size == 200 * turn
    assert open(f"{A}/turns").read() == ("a" * 100 + "b" * 100) * 5


def appenders_who_wait_for_each_other_are_in_a_hurry_too():
    if "CURVEFS_WRITE_LEASE" in os.environ: return
    code = """
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
print(flush=True)
sys.stdin.read()
for i in range(500): os.write(fd, b"line\\n")
os.close(fd)
"""
    mounts = [A] * 8 + [B] * 8
    workers = [run(code, f"{m}/crowd") for m in mounts]
    for w in workers: w.stdout.readline()
    before = counter_at(A, "data_flushes")
    for w in workers: w.stdin.close()
    assert all(w.wait(180) == 0 for w in workers)
    stores = counter_at(A, "data_flushes") - before
    assert os.stat(f"{B}/crowd").st_size == 16 * 500 * 5
    assert stores < 3000, f"{stores} stores for {8 * 500} appends"  # some 200; more on a busy machine


def sqlite_from_both_sides():
    with sqlite3.connect(f"{A}/db") as db:
        db.execute("pragma journal_mode = delete")
        db.execute("create table t (who int, i int)")
    db.close()
    code = """
import sqlite3
db = sqlite3.connect(sys.argv[1], timeout=60, isolation_level=None)
for i in range(int(sys.argv[3])):
    db.execute("begin immediate"); db.execute("insert into t values (?, ?)", (int(sys.argv[2]), i)); db.execute("commit")
"""
    workers = [run(code, f"{m}/db", k, 25) for k, m in enumerate(MOUNTS)]
    assert all(w.wait(180) == 0 for w in workers)
    for m in A, B:
        db = sqlite3.connect(f"{m}/db", timeout=60)
        assert db.execute("select who, count(*), max(i) from t group by who").fetchall() == [(k, 25, 24) for k in range(len(MOUNTS))]
        assert db.execute("pragma integrity_check").fetchone() == ("ok",)
        db.close()


tests = [f for n, f in list(globals().items()) if callable(f) and getattr(f, "__module__", "") == "__main__"
         and n not in ("run", "refused", "until")]
wanted = sys.argv[1 + len(MOUNTS):]
for test in tests:
    if wanted and test.__name__ not in wanted: continue
    begin = time.time()
    test()
    done.append(f"{test.__name__} {time.time() - begin:.1f} s")
    print("  " + done[-1], flush=True)
assert done
