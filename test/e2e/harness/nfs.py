"""An NFS 4.0 client, which calls libnfs and therefore does not need NFS support in the kernel."""
import contextlib
import ctypes
import os
import uuid
from ctypes import POINTER, byref, c_char_p, c_uint64, c_void_p

from harness.util import DEADLINE, MIB

_TRY_LOCK, _UNLOCK = 1, 2  # These are values of enum nfs4_lock_op.


class _Stat(ctypes.Structure):
    _fields_ = [(name, c_uint64) for name in """dev ino mode nlink uid gid rdev size blksize blocks atime mtime ctime
                                                atime_nsec mtime_nsec ctime_nsec used""".split()]


class _DirectoryEntry(ctypes.Structure):
    _fields_ = [("next", c_void_p), ("name", c_char_p)]


class _Handle(ctypes.Structure):
    _fields_ = [("length", ctypes.c_int), ("data", c_void_p)]


class NfsClient:
    """A connection without a cache. A failed call raises OSError, whose text names the NFS status."""

    def __init__(self, address, export, uid):
        self._lib = ctypes.CDLL("libnfs.so.13")
        self._lib.nfs_init_context.restype = c_void_p
        self._lib.nfs_get_error.restype = c_char_p
        self._lib.nfs_readdir.restype = POINTER(_DirectoryEntry)
        self._lib.nfs_get_rootfh.restype = POINTER(_Handle)
        self._context = c_void_p(self._lib.nfs_init_context())
        for name, value in dict(version=4, uid=uid, gid=uid, dircache=0, timeout=DEADLINE * 1000).items():
            getattr(self._lib, f"nfs_set_{name}")(self._context, value)
        self._lib.nfs4_set_client_name(self._context, uuid.uuid4().hex.encode())
        self.call("mount", address, export)

    def close(self):
        self._lib.nfs_destroy_context(self._context)

    def call(self, name, *args):
        """Calls the function nfs_NAME of libnfs."""
        args = [arg.encode() if isinstance(arg, str) else arg for arg in args]
        result = getattr(self._lib, f"nfs_{name}")(self._context, *args)
        if result < 0:
            raise OSError(-result, f"{name}: {self._lib.nfs_get_error(self._context)}")
        return result

    def open(self, path, flags=os.O_RDWR):
        file = c_void_p()
        self.call("open2", path, flags, 0o644, byref(file))
        return file

    @contextlib.contextmanager
    def opened(self, path, flags=os.O_RDWR):
        file = self.open(path, flags)
        yield file
        self.call("close", file)

    def pread(self, file, size, offset):
        buffer = ctypes.create_string_buffer(size)
        return buffer[:self.call("pread", file, c_uint64(offset), c_uint64(size), buffer)]

    def pwrite(self, file, data, offset):
        assert self.call("pwrite", file, c_uint64(offset), c_uint64(len(data)), data) == len(data)

    def read_file(self, path):
        data = b""
        with self.opened(path, os.O_RDONLY) as file:
            while piece := self.pread(file, MIB // 2, len(data)):
                data += piece
        return data

    def write_file(self, path, data):
        piece_size = 3000  # libnfs 4.0 encodes each NFS 4 request in a buffer of 4 KiB.
        with self.opened(path, os.O_WRONLY | os.O_CREAT) as file:
            for offset in range(0, len(data), piece_size):
                self.pwrite(file, data[offset:offset + piece_size], offset)

    def stat(self, path):
        result = _Stat()
        self.call("stat64", path, byref(result))
        return result

    def fstat(self, file):
        """Sends only the file handle, so `file` can come from a connection to an earlier server."""
        result = _Stat()
        self.call("fstat64", file, byref(result))
        return result

    def root_handle(self):
        handle = self._lib.nfs_get_rootfh(self._context).contents
        return ctypes.string_at(handle.data, handle.length)

    def listdir(self, path):
        directory, names = c_void_p(), []
        self.call("opendir", path, byref(directory))
        while entry := self._lib.nfs_readdir(self._context, directory):
            names.append(entry.contents.name.decode())
        self._lib.nfs_closedir(self._context, directory)
        return sorted(names)

    def lock(self, file, length):
        """Acquires a write lock on the start of the file without waiting."""
        self._lockf(file, _TRY_LOCK, length)

    def unlock(self, file, length):
        self._lockf(file, _UNLOCK, length)

    def _lockf(self, file, operation, length):
        self.call("lseek", file, c_uint64(0), os.SEEK_SET, byref(c_uint64()))
        self.call("lockf", file, operation, c_uint64(length))
