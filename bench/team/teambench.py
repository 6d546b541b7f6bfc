#!/usr/bin/env python3
"""Measures one file system through several mounts at once. run.sh sets up the mounts and calls this script.

Each row is a rate per second, summed over the active mounts. A workload runs for --seconds, or until its input ends.
A timed workload that modifies a directory ends with an fsync of that directory.

    alone.untar        One mount unpacks an archive, and the others are idle.
    neighbor.untar     The same, while another mount reads an unrelated file ten times a second.
    private.untar      Every mount unpacks the archive into its own directory.
    private.create     Every mount creates empty files in its own directory.
    private.rm_rf      Every mount removes its tree.
    shared.create      Every mount creates empty files in the same directory.
    shared.read_cold   The other mounts read a tree of 500 files of 8 KiB that the first has written.
    shared.read_warm   They read it again.
    neighbor.stat      One mount stats 100 files of that tree, while another writes elsewhere.
    handoff            Two mounts take turns: one writes, closes and renames a file, and the other reads it.
    handoff.stale      The number of handoffs whose first read missed the new file; 0 with strict coherence.
    hard.files         Every mount writes files of 3,901 bytes into the same directory, like mdtest-hard of IO500.
    hard.records       The mounts write interleaved records of 47,008 bytes into one file, like ior-hard of IO500.
    snapshot.read_cold Like shared.read_cold, in a snapshot. Only CurveFS has this row.

The results of both hard rows are verified through another mount.
"""
import argparse
import hashlib
import json
import multiprocessing as mp
import multiprocessing.pool
import os
import subprocess
import sys
import time

from costs import Costs

now = time.monotonic
HARD_FILE_BYTES, HARD_RECORD_BYTES, HARD_RECORDS = 3901, 47008, 2000
TREE_DIRECTORIES, TREE_FILES, TREE_FILE_BYTES = 20, 500, 8192


def sync_dir(path):
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(fd)
    os.close(fd)


def count_lines(command, cap):
    """Runs a command that prints one line per file, and returns how many it has printed within `cap` seconds."""
    done = subprocess.run(["timeout", str(cap), "stdbuf", "-oL", *command], stdout=subprocess.PIPE)
    if done.returncode not in (0, 124):
        raise RuntimeError(f"{command[0]} failed with {done.returncode}")
    return done.stdout.count(b"\n")


def untar(path, tar, cap):
    n = count_lines(["tar", "-xvf", tar, "-C", path], cap)
    sync_dir(path)
    return n


def rm_rf(path, cap):
    n = count_lines(["rm", "-rfv", *[f"{path}/{name}" for name in os.listdir(path)]], cap)
    sync_dir(path)
    return n


def create(path, prefix, cap, max_files=10000):
    end, n = now() + cap, 0
    while n < max_files and now() < end:
        os.close(os.open(f"{path}/{prefix}-{n}", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644))
        n += 1
    sync_dir(path)
    return n


