"""Processes, the mount table and namespaces."""
import contextlib
import ctypes
import os
import random
import re
import select
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from harness.util import DEADLINE, opened, require_programs, wait_until

_libc = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNS, _CLONE_NEWNET = 0x20000, 0x40000000
_MS_REC, _MS_PRIVATE = 0x4000, 1 << 18
_SYS_PIDFD_OPEN = 434
_MNT_FORCE = 1
_MNT_DETACH = 2

_has_private_mounts = False
_host_network = None  # a descriptor of the original network namespace, after isolate_process() has left it


def kernel_version():
    """Returns (major, minor) of the kernel as mounts see it, which the option --kernel can lower."""
    return tuple(map(int, os.environ.get("E2E_KERNEL", os.uname().release).split(".")[:2]))


def require_kernel(*version):
    if kernel_version() < version:
        pytest.skip(f"requires Linux {version[0]}.{version[1]}")


def all_pids():
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def read_proc(pid, name):
    """Returns the contents of /proc/PID/NAME, which are empty if the process has exited."""
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes()
    except OSError:
        return b""


def _stat_fields(pid):
    return read_proc(pid, "stat").rpartition(b") ")[2].decode().split() or ["Z", "0"]


def state_of(pid):
    """Returns the state letter of a process. It is "Z" after the process has exited."""
    return _stat_fields(pid)[0]


def parent_of(pid):
    return int(_stat_fields(pid)[1])


def command_line_of(pid):
    return os.fsdecode(read_proc(pid, "cmdline")).split("\0")[:-1]


def send_signal(pid, number):
    """Signals a process that may have exited already."""
    assert pid > 1
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)


def has_exited(pid, timeout=0):
    """Returns whether all threads of the process exit within `timeout` seconds."""
    fd = _libc.syscall(_SYS_PIDFD_OPEN, pid, 0)  # A Python that was built for an old C library lacks os.pidfd_open.
    if fd < 0:
        return True
    try:
        poller = select.poll()
        poller.register(fd, select.POLLIN)
        return bool(poller.poll(timeout * 1000))
    finally:
        os.close(fd)


def copy_file_range(source, target, count, source_offset=None, target_offset=None):
    """Works like os.copy_file_range, which a Python that was built for an old C library lacks."""
    offsets = [None if offset is None else ctypes.byref(ctypes.c_int64(offset)) for offset in (source_offset, target_offset)]
    copied = _libc.copy_file_range(source, offsets[0], target, offsets[1], ctypes.c_size_t(count), 0)
    if copied < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return copied


def kill_and_wait(pid):
    send_signal(pid, signal.SIGKILL)
    assert has_exited(pid, DEADLINE), f"process {pid} does not exit after SIGKILL"


@contextlib.contextmanager
def frozen(*pids):
    """Stops the processes with SIGSTOP for the duration of the block."""
    try:
        for pid in pids:
            send_signal(pid, signal.SIGSTOP)
        for pid in pids:
            wait_until(lambda: state_of(pid) in "TZ", f"process {pid} stops", interval=0.005)
        yield
    finally:
        for pid in pids:
            send_signal(pid, signal.SIGCONT)


def become_user(uid):
    """Drops all privileges permanently. Call it in a child process."""
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)


# Other users may be unable to reach the interpreter of the tests, which is in the build directory.
PUBLIC_PYTHON = "/usr/bin/python3"


def as_user(uid):
    """Returns the prefix of a command line that runs the command as another user."""
    require_programs("setpriv")
    return ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups"]


def with_network_uid(uid):
    """Returns a command prefix for a mount whose packets a routing rule can match by `uid`."""
    capabilities = "+sys_admin,+dac_override"
    return ["setpriv", "--reuid", uid, "--securebits", "+no_setuid_fixup", "--inh-caps", capabilities,
            "--ambient-caps", capabilities]


