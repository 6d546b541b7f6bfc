"""Read leases never serve stale metadata, even while leaders change and a mount is stopped.

Worker threads make a change on one mount and check it at once on the other, whose caches are warm. Watcher
threads poll a modification time that only grows.
"""
import contextlib
import functools
import itertools
import os
import random
import signal
import threading
import time

import pytest

from harness import system
from harness.cluster import METASERVERS, Cluster
from harness.util import DEADLINE, full, mode_of, opened, wait_until

WORKERS = 4


class LeaseCheck:
    def __init__(self, box, seed, partitions=1):
        self.cluster = Cluster(box).up()
        self.fs = self.cluster.create_fs(box, "--partitions", partitions)
        self.mounts = [self.fs.mount(foreground=True) for _ in range(2)]
        self.seed, self.rng = seed, random.Random(seed)
        self.problems = []
        self._done = threading.Event()
        self._pause = threading.Lock()  # held while the second mount is stopped
        self._descriptors = {}  # by mount and file name; they stay open throughout
        self._orphans = [[] for _ in range(WORKERS)]  # (descriptor, data) of each worker's deleted files
        self._acknowledged_time, self._latest_time = [0] * WORKERS, [0] * WORKERS

    def _expect(self, condition, problem):
        if not condition:
            self.problems.append(problem)

    @contextlib.contextmanager
    def _threads(self, *calls):
        """Runs each (function, argument) in a thread. The functions return after the block has ended."""
        def guarded(function, argument):
            try:
                function(argument)
            except Exception as error:
                self.problems.append(f"{function.__name__}({argument}) failed: {error!r}")

        self._done.clear()
        threads = [threading.Thread(target=guarded, args=call, daemon=True) for call in calls]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._done.set()
        for thread in threads:
            thread.join(2 * DEADLINE)
            assert not thread.is_alive(), "an operation hangs"

    def _steps(self, worker, i):
        """Yields (name, change, check) for round `i`. Both functions take a mount."""
        directory, clock, log = f"w{worker}", f"clock{worker}", f"log{worker}"
        f, g, orphans = f"{directory}/f{i % 7}", f"{directory}/g{i % 5}", self._orphans[worker]
        text, mode, value, size = str(i) * (i % 300), 0o600 + i % 64, b"%d" % i, i * 11 % 5000

        def has(mount, path, expected=True):
            listed = os.path.basename(path) in os.listdir(mount / directory)
            return os.path.lexists(mount / path) == listed == expected

        def lacks(mount, path):
            return has(mount, path, False)

        def links(mount, path):
            return os.stat(mount / path).st_nlink

        yield ("write", lambda m: (m / f).write_text(text),
               lambda m: (m / f).stat().st_size == len(text) and (m / f).read_text() == text)
        yield "chmod", lambda m: os.chmod(m / f, mode), lambda m: mode_of(m / f) == mode
        yield "setxattr", lambda m: os.setxattr(m / f, "user.x", value), lambda m: os.getxattr(m / f, "user.x") == value
        yield "rename", lambda m: os.rename(m / f, m / g), lambda m: has(m, g) and lacks(m, f)
        yield "link", lambda m: os.link(m / g, m / f), lambda m: links(m, f) == links(m, g) == 2
        yield "unlink", lambda m: os.unlink(m / g), lambda m: lacks(m, g) and links(m, f) == 1
        yield "removexattr", lambda m: os.removexattr(m / f, "user.x"), lambda m: "user.x" not in os.listxattr(m / f)
        yield "mkdir", lambda m: os.mkdir(m / g), lambda m: os.listdir(m / g) == []
        yield ("create", lambda m: os.close(os.open(m / g / "x", os.O_CREAT | os.O_EXCL)),
               lambda m: os.listdir(m / g) == ["x"] and (m / g / "x").exists())
        yield ("unlink in a subdirectory", lambda m: os.unlink(m / g / "x"),
               lambda m: os.listdir(m / g) == [] and not (m / g / "x").exists())
        yield "rmdir", lambda m: os.rmdir(m / g), lambda m: lacks(m, g)
        yield "symlink", lambda m: os.symlink(f"t{i}", m / g), lambda m: os.readlink(m / g) == f"t{i}"
        yield "unlink of a symlink", lambda m: os.unlink(m / g), lambda m: lacks(m, g)
        yield "truncate", lambda m: os.truncate(m / f, size), lambda m: (m / f).stat().st_size == size
        self._latest_time[worker] = i
        yield "utime", lambda m: os.utime(m / clock, ns=(i, i)), lambda m: (m / clock).stat().st_mtime_ns == i
        self._acknowledged_time[worker] = i
        yield ("chmod of an open file", lambda m: os.chmod(m / clock, mode),
               lambda m: mode_of(self._descriptors[m, clock]) == mode)

        def delete_while_open_elsewhere(mount):
            path, data = f"{directory}/orphan", value * (i * 997 % 3000)
            (mount / path).write_bytes(data)
            other = self.mounts[mount is self.mounts[0]]
            orphans.append((os.open(other / path, os.O_RDONLY), data))
            os.unlink(mount / path)
            if len(orphans) > 21:
                os.close(orphans.pop(0)[0])

        yield ("unlink of an open file", delete_while_open_elsewhere,
               lambda m: all(os.pread(fd, 1 << 20, 0) == data for fd, data in (orphans[0], orphans[-1])))

        def append(mount):
            with open(mount / log, "ab") as file:
                file.write(b"%8d" % i)

        def has_appended(mount):
            fd = self._descriptors[mount, log]
            return os.fstat(fd).st_size == 8 * i and os.pread(fd, 9, 8 * (i - 1)) == b"%8d" % i

        yield "append", append, has_appended

    def _work(self, worker):
        rng = random.Random(self.seed * 100 + worker)
        for i in itertools.count(1):
            for name, change, check in self._steps(worker, i):
                if self._done.is_set() or self.problems:
                    return
                first, second = rng.sample(self.mounts, 2)
                with self._pause:
                    pass
                change(first)
                for mount in (second, first):
                    self._expect(check(mount), f"{name} on {first} is not visible on {mount}")

    def _watch(self, worker):
        seen, clock = 0, f"clock{worker}"
        while not self._done.is_set() and not self.problems:
            mount, minimum = self.mounts[seen % 2], max(seen, self._acknowledged_time[worker])
            seen = os.stat(self._descriptors[mount, clock] if seen % 3 == 0 else mount / clock).st_mtime_ns
            self._expect(seen >= minimum, f"{mount} shows the time {seen} after {minimum}")

    def _signal_metaserver(self, name, kill, seconds):
        if pid := self.cluster.pids().get(name):
            system.send_signal(pid, signal.SIGKILL if kill else signal.SIGSTOP)  # the supervisor restarts it
            time.sleep(seconds)
            system.send_signal(pid, signal.SIGCONT)

    def _transfer_leadership(self):
        for copyset in self.cluster.json("copyset", "list"):
            target = self.rng.choice(copyset["peers"])["replica"]
            for peer in copyset["peers"]:  # only the leader accepts the request
                self.cluster.curvefs("copyset", "transfer", copyset["copyset"], target, "--server", peer["address"],
                                     code=None)

    def _stop_second_mount(self, max_delay):
        mount = self.mounts[0]
        with self._pause:
            time.sleep(0.5)  # lets the calls in progress finish
            wait_until(lambda: self.mounts[1].counter("delegation_held") == 0, "the mount returns its delegations")
            with system.frozen(self.mounts[1].pid):
                began = time.monotonic()
                for i in range(20):
                    os.utime(mount / f"clock{i % WORKERS}", ns=(self._latest_time[i % WORKERS],) * 2)
                    os.close(os.open(mount / "w0/stopped", os.O_CREAT))
                    os.unlink(mount / "w0/stopped")
                delay = time.monotonic() - began
        self._expect(delay < max_delay, f"60 changes took {delay:.1f} s while the other mount was stopped")

    def _inject_fault(self, max_delay):
        fault, name = self.rng.choice(["kill", "stop", "transfer", "stop-mount"]), self.rng.choice(METASERVERS)
        print(fault, name if fault in ("kill", "stop") else "")
        if fault == "transfer":
            self._transfer_leadership()
        elif fault == "stop-mount":
            self._stop_second_mount(max_delay)
        else:
            self._signal_metaserver(name, kill=fault == "kill", seconds=0 if fault == "kill" else 1.5)

    def run_on_both_mounts(self, seconds, faults=True, max_delay=6):
        """`max_delay` is the time in seconds that a stopped, idle mount may hold up the other."""
        with contextlib.ExitStack() as stack:
            for worker in range(WORKERS):
                (self.mounts[0] / f"w{worker}").mkdir()
                for name in (f"clock{worker}", f"log{worker}"):
                    (self.mounts[0] / name).touch()
                    os.utime(self.mounts[0] / name, ns=(0, 0))
                    for mount in self.mounts:
                        self._descriptors[mount, name] = stack.enter_context(opened(mount / name, os.O_RDONLY))
            stack.callback(lambda: [os.close(fd) for orphans in self._orphans for fd, _ in orphans])
            end = time.monotonic() + seconds
            with self._threads(*itertools.product((self._work, self._watch), range(WORKERS))):
                while time.monotonic() < end and not self.problems:
                    time.sleep(self.rng.uniform(1, 3))
                    if faults:
                        self._inject_fault(max_delay)
                time.sleep(1)

    def run_on_one_mount(self):
        """Changes names on one mount, which then holds delegations, while the metaservers fail in turn."""
        acknowledged = [{} for _ in range(8)]  # the inode number of each name, for each thread

        def create_rename_unlink(thread):
            directory = self.mounts[0] / f"alone{thread}"
            directory.mkdir()
            for i in itertools.takewhile(lambda _: not self._done.is_set(), itertools.count()):
                path = directory / f"f{i}"
                with opened(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY) as fd:
                    os.write(fd, f"{thread}/{path.name}".encode())
                    inode = os.fstat(fd).st_ino
                if i % 3 == 2:
                    path.unlink()
                else:
                    acknowledged[thread][(path.rename(f"{path}r") if i % 3 else path).name] = inode

        with self._threads(*((create_rename_unlink, thread) for thread in range(8))):
            for i in range(9):
                time.sleep(1.2)
                self._signal_metaserver(METASERVERS[i % 3], kill=i % 2 == 1, seconds=1.2)
        for thread, inodes in enumerate(acknowledged):
            directory = self.mounts[1] / f"alone{thread}"
            assert {entry.name: entry.inode() for entry in os.scandir(directory)} == inodes
            for name in list(inodes)[-200:]:
                assert (directory / name).read_text() == f"{thread}/{name.rstrip('r')}"


