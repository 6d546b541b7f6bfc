#!/usr/bin/env python3
"""Measures snapshots, clones, forks, backups and restores. Needs root and /dev/fuse, and etcd for a cluster."""
import argparse
import base64
import concurrent.futures
import contextlib
import itertools
import json
import multiprocessing
import os
import random
import statistics
import subprocess
import tempfile
import time
from datetime import datetime
from pathlib import Path

SEED_DIRECTORIES, FILES_PER_DIRECTORY = 20, 1000


def curvefs(*args):
    return subprocess.run([options.curvefs, *map(str, args)], check=True, stdout=subprocess.PIPE, text=True).stdout


def timed(*args):
    start = time.monotonic()
    curvefs(*args)
    return time.monotonic() - start


def report(name, value):
    print(f"| {name} | {value} |", flush=True)


def start_s3(*s3_options):
    """Returns the options that select a new server."""
    server = subprocess.Popen([Path(options.curvefs).parent / "test/support/s3_test_server", "--secret-key",
                               os.environ["AWS_SECRET_ACCESS_KEY"], *map(str, s3_options)], stdout=subprocess.PIPE, text=True)
    cleanup.callback(server.kill)
    return ["--s3-region", "test-region-1", "--s3-endpoint", server.stdout.readline().strip()]


def mount(name, s3=()):
    """Creates and mounts a file system. Returns the mount point and the URL of the data store."""
    path, store = base / f"{name}.mount", f"s3://bucket/{name}" if s3 else f"dir:{base / name}"
    path.mkdir()
    if options.standalone:
        curvefs("mount", "--standalone", base / name, path, *(["--data", store, *s3] if s3 else []))
    else:
        curvefs("fs", "create", name, "--data", store, *s3, "--partitions", options.partitions)
        curvefs("mount", name, path)
    cleanup.callback(curvefs, "umount", path)
    return path, store


def write_tree(top):
    for i in range(SEED_DIRECTORIES):
        (top / f"d{i}").mkdir(parents=True)
        for j in range(FILES_PER_DIRECTORY):
            (top / f"d{i}/file{j:06}").write_bytes(b"x" * 100)


def rewrite_tree(top):
    """Modifies 2,000 files and returns the seconds that this takes."""
    start = time.monotonic()
    for i, j in itertools.product(range(2), range(FILES_PER_DIRECTORY)):
        (top / f"d{i}/file{j:06}").write_bytes(b"y" * 100)
    subprocess.run(["sync", top], check=True)
    return time.monotonic() - start


def create_files(directory, slowest):
    for i in itertools.count():
        start = time.monotonic()
        os.mknod(directory / str(i))
        slowest.value = max(slowest.value, time.monotonic() - start)
        time.sleep(0.001)


def measure_creation(root, files):
    directory, slowest = Path(tempfile.mkdtemp(dir=root)), multiprocessing.RawValue("d", 0)
    writer = multiprocessing.get_context("fork").Process(target=create_files, args=(directory, slowest))
    writer.start()
    times, pauses = [], []
    for i in range(9):
        time.sleep(0.2)
        slowest.value = 0
        times.append(timed("snapshot", "create", root, f"{files}-{i}"))
        time.sleep(0.05)
        pauses.append(slowest.value)
    writer.kill()
    writer.join()
    for name, values in ("Snapshot", times), ("Longest call of a writer during a snapshot", pauses):
        report(f"{name}, {files:,} files", f"{1000 * statistics.median(values):.0f} ms (max {1000 * max(values):.0f})")


def clone_seed(root):
    """Fills the file system with clones of the tree "seed"."""
    seed = SEED_DIRECTORIES * FILES_PER_DIRECTORY
    copies = options.files // seed - 1
    seconds = sum(timed("clone", root / "seed", root / f"copy{i}") for i in range(copies))
    report("Clone", f"{copies * seed / seconds:,.0f} files/s")


