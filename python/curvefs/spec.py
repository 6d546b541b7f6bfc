"""The fsspec file system for URLs of the form ``curvefs://MDS_ADDRESSES/FS/PATH``."""
import contextlib
import datetime
import errno
import glob
import io
import itertools
import os
import posixpath
import re
import shutil
import stat
import sys
import threading
import uuid
import weakref
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from fsspec import AbstractFileSystem
from fsspec.implementations.local import make_path_posix
from fsspec.spec import AbstractBufferedFile
from fsspec.utils import other_paths, stringify_path, tokenize

from ._native import StatResult
from .client import BUFFER_SIZE, Client
from .file import File

_PREFIX = "curvefs://"
_CLUSTER_ROOT = re.compile(r"[\w.-]+:\d+(,[\w.-]+:\d+)*(/[^/]+|$)")  # MDS_ADDRESSES/FS
# Libraries pass these options to every kind of file system.
_FSSPEC_OPTIONS = ("asynchronous", "loop", "batch_size", "use_listings_cache", "listings_expiry_time", "max_paths")
_TYPES = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFLNK: "link"}

# fsspec creates an instance for each thread. Instances with the same arguments share a client, and thus its caches.
_shared_clients: weakref.WeakValueDictionary[str, Client] = weakref.WeakValueDictionary()
_locks_by_pid: dict[int, threading.Lock] = {}  # A forked child must not use a lock that its parent was holding.


def _split_url(url: Any) -> tuple[str, str]:
    """Splits a URL or a path into ``MDS_ADDRESSES/FS``, which may be empty, and the absolute path below that."""
    text = stringify_path(url)
    path = text.removeprefix(_PREFIX)
    root = match[0] if (match := _CLUSTER_ROOT.match(path)) else ""
    # Only the port distinguishes an address from a directory, because `datasets` shortens ":///" to "://".
    if not root and path != text and ":" in path.partition("/")[0]:
        raise ValueError(f"{text} is not a valid URL; write curvefs://HOST:PORT/FS/PATH or curvefs:///PATH")
    return root, "/" + path[len(root):].strip("/")


def _as_list(paths: Any) -> list[Any]:
    return list(paths) if isinstance(paths, (list, tuple)) else [paths]


class _TreeCopy(NamedTuple):
    """The paths that the caller of a recursive copy named or matched. The copy follows them if they are links."""

    sources: set[str]
    target: str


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
        client, target = self.fs._resolve(self.path)
        client.rename(self.raw.name, target, replace=not self.exclusive)

    def discard(self) -> None:
        """Ends a transaction by removing the temporary file."""
        client, target = self.fs._resolve(self.path)
        if self.raw.name != target:
            with contextlib.suppress(FileNotFoundError):
                client.unlink(self.raw.name)


class _Reader(_FileMixin, io.BufferedReader):
    def __reduce_ex__(self, protocol: Any) -> tuple[Any, ...]:
        """A pickled copy opens the path again, so that Dask can send the file to a worker."""
        return self.fs.open, (self.path,), self.tell()

    def __setstate__(self, position: int) -> None:
        self.seek(position)


class _Writer(_FileMixin, io.BufferedWriter):
    pass


class _Updater(_FileMixin, io.BufferedRandom):
    pass


class _CachedReader(AbstractBufferedFile):
    """A file that reads through one of fsspec's caches. The protocol ``blockcache`` requires this base class."""

    def __init__(self, fs: CurveFileSystem, path: str, raw: File, **options: Any) -> None:
        self._raw = raw
        super().__init__(fs, path, size=raw.stat().st_size, **options)

    def _fetch_range(self, start: int, end: int) -> bytes:
        return self._raw.pread(max(min(end, self.size) - start, 0), start)

    def close(self) -> None:
        """Closes the file and releases its cache."""
        super().close()
        self._raw.close()


