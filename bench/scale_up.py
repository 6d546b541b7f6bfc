#!/usr/bin/env python3
"""Measures a cluster of three metaservers on one machine with many files, file systems or mounts.

  files N         creates N empty files through two mounts, restarts a leader, and checks, backs up and restores them
  file-systems N  creates N file systems
  mounts N        mounts one file system N times, then kills its leader
  clients N       does the same with N clients of the library, a thousand per process; needs a limit of 6 N open files
  copysets N      reports what a mount on S3 with a disk cache and a client of the library cost while they are idle,
                  with 1 and with N copysets; needs the target s3_test_server

Needs root, /dev/fuse and etcd.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import ctypes
import json
import multiprocessing
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

FILES_PER_DIRECTORY = 1000
PR_FUTEX_HASH, PR_FUTEX_HASH_SET_SLOTS = 78, 1


def curvefs(*args):
    return subprocess.run([options.curvefs, *map(str, args)], check=True, stdout=subprocess.PIPE, text=True).stdout


def report(name, value):
    print(f"| {name} | {value} |", flush=True)


def metaservers():
    processes = json.loads(curvefs("cluster", "status", base / "cluster", "--json"))["processes"]
    return [process["pid"] for process in processes if process["name"].startswith("metaserver")]


def resident_bytes():
    """Returns the memory of the largest metaserver."""
    return max(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in metaservers()) * os.sysconf("SC_PAGESIZE")


def cpu_seconds(pid):
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def measure_idle_cpu(seconds=15):
    """Reports the CPU use of the metaservers, and returns the pid of the busiest."""
    before = {pid: cpu_seconds(pid) for pid in metaservers()}
    time.sleep(seconds)
    used = {pid: 100 * (cpu_seconds(pid) - start) / seconds for pid, start in before.items()}
    report("Idle CPU of each metaserver", ", ".join(f"{percent:.1f}%" for percent in used.values()))
    return max(used, key=used.get)


def create_fs(name, *args):
    curvefs("fs", "create", name, "--mds", mds, *args or ["--data", f"dir:{base}/objects/{name}"])


def mount(index, fs="bench", *args):
    path = base / f"mount{index}"
    path.mkdir()
    curvefs("mount", f"mds://{mds}/{fs}", path, *args)
    mounted.append(path)
    return path


def commit_in(directory):
    """Returns the seconds that one durable mutation takes."""
    start = time.monotonic()
    os.utime(directory)
    fd = os.open(directory, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)
    return time.monotonic() - start


def create_files(top, count, worker, counts):
    if options.without_fuse:
        fs = json.loads(curvefs("fs", "info", "bench", "--mds", mds, "--json"))["id"]
        command = [programs / "bench/create_files", mds, cluster["name"], fs, top.stat().st_ino,
                   count // FILES_PER_DIRECTORY, FILES_PER_DIRECTORY]
        with subprocess.Popen(map(str, command), stdout=subprocess.PIPE) as process:
            for _ in process.stdout:
                counts[worker] += FILES_PER_DIRECTORY
        return
    for job in range(count // FILES_PER_DIRECTORY):
        (top / f"d{job}").mkdir()
        os.chdir(top / f"d{job}")
        for i in range(FILES_PER_DIRECTORY):
            os.mknod(f"file{i:06}")
        counts[worker] += FILES_PER_DIRECTORY
    commit_in(top)


def measure_files():
    create_fs("bench")
    mounts = [mount(0), mount(1)]
    tops = [mounts[i % 2] / f"top{i}" for i in range(options.workers)]
    probe = mount(2) / "probe"
    for path in *tops, probe:
        path.mkdir()
    empty, counts = resident_bytes(), multiprocessing.RawArray("q", len(tops))
    workers = [multiprocessing.get_context("fork").Process(target=create_files, args=(top, options.count // len(tops), i, counts))
               for i, top in enumerate(tops)]
    cpu_before = sum(map(cpu_seconds, metaservers()))
    for worker in workers:
        worker.start()
    samples, commits = [], []
    while all(worker.is_alive() for worker in workers):
        samples.append((time.monotonic(), sum(counts)))
        commits.append(commit_in(probe))
        if len(samples) % 500 == 0 or commits[-1] > 1:
            print(f"{samples[-1][0] - samples[0][0]:.0f} s: {sum(counts):,} files, last commit {commits[-1]:.2f} s",
                  file=sys.stderr)
        time.sleep(0.05)
    for worker in workers:
        worker.join()
    assert sum(counts) == options.count, "a worker has failed"
    samples = [sample for sample in samples if sample[1] > 0]  # The workers need a moment to start.
    tenth = max(len(samples) // 10, 1)
    first, last = ((b[1] - a[1]) / (b[0] - a[0]) for a, b in ((samples[0], samples[tenth]), (samples[-tenth - 1], samples[-1])))
    report("Files", f"{sum(counts):,}")
    report("Creations/s in the first and last tenth", f"{first:,.0f} and {last:,.0f} ({last / first:.2f})")
    report("Slowest commit of a third mount", f"{max(commits):.2f} s; {sum(t > 1 for t in commits)} of {len(commits):,} over 1 s")
    report("CPU time per file, on all replicas", f"{1e6 * (sum(map(cpu_seconds, metaservers())) - cpu_before) / sum(counts):.0f} us")
    report("Copysets", len(json.loads(curvefs("copyset", "list", "--mds", mds, "--json"))))
    report("Resident memory per file", f"{(resident_bytes() - empty) / sum(counts):.0f} bytes")
    disk = sum(path.stat().st_size for path in (base / "cluster").rglob("*") if path.is_file())
    report("Disk space per file and replica", f"{disk / 3 / sum(counts):.0f} bytes")
    directories = options.count // len(tops) // FILES_PER_DIRECTORY
    victim, start = metaservers()[0], time.monotonic()
    os.kill(victim, signal.SIGKILL)
    for directory in [probe, *(tops[0] / f"d{i}" for i in range(0, directories, directories // 20))]:
        commit_in(directory)
    report("Failover", f"{time.monotonic() - start:.2f} s")
    while any(subprocess.run([options.curvefs, "ok-to-stop", server, "--mds", mds], capture_output=True).returncode
              for server in "123"):
        time.sleep(0.2)
    report("Restart, until the replicas have caught up", f"{time.monotonic() - start:.1f} s")
    measure_command("fsck", "bench")
    measure_command("snapshot", "create", "bench", "first")
    measure_command("backup", "create", "bench")
    measure_command("restore", "--from", f"dir:{base}/objects/bench", "restored")


def measure_command(*args):
    start = time.monotonic()
    process = subprocess.Popen([options.curvefs, *args, "--mds", mds], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    report(args[0], f"{time.monotonic() - start:.1f} s, {usage.ru_maxrss >> 10} MiB, exit status {status}")


def measure_file_systems():
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(create_fs, (f"fs{i}" for i in range(options.count))))
    time.sleep(10)
    report("Resident memory of the largest metaserver", f"{resident_bytes() >> 20} MiB")
    measure_idle_cpu()


def measure_failover(connect_all, create_on_all):
    create_fs("bench")
    empty = resident_bytes()
    connect_all()
    create_on_all("before")
    time.sleep(15)
    leader = measure_idle_cpu()
    report("Resident memory of a metaserver per client", f"{(resident_bytes() - empty) // options.count >> 10} KiB")
    start = time.monotonic()
    os.kill(leader, signal.SIGKILL)
    create_on_all("after")
    report("Time from killing the leader until every client has created a directory", f"{time.monotonic() - start:.1f} s")


def in_threads(count, function, items):
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        return list(pool.map(function, items))


def measure_mounts():
    measure_failover(lambda: in_threads(8, mount, range(options.count)),
                     lambda name: in_threads(64, lambda path: (path / f"{name}.{path.name}").mkdir(), mounted))


def serve_clients(numbers, pipe):
    """Connects clients of the library, and then has each create a directory for every name from the pipe."""
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    # Since Linux 6.17, a process has only four futex buckets per CPU, and each wake-up would scan many of these threads.
    ctypes.CDLL(None).prctl(*map(ctypes.c_ulong, (PR_FUTEX_HASH, PR_FUTEX_HASH_SET_SLOTS, 1 << 16, 0, 0)))
    library = ctypes.CDLL(programs / "libcurvefs.so.0")
    library.curvefs_last_error.restype = ctypes.c_char_p
    clients = {number: ctypes.c_void_p() for number in numbers}

    def check(result):
        if result < 0:
            raise OSError(-result, library.curvefs_last_error().decode())

    for client in clients.values():
        check(library.curvefs_connect(f"mds://{mds}/bench".encode(), None, None, ctypes.byref(client)))
    while name := pipe.recv():
        in_threads(16, lambda number: check(library.curvefs_mkdir(clients[number], f"/{name}{number}".encode(), 0o755)), numbers)
        pipe.send(None)


def measure_clients():
    pipes = []

    def connect_all():
        for first in range(0, options.count, 1000):
            ours, theirs = multiprocessing.Pipe()
            process = multiprocessing.get_context("fork").Process(target=serve_clients, args=(range(options.count)[first:first + 1000], theirs))
            process.start()
            cleanup.callback(process.kill)
            theirs.close()
            pipes.append(ours)

    measure_failover(connect_all, lambda name: in_threads(len(pipes), lambda pipe: (pipe.send(name), pipe.recv()), pipes))


def report_footprints(when, pids, seconds=10):
    def count_switches(pid):
        counts = collections.Counter()
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                counts[thread.name] = int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", (thread / "status").read_text(), re.M)[1])
        return counts

    before = {pid: count_switches(pid) for pid in pids.values()}
    time.sleep(seconds)
    for name, pid in pids.items():
        switches, status = count_switches(pid), Path(f"/proc/{pid}/status").read_text()
        resident, private = (int(re.search(key + r":\s+(\d+)", status)[1]) >> 10 for key in ("VmRSS", "RssAnon"))
        report(f"{name}, {when}", f"{len(switches)} threads, {len(os.listdir(f'/proc/{pid}/fd'))} descriptors, "
               f"{(switches - before[pid]).total() / seconds:.0f} wake-ups/s, {resident} MiB resident, {private} MiB of it private")


def measure_copysets():
    def spawn(*command):
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        cleanup.callback(process.kill)
        return process.pid, process.stdout.readline().strip()

    def write_and_read(directory):
        directory.mkdir()
        (directory / "file").write_bytes(bytes(1 << 20))
        return len((directory / "file").read_bytes())

    os.environ.update(AWS_ACCESS_KEY_ID="TESTACCESSKEY", AWS_SECRET_ACCESS_KEY="secret")
    _, endpoint = spawn(programs / "test/support/s3_test_server", "--secret-key", "secret", "--region", "us-east-1")
    cleanup.callback(unmount_all)
    pids = {}
    for count in 1, options.count:
        fs = f"fs{count}"
        create_fs(fs, "--data", f"s3://bucket/{fs}", "--s3-endpoint", endpoint)
        # A file system gets at most one copyset per metaserver until they fill up, but retired metaservers count too.
        for number in range(4, count + 1):
            curvefs("topology", "create", "metaserver", f"127.0.0.1:{number}", "--in", "host1", "--uuid", uuid.uuid4(),
                    "--grpc-address", f"127.0.0.2:{number}", "--mds", mds)
            curvefs("topology", "retire", number, "--mds", mds)
        for partitions in *range(16, count, 16), count:
            curvefs("fs", "update", fs, "--partitions", partitions, "--mds", mds)
        curvefs("fs", "keys", "set", fs, "--mds", mds)  # Without them, the mount would do the maintenance of all copysets.
        copysets = len({row["copyset"] for row in json.loads(curvefs("partition", "list", fs, "--mds", mds, "--json"))})
        time.sleep(15)
        path = mount(count, fs, "--cache-dir", base / f"cache{count}")
        os.statvfs(path)
        pids[f"A mount with {copysets} copysets"] = int(re.search(r"mount\.pid\D+(\d+)", (path / ".curvefs.config").read_text())[1])
    pids["Python with a client of the library"], result = spawn(sys.executable, "-uc", f"""if True:
        import ctypes, signal
        connect = ctypes.CDLL("{programs}/libcurvefs.so.0").curvefs_connect
        print(connect(b"mds://{mds}/{fs}", None, None, ctypes.byref(ctypes.c_void_p()))), signal.pause()""")
    assert result == "0", "the client of the library has failed to connect"
    time.sleep(15)
    report_footprints("after df", pids)
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        list(pool.map(write_and_read, (path / str(i) for path in mounted for i in range(300))))
    time.sleep(50)
    report_footprints("a minute after a burst", dict(list(pids.items())[:-1]))


def unmount_all():
    in_threads(16, lambda path: curvefs("umount", path), mounted)
    mounted.clear()


MEASUREMENTS = {"files": measure_files, "file-systems": measure_file_systems, "mounts": measure_mounts, "clients": measure_clients,
                "copysets": measure_copysets}
parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("what", choices=MEASUREMENTS)
parser.add_argument("count", type=int)
parser.add_argument("--engine", default="memory", choices=["memory", "rocksdb"])
parser.add_argument("--workers", type=int, default=8, help="the processes that create files")
parser.add_argument("--without-fuse", action="store_true", help="create the files with the target create_files")
parser.add_argument("--curvefs", default=Path(__file__).resolve().parent.parent / "build/release/curvefs")
parser.add_argument("--work", default=tempfile.gettempdir(), help="the directory for the cluster's files")
options = parser.parse_args()

with contextlib.ExitStack() as cleanup:
    base = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curvefs-scale.", dir=options.work)))
    (base / "objects").mkdir()
    # `cluster up` starts the servers that are next to the program, and has no option for the engine.
    programs = Path(options.curvefs).parent
    options.curvefs = shutil.copy(options.curvefs, base)
    for name, extra in ("curvefs-mds", ""), ("curvefs-metaserver", f"--meta-engine {options.engine}"):
        (base / name).write_text(f'#!/bin/sh\nexec "{programs / name}" "$@" {extra}\n')
        (base / name).chmod(0o700)
    cluster = json.loads(curvefs("cluster", "up", "--etcd", 1, "--mds", 1, "--json", base / "cluster"))
    mds = cluster["mds"]
    cleanup.callback(curvefs, "cluster", "down", "--force", base / "cluster")
    mounted = []
    cleanup.callback(unmount_all)
    MEASUREMENTS[options.what]()