def change_files(root, count=100):
    trees = [path for path in root.iterdir() if path.name.startswith(("seed", "copy"))]
    for _ in range(count):
        path = random.choice(trees) / f"d{random.randrange(SEED_DIRECTORIES)}/file{random.randrange(FILES_PER_DIRECTORY):06}"
        path.write_bytes(os.urandom(100))
    subprocess.run(["sync", root], check=True)


def run_writer(root, seconds):
    """Rewrites, creates and deletes files. Returns the calls per second, and the longest call."""
    directory, start, slowest = Path(tempfile.mkdtemp(dir=root)), time.monotonic(), 0
    for i in itertools.count():
        for call in (lambda: (directory / str(i)).write_bytes(b"x" * 100), lambda: i < 1000 or (directory / str(i - 1000)).unlink(),
                     lambda: (root / f"seed/d{i % SEED_DIRECTORIES}/file{i // 20 % FILES_PER_DIRECTORY:06}").write_bytes(b"y" * 100)):
            before = time.monotonic()
            call()
            slowest = max(slowest, time.monotonic() - before)
        if before > start + seconds:
            return 3 * i / (time.monotonic() - start), slowest


def newest_backup(*store):
    """Returns the time of the newest complete backup, or 0."""
    listed = subprocess.run([options.curvefs, "backup", "list", "--json", *store], capture_output=True, text=True).stdout
    return max([0, *(datetime.fromisoformat(row["created"]).timestamp() for row in json.loads(listed or "[]") if "error" not in row)])


def measure_ages(root, stores):
    """Reports the highest age of the newest backup in each store, while a file of 1 MiB is written every second."""
    while not all(newest_backup(*store) for store in stores.values()):
        time.sleep(1)
    ages = dict.fromkeys(stores, 0)
    for second in range(250):
        (root / f"age{second}").write_bytes(os.urandom(1 << 20))
        time.sleep(1)
        for name, store in stores.items() if second > 70 else ():
            ages[name] = max(ages[name], time.time() - newest_backup(*store))
    for name, age in ages.items():
        report(f"Highest age of the newest state in the {name}", f"{age:.0f} s")


def measure_backups():
    s3, far_s3 = start_s3(), start_s3("--delay-ms", 20)
    root, store = mount("bench", s3)
    curvefs("backup", "schedule", root, "--every", "off")
    write_tree(root / "seed")
    clone_seed(root)
    start, full = time.monotonic(), json.loads(curvefs("backup", "create", root, "--json"))
    report("Full backup", f"{options.files / (time.monotonic() - start):,.0f} files/s, {full['stored_bytes'] / 1e6:.1f} MB")
    for i in range(100):
        change_files(root)
        curvefs("snapshot", "create", root, f"s{i}")
    curvefs("backup", "create", root)
    results = []
    for i in range(100, 105):
        change_files(root)
        curvefs("snapshot", "create", root, f"s{i}")
        diff, start = timed("snapshot", "diff", root, f"s{i - 1}", f"s{i}"), time.monotonic()
        results.append((json.loads(curvefs("backup", "create", root, "--json"))["stored_bytes"], time.monotonic() - start, diff))
    size, backup, diff = map(statistics.median, zip(*results))
    report("Backup after 100 changes, with 100 snapshots", f"{backup:.2f} s, {size / 1000:.0f} KB")
    report("`snapshot diff` of the same", f"{diff:.2f} s")

    for _ in range(options.deltas):
        change_files(root)
        curvefs("backup", "create", root)
    target = ["--standalone", base / "restored"] if options.standalone else ["restored"]
    report(f"Restore with {options.deltas} deltas", f"{options.files / timed('restore', '--from', store, *s3, *target):,.0f} files/s")

    plain, _ = mount("plain", s3)
    curvefs("backup", "schedule", plain, "--every", "off")
    curvefs("backup", "schedule", root, "--every", "10s")
    write_tree(plain / "seed")
    (rates, pauses), (plain_rates, plain_pauses) = (zip(*runs) for runs in zip(*(
        (run_writer(root, 30), (time.sleep(12), run_writer(plain, 30))[1]) for _ in range(3))))
    report("Writer with a backup every 10 s, relative to none", f"{statistics.median(rates) / statistics.median(plain_rates):.2f}")
    report("Its longest call (without backups)", f"{1000 * max(pauses):.0f} ms ({1000 * max(plain_pauses):.0f} ms)")

    curvefs("backup", "schedule", root, "--every", "1m")
    curvefs("replica", "add", root, "s3://bucket/replica", *far_s3)
    measure_ages(root, {"data store": [store, *s3], "replica": ["s3://bucket/replica", *far_s3]})