def free_ports(count):
    """Returns unused loopback ports. They are below the ranges of ephemeral ports and of `cluster up`."""
    ports = set()
    while len(ports) < count:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", random.randrange(10000, 20000)))
            ports.add(probe.getsockname()[1])
    return list(ports)


def mount_table():
    """Returns (mount point, type, set of options) for each line of /proc/mounts."""
    rows = [line.split(b" ") for line in Path("/proc/thread-self/mounts").read_bytes().splitlines()]
    return [(Path(os.fsdecode(re.sub(rb"\\([0-7]{3})", lambda m: bytes([int(m[1], 8)]), row[1]))),
             row[2].decode(), set(os.fsdecode(row[3]).split(","))) for row in rows]


def mounts_at(path):
    """Returns the set of options of each mount at `path`."""
    return [options for where, _, options in mount_table() if where == Path(path)]


def is_mounted(path):
    """Returns whether CurveFS is mounted at `path`. It does not access the mount, so it cannot block."""
    return any(row[:2] == (Path(path), "fuse.curvefs") for row in mount_table())


def detach(path):
    """Unmounts lazily, like `umount -l`. Does nothing if `path` is not a mount point."""
    _libc.umount2(os.fsencode(path), _MNT_DETACH)


def exchange(first, second):
    """Swaps two names atomically."""
    at_cwd, rename_exchange = -100, 2
    if _libc.renameat2(at_cwd, os.fsencode(first), at_cwd, os.fsencode(second), rename_exchange) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), first)


def abort_connection(path):
    """Fails all requests to the FUSE mount at `path`, like `umount -f`, but leaves it mounted."""
    busy = os.open(path, os.O_PATH)
    _libc.umount2(os.fsencode(path), _MNT_FORCE)
    os.close(busy)


def _unshare_network():
    if _libc.unshare(_CLONE_NEWNET) != 0:
        return False
    ifreq = ctypes.create_string_buffer(b"lo".ljust(16, b"\0") + b"\1", 40)  # the flag IFF_UP
    with socket.socket() as control:
        assert _libc.ioctl(control.fileno(), 0x8914, ifreq) == 0, "cannot enable loopback"  # SIOCSIFFLAGS
    return True


def isolate_process():
    """Moves this process into private mount and network namespaces, if it has the privileges.

    Parallel workers then cannot take each other's ports or see each other's mounts.
    """
    global _has_private_mounts, _host_network
    if _libc.unshare(_CLONE_NEWNS) == 0 and _libc.mount(b"none", b"/", None, _MS_REC | _MS_PRIVATE, None) == 0:
        _has_private_mounts = True
        # An inherited copy of another program's mount would keep that mount's process from exiting.
        for path, kind, _ in mount_table():
            if kind == "fuse.curvefs" and not Path.cwd().is_relative_to(path):
                detach(path)
    host = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    if _unshare_network():
        _host_network = host


def require_private_mounts():
    if not _has_private_mounts or subprocess.call(["unshare", "--mount", "--pid", "--fork", "true"]) != 0:
        pytest.skip("cannot create mount and PID namespaces")


@contextlib.contextmanager
def _restoring_network():
    with opened("/proc/thread-self/ns/net", os.O_RDONLY) as current:
        try:
            yield
        finally:
            _libc.setns(current, _CLONE_NEWNET)


@contextlib.contextmanager
def new_network():
    """Runs the block in a new network namespace, where a test may change routing rules."""
    with _restoring_network():
        if not _unshare_network():
            pytest.skip("cannot create a network namespace")
        yield


@contextlib.contextmanager
def host_network():
    """Runs the block in the original network namespace, in order to install a package."""
    with _restoring_network():
        if _host_network is not None:
            assert _libc.setns(_host_network, _CLONE_NEWNET) == 0
        yield


def anonymous_memory(pid):
    """Returns the resident memory of a process that is not backed by files, in bytes."""
    return int(read_proc(pid, "status").partition(b"RssAnon:")[2].split()[0]) << 10
