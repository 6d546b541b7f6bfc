"""File systems and their mounts."""
import itertools
import os
import re
import signal
from pathlib import Path

from harness import system
from harness.util import DEADLINE, MOUNT_FAILED, files_below, read_log, require_fuse, wait_until


class Mount:
    """A running mount. It can be used as a path, and `mount / "name"` is a path inside it."""

    def __init__(self, box, path, log_file, process):
        self.box, self.path, self.log_file = box, path, log_file
        self.process = process  # None unless the mount runs in the foreground
        self.pid = self.serving_pid()
        self.supervisor_pid = system.parent_of(self.pid)
        self.active = True
        box.mounts.append(self)

    def __fspath__(self):
        return str(self.path)

    __str__ = __repr__ = __fspath__

    def __truediv__(self, name):
        return self.path / name

    def __enter__(self):
        return self

    def __exit__(self, exception, *_):
        if exception is None and self.active:
            self.umount()

    def serving_pid(self):
        return int(re.search(rb"mount.pid = (\d+)", (self / ".curvefs.config").read_bytes())[1])

    def config(self):
        """Returns the lines of the mount's configuration file."""
        return (self / ".curvefs.config").read_text().splitlines()

    def stats(self):
        return parse_stats((self / ".curvefs.stats").read_text())

    def counter(self, name):
        return self.stats()[name]

    def log(self):
        return read_log(self.log_file)

    def umount(self, *options, code=0, **run_options):
        """Runs `curvefs umount`. If it is expected to succeed, the mount's process must succeed too."""
        self.active = False
        result = self.box.curvefs("umount", *options, self.path, code=code, **run_options)
        if self.process and code == 0:
            assert self.process.wait(DEADLINE) == 0
        return result

    def kill_processes(self):
        """Kills the mount's process and its supervisor, which leaves a dead mount."""
        command = system.command_line_of(self.pid)
        system.kill_and_wait(self.supervisor_pid)
        assert system.has_exited(self.pid, DEADLINE)
        # A child that invalidates a name retains the connection while it waits for the directory's lock, whose holder
        # may wait for a reply. docs/troubleshooting.md describes this deadlock.
        children = [pid for pid in system.all_pids() if command and system.command_line_of(pid) == command]
        if any(not system.has_exited(pid, 1) and system.state_of(pid) == "D" for pid in children):
            system.abort_connection(self.path)

    def crash(self, number=signal.SIGKILL):
        """Kills only the mount's process, and waits until the supervisor has replaced it."""
        system.send_signal(self.pid, number)
        assert system.has_exited(self.pid, DEADLINE)
        self.pid = wait_until(self.serving_pid, f"{self} serves again", retry_on=OSError)

    def upgrade(self, box=None):
        """Replaces the mount's process by one with the program of the sandbox `box`, by default its own."""
        box = box or self.box
        box.curvefs("mount", "--upgrade", self.path)
        previous, self.pid = self.pid, self.serving_pid()
        assert self.pid != previous

    def kill(self, *workloads):
        """Simulates a crash of the mount's machine and removes the dead mount.

        The processes `workloads` must exit first, or they could continue in the directory below the mount.
        """
        self.kill_processes()
        for workload in workloads:
            workload.wait(DEADLINE)
        self.detach()

    def detach(self):
        self.active = False
        system.detach(self.path)


def parse_stats(text):
    return {name: int(value) for name, value in map(str.split, text.splitlines())}


def mount_point_of(path):
    return next(parent for parent in (Path(path), *Path(path).parents) if system.is_mounted(parent))


def counter_at(path, name):
    """Returns a counter of the mount that contains `path`."""
    return parse_stats((mount_point_of(path) / ".curvefs.stats").read_text())[name]


def acquire_delegation(directory):
    """Modifies the directory until its mount does so locally. An idle mount soon returns the delegation."""
    def is_delegated():
        before = counter_at(directory, "delegation_operations")
        os.utime(directory)
        return counter_at(directory, "delegation_operations") > before

    wait_until(is_delegated, f"{directory} is delegated", interval=0.005)


