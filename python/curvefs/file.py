"""The unbuffered file object."""
import errno
import fcntl
import io
import os
import stat
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from ._native import Connection, StatResult

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, StrOrBytesPath, WriteableBuffer

_FLAGS = {"r": 0, "w": os.O_CREAT | os.O_TRUNC, "x": os.O_CREAT | os.O_EXCL, "a": os.O_CREAT | os.O_APPEND}
_LOCK_TYPES = {fcntl.LOCK_SH: fcntl.F_RDLCK, fcntl.LOCK_EX: fcntl.F_WRLCK, fcntl.LOCK_UN: fcntl.F_UNLCK}


class File(io.RawIOBase):
    """An open file, like `io.FileIO`. `Client.open_raw` creates one.

    Reads go directly from the client's cache into the caller's memory, and are short only at the end of the file.
    The object is thread-safe. It has no descriptor of the operating system, so `fileno` and `mmap` are unavailable.
    """

    _fd = -1
    _incomplete = False  # A write has failed.

    def __init__(self, connection: Connection, path: StrOrBytesPath, mode: str, permissions: int) -> None:
        kind = mode.replace("+", "", 1).replace("b", "", 1)
        if kind not in _FLAGS:
            raise ValueError(f"invalid mode: {mode!r}")
        self.name = os.fspath(path)
        self.mode = kind + ("b+" if "+" in mode else "b")
        self._connection = connection
        self._access = os.O_RDWR if "+" in mode else os.O_RDONLY if kind == "r" else os.O_WRONLY
        self._fd = connection.open(path, self._access | _FLAGS[kind], permissions)
        if kind == "a":
            self.seek(0, os.SEEK_END)
        elif self._access == os.O_RDONLY and stat.S_ISDIR(self.stat().st_mode):
            self.close()
            raise OSError(errno.EISDIR, os.strerror(errno.EISDIR), path)

    def __repr__(self) -> str:
        return f"<curvefs.File name={self.name!r} mode={self.mode!r}>"

    def _descriptor(self) -> int:
        if self._fd < 0:
            raise ValueError("I/O operation on closed file")
        return self._fd

    def close(self) -> None:
        """Closes the file and releases its locks. By default, written data is durable afterwards."""
        fd, self._fd = self._fd, -1
        super().close()
        try:
            if fd >= 0:
                self._connection.close(fd)
        except OSError as error:
            if error.errno != errno.ENOTCONN:  # Client.close has closed the file, and has reported any failure.
                self._incomplete = True
                error.filename = self.name
                raise

    def readable(self) -> bool:
        """Returns whether the file is open for reading."""
        return self._access != os.O_WRONLY

    def writable(self) -> bool:
        """Returns whether the file is open for writing."""
        return self._access != os.O_RDONLY

    def seekable(self) -> bool:
        """Returns True."""
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        """Moves the position as `os.lseek` does, and returns the new one."""
        return self._connection.lseek(self._descriptor(), offset, whence)

    def read(self, size: int | None = -1, /) -> bytes:
        """Reads up to `size` bytes, or the rest of the file if `size` is negative or None."""
        return self.readall() if size is None or size < 0 else self._connection.read(self._descriptor(), size, None)

    def readall(self) -> bytes:
        """Reads the rest of the file."""
        size = max(self.stat().st_size - self.seek(0, os.SEEK_CUR), 0) + 1
        parts = [self.read(size)]
        while len(parts[-1]) == size:  # The file is longer than its attributes said.
            size = 1 << 20
            parts.append(self.read(size))
        return b"".join(parts)

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        """Fills a contiguous buffer, such as a bytearray or a NumPy array. Returns the number of bytes."""
        return self._connection.readinto(self._descriptor(), buffer, None)

    def pread(self, size: int, offset: int) -> bytes:
        """Reads up to `size` bytes at `offset`, without using or moving the position."""
        return self._connection.read(self._descriptor(), size, offset)

    def preadinto(self, buffer: WriteableBuffer, offset: int) -> int:
        """Like `readinto`, but reads at `offset`, without using or moving the position."""
        return self._connection.readinto(self._descriptor(), buffer, offset)

    def write(self, data: ReadableBuffer, /) -> int:
        """Writes all of `data` or raises OSError. Returns the number of bytes."""
        return self._write_all(data, None)

    def pwrite(self, data: ReadableBuffer, offset: int) -> int:
        """Like `write`, but writes at `offset`, without using or moving the position."""
        return self._write_all(data, offset)

    def _write_all(self, data: ReadableBuffer, offset: int | None) -> int:
        with memoryview(data) as view:
            try:
                done = self._connection.write(self._descriptor(), view, offset)
                while done < view.nbytes:
                    rest = view.cast("B")[done:]
                    done += self._connection.write(self._descriptor(), rest, None if offset is None else offset + done)
            except OSError:
                self._incomplete = True
                raise
        return done

    def truncate(self, size: int | None = None, /) -> int:
        """Sets the length of the file to `size`, or to the position. Returns the new length."""
        size = self.tell() if size is None else size
        self._connection.truncate(self._descriptor(), size)
        return size

    def fsync(self) -> None:
        """Makes the written data durable, and visible to other clients."""
        self._connection.fsync(self._descriptor())

    def stat(self) -> StatResult:
        """Returns the current attributes of the file."""
        return self._connection.stat(self._descriptor(), True)

    def flock(self, operation: int) -> None:
        """Locks or unlocks the whole file for all clients and mounts, as `fcntl.flock` does."""
        _wait_for_lock(operation, lambda: self._connection.flock(self._descriptor(), operation | fcntl.LOCK_NB))

    def lockf(self, operation: int, length: int = 0, start: int = 0) -> None:
        """Locks or unlocks a byte range, as `fcntl.lockf` does. The lock belongs to this object, not to the process."""
        kind = _LOCK_TYPES.get(operation & ~fcntl.LOCK_NB, -1)
        _wait_for_lock(operation, lambda: self._connection.lock_range(self._descriptor(), kind, start, length))


def _wait_for_lock(operation: int, attempt: Callable[[], object]) -> None:
    """Waits in Python instead of in the library, so that signal handlers run."""
    pause = 0.001
    while True:
        try:
            attempt()
            return
        except BlockingIOError:
            if operation & fcntl.LOCK_NB:
                raise
        time.sleep(pause)
        pause = min(2 * pause, 0.05)
