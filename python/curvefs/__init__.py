"""Access to CurveFS file systems without a mount.

    import curvefs

    with curvefs.Client("mds://10.0.0.1:8300/datasets") as client:
        client.write_file("/greeting", b"hello")
        print(client.listdir("/"))

The package also registers the fsspec protocol ``curvefs://``; see `curvefs.spec`.
"""
from . import _native
from ._native import StatResult
from .client import Client, DirEntry, Fork, Identity
from .file import File

__all__ = ["Client", "DirEntry", "File", "Fork", "Identity", "StatResult"]
__version__: str = _native.version
