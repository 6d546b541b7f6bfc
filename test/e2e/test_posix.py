"""The POSIX conformance suite (test/posix) on each kind of file system."""
import shutil

import pytest

from harness.util import full, long


@pytest.fixture
def conformance(box):
    return box.program("test/posix/posix_conformance")


@pytest.mark.parametrize("engine, trash", [("memory", "0s"), long("memory", "1d"), full("rocksdb", "1d")])
def test_standalone(conformance, box, standalone, engine, trash):
    with standalone.mount("--meta-engine", engine, "--trash", trash) as mount:
        (mount / "work").mkdir()
        box.run(conformance, mount / "work", timeout=None)
        shutil.rmtree(mount / "work")
        assert not list(mount.path.iterdir())
    standalone.fsck()


@pytest.mark.full
def test_one_partition(conformance, box, metaservers):
    fs = metaservers.fs(box)
    mount, _ = fs.mount(), fs.mount()
    (mount / "work").mkdir()
    box.run(conformance, mount / "work", timeout=None)


@pytest.mark.full
def test_three_partitions(conformance, box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3, "--trash", "1d")
    # With --here, the suite works in the root, whose subdirectories are spread over the partitions.
    box.run(conformance, "--here", fs.mount("-o", "suid,dev"), timeout=None)