class CurveFileSystem(AbstractFileSystem):
    """Access to CurveFS with the interface of fsspec. Thread-safe.

    A path is a URL without its protocol. ``MDS_ADDRESSES/FS/PATH`` names its file system, as a path of s3fs names its
    bucket, so every instance accepts it. ``/PATH`` is in the file system `source`. Results have the argument's form.

    Listings are never stale, so there is no listings cache to invalidate. A listing reports a symbolic link to a
    directory with the type "link", and recursive operations do not follow it.

    Args:
        source: As for `curvefs.Client`. A URL with MDS addresses implies it. For a standalone file system, pass its
            directory, and use URLs of the form ``curvefs:///PATH``.
        auto_mkdir: Whether writing a file creates its missing parent directories, as in an object store.
        **options: The other arguments of `curvefs.Client`.
    """

    protocol = "curvefs"

    def __init__(self, source: str | os.PathLike[str] | None = None, *, auto_mkdir: bool = True,
                 **options: Any) -> None:
        super().__init__(**{name: options.pop(name) for name in _FSSPEC_OPTIONS if name in options})
        self.auto_mkdir = auto_mkdir
        self._options = options
        self._clients: dict[str, Client] = {}
        self._source = ""
        if source is not None:
            source = os.fspath(source)
            self._source = os.path.abspath(source) if source and "://" not in source else source
            self._connect(self._source)

    def _connect(self, source: str) -> Client:
        if not source:
            raise ValueError("name the file system, in a URL curvefs://MDS_ADDRESSES/FS/PATH or with source=")
        client = self._clients.get(source)
        if client is None or client.closed:
            key = tokenize(source, sorted(self._options.items()))
            with _locks_by_pid.setdefault(os.getpid(), threading.Lock()):
                client = _shared_clients.get(key)
                if client is None or client.closed:
                    client = _shared_clients[key] = Client(source, **self._options)
                self._clients[source] = client
        return client

    @property
    def client(self) -> Client:
        """The client of the file system `source`. If it has been closed, the next use connects again."""
        return self._connect(self._source)

    # URLs

    def _resolve(self, url: Any) -> tuple[Client, str]:
        """Returns the client that serves a URL or a path, and the path to pass to that client."""
        root, path = _split_url(url)
        return self._connect(f"mds://{root}" if root else self._source), path

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, (list, tuple)):
            return [cls._strip_protocol(item) for item in path]
        return "".join(_split_url(path)).rstrip("/") or "/"

    @classmethod
    def _parent(cls, path: str) -> Any:
        root, path = _split_url(path)
        return cls._strip_protocol(root + posixpath.dirname(path))

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        root, _ = _split_url(path)
        return {"source": f"mds://{root}"} if root else {}

    def unstrip_protocol(self, name: str) -> str:
        """Returns the URL of a path."""
        root, path = _split_url(name)
        if not root and _CLUSTER_ROOT.fullmatch(default := self._source.removeprefix("mds://")):
            root = default
        return f"{_PREFIX}{self._strip_protocol(root + path)}"

    # Metadata

    def _describe(self, path: str, attributes: StatResult, listing: bool) -> dict[str, Any]:
        info: dict[str, Any] = {"name": path, "islink": stat.S_ISLNK(attributes.st_mode)}
        if info["islink"]:
            client, path = self._resolve(path)
            info["destination"] = client.readlink(path)
            try:
                target = client.stat(path)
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
        return self._describe(self._strip_protocol(path), Client.lstat(*self._resolve(path)), listing=False)

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        """Lists a directory, or a single file, sorted by name: as results of `info`, or without `detail` as paths."""
        path = self._strip_protocol(path)
        client, directory = self._resolve(path)
        try:
            if not detail:
                return sorted(posixpath.join(path, name) for name in client.listdir(directory))
            entries = sorted(client.scandir(directory), key=lambda entry: entry.name)
        except NotADirectoryError:
            info = self.info(path)
            return [info if detail else path]
        return [self._describe(posixpath.join(path, entry.name), entry.stat, listing=True) for entry in entries]

    def walk(self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None,
             **kwargs: Any) -> Any:
        """Like the base class, but by default it raises I/O errors, so that an outage cannot shorten a data set."""
        def omit_if_inaccessible(error: OSError) -> None:
            if not isinstance(error, (FileNotFoundError, NotADirectoryError, PermissionError)):
                raise error

        return super().walk(path, maxdepth, topdown, on_error or omit_if_inaccessible, **kwargs)

    def exists(self, path: str, **kwargs: Any) -> bool:
        """See `Client.exists`."""
        return Client.exists(*self._resolve(path))

    def _file_type(self, path: str) -> int:
        """Returns the type bits of the mode, without following a symbolic link, or 0 if the name does not exist."""
        try:
            return stat.S_IFMT(Client.lstat(*self._resolve(path)).st_mode)
        except (FileNotFoundError, NotADirectoryError):
            return 0

    def lexists(self, path: str, **kwargs: Any) -> bool:
        """Like `exists`, but also true for a dangling symbolic link."""
        return self._file_type(path) != 0

    def isdir(self, path: str) -> bool:
        """See `Client.isdir`."""
        return Client.isdir(*self._resolve(path))

    def isfile(self, path: str) -> bool:
        """See `Client.isfile`."""
        return Client.isfile(*self._resolve(path))

    def modified(self, path: str) -> datetime.datetime:
        """Returns the modification time, in UTC."""
        return datetime.datetime.fromtimestamp(self.info(path)["mtime"], datetime.timezone.utc)

    def chmod(self, path: str, mode: int) -> None:
        """Sets the permission bits."""
        Client.chmod(*self._resolve(path), mode)

    def touch(self, path: str, truncate: bool = True, **kwargs: Any) -> None:
        """Creates a file, or updates its times. With `truncate`, an existing file becomes empty."""
        self.open(path, "wb" if truncate else "ab").close()
        if not truncate:
            Client.utime(*self._resolve(path))

    # Names

    def mkdir(self, path: str, create_parents: bool = True, mode: int = 0o777, **kwargs: Any) -> None:
        """Creates a directory. Raises FileExistsError if the path exists."""
        (Client.makedirs if create_parents else Client.mkdir)(*self._resolve(path), mode)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        """Creates a directory and its missing ancestors."""
        Client.makedirs(*self._resolve(path), exist_ok=exist_ok)

    def _resolve_for_writing(self, url: str) -> tuple[Client, str]:
        client, path = self._resolve(url)
        if self.auto_mkdir and not client.exists(parent := posixpath.dirname(path)):
            client.makedirs(parent, exist_ok=True)
        return client, path

    def rmdir(self, path: str) -> None:
        """Removes an empty directory."""
        Client.rmdir(*self._resolve(path))

    def rm_file(self, path: str) -> None:
        """Removes a file, a symbolic link or an empty directory."""
        try:
            Client.unlink(*self._resolve(path))
        except IsADirectoryError:
            self.rmdir(path)

    def _is_pattern(self, path: str) -> bool:
        """A name that exists is taken literally, even if it has characters such as "[" or "*"."""
        return glob.has_magic(path) and not self.lexists(path)

    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes paths or the matches of patterns. A symbolic link is removed, not followed."""
        matches: set[str] = set()
        for item in self._strip_protocol(_as_list(path)):
            matches.update(self.expand_path(item, maxdepth=maxdepth) if self._is_pattern(item) else [item])
        if any(_split_url(match)[1] == "/" for match in matches):
            raise OSError(errno.EBUSY, "the top directory cannot be removed; name its entries instead", "/")
        for match in list(matches) if recursive else []:
            if stat.S_ISDIR(Client.lstat(*self._resolve(match)).st_mode):
                matches.update(self.find(match, maxdepth=maxdepth, withdirs=True))
        for match in sorted(matches, reverse=True):
            self.rm_file(match)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Moves files and whole directories by renaming each atomically. An existing directory receives them."""
        if maxdepth is not None:
            raise ValueError("mv moves whole directories, so it does not support maxdepth")
        sources, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if sources == target:
            return
        single = isinstance(sources, str) and not self._is_pattern(sources)
        if isinstance(sources, str):
            sources = [sources] if single else self.expand_path(sources)
            if not single and isinstance(target, str):
                self._move_matches(sources, target)
                return
        if isinstance(target, list):
            targets = target
        elif single and not stringify_path(path2).endswith("/") and not self.isdir(target):
            targets = [target]
        else:
            targets = [posixpath.join(target, posixpath.basename(source)) for source in sources]
        if len(set(targets)) != len(sources):
            raise ValueError("each source of mv needs a target of its own")
        for source, new_path in zip(sources, targets):
            self._rename_entry(source, new_path)

    def _move_matches(self, matches: list[str], directory: str) -> None:
        """Moves the sorted matches of a pattern to where `copy` would put them, merging with existing directories."""
        renames: dict[str, str] = {}
        merged = []

        def plan(source: str, target: str) -> None:
            if self._file_type(source) == stat.S_IFDIR and self.isdir(target):
                for entry in self.ls(source, detail=False):
                    plan(entry, posixpath.join(target, posixpath.basename(entry)))
                merged.append(source)
            else:
                renames[source] = target

        matched = set(map(PurePosixPath, matches))
        for source, target in zip(matches, other_paths(matches, directory, exists=len(matches) == 1)):
            if source != target and matched.isdisjoint(PurePosixPath(source).parents):
                plan(source, target or "/")
        if not set(map(self._resolve, renames)).isdisjoint(map(self._resolve, renames.values())):
            raise ValueError(f"mv to {directory} would overwrite one of its sources; choose another target")
        for source, target in renames.items():
            self._rename_entry(source, target)
        for source in merged:
            if not self.ls(source, detail=False):  # A source directory can also be the target of other matches.
                self.rmdir(source)

    def _rename_entry(self, source: str, target: str) -> None:
        client, path = self._resolve(source)
        if self._resolve(target)[0] is not client:
            raise OSError(errno.EXDEV, "mv cannot move to another file system; use cp and rm", source, None, target)
        client.rename(path, self._resolve_for_writing(target)[1])

    # Copies

    def copy(self, path1: Any, path2: Any, recursive: bool = False, *args: Any, **kwargs: Any) -> None:
        """Like the base class. A recursive copy reproduces the entries of the type "link" as symbolic links."""
        if isinstance(path2, (list, tuple)) and isinstance(path1, (list, tuple)):
            path1, path2 = list(path1), list(path2)  # rsync passes tuples, which the base class takes for patterns.
        elif recursive and not isinstance(path2, list):
            kwargs["_tree"] = _TreeCopy(set(self.expand_path(path1)), _split_url(path2)[1])
        super().copy(path1, path2, recursive, *args, **kwargs)

    def get(self, rpath: Any, lpath: Any, recursive: bool = False, *args: Any, **kwargs: Any) -> None:
        """Like `copy`, but to the local file system."""
        if recursive and not isinstance(lpath, list):
            lpath = make_path_posix(stringify_path(lpath))
            kwargs["_tree"] = _TreeCopy(set(self.expand_path(rpath)), lpath.rstrip("/"))
        super().get(rpath, lpath, recursive, *args, **kwargs)

    def _copy_link(self, source: str, target_fs: Any, target: str, tree: _TreeCopy) -> bool:
        """Handles symbolic links for one entry of a recursive copy, and returns whether the entry is complete.

        `target_fs` is a `Client` or the module `os`.
        """
        client, path = self._resolve(source)
        info = self._describe(source, client.lstat(path), listing=source not in tree.sources)
        is_link: bool = info["type"] == "link"
        with contextlib.suppress(FileNotFoundError):
            # A link from an earlier copy must not redirect this one to outside the target directory.
            if is_link or (target != tree.target and stat.S_ISLNK(target_fs.lstat(target).st_mode)):
                if target_fs is client and client.lstat(target).st_ino == client.lstat(path).st_ino:
                    raise OSError(errno.EINVAL, "the source and the target are the same file", path, None, target)
                target_fs.unlink(target)
        if is_link:
            target_fs.makedirs(posixpath.dirname(target), exist_ok=True)
            target_fs.symlink(info["destination"], target)
        return is_link

    def get_file(self, rpath: str, lpath: Any = None, *args: Any, _tree: Any = None, **kwargs: Any) -> None:
        """Downloads a file. For a directory, only creates the target."""
        if not (_tree and self._copy_link(rpath, os, lpath, _tree)):
            super().get_file(rpath, lpath, *args, **kwargs)

    def cp_file(self, path1: str, path2: str, _tree: Any = None, **kwargs: Any) -> None:
        """Copies a file, within a file system without downloading it. For a directory, only creates the target."""
        if _tree and self._copy_link(path1, *self._resolve(path2), _tree):
            return
        client, source = self._resolve(path1)
        if client.isdir(source):
            self.makedirs(path2, exist_ok=True)
        elif self._resolve(path2)[0] is client:
            client.copy_file(source, self._resolve_for_writing(path2)[1])
        else:
            # Different addresses can lead to the same file, so the target must not be truncated before the copy.
            with self._open(path1) as old, self._open(path2, "wb", autocommit=False) as new:
                try:
                    shutil.copyfileobj(old, new, self.blocksize)
                    new.commit()
                finally:
                    new.discard()

    # File data

    def open(self, path: str, mode: str = "rb", *args: Any, **kwargs: Any) -> Any:
        """Like the base class. Closing the client or committing a transaction stores what the file has buffered."""
        # The base class calls this method again for the binary file below a text file.
        wrappers = kwargs.setdefault("_wrappers", [])
        file = super().open(path, mode, *args, **kwargs)
        if ("r" not in mode or "+" in mode) and not isinstance(file, _FileMixin):
            with contextlib.suppress(TypeError):  # Some third-party compressors do not support weak references.
                wrappers.append(weakref.ref(file))
                self._resolve(path)[0]._register_writer(file)
        return file

    def _open(self, path: str, mode: str = "rb", block_size: int | None = None, autocommit: bool = True,
              cache_options: Any = None, cache_type: str | None = None, **kwargs: Any) -> Any:
        path = self._strip_protocol(path)
        client, name = self._resolve(path) if "r" in mode else self._resolve_for_writing(path)
        if not autocommit and mode != "rb":
            if "r" in mode or "a" in mode:
                raise ValueError("a transaction can only create or replace whole files")
            raw = self._open_replacement(client, name, mode)
        else:
            raw = client.open_raw(name, mode)
        if cache_type and mode == "rb":
            return _CachedReader(self, path, raw, block_size=block_size or None, cache_type=cache_type,
                                 cache_options=cache_options)
        buffered = _Updater if "+" in mode else _Reader if "r" in mode else _Writer
        size = block_size if isinstance(block_size, int) and block_size > 0 else BUFFER_SIZE
        file = buffered(raw, size)
        file.fs, file.path, file.exclusive = self, path, "x" in mode
        file.wrappers = kwargs.get("_wrappers", ())
        if file.writable():
            client._register_writer(file)
        return file

    @staticmethod
    def _open_replacement(client: Client, path: str, mode: str) -> File:
        """Creates the temporary file of a transaction, with the permission bits of the file that it will replace."""
        name = posixpath.join(posixpath.dirname(path), f".{uuid.uuid4().hex}.tmp")
        try:
            permissions = client.stat(path).st_mode & 0o777
        except FileNotFoundError:
            return client.open_raw(name, mode)
        file = client.open_raw(name, mode, permissions=permissions)
        client.chmod(name, permissions)  # The umask may have removed some.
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
            return Client.read_file(*self._resolve(path))
        return self.cat_ranges([path], start, end, on_error="raise")[0]

    def cat_ranges(self, paths: list[str], starts: Any, ends: Any, max_gap: int | None = None,
                   on_error: str = "return", **kwargs: Any) -> list[Any]:
        """Reads byte ranges of many files concurrently. `max_gap` is unnecessary, because the client caches blocks."""
        starts, ends = (value if isinstance(value, (list, tuple)) else [value] * len(paths) for value in (starts, ends))
        requests = []
        for (client, path), start, end in zip(map(self._resolve, paths), starts, ends, strict=True):
            size = sys.maxsize
            if min(start or 0, end or 0) < 0:
                with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):  # The read fails too.
                    size = client.stat(path).st_size
            selected = range(size)[start:end]
            requests.append((client, path, (selected.start, len(selected))))
        results = []
        for client, batch in itertools.groupby(requests, key=lambda request: request[0]):
            _, names, ranges = zip(*batch)
            results += client.read_files(names, ranges=ranges, return_errors=on_error != "raise")
        return results

    def cat(self, path: Any, recursive: bool = False, on_error: str = "raise", **kwargs: Any) -> Any:
        """Returns the contents of a file. For a list or a pattern, reads concurrently and returns a dict by path."""
        if kwargs:
            return super().cat(path, recursive, on_error, **kwargs)
        matches: set[str] = set()
        for item in self._strip_protocol(_as_list(path)):
            for match in self.glob(item) if self._is_pattern(item) else [item]:
                matches.update(self.find(match, withdirs=True) if recursive else [match])
        if not matches:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        paths = sorted(matches)
        if paths == [self._strip_protocol(path)]:
            return self.cat_file(path)
        if recursive:
            paths = [item for item in paths if not self.isdir(item)]
        results = self.cat_ranges(paths, None, None, on_error=on_error)
        return {item: data for item, data in zip(paths, results) if on_error == "return" or isinstance(data, bytes)}
