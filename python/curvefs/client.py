"""The client of one file system."""
import contextlib
import errno
import io
import math
import multiprocessing.util
import os
import posixpath
import stat
import sys
import threading
import uuid
import weakref
from collections.abc import Iterable, Iterator, Sequence
from typing import IO, TYPE_CHECKING, Any, Literal, NamedTuple, overload

from ._native import Connection, StatResult
from .file import File

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, StrOrBytesPath, WriteableBuffer

BUFFER_SIZE = 64 << 10
_RENAME_NOREPLACE = 1
_UNCHANGED_ID = 0xFFFFFFFF


class Identity(NamedTuple):
    """The user whose permissions a client checks, and who owns the files that it creates."""

    uid: int
    gid: int
    groups: Sequence[int] = ()
    umask: int = 0o022


class DirEntry(NamedTuple):
    """An entry of a directory. For a symbolic link, `stat` describes the link itself."""

    name: str
    path: str
    stat: StatResult


class Fork(NamedTuple):
    """A new fork. `source` is the argument for `Client` or ``curvefs mount``.

    If the fork requires a token, `source` is an invitation, which is a secret. If the cluster has no invitations,
    `token` has the token instead.
    """

    name: str
    source: str
    token: str | None

    def __repr__(self) -> str:
        return f"<curvefs.Fork name={self.name!r}>"


