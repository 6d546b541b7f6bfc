"""A temporary directory that owns the processes and mounts of a test or of a shared fixture."""
import contextlib
import dataclasses
import json
import os
import pickle
import shlex
import shutil
import signal
import subprocess
import tempfile
import traceback
from pathlib import Path

import pytest

from harness import system
from harness.messages import expect_message
from harness.util import DEADLINE, read_log, require_root

ANY_FAILURE = (*range(-64, 0), *range(1, 256))  # for the `code` argument of Sandbox.run()

# Every process that a sandbox starts inherits this variable, which identifies daemons after they detach.
_OWNER_VARIABLE = "E2E_SANDBOX"


@dataclasses.dataclass
class Result:
    code: int
    stdout: str
    stderr: str

    @property
    def output(self):
        return self.stdout + self.stderr


class Child:
    """Runs a function in a forked process. The process inherits all open descriptors."""

    def __init__(self, function, args):
        self._result = tempfile.TemporaryFile()
        self._status = None
        self.pid = os.fork()
        if self.pid == 0:
            code = 1
            try:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                try:
                    value, code = function(*args), 0
                except BaseException:
                    value = traceback.format_exc()
                pickle.dump(value, self._result)
                self._result.flush()
            finally:
                os._exit(code)

    def running(self):
        return self._status is None and not system.has_exited(self.pid)

    def _reap(self, timeout):
        if self._status is None:
            assert system.has_exited(self.pid, timeout), f"child {self.pid} still runs after {timeout} s"
            self._status = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])

    def join(self, timeout=2 * DEADLINE):
        """Returns the function's result. Fails the test if the function raised an exception."""
        self._reap(timeout)
        self._result.seek(0)
        data = self._result.read()
        value = pickle.loads(data) if data else None
        assert self._status == 0, f"a child process exited with status {self._status}:\n{value}"
        return value

    def kill(self):
        if self._status is None:
            system.send_signal(self.pid, signal.SIGKILL)
        self._reap(DEADLINE)


def join_all(children, timeout=2 * DEADLINE):
    return [child.join(timeout) for child in children]