def wait_until_cheap(mount, counter, action, limit):
    """Repeats `action` until it adds at most `limit` to the counter.

    One attempt can be expensive because a lease expires on a busy machine. Without caching, all are.
    """
    costs = []

    def attempt():
        before = mount.counter(counter)
        action()
        costs.append(mount.counter(counter) - before)
        return costs[-1] <= limit

    wait_until(attempt, lambda: f"{counter} grows by at most {limit}; it grew by {costs[-10:]}")


class FileSystem:
    """A file system that a test mounts and checks. Mounts and commands belong to the sandbox `box`."""

    def __init__(self, box, source, target, env=None):
        """`source` names the file system to `curvefs mount`, and `target` to fsck and gc."""
        self.box, self.source, self.target, self.env = box, list(source), list(target), dict(env or {})
        self.mount_options = []  # passed to every mount
        self.foreground = False  # whether mounts run with -f, so that their exit code is checked

    def _environment(self, options):
        return {**options, "env": {**self.env, **options.get("env", {})}}

    def curvefs(self, *args, **options):
        return self.box.curvefs(*args, **self._environment(options))

    def json(self, *args, **options):
        return self.box.json(*args, **self._environment(options))

    def free_mount_point(self):
        """Returns the first of mnt, mnt2, mnt3, ... in the sandbox that is not in use."""
        names = itertools.chain(["mnt"], (f"mnt{i}" for i in itertools.count(2)))
        return self.box.mkdir(next(name for name in names if not system.is_mounted(self.box / name)))

    def mount(self, *options, at=None, foreground=None, wrapper=(), **run_options):
        """Mounts the file system. `wrapper` is a command prefix for a mount in the foreground."""
        require_fuse()
        path = at or self.free_mount_point()
        name = path.name if path.name.isascii() else "mount"
        log_file = self.box / f"{name}.log"
        args = ["mount", *self.source, path, *self.mount_options, *options]
        if not (self.foreground if foreground is None else foreground):
            self.curvefs(*args, *([] if "--log-file" in options else ["--log-file", log_file]), **run_options)
            return Mount(self.box, path, log_file, None)
        process = self.box.spawn(*wrapper, self.box.program("curvefs"), *args, "-f", log=name,
                                 **self._environment(run_options))
        wait_until(lambda: process.poll() is not None or system.is_mounted(path), f"{path} is mounted",
                   timeout=2 * DEADLINE, interval=0.01)
        assert process.poll() is None, f"the mount exited with {process.returncode}: {read_log(log_file)[-2000:]}"
        os.stat(path)
        return Mount(self.box, path, log_file, process)

    def assert_mount_fails(self, *options, code=MOUNT_FAILED, **run_options):
        require_fuse()
        path = self.free_mount_point()
        result = self.curvefs("mount", *self.source, path, *options, code=code, **run_options)
        assert not system.is_mounted(path)
        return result

    def fsck(self, *options):
        """Checks that `fsck --deep` finds no damage, and returns its report."""
        report = self.json("fsck", "--deep", *self.target, *options, timeout=900)
        assert report["errors"] == 0, report
        return report

    def assert_no_leaks(self):
        """Checks that the file system is undamaged and that fsck finds no unreferenced object."""
        assert self.fsck()["leaked_objects"] == 0

    def object_count(self):
        """Returns the number of objects in a data store that is a directory."""
        return sum(bool(re.fullmatch(r"[\d_]+", path.name)) for path in files_below(self.store))

    def count_garbage(self):
        """Returns the number of unreferenced objects that gc finds."""
        return self.json("gc", *self.target, "--older-than", "0s", timeout=900)["found"]

    def assert_clean_after_gc(self):
        """Checks that gc deletes everything that killed mounts left behind, and nothing else.

        The file system must be in a cluster, and no mount may be writing to it.
        """
        self.fsck()
        self.curvefs("gc", *self.target, "--older-than", "0s", "--delete", "--idle")
        assert self.count_garbage() == 0
        self.fsck()


class Standalone(FileSystem):
    """A standalone file system in the directory `dir`. The first mount creates it."""

    def __init__(self, box, name="fs"):
        self.dir = box / name
        self.store = self.dir / "objects"  # the default data store
        super().__init__(box, ["--standalone", self.dir], [self.dir])