class Client:
    """A connection to a standalone or cluster file system.

    The methods behave like the functions of the same names in `os`, and raise the same `OSError` subclasses. Paths
    start at the top directory of the file system. All methods are thread-safe, and release the GIL.

    A client can be used after `fork`, and can be pickled. Either way, the other process opens a session of its own.

    Args:
        source: An invitation or its file, ``mds://HOST:PORT[,HOST:PORT...]/NAME``,
            or the directory of a standalone file system, which is
            created if it is missing or empty.
        identity: The user to act as. The default is the user, the groups and the umask of this process.
        **options: Options of ``curvefs mount``, with underscores instead of dashes, such as ``read_only=True``,
            ``snapshot="v1"`` or ``cache_dir="/cache"``. An option whose value is None is ignored.
    """

    def __init__(self, source: StrOrBytesPath, *, identity: Identity | None = None, **options: object) -> None:
        source = os.fsdecode(source)
        self.source = source if "://" in source or not source else os.path.abspath(source)
        self._arguments = {"identity": identity, **options}
        texts = [f"{name}={str(value).lower() if isinstance(value, bool) else value}"
                 for name, value in options.items() if value is not None]
        self._connection = Connection(self.source, texts, identity)
        self._writers: weakref.WeakKeyDictionary[IO[Any], int] = weakref.WeakKeyDictionary()  # With the opener's pid.
        self.closed = False
        self._key = uuid.uuid4()
        _clients[self._key] = self
        multiprocessing.util.register_after_fork(self, _close_when_worker_exits)
        if multiprocessing.parent_process() is not None:
            _close_when_worker_exits(self)

    def __repr__(self) -> str:
        return f"<curvefs.Client source={self.source!r}>"

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle, (self._key, self.source, self._arguments)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes all files, makes all changes durable, and disconnects. Further calls of `close` have no effect."""
        if self.closed:
            return
        self.closed = True
        with contextlib.ExitStack() as stack:
            stack.callback(self._connection.disconnect)
            for file, pid in list(self._writers.items()):
                if pid == os.getpid():
                    stack.callback(file.close)

    def sync(self) -> None:
        """Makes all changes durable, except for data that is still in the buffer of a file object."""
        self._connection.syncfs()

    # File data

    def open(self, path: StrOrBytesPath, mode: str = "r", buffering: int = -1, encoding: str | None = None,
             errors: str | None = None, newline: str | None = None, *, permissions: int = 0o666) -> IO[Any]:
        """Opens a file as the built-in `open` does. A new file gets `permissions`, less the umask."""
        binary = "b" in mode
        if binary and ("t" in mode or (encoding, errors, newline) != (None, None, None)):
            raise ValueError("binary mode takes no encoding, errors or newline, and excludes text mode")
        if buffering == 0 and not binary:
            raise ValueError("text mode needs buffering")
        raw = File(self._connection, path, mode.replace("t", "", 1), permissions)
        file: Any = raw
        if buffering != 0:
            buffered = io.BufferedRandom if "+" in mode else io.BufferedReader if "r" in mode else io.BufferedWriter
            file = buffered(raw, buffering if buffering > 1 else BUFFER_SIZE)
        if not binary:
            file = io.TextIOWrapper(file, encoding, errors, newline, line_buffering=buffering == 1)
            file.mode = mode
        if raw.writable():
            self._register_writer(file)
        return file  # type: ignore[no-any-return]

    def _register_writer(self, file: IO[Any]) -> None:
        """Makes `close` close a buffered file, before all files that were registered earlier."""
        self._writers[file] = os.getpid()

    def open_raw(self, path: StrOrBytesPath, mode: str = "r", *, permissions: int = 0o666) -> File:
        """Opens a file for unbuffered binary I/O. The result also has `pread`, `fsync` and locks."""
        return File(self._connection, path, mode, permissions)

    def read_file(self, path: StrOrBytesPath) -> bytes:
        """Returns the contents of a file."""
        # The first call trusts the length in the attributes, which is 0 for the virtual file with the counters.
        return self._connection.read_file(path) or self.read_files([path])[0]

    @overload
    def read_files(self, paths: Iterable[StrOrBytesPath], *, ranges: Iterable[tuple[int, int]] | None = None,
                   return_errors: Literal[False] = False) -> list[bytes]: ...

    @overload
    def read_files(self, paths: Iterable[StrOrBytesPath], *, ranges: Iterable[tuple[int, int]] | None = None,
                   return_errors: bool) -> list[bytes | OSError]: ...

    def read_files(self, paths: Iterable[StrOrBytesPath], *, ranges: Iterable[tuple[int, int]] | None = None,
                   return_errors: bool = False) -> list[Any]:
        """Returns the contents of many files, of which up to 32 are fetched at the same time.

        Args:
            paths: The files. The results have the same order.
            ranges: For each path, the offset and the maximum number of bytes to read. The default is the whole file.
            return_errors: Whether a failure puts its OSError into the result. By default, the first one is raised.
        """
        if isinstance(paths, (str, bytes)):
            raise TypeError("read_files takes a list of paths; use read_file for a single one")
        if ranges is None:
            items = [(path, 0, sys.maxsize) for path in paths]
        else:
            items = [(path, int(offset), int(size)) for path, (offset, size) in zip(paths, ranges, strict=True)]
            if any(size < 0 for _, _, size in items):
                raise ValueError("the size of a range is negative")
        results = self._connection.read_files(items)
        return results if return_errors else _raise_first_error(results)

    def read_files_into(self, paths: Iterable[StrOrBytesPath], buffers: Iterable[WriteableBuffer]) -> list[int]:
        """Like `read_files`, but reads the start of each file into a contiguous buffer, such as a row of an array.

        Returns the number of bytes in each buffer.
        """
        items = [(path, 0, memoryview(buffer)) for path, buffer in zip(paths, buffers, strict=True)]
        return _raise_first_error(self._connection.read_files(items))

    def write_file(self, path: StrOrBytesPath, data: ReadableBuffer) -> None:
        """Creates or truncates a file, and writes `data` to it."""
        with memoryview(data) as view, self.open_raw(path, "w") as file:
            file.write(view)

    def copy_file(self, source: StrOrBytesPath, target: StrOrBytesPath) -> None:
        """Copies the contents of a file. Large files share their stored data, unless it is imported."""
        with self.open_raw(source) as old:
            if self.exists(target) and self.stat(target).st_ino == old.stat().st_ino:
                raise OSError(errno.EINVAL, "the source and the target are the same file", source, None, target)
            with self.open_raw(target, "w") as new:
                offset = 0
                while copied := self._connection.copy_file_range(old._fd, offset, new._fd, offset, 1 << 30):
                    offset += copied

    def warmup(self, path: StrOrBytesPath) -> None:
        """Loads a file or a directory tree into the cache group, or else into a disk cache that this client owns."""
        self._connection.warmup(path)

    # Directories and names

    def _entries(self, path: StrOrBytesPath, with_stat: bool) -> Iterator[tuple[str, StatResult]]:
        fd = self._connection.open(path, os.O_RDONLY | os.O_DIRECTORY, 0)
        try:
            while entries := self._connection.readdir(fd, with_stat):
                yield from entries
        finally:
            if not self.closed:
                self._connection.close(fd)

    def listdir(self, path: StrOrBytesPath = "/") -> list[str]:
        """Returns the names in a directory, in an unspecified order."""
        return [name for name, _ in self._entries(path, False)]

    def scandir(self, path: StrOrBytesPath = "/") -> Iterator[DirEntry]:
        """Yields the entries of a directory with their attributes, which are fetched in batches."""
        prefix = posixpath.join(os.fsdecode(path), "")
        for name, attributes in self._entries(path, True):
            yield DirEntry(name, prefix + name, attributes)

    def walk(self, top: StrOrBytesPath = "/") -> Iterator[tuple[str, list[str], list[str]]]:
        """Yields (directory, subdirectories, other names) for a tree, from the top down.

        Unlike `os.walk`, it raises errors, and lists a symbolic link to a directory among the other names.
        """
        pending = [os.fsdecode(top)]
        while pending:
            directory = pending.pop()
            subdirectories: list[str] = []
            others: list[str] = []
            for name, attributes in self._entries(directory, False):
                (subdirectories if stat.S_ISDIR(attributes.st_mode) else others).append(name)
            yield directory, subdirectories, others
            pending += (posixpath.join(directory, name) for name in reversed(subdirectories))

    def mkdir(self, path: StrOrBytesPath, mode: int = 0o777) -> None:
        """Creates a directory."""
        self._connection.mkdir(path, mode)

    def makedirs(self, path: StrOrBytesPath, mode: int = 0o777, exist_ok: bool = False) -> None:
        """Creates a directory and its missing ancestors."""
        parent = posixpath.dirname(os.fsdecode(path).rstrip("/"))
        if parent and not self.exists(parent):
            self.makedirs(parent, exist_ok=True)
        try:
            self.mkdir(path, mode)
        except FileExistsError:
            if not (exist_ok and self.isdir(path)):
                raise

    def rmdir(self, path: StrOrBytesPath) -> None:
        """Removes an empty directory."""
        self._connection.rmdir(path)

    def rmtree(self, path: StrOrBytesPath) -> None:
        """Removes a directory and everything below it. Symbolic links are removed, not followed."""
        if not stat.S_ISDIR(self.lstat(os.fsdecode(path).rstrip("/") or path).st_mode):
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        directories = []
        for directory, _, names in self.walk(path):
            directories.append(directory)
            for name in names:
                self.unlink(posixpath.join(directory, name))
        for directory in reversed(directories):
            self.rmdir(directory)

    def unlink(self, path: StrOrBytesPath) -> None:
        """Removes a name that is not a directory."""
        self._connection.unlink(path)

    remove = unlink

    def rename(self, source: StrOrBytesPath, target: StrOrBytesPath, *, replace: bool = True) -> None:
        """Renames atomically. If `replace` is false and `target` exists, raises FileExistsError."""
        self._connection.rename(source, target, 0 if replace else _RENAME_NOREPLACE)

    def link(self, source: StrOrBytesPath, target: StrOrBytesPath) -> None:
        """Creates `target` as a hard link to `source`."""
        self._connection.link(source, target)

    def symlink(self, target: StrOrBytesPath, path: StrOrBytesPath) -> None:
        """Creates `path` as a symbolic link to `target`."""
        self._connection.symlink(target, path)

    def readlink(self, path: StrOrBytesPath) -> str:
        """Returns the target of a symbolic link."""
        return os.fsdecode(self._connection.readlink(path))

    # Attributes

    def stat(self, path: StrOrBytesPath, follow_symlinks: bool = True) -> StatResult:
        """Returns the attributes of a file."""
        return self._connection.stat(path, follow_symlinks)

    def lstat(self, path: StrOrBytesPath) -> StatResult:
        """Like `stat`, but describes a symbolic link itself."""
        return self._connection.stat(path, False)

    def _mode_or_zero(self, path: StrOrBytesPath) -> int:
        try:
            return self.stat(path).st_mode
        except (FileNotFoundError, NotADirectoryError):
            return 0

    def exists(self, path: StrOrBytesPath) -> bool:
        """Returns whether the path exists. Unlike `os.path.exists`, it raises OSError if it cannot find out."""
        return self._mode_or_zero(path) != 0

    def isdir(self, path: StrOrBytesPath) -> bool:
        """Returns whether the path leads to a directory. Fails like `exists`."""
        return stat.S_ISDIR(self._mode_or_zero(path))

    def isfile(self, path: StrOrBytesPath) -> bool:
        """Returns whether the path leads to a regular file. Fails like `exists`."""
        return stat.S_ISREG(self._mode_or_zero(path))

    def access(self, path: StrOrBytesPath, mode: int) -> bool:
        """Returns whether the client's identity has the permissions in `mode`, such as ``os.R_OK | os.W_OK``."""
        try:
            self._connection.access(path, mode)
        except OSError as error:
            if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOENT, errno.ENOTDIR):
                return False
            raise
        return True

    def statvfs(self, path: StrOrBytesPath = "/") -> os.statvfs_result:
        """Returns capacity and usage, bounded by the quotas that apply to `path`."""
        return os.statvfs_result(self._connection.statvfs(path))

    def chmod(self, path: StrOrBytesPath, mode: int) -> None:
        """Sets the permission bits."""
        self._connection.chmod(path, mode)

    def chown(self, path: StrOrBytesPath, uid: int, gid: int, *, follow_symlinks: bool = True) -> None:
        """Sets the owner and the group. An id of -1 is left unchanged."""
        uid, gid = (_UNCHANGED_ID if value == -1 else value for value in (uid, gid))
        self._connection.chown(path, uid, gid, follow_symlinks)

    def truncate(self, path: StrOrBytesPath, length: int) -> None:
        """Sets the length of a file, in bytes."""
        self._connection.truncate(path, length)

    def utime(self, path: StrOrBytesPath, times: tuple[float, float] | None = None, *,
              ns: tuple[int, int] | None = None, follow_symlinks: bool = True) -> None:
        """Sets the access and modification times: to `times` in seconds, to `ns` in nanoseconds, or to the present."""
        if times is not None:
            if ns is not None:
                raise ValueError("give either times or ns, not both")
            atime, mtime = (int(time // 1) * 10**9 + int(time % 1 * 1e9) for time in times)
            ns = atime, mtime
        fields = (0, Connection.UTIME_NOW) * 2 if ns is None else divmod(ns[0], 10**9) + divmod(ns[1], 10**9)
        self._connection.utimens(path, fields, follow_symlinks)

    def getxattr(self, path: StrOrBytesPath, name: str, *, follow_symlinks: bool = True) -> bytes:
        """Returns the value of an extended attribute."""
        return self._connection.getxattr(path, name, follow_symlinks)

    def setxattr(self, path: StrOrBytesPath, name: str, value: ReadableBuffer, flags: int = 0, *,
                 follow_symlinks: bool = True) -> None:
        """Sets an extended attribute, of at most 64 KiB. `flags` may be os.XATTR_CREATE or os.XATTR_REPLACE."""
        self._connection.setxattr(path, name, value, flags, follow_symlinks)

    def listxattr(self, path: StrOrBytesPath, *, follow_symlinks: bool = True) -> list[str]:
        """Returns the names of the extended attributes."""
        return self._connection.listxattr(path, follow_symlinks).split("\0")[:-1]

    def removexattr(self, path: StrOrBytesPath, name: str, *, follow_symlinks: bool = True) -> None:
        """Removes an extended attribute."""
        self._connection.removexattr(path, name, follow_symlinks)

    # Forks

    def create_fork(self, path: StrOrBytesPath, name: str, *, ttl: float | None = None) -> Fork:
        """Creates the file system `name` as a writable copy of a directory, which may be in a snapshot.

        After `ttl` seconds, the fork is deleted once it has neither clients nor forks. Forks need a cluster.
        """
        if ttl is not None and ttl <= 0:
            raise ValueError("ttl must be positive or None")
        return Fork(name, *self._connection.create_fork(path, name, math.ceil(ttl or 0)))

    def delete_fork(self, name: str) -> None:
        """Deletes a fork that has neither clients nor forks."""
        self._connection.delete_fork(name)


def _raise_first_error(results: list[Any]) -> list[Any]:
    for result in results:
        if isinstance(result, OSError):
            raise result
    return results


# A process pool pickles the arguments of every task. These make all copies of a client share one session per process.
_clients: weakref.WeakValueDictionary[uuid.UUID, Client] = weakref.WeakValueDictionary()
_unpickled: dict[uuid.UUID, Client] = {}


def _unpickle(key: uuid.UUID, source: str, arguments: dict[str, Any]) -> Client:
    client = _clients.get(key)
    if client is None or client.closed:
        client = _clients[key] = _unpickled[key] = Client(source, **arguments)
    return client


def _close_when_worker_exits(client: Client) -> None:
    """A forked worker of `multiprocessing` ends with os._exit, which skips the exit handler of the library."""
    reference = weakref.ref(client)

    def close() -> None:
        if (client := reference()) is None or client.closed:
            return
        # Python waits for the worker's other threads only after this, and they may still need the client.
        if any(not thread.daemon and thread is not threading.current_thread() for thread in threading.enumerate()):
            client.sync()
        else:
            client.close()

    multiprocessing.util.Finalize(client, close, exitpriority=-100)