def pattern(text, size):
    return hashlib.shake_128(text.encode()).digest(64) * (size // 64) + b"\n" * (size % 64)


def write_hard_files(path, prefix, cap):
    end, n = now() + cap, 0
    while now() < end:
        with open(f"{path}/{prefix}-{n}", "xb", buffering=0) as file:
            file.write(pattern(f"{prefix}-{n}", HARD_FILE_BYTES))
        n += 1
    sync_dir(path)
    return n


def verify_hard_files(path):
    for name in os.listdir(path):
        with open(f"{path}/{name}", "rb") as file:
            if file.read() != pattern(name, HARD_FILE_BYTES):
                raise RuntimeError(f"{path}/{name} has wrong contents")


def write_hard_records(path, numbers, cap):
    fd, end, count = os.open(path, os.O_WRONLY), now() + cap, 0
    for n in numbers:
        os.pwrite(fd, pattern(str(n), HARD_RECORD_BYTES), n * HARD_RECORD_BYTES)
        count += 1
        if now() > end:
            break
    os.fsync(fd)
    os.close(fd)
    return count


def verify_hard_records(path, numbers):
    with open(path, "rb") as file:
        for n in sorted(numbers):
            file.seek(n * HARD_RECORD_BYTES)
            if file.read(HARD_RECORD_BYTES) != pattern(str(n), HARD_RECORD_BYTES):
                raise RuntimeError(f"record {n} of {path} is wrong")


def write_tree(path):
    """Writes the same files on every system, however long that takes. Returns their names, by directory."""
    def write_directory(directory):
        os.mkdir(f"{path}/{directory}")
        names = [f"{directory}/{n}" for n in range(TREE_FILES // TREE_DIRECTORIES)]
        for name in names:
            with open(f"{path}/{name}", "xb", buffering=0) as file:
                file.write(pattern(name, TREE_FILE_BYTES))
        sync_dir(f"{path}/{directory}")
        return names

    with mp.pool.ThreadPool(8) as pool:
        return sum(pool.map(write_directory, range(TREE_DIRECTORIES)), [])


def read_all(path, names):
    for name in names:
        with open(f"{path}/{name}", "rb", buffering=0) as file:
            if file.read() != pattern(name, TREE_FILE_BYTES):
                raise RuntimeError(f"{path}/{name} has wrong contents")
    return len(names)


def stat_all(path, names, seconds):
    end, n = now() + seconds, 0
    while now() < end:
        os.stat(f"{path}/{names[n % len(names)]}")
        n += 1
    return n


def count_jobs(*jobs):
    """Runs each job, a tuple (function, arguments...), in its own process. Returns their counts, and the total rate."""
    with mp.get_context("fork").Pool(len(jobs)) as pool:
        costs, start = Costs(), now()
        results = [pool.apply_async(job[0], job[1:]) for job in jobs]
        counts = [result.get() for result in results]
        rate = sum(counts) / (now() - start)
        costs.report(sum(counts))
        return counts, rate


def run_jobs(*jobs):
    return count_jobs(*jobs)[1]


def read_forever(path):
    while True:
        with open(path, "rb") as file:
            file.read()
        time.sleep(0.1)


def write_forever(path):
    for n in range(sys.maxsize):
        with open(f"{path}/log-{n}", "wb") as file:
            file.write(b"x" * 100)
        time.sleep(0.02)


def run_with_neighbor(background, argument, job):
    """Measures `job` while another process runs background(argument)."""
    neighbor = mp.get_context("fork").Process(target=background, args=(argument,))
    neighbor.start()
    time.sleep(1)
    try:
        return run_jobs(job)
    finally:
        neighbor.terminate()
        neighbor.join()


def handoff(a, b, seconds):
    """`a` and `b` are the same directory on two mounts. Returns the rate, and the number of stale first reads."""
    costs, start, n, stale = Costs(), now(), 0, 0
    while now() < start + seconds:
        text = b"%d" % n
        with open(f"{a}/next.tmp", "wb") as file:
            file.write(text)
        os.rename(f"{a}/next.tmp", f"{a}/current")
        missed, give_up = False, now() + 30
        while now() < give_up:
            try:
                with open(f"{b}/current", "rb") as file:
                    if file.read() == text:
                        break
            except OSError:
                pass
            missed = True
            time.sleep(0.001)
        stale += missed
        n += 1
        a, b = b, a
    rate = n / (now() - start)
    costs.report(n)
    return rate, stale


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mounts", nargs="+", metavar="MOUNT", help="two or more mounts of the file system")
    parser.add_argument("--tar", required=True, metavar="FILE", help="the archive to unpack")
    parser.add_argument("--seconds", type=float, default=6, help="how long a row runs (default: 6)")
    parser.add_argument("--only", default="", metavar="ROW,...", help="run these rows and those that they need")
    parser.add_argument("--out", metavar="FILE", help="also write the results as JSON")
    args = parser.parse_args()
    mounts, cap, results = args.mounts, args.seconds, {}
    if len(mounts) < 2:
        parser.error("at least two mounts are needed")
    ids = range(len(mounts))

    # The directories are directly below the root, so that a file system that shards there can distribute them.
    def at(mount, name):
        return f"{mounts[mount]}/team{os.getpid()}.{name}"

    def wanted(*rows):
        return not args.only or any(row in args.only.split(",") for row in rows)

    def report(row, value):
        results[row] = round(value, 1)
        print(f"{row:18} {value:10.0f}", flush=True)
        time.sleep(1)

    for name in ["alone", "neighbor", "read", "other", "shared", "handoff", "hard"]:
        os.mkdir(at(0, name))
    for i in ids:
        os.mkdir(at(i, f"tree{i}"))
        os.mkdir(at(i, f"flat{i}"))
    with open(at(1, "other") + "/settings", "w") as file:
        file.write("x")
    time.sleep(2)

    if wanted("alone.untar"):
        report("alone.untar", run_jobs((untar, at(0, "alone"), args.tar, cap)))
    if wanted("neighbor.untar"):
        job = (untar, at(0, "neighbor"), args.tar, cap)
        report("neighbor.untar", run_with_neighbor(read_forever, at(1, "other") + "/settings", job))
    if wanted("private.untar", "private.rm_rf"):
        report("private.untar", run_jobs(*[(untar, at(i, f"tree{i}"), args.tar, cap) for i in ids]))
    if wanted("private.create"):
        report("private.create", run_jobs(*[(create, at(i, f"flat{i}"), "f", cap) for i in ids]))
    if wanted("private.rm_rf"):
        report("private.rm_rf", run_jobs(*[(rm_rf, at(i, f"tree{i}"), cap) for i in ids]))
    if wanted("shared.create"):
        report("shared.create", run_jobs(*[(create, at(i, "shared"), f"m{i}", cap) for i in ids]))
    if wanted("shared.read_cold", "shared.read_warm", "neighbor.stat"):
        names = write_tree(at(0, "read"))
        time.sleep(1)
        for row in ["shared.read_cold", "shared.read_warm"]:  # Without a limit, so that the second pass is all warm.
            report(row, run_jobs(*[(read_all, at(i, "read"), names) for i in ids[1:]]))
        job = (stat_all, at(1, "read"), names[:100], cap / 2)
        report("neighbor.stat", run_with_neighbor(write_forever, at(0, "other"), job))
    if wanted("handoff"):
        rate, stale = handoff(at(0, "handoff"), at(1, "handoff"), cap)
        report("handoff", rate)
        report("handoff.stale", stale)
    if wanted("hard.files"):
        report("hard.files", run_jobs(*[(write_hard_files, at(i, "hard"), f"m{i}", cap) for i in ids]))
        verify_hard_files(at(1, "hard"))
    if wanted("hard.records"):
        open(at(0, "records"), "x").close()  # On MooseFS, concurrent calls with O_CREAT can fail.
        shares = [range(i, HARD_RECORDS, len(ids)) for i in ids]
        counts, rate = count_jobs(*[(write_hard_records, at(i, "records"), shares[i], cap) for i in ids])
        report("hard.records", rate)
        time.sleep(0.1)  # Some rivals cache the size for a second, and report() has waited that long.
        verify_hard_records(at(1, "records"), [n for i in ids for n in shares[i][:counts[i]]])
    if wanted("snapshot.read_cold") and os.path.exists(f"{mounts[0]}/.curvefs.stats"):
        os.mkdir(at(0, "frozen"))
        names = write_tree(at(0, "frozen"))
        subprocess.run([os.environ["CURVEFS"], "snapshot", "create", mounts[0], "team"], check=True, capture_output=True)
        tree = f".snapshots/team/{os.path.basename(at(0, 'frozen'))}"
        report("snapshot.read_cold", run_jobs(*[(read_all, f"{mount}/{tree}", names) for mount in mounts[1:]]))
    if args.out:
        with open(args.out, "w") as file:
            json.dump(results, file, indent=1)


if __name__ == "__main__":
    main()
