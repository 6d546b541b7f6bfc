"""The class that the package universal_pathlib loads for ``curvefs://`` URLs."""
import fsspec
from upath import UPath

from .spec import _split_url

fsspec.get_filesystem_class("curvefs")  # UPath uses the path rules of a file system only if fsspec has loaded it.


class CurvePath(UPath):
    """A path whose drive is ``MDS_ADDRESSES/FS``, as the drive of an S3 path is its bucket."""

    __slots__ = ()

    @property
    def drive(self) -> str:
        return _split_url(self.path)[0] if self.is_absolute() else ""

    @property
    def root(self) -> str:
        return "/" if self.is_absolute() else ""

    @property
    def parts(self) -> tuple[str, ...]:
        parts = tuple(super().parts)
        return (self.anchor, *parts[1:]) if self.is_absolute() else parts
