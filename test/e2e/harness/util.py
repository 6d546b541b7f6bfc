"""Waiting, prerequisites and small file operations."""
import contextlib
import errno
import hashlib
import os
import shutil
import stat
import time
from pathlib import Path

import pytest

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
GUEST = 65534  # the id of an unprivileged user and group

# The time in seconds that a test waits for an event that must happen. It only matters when a test fails,
# so it is generous enough for an overloaded machine.
DEADLINE = 90

# Exit codes of the curvefs command.
FSCK_ERRORS_LEFT, OPERATION_FAILED, USAGE_ERROR, MOUNT_FAILED = 4, 8, 16, 32


def long(*values, **options):
    """Returns a test parameter that `make test` leaves out, and that CI runs."""
    return pytest.param(*values, marks=pytest.mark.long, **options)


def full(*values, **options):
    """Returns a test parameter that only runs in the full set."""
    return pytest.param(*values, marks=pytest.mark.full, **options)


def wait_until(condition, what, timeout=DEADLINE, retry_on=(), interval=0.05):
    """Polls `condition` and returns its first true result. Exceptions in `retry_on` count as false.

    `what` describes the awaited event. It is a string or a function that returns one.
    """
    deadline = time.monotonic() + timeout
    while True:
        detail = ""
        try:
            if result := condition():
                return result
        except retry_on as error:
            detail = f"; last error: {error}"
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting until "
                                 f"{what() if callable(what) else what}{detail}")
        time.sleep(interval)


def retry(action, what, timeout=DEADLINE):
    """Calls `action` until it raises neither OSError nor AssertionError, and returns its result."""
    return wait_until(lambda: [action()], what, timeout, retry_on=(OSError, AssertionError))[0]


def require_programs(*names):
    for name in names:
        if not shutil.which(name):
            pytest.skip(f"{name} is not installed")


def require_root():
    if os.geteuid() != 0:
        pytest.skip("requires root")


def require_fuse():
    require_root()
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        pytest.skip("/dev/fuse is not available")


def sample_tree(size="small"):
    """Returns a tree of real files: "small" has about 100, "medium" about 800 and "large" thousands."""
    path = Path({"small": "/usr/include/linux/netfilter", "medium": "/usr/include/linux",
                 "large": "/usr/include"}[size])
    if not path.is_dir():
        pytest.skip(f"{path} is missing (install linux-libc-dev)")
    return path


def outcome(function, *args):
    """Returns the function's result, or the name of its errno."""
    try:
        return function(*args)
    except OSError as error:
        return errno.errorcode[error.errno]


@contextlib.contextmanager
def raises_errno(*codes):
    """Expects an OSError with one of the error codes."""
    with pytest.raises(OSError) as error:
        yield
    assert error.value.errno in codes, error.value


@contextlib.contextmanager
def opened(path, flags=os.O_RDWR | os.O_CREAT, mode=0o644):
    """Yields a file descriptor."""
    fd = os.open(path, flags, mode)
    try:
        yield fd
    finally:
        os.close(fd)


def write_synced(path, data):
    with open(path, "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())


def write_in_synced_pieces(path, data, piece_size):
    """Writes with O_SYNC, which fragments the file into one extent per piece."""
    with opened(path, os.O_WRONLY | os.O_CREAT | os.O_SYNC) as fd:
        for offset in range(0, len(data), piece_size):
            os.write(fd, data[offset:offset + piece_size])


def fsync(path):
    with opened(path, os.O_RDONLY) as fd:
        os.fsync(fd)


def has_data(path, data):
    """Compares a file with `data`. Unlike `==` in an assertion, it does not make pytest diff megabytes."""
    return Path(path).read_bytes() == data


def create_empty_files(directory, count):
    for i in range(count):
        os.close(os.open(f"{directory}/{i}", os.O_WRONLY | os.O_CREAT, 0o644))


def fill_tree(root):
    """Creates a tree with every kind of file and attribute, and syncs it."""
    for i in range(4):
        directory = root / f"d{i}"
        (directory / "empty").mkdir(0o750, parents=True)
        for name, size in ("small", 100), ("packed", 40 * KIB), ("large", MIB + i):
            write_synced(directory / name, os.urandom(size))
        with opened(directory / "sparse") as fd:
            os.pwrite(fd, b"end", 5 * MIB)
            os.fsync(fd)
        os.symlink("large", directory / "link")
        os.mkfifo(directory / "fifo")
        os.link(root / "d0/packed", directory / "hard")
        os.setxattr(directory / "small", "user.color", b"blue")
        os.chown(directory / "small", 1000 + i, 100)
        os.utime(directory / "large", ns=(1, 1_234_567_890_123_456_789))
    fsync(root)


def describe_tree(root):
    """Returns the contents and attributes of everything below `root`, except inode numbers, atime and ctime."""
    def describe(path):
        st = path.lstat()
        contents = (hashlib.sha1(path.read_bytes()).hexdigest() if stat.S_ISREG(st.st_mode)
                    else os.readlink(path) if stat.S_ISLNK(st.st_mode) else None)
        xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        return (st.st_mode, st.st_uid, st.st_gid, st.st_nlink, st.st_size, st.st_mtime_ns, contents, xattrs)

    return {str(path.relative_to(root)): describe(path) for path in root.rglob("*")}


def mode_of(path):
    return os.stat(path).st_mode & 0o7777


def partition_of(path):
    """Returns the partition that holds the inode. Each partition has a range of 2^40 inode numbers."""
    return os.stat(path).st_ino >> 40


def total_space(path):
    stats = os.statvfs(path)
    return stats.f_blocks * stats.f_frsize


def directory_usage(path, name):
    """Returns a recursive counter of a directory: "rfiles", "rsubdirs" or "rbytes"."""
    return int(os.getxattr(path, f"curvefs.dir.{name}"))


def files_below(directory):
    """Returns the regular files below `directory`. Tolerates concurrent deletions."""
    paths = (Path(parent, name) for parent, _, names in os.walk(directory) for name in names)
    return sorted(path for path in paths if path.is_file() and not path.is_symlink())


def stats_below(directory):
    """Returns the status of each regular file below `directory`, by path. Tolerates concurrent deletions."""
    stats = {}
    for path in files_below(directory):
        with contextlib.suppress(FileNotFoundError):
            stats[path] = path.stat()
    return stats


def disk_usage(directory):
    """Returns the bytes allocated to the files below `directory`. Tolerates concurrent deletions."""
    return sum(info.st_blocks * 512 for info in stats_below(directory).values())


def read_log(path):
    """Returns the text of a log file, which is empty if the file does not exist yet."""
    try:
        return Path(path).read_text(errors="replace")
    except FileNotFoundError:
        return ""
