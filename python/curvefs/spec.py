"""The fsspec file system for URLs of the form ``curvefs://MDS_ADDRESSES/FS/PATH``."""
from __future__ import annotations

import contextlib
import datetime
import errno
import glob
import io
import os
import posixpath
import stat
import sys
import threading
import uuid
import weakref
from collections.abc import Sequence
from typing import Any

from fsspec import AbstractFileSystem
from fsspec.utils import stringify_path, tokenize

from ._native import StatResult
from .client import BUFFER_SIZE, Client
from .file import File

_PREFIX = "curvefs://"
_TYPES = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFLNK: "link"}

# fsspec creates an instance for each thread. Instances with the same arguments share a client, and thus its caches.
_shared_clients: weakref.WeakValueDictionary[str, Client] = weakref.WeakValueDictionary()
_locks_by_pid: dict[int, threading.Lock] = {}  # A forked child must not use a lock that its parent was holding.


def _split_url(url: Any) -> tuple[str | None, str]:
    """Returns the source that a URL or a path names, if any, and the absolute path."""
    source, path = None, stringify_path(url)
    if path.startswith(_PREFIX):
        addresses, _, path = path[len(_PREFIX):].partition("/")
        if addresses:
            name, _, path = path.partition("/")
            source = f"mds://{addresses}/{name}"
    return source, "/" + path.strip("/")


class _FileMixin:
    """What fsspec expects of a file, in addition to the interface of `io`."""

    raw: Any
    fs: CurveFileSystem
    path: str
    exclusive: bool
    wrappers: Sequence[weakref.ref[Any]]  # The layers for compression and text, from the inside out.

    @property
    def size(self) -> int:
        """The length of the file, without data that is still buffered."""
        raw: File = self.raw
        return raw.stat().st_size

    def commit(self) -> None:
        """Ends a transaction by giving the temporary file its final name."""
        for reference in reversed(self.wrappers):
            if (wrapper := reference()) is not None:
                wrapper.close()
        self.close()  # type: ignore[attr-defined]
        if self.raw._incomplete:
            self.discard()
            raise OSError(errno.EIO, "the file was not committed, because an earlier write to it failed", self.path)
        self.fs.client.rename(self.raw.name, self.path, replace=not self.exclusive)

    def discard(self) -> None:
        """Ends a transaction by removing the temporary file."""
        if self.raw.name != self.path:
            with contextlib.suppress(FileNotFoundError):
                self.fs.client.unlink(self.raw.name)


class _Reader(_FileMixin, io.BufferedReader):
    pass


class _Writer(_FileMixin, io.BufferedWriter):
    pass


class _Updater(_FileMixin, io.BufferedRandom):
    pass