def measure_snapshots():
    (root, _), (plain, _) = mount("bench"), mount("plain")
    measure_creation(root, 0)
    for path in root, plain:
        write_tree(path / "seed")
    for i in range(90):
        (root / f"seed/d0/file{i:06}").touch()
        curvefs("snapshot", "create", root, f"s{i}")
    ratios = []
    for i in range(3):  # After a new snapshot, every change has to save a version.
        curvefs("snapshot", "create", root, f"round{i}")
        ratios.append(rewrite_tree(plain / "seed") / rewrite_tree(root / "seed"))
    report("Rewriting files with 100 snapshots, relative to none", f"{statistics.median(ratios):.2f}")

    clone_seed(root)
    measure_creation(root, options.files)
    seconds = []
    for i in range(5):
        curvefs("snapshot", "create", root, f"good{i}")
        change_files(root)
        seconds.append(timed("snapshot", "rollback", root, f"good{i}"))
    report("Rollback of 100 changes", f"{statistics.median(seconds):.2f} s")


def measure_directories():
    (root, _), (plain, _) = mount("bench"), mount("plain")
    tree = root / "tree"
    for path in tree, plain:
        write_tree(path / "seed")
    clone_seed(tree)
    homes = [root / f"home/{i // 100}/{i % 100}" for i in range(options.directories)]
    for home in homes:
        home.mkdir(parents=True)

    inodes, mounts = [home.stat().st_ino for home in homes], [root]
    for i in range(0 if options.standalone else 9):  # A mount runs at most eight commands at a time.
        mounts.append(Path(tempfile.mkdtemp(dir=base)))
        curvefs("mount", "bench", mounts[-1])
        cleanup.callback(curvefs, "umount", mounts[-1])
    threads = 5 * len(mounts)

    def create(thread, name):
        """Starting the command 300,000 times would take most of the time, so this sends its request."""
        for inode in inodes[thread::threads]:
            arguments = {"inode": inode, "name": base64.b64encode(name.encode()).decode()}
            with open(mounts[thread // 5] / ".curvefs.control", "r+b", buffering=0) as control:
                control.write(json.dumps({"command": "snapshot_create", "arguments": arguments}).encode() + b"\n")
                assert b'"result"' in (reply := control.read()), reply

    start = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        for i in range(30):
            for home in homes[i::30]:
                (home / "file").write_bytes(b"x" * 100)
            list(pool.map(create, range(threads), itertools.repeat(f"s{i}")))
    report(f"Taking 30 snapshots of each of {len(homes):,} directories", f"{30 * len(homes) / (time.monotonic() - start):,.0f} per second")
    measure_creation(tree, options.files)
    ratios, seconds = [], []
    for i in range(5):
        curvefs("snapshot", "create", tree, f"round{i}")
        ratios.append(rewrite_tree(plain / "seed") / rewrite_tree(tree / "seed"))
        curvefs("snapshot", "create", tree, f"good{i}")
        change_files(tree)
        seconds.append(timed("snapshot", "rollback", tree, f"good{i}"))
    report("Rewriting files, relative to a file system without snapshots", f"{statistics.median(ratios):.2f}")
    report("Rollback of 100 changes", f"{statistics.median(seconds):.2f} s")
    for i in range(10):
        curvefs("clone", plain / "seed", plain / f"copy{i}")
    seconds = timed("rm", "-r", *plain.glob("copy*"))
    report("`rm -r`", f"{10 * SEED_DIRECTORIES * FILES_PER_DIRECTORY / seconds:,.0f} files/s")


@contextlib.contextmanager
def mounted(name):
    path = Path(tempfile.mkdtemp(dir=base))
    curvefs("mount", name, path)
    try:
        yield path
    finally:
        curvefs("umount", path)


def read_tree(top):
    start = time.monotonic()
    subprocess.run(f"tar -cf - -C {top} . | wc -c", shell=True, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - start


def metaserver_memory():
    row = next(row for row in json.loads(curvefs("cluster", "status", base / "cluster", "--json"))["processes"]
               if row["name"] == "metaserver1")
    return int(Path(f"/proc/{row['pid']}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def measure_forks():
    root, _ = mount("bench")
    tree, names = root / "tree", (f"fork{i}" for i in itertools.count())

    def measure_fork(files):
        curvefs("snapshot", "create", tree, files)
        for kind, source in ("a snapshot", tree / f".snapshots/{files}"), ("a live tree", tree):
            seconds = [timed("fork", source, next(names)) for _ in range(9)]
            report(f"Fork {kind}, {files:,} files", f"{1000 * statistics.median(seconds):.0f} ms (max {1000 * max(seconds):.0f})")

    tree.mkdir()
    for i in range(1000):
        (tree / f"file{i}").write_bytes(b"x" * 100)
    measure_fork(1000)
    write_tree(tree / "seed")
    clone_seed(tree)
    measure_fork(options.files)
    seconds = []
    for name in itertools.islice(names, 9):
        start = time.monotonic()
        curvefs("fork", tree, name)
        with mounted(name) as path:
            (path / "seed/d0/file000000").read_bytes()
            seconds.append(time.monotonic() - start)
    report("From the command to the first read on a new mount", f"{1000 * statistics.median(seconds):.0f} ms")

    def rates(name, top, round):
        """Returns the seconds for reading one tree and for rewriting another, both unchanged since they were cloned.

        With one tree, the origin would save its old metadata for the access times, and a fork only for the rewrite.
        """
        with mounted(name) as path:
            return read_tree(path / top / f"copy{round}"), rewrite_tree(path / top / f"copy{round + 5}")

    chain = ["curvefs://bench/tree", *itertools.islice(names, 4)]
    for source, name in zip(chain, chain[1:]):
        curvefs("fork", source, name)
    rounds = [[rates("bench", "tree", i), rates(chain[1], "", i), rates(chain[4], "", i)] for i in range(5)]
    for (column, where), (index, what) in itertools.product([(1, "a fork"), (2, "a fork of depth four")], enumerate(["Reading", "Writing"])):
        report(f"{what} in {where}, relative to the origin", f"{statistics.median(r[0][index] / r[column][index] for r in rounds):.2f}")

    before, many = metaserver_memory(), list(itertools.islice(names, options.forks))
    seconds = [timed("fork", tree / f".snapshots/{options.files}", name) for name in many]
    report(f"The last 100 of {len(many):,} forks", f"{1000 * statistics.median(seconds[-100:]):.0f} ms")
    for name in many[:options.readers]:
        with mounted(name) as path:
            read_tree(path / "seed")
    time.sleep(20)
    report("Resident memory of a metaserver, per fork", f"{(metaserver_memory() - before) / len(many) / 1024:.0f} KiB")
    report("Deleting a fork", f"{1000 * statistics.median(timed('fork', 'delete', name) for name in many[:9]):.0f} ms")


def measure_workspaces():
    """Times a job that copies a built Git tree, runs `git status`, rebuilds one file and deletes the copy."""
    def shell(command):
        start = time.monotonic()
        subprocess.run(command, shell=True, check=True, stdout=subprocess.DEVNULL)
        return time.monotonic() - start

    def prepare(top):
        shell(f"cp -a {local} {top} && cd {top} && sleep 1 && make -s && git status && sync .")

    def measure(name, copy, workspace, delete):
        steps = copy, f"git -C {workspace} status", f"cd {workspace} && echo >> d0/file000000 && make -s", delete
        medians = [statistics.median(step) for step in zip(*([shell(step) for step in steps] for _ in range(3)))]
        report(name, " | ".join(f"{seconds:.2f} s" for seconds in [*medians, sum(medians)]))

    local, work, program = base / "local", base / "work", options.curvefs
    write_tree(local)
    (local / "Makefile").write_text("all: $(addsuffix .tar,$(shell seq -f d%g 0 19))\n.SECONDEXPANSION:\n%.tar: $$(wildcard %/*)\n\ttar -cf $@ $*\n")
    shell(f"cd {local} && git init -q && echo '*.tar' > .gitignore && git add . && git -c user.name=a -c user.email=a@example.org commit -qm a && make -s")
    work.mkdir()
    root, _ = mount("bench")
    prepare(root / "tree")
    measure("`curvefs fork`", f"{program} fork {root}/tree job 2>&1 && {program} mount job {work}", work,
            f"{program} umount {work} && {program} fork delete job")
    measure("`curvefs clone`", f"{program} clone {root}/tree {root}/job", root / "job", f"{program} rm -r {root}/job")
    measure("overlayfs on a local disk", f"cd {base} && mkdir up tmp && mount -t overlay -o lowerdir=local,upperdir=up,workdir=tmp none work",
            work, f"cd {base} && umount work && rm -r up tmp")
    if options.juicefs:
        redis = subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", base / "redis", "--dir", base, "--appendonly", "yes"], stdout=subprocess.DEVNULL)
        cleanup.callback(redis.kill)
        rival, url, top = options.juicefs, f"unix://{base}/redis", base / "juicefs"
        shell(f"sleep 1 && {rival} format --trash-days 0 --bucket {base}/chunks/ {url} bench 2>&1 && "
              f"{rival} mount -d --no-usage-report --cache-dir {base}/cache {url} {top} 2>&1")
        cleanup.callback(shell, f"{rival} umount {top} 2>&1")
        prepare(top / "tree")
        measure("`juicefs clone`", f"{rival} clone -p {top}/tree {top}/job 2>&1", top / "job", f"{rival} rmr {top}/job 2>&1")


PARTS = {"snapshots": measure_snapshots, "directories": measure_directories, "backups": measure_backups, "forks": measure_forks,
         "workspaces": measure_workspaces}
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("part", choices=PARTS)
parser.add_argument("--deltas", type=int, default=1440, help="the number of deltas that the restore applies")
parser.add_argument("--files", type=int, default=1_000_000, help="the number of files, each of 100 bytes")
parser.add_argument("--directories", type=int, default=10_000, help="the number of directories with 30 snapshots")
parser.add_argument("--forks", type=int, default=1000, help="the number of forks whose memory is measured")
parser.add_argument("--readers", type=int, default=50, help="how many of them read 20,000 files")
parser.add_argument("--juicefs", help="the program, which also needs redis-server")
parser.add_argument("--standalone", action="store_true")
parser.add_argument("--partitions", type=int, default=1)
parser.add_argument("--curvefs", default=Path(__file__).resolve().parent.parent / "build/release/curvefs")
options = parser.parse_args()

os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="benchmark")
with contextlib.ExitStack() as cleanup:
    base = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-snapshots.")))
    if not options.standalone:
        os.environ["CURVEFS_MDS"] = json.loads(curvefs("cluster", "up", "--etcd", 1, "--mds", 1, "--json", base / "cluster"))["mds"]
        cleanup.callback(curvefs, "cluster", "down", base / "cluster")
    PARTS[options.part]()