class Sandbox:
    """Runs commands, and on close() kills every process that they left and removes every mount.

    `box / "name"` is a path in the directory. Other users can traverse the directory.
    """

    live = []  # all sandboxes that have not been closed

    def __init__(self, build_dir):
        self.build_dir = build_dir
        self.path = Path(tempfile.mkdtemp(prefix="curvefs-e2e.")).resolve()
        self.path.chmod(0o755)
        self.env = {_OWNER_VARIABLE: str(self.path)}  # added to the environment of every command
        self.mounts = []  # the Mount objects that unmount_all() unmounts
        self.failed = self.keep_files = False
        self._processes, self._children = [], []
        self._cleanup = contextlib.ExitStack()
        Sandbox.live.append(self)

    def __truediv__(self, name):
        return self.path / name

    def mkdir(self, name, mode=0o755):
        (self / name).mkdir(mode, parents=True, exist_ok=True)
        return self / name

    def write(self, name, text):
        (self / name).write_text(text)
        return self / name

    def program(self, name):
        """Returns the path of a program in the build directory. Skips the test if it was not built."""
        if not (self.build_dir / name).exists():
            pytest.skip(f"{self.build_dir / name} has not been built")
        return self.build_dir / name

    def wrong_clock(self, seconds):
        """Returns the environment of a process whose wall clock is ahead by `seconds`."""
        libraries = [os.environ.get("LD_PRELOAD"), str(self.program("wrong_clock.so"))]
        return {"LD_PRELOAD": ":".join(filter(None, libraries)), "E2E_CLOCK_ERROR": seconds}

    def defer(self, function, *args, **options):
        """Calls the function in close(), after the processes have been killed."""
        self._cleanup.callback(function, *args, **options)

    def spawn(self, *command, log=None, env=None, **options):
        """Starts a process. `log` names a file NAME.log for its output. A value None in `env` unsets it."""
        environment = {name: str(value) for name, value in {**os.environ, **self.env, **(env or {})}.items()
                       if value is not None}
        with open(self / f"{log or 'background'}.log", "ab") as output:
            defaults = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, "cwd": self.path,
                        "text": True, "errors": "replace"}
            process = subprocess.Popen([str(word) for word in command], env=environment, **defaults | options)
        self._processes = [other for other in self._processes if other.returncode is None] + [process]
        return process

    def run(self, *command, code=0, says=(), input=None, timeout=2 * DEADLINE, **options):
        """Runs a command to completion and checks it.

        `code` is the expected exit code, a tuple of acceptable codes, or None to accept any. `says` is a
        pattern, or a list of patterns, that the output must match (see messages.py).
        """
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        if input is not None:
            pipes["stdin"] = subprocess.PIPE
        process = self.spawn(*command, **pipes | options)
        name = f"`{shlex.join(process.args)}`"
        try:
            stdout, stderr = process.communicate(input, timeout)
        except subprocess.TimeoutExpired:
            process.kill()  # without waiting: a process that is blocked in a mount may not be killable
            raise AssertionError(f"{name} did not finish within {timeout} s") from None
        result = Result(process.returncode, stdout or "", stderr or "")
        if code is not None and result.code not in (code if isinstance(code, tuple) else (code,)):
            expected = "a failure" if code is ANY_FAILURE else code
            raise AssertionError(f"{name} exited with {result.code}, expected {expected}:\n{result.output[-4000:]}")
        for pattern in [says] if isinstance(says, str) else says:
            expect_message(result.output, pattern, f"the output of {name}")
        return result

    def shell(self, script, **options):
        return self.run("sh", "-ec", script, **options)

    def curvefs(self, *args, **options):
        return self.run(self.program("curvefs"), *args, **options)

    def json(self, *args, **options):
        """Runs a curvefs command with --json and returns the parsed output."""
        return json.loads(self.curvefs(*args, "--json", **options).stdout)

    def fork(self, function, *args):
        self._children.append(Child(function, args))
        return self._children[-1]

    def call_as_user(self, uid, function, *args):
        """Calls the function in a process of another user and returns its result."""
        require_root()
        return self.fork(lambda: (system.become_user(uid), function(*args))[1]).join()

    def assert_same_tree(self, expected, actual):
        self.run("diff", "-r", "--no-dereference", expected, actual)

    def running_pids(self):
        """Returns the running processes that this sandbox has started, directly or not."""
        marker = f"{_OWNER_VARIABLE}={self.path}".encode()
        pids = {pid for pid in system.all_pids() if marker in system.read_proc(pid, "environ").split(b"\0")}
        pids |= {process.pid for process in self._processes if process.poll() is None}
        pids |= {child.pid for child in self._children if child.running()}
        # Some servers clear or overwrite their environment.
        return pids | {pid for pid in system.all_pids() if system.parent_of(pid) in pids}

    def kill_processes(self):
        for _ in range(5):  # a supervisor may restart a process before it is killed itself
            pids = self.running_pids()
            for pid in pids:
                system.send_signal(pid, signal.SIGKILL)
            if not pids:
                break
            for pid in pids:
                system.has_exited(pid, 10)

    def logs(self):
        """Returns the last lines of each server and mount log."""
        # These patterns never descend into a mount, which could block.
        patterns = ("*.log", "cluster/log/*.log", "disk/cluster/log/*.log", "fs/curvefs.log", "host?/server.log")
        text = ""
        for pattern in patterns:
            with contextlib.suppress(OSError):
                for path in sorted(self.path.glob(pattern)):
                    if lines := read_log(path).splitlines()[-(5 if "etcd" in path.name else 30):]:
                        text += f"==> {path}\n" + "".join(line[:400] + "\n" for line in lines)
        return text

    def unmount_all(self):
        """Unmounts what is still mounted, and checks that this succeeds."""
        for mount in reversed(self.mounts):
            if mount.active and system.is_mounted(mount.path):
                mount.umount()

    def close(self):
        try:
            if not self.failed:
                self.unmount_all()
        except BaseException:
            print(self.logs())
            raise
        finally:
            Sandbox.live.remove(self)
            self.kill_processes()
            try:
                for child in self._children:
                    child.kill()
                self._cleanup.close()
            finally:
                for path, _, _ in reversed(system.mount_table()):
                    if path.is_relative_to(self.path):
                        system.detach(path)
                if not self.keep_files:
                    shutil.rmtree(self.path, ignore_errors=True)