class CurveFileSystem(AbstractFileSystem):
    """One CurveFS file system, with the interface of fsspec. Thread-safe.

    Listings are never stale, so there is no listings cache to invalidate. A listing reports a symbolic link to a
    directory with the type "link", and recursive operations do not follow it.

    Args:
        source: As for `curvefs.Client`. A URL with MDS addresses implies it. For a standalone file system, pass its
            directory, and use URLs of the form ``curvefs:///PATH``.
        auto_mkdir: Whether writing a file creates its missing parent directories, as in an object store.
        **options: The other arguments of `curvefs.Client`.
    """

    protocol = "curvefs"
    root_marker = "/"

    def __init__(self, source: str | os.PathLike[str] | None = None, *, auto_mkdir: bool = True,
                 **options: Any) -> None:
        if source is None:
            raise ValueError("name the file system, in a URL curvefs://MDS_ADDRESSES/FS/PATH or with source=")
        generic = ("use_listings_cache", "listings_expiry_time", "max_paths")
        super().__init__(**{name: options.pop(name) for name in generic if name in options})
        self.auto_mkdir = auto_mkdir
        self._options = options
        self._client = self._shared_client(os.fspath(source))
        # The methods of the base class then reject the URL of another file system, instead of using its path here.
        setattr(self, "_strip_protocol", self._path)

    def _shared_client(self, source: str) -> Client:
        key = tokenize(source if "://" in source else os.path.abspath(source), sorted(self._options.items()))
        with _locks_by_pid.setdefault(os.getpid(), threading.Lock()):
            client = _shared_clients.get(key)
            if client is None or client.closed:
                client = _shared_clients[key] = Client(source, **self._options)
            return client

    @property
    def client(self) -> Client:
        """The underlying client. If it has been closed, the next use connects again."""
        if self._client.closed:
            self._client = self._shared_client(self._client.source)
        return self._client

    # URLs

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        return [_split_url(item)[1] for item in path] if isinstance(path, list) else _split_url(path)[1]

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        source, _ = _split_url(path)
        return {"source": source} if source else {}

    def _path(self, url: Any) -> Any:
        if isinstance(url, list):
            return [self._path(item) for item in url]
        source, path = _split_url(url)
        if source not in (None, self._client.source):
            raise ValueError(f"{url} is not in the file system {self._client.source}")
        return path

    def unstrip_protocol(self, name: str) -> str:
        """Returns the URL of a path."""
        return f"{_PREFIX}{self._client.source.partition('mds://')[2]}{self._path(name)}"

    # Metadata

    def _describe(self, path: str, attributes: StatResult, listing: bool) -> dict[str, Any]:
        info: dict[str, Any] = {"name": path, "islink": stat.S_ISLNK(attributes.st_mode)}
        if info["islink"]:
            info["destination"] = self.client.readlink(path)
            try:
                target = self.client.stat(path)
                if not (listing and stat.S_ISDIR(target.st_mode)):
                    attributes = target
            except OSError as error:
                if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES):
                    raise
        kind = _TYPES.get(stat.S_IFMT(attributes.st_mode), "other")
        info.update(type=kind, size=0 if kind == "directory" else attributes.st_size, mode=attributes.st_mode,
                    uid=attributes.st_uid, gid=attributes.st_gid, mtime=attributes.st_mtime, ino=attributes.st_ino,
                    nlink=attributes.st_nlink)
        return info

    def info(self, path: str, **kwargs: Any) -> dict[str, Any]:
        """Returns the name, type, size, mode, uid, gid, mtime, ino, nlink and islink of a file."""
        path = self._path(path)
        return self._describe(path, self.client.lstat(path), listing=False)

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        """Lists a directory, or a single file, sorted by name: as results of `info`, or without `detail` as paths."""
        path = self._path(path)
        try:
            if not detail:
                return sorted(posixpath.join(path, name) for name in self.client.listdir(path))
            entries = sorted(self.client.scandir(path), key=lambda entry: entry.name)
        except NotADirectoryError:
            info = self.info(path)
            return [info if detail else path]
        return [self._describe(entry.path, entry.stat, listing=True) for entry in entries]

    def walk(self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None,
             **kwargs: Any) -> Any:
        """Like the base class, but by default it raises I/O errors, so that an outage cannot shorten a data set."""
        def omit_if_inaccessible(error: OSError) -> None:
            if not isinstance(error, (FileNotFoundError, NotADirectoryError, PermissionError)):
                raise error

        return super().walk(path, maxdepth, topdown, on_error or omit_if_inaccessible, **kwargs)

    def exists(self, path: str, **kwargs: Any) -> bool:
        """See `Client.exists`."""
        return self.client.exists(self._path(path))

    def isdir(self, path: str) -> bool:
        """See `Client.isdir`."""
        return self.client.isdir(self._path(path))

    def isfile(self, path: str) -> bool:
        """See `Client.isfile`."""
        return self.client.isfile(self._path(path))

    def modified(self, path: str) -> datetime.datetime:
        """Returns the modification time, in UTC."""
        return datetime.datetime.fromtimestamp(self.info(path)["mtime"], datetime.timezone.utc)

    def chmod(self, path: str, mode: int) -> None:
        """Sets the permission bits."""
        self.client.chmod(self._path(path), mode)

    def touch(self, path: str, truncate: bool = True, **kwargs: Any) -> None:
        """Creates a file, or updates its times. With `truncate`, an existing file becomes empty."""
        self.open(path, "wb" if truncate else "ab").close()
        if not truncate:
            self.client.utime(self._path(path))

    # Names

    def mkdir(self, path: str, create_parents: bool = True, mode: int = 0o777, **kwargs: Any) -> None:
        """Creates a directory. Raises FileExistsError if the path exists."""
        (self.client.makedirs if create_parents else self.client.mkdir)(self._path(path), mode)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        """Creates a directory and its missing ancestors."""
        self.client.makedirs(self._path(path), exist_ok=exist_ok)

    def _path_for_writing(self, url: str) -> str:
        path: str = self._path(url)
        if self.auto_mkdir and not self.client.exists(parent := posixpath.dirname(path)):
            self.client.makedirs(parent, exist_ok=True)
        return path

    def rmdir(self, path: str) -> None:
        """Removes an empty directory."""
        self.client.rmdir(self._path(path))

    def rm_file(self, path: str) -> None:
        """Removes a file, a symbolic link or an empty directory."""
        try:
            self.client.unlink(self._path(path))
        except IsADirectoryError:
            self.rmdir(path)

    def _is_pattern(self, path: str) -> bool:
        """A name that exists is taken literally, even if it has characters such as "[" or "*"."""
        if not glob.has_magic(path):
            return False
        try:
            self.client.lstat(path)
        except (FileNotFoundError, NotADirectoryError):
            return True
        return False

    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes paths or the matches of patterns. A symbolic link is removed, not followed."""
        matches: set[str] = set()
        for item in self._path(path if isinstance(path, list) else [path]):
            matches.update(self.expand_path(item, maxdepth=maxdepth) if self._is_pattern(item) else [item])
        if "/" in matches:  # That would also empty the trash.
            raise OSError(errno.EBUSY, "the top directory cannot be removed; name its entries instead", "/")
        for match in list(matches) if recursive else []:
            if stat.S_ISDIR(self.client.lstat(match).st_mode):
                matches.update(self.find(match, maxdepth=maxdepth, withdirs=True))
        for match in sorted(matches, reverse=True):
            self.rm_file(match)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Moves files and whole directories by renaming each atomically. An existing directory receives them."""
        if maxdepth is not None:
            raise ValueError("mv moves whole directories, so it does not support maxdepth")
        sources, target = self._path(path1), self._path(path2)
        if sources == target:
            return
        single = isinstance(sources, str) and not self._is_pattern(sources)
        if isinstance(sources, str):
            sources = [sources] if single else self.expand_path(sources)
        if isinstance(target, list):
            targets = target
        elif single and not stringify_path(path2).endswith("/") and not self.isdir(target):
            targets = [target]
        else:
            targets = [posixpath.join(target, posixpath.basename(source)) for source in sources]
        if len(set(targets)) != len(sources):
            raise ValueError("each source of mv needs a target of its own")
        for source, new_path in zip(sources, targets):
            self.client.rename(source, self._path_for_writing(new_path))

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        """Copies a file without downloading it. For a directory, only creates the target."""
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
        else:
            self.client.copy_file(self._path(path1), self._path_for_writing(path2))

    # File data

    def open(self, path: str, mode: str = "rb", *args: Any, **kwargs: Any) -> Any:
        """Like the base class. Closing the client or committing a transaction stores what the file has buffered."""
        # The base class calls this method again for the binary file below a text file.
        wrappers = kwargs.setdefault("_wrappers", [])
        file = super().open(path, mode, *args, **kwargs)
        if ("r" not in mode or "+" in mode) and not isinstance(file, _FileMixin):
            with contextlib.suppress(TypeError):  # Some third-party compressors do not support weak references.
                wrappers.append(weakref.ref(file))
                self.client._register_writer(file)
        return file

    def _open(self, path: str, mode: str = "rb", block_size: int | None = None, autocommit: bool = True,
              **kwargs: Any) -> Any:
        path = self._path(path) if "r" in mode else self._path_for_writing(path)
        if not autocommit and mode != "rb":
            if "r" in mode or "a" in mode:
                raise ValueError("a transaction can only create or replace whole files")
            raw = self._open_replacement(path, mode)
        else:
            raw = self.client.open_raw(path, mode)
        buffered = _Updater if "+" in mode else _Reader if "r" in mode else _Writer
        size = block_size if isinstance(block_size, int) and block_size > 0 else BUFFER_SIZE
        file = buffered(raw, size)
        file.fs, file.path, file.exclusive = self, path, "x" in mode
        file.wrappers = kwargs.get("_wrappers", ())
        if file.writable():
            self.client._register_writer(file)
        return file

    def _open_replacement(self, path: str, mode: str) -> File:
        """Creates the temporary file of a transaction, with the permission bits of the file that it will replace."""
        name = posixpath.join(posixpath.dirname(path), f".{uuid.uuid4().hex}.tmp")
        try:
            permissions = self.client.stat(path).st_mode & 0o777
        except FileNotFoundError:
            return self.client.open_raw(name, mode)
        file = self.client.open_raw(name, mode, permissions=permissions)
        self.client.chmod(name, permissions)  # The umask may have removed some.
        return file

    def pipe_file(self, path: str, value: Any, mode: str = "overwrite", **kwargs: Any) -> None:
        """Writes a whole file. The mode "create" fails, atomically, if the file exists."""
        with self.open(path, "xb" if mode == "create" else "wb", **kwargs) as file:
            file.write(value)

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> Any:
        """Returns a file's contents from `start` to `end`, which mean the same as in a slice."""
        if kwargs:  # These are for `open`, and may select decompression.
            return super().cat_file(path, start, end, **kwargs)
        if start is None and end is None:
            return self.client.read_file(self._path(path))
        return self.cat_ranges([path], start, end, on_error="raise")[0]

    def cat_ranges(self, paths: list[str], starts: Any, ends: Any, max_gap: int | None = None,
                   on_error: str = "return", **kwargs: Any) -> list[Any]:
        """Reads byte ranges of many files concurrently. `max_gap` is unnecessary, because the client caches blocks."""
        paths = self._path(paths)
        starts, ends = (value if isinstance(value, list) else [value] * len(paths) for value in (starts, ends))
        ranges = []
        for path, start, end in zip(paths, starts, ends, strict=True):
            size = sys.maxsize
            if min(start or 0, end or 0) < 0:
                with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):  # The read fails too.
                    size = self.client.stat(path).st_size
            selected = range(size)[start:end]
            ranges.append((selected.start, len(selected)))
        return self.client.read_files(paths, ranges=ranges, return_errors=on_error != "raise")

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **kwargs: Any) -> Any:
        """Returns the contents of a file. For a list or a pattern, reads concurrently and returns a dict by path."""
        if kwargs:
            return super().cat(path, recursive, on_error, **kwargs)
        matches: set[str] = set()
        for item in self._path(path if isinstance(path, list) else [path]):
            for match in self.glob(item) if self._is_pattern(item) else [item]:
                matches.update(self.find(match, withdirs=True) if recursive else [match])
        if not matches:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        paths = sorted(matches)
        if not isinstance(path, list) and paths == [self._path(path)]:
            return self.cat_file(path)
        if recursive:
            paths = [item for item in paths if not self.isdir(item)]
        results = self.client.read_files(paths, return_errors=on_error != "raise")
        return {item: data for item, data in zip(paths, results) if on_error == "return" or isinstance(data, bytes)}