@pytest.mark.parametrize("partitions, seconds, max_delay", [(1, 3, 25), full(1, 60, 6), full(3, 30, 6)])
def test_changes_are_visible_at_once_despite_faults(box, seed, partitions, seconds, max_delay):
    check = LeaseCheck(box, seed, partitions)
    check.run_on_both_mounts(seconds, max_delay=max_delay)
    assert check.problems == []


@pytest.mark.full
@pytest.mark.parametrize("partitions", [1, 3])
def test_delegations_lose_nothing_despite_server_faults(box, seed, partitions):
    check = LeaseCheck(box, seed, partitions)
    check.run_on_one_mount()
    assert check.problems == []
    assert check.mounts[0].counter("delegation_operations") >= 100
    assert check.mounts[0].counter("delegation_lost_operations") == 0


@pytest.mark.long
@pytest.mark.parametrize("call", ["stat", "listdir"])
def test_check_detects_stale_caches(box, seed, call):
    """Puts a cache of attributes or of listings, which nothing invalidates, in front of the second mount."""
    check = LeaseCheck(box, seed)
    uncached = getattr(os, call)
    cached = functools.cache(uncached)

    def read(path, **options):
        return (cached if str(path).startswith(f"{check.mounts[1]}/w") else uncached)(path, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, call, read)
        check.run_on_both_mounts(DEADLINE, faults=False)
    assert any(problem.endswith(f"is not visible on {check.mounts[1]}") for problem in check.problems), check.problems
