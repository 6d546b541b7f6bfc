#!/usr/bin/env python3
"""usage: write_patterns.py MOUNT [PATTERN...]

Runs the I/O patterns of logs and databases for five seconds each. Prints the operations per second and, per operation,
the metaserver requests, the GET requests and the KiB transferred from and to S3. Runs in MOUNT/written and removes it
afterwards. Needs root to drop the kernel's caches.
"""
import os
import random
import shutil
import sqlite3
import sys
import time

from probes import MIB, counters, drop_caches

PAGE, LINE, SECONDS = os.urandom(4096), b"x" * 99 + b"\n", 5
SHOWN = {"meta_calls": ("requests", 1), "s3_requests_get": ("GETs", 1), "s3_received_bytes": ("KiB down", 1024), "s3_sent_bytes": ("KiB up", 1024)}


# Each pattern is a generator. It sets up before the first yield, then performs one operation per iteration.
def log(synced):
    with open("log", "ab", buffering=0) as f:
        while True:
            yield
            f.write(LINE)
            if synced:
                os.fsync(f)


def reopened_log():
    while True:
        yield
        with open("log", "ab", buffering=0) as f:
            f.write(LINE)


def pages(reads, writes, hot=128 * MIB, filled=True):
    """Simulates transactions on a 128 MiB table. Reads hit any page, and writes hit the first `hot` bytes."""
    with open("table", "w+b", buffering=0) as f:
        f.writelines(PAGE * 256 for _ in range(128 * filled))
        f.truncate(128 * MIB)
        os.fsync(f)
        while True:
            yield
            for _ in range(reads):
                at = random.randrange(0, 128 * MIB, len(PAGE))
                os.pread(f.fileno(), len(PAGE), at)
                os.posix_fadvise(f.fileno(), at, len(PAGE), os.POSIX_FADV_DONTNEED)
            for _ in range(writes):
                os.pwrite(f.fileno(), PAGE, random.randrange(0, hot, len(PAGE)))
            if writes:
                os.fsync(f)


def sqlite(statement, journal="delete"):
    db = sqlite3.connect("db", isolation_level=None)
    db.executescript(f"""pragma journal_mode = {journal}; create table t(k integer primary key, v);
        with recursive n(k) as (select 1 union all select k + 1 from n limit 100000) insert into t select k, randomblob(200) from n""")
    while True:
        yield
        db.execute(statement, [random.randrange(100_000)]).fetchall()


UPDATE = "update t set v = randomblob(200) where k = ?"
PATTERNS = {
    "log": log(synced=False),
    "log_synced": log(synced=True),
    "log_reopened": reopened_log(),
    "pages_read": pages(1, 0),
    "pages_written": pages(0, 8),
    "pages_hot": pages(0, 64, hot=24 * MIB),
    "pages_mixed": pages(8, 2),
    "pages_sparse": pages(2, 8, hot=64 * MIB, filled=False),
    "sqlite_select": sqlite("select v from t where k = ?"),
    "sqlite_update": sqlite(UPDATE),
    "sqlite_wal": sqlite(UPDATE, "wal"),
}

mount = os.path.abspath(sys.argv[1])
for name in sys.argv[2:] or PATTERNS:
    os.mkdir(mount + "/written")
    os.chdir(mount + "/written")
    next(PATTERNS[name])
    drop_caches()
    before, began, done = counters(mount), time.monotonic(), 0
    while (took := time.monotonic() - began) < SECONDS:
        next(PATTERNS[name])
        done += 1
    after = counters(mount)
    costs = (f"{(after[key] - before[key]) / unit / done:8.2f} {what}" for key, (what, unit) in SHOWN.items() if key in after)
    print(f"{name:15} {done / took:7.0f} /s", *costs, flush=True)
    PATTERNS[name].close()
    os.chdir("/")
    shutil.rmtree(mount + "/written")
