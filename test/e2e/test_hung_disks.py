"""Disks that stop responding. Such a disk is a standalone file system whose process is frozen."""
import errno
import os
import signal

import pytest

from harness import system
from harness.filesystem import Standalone
from harness.sandbox import ANY_FAILURE
from harness.util import DEADLINE, MIB, has_data, opened, raises_errno, retry, wait_until, write_synced

pytestmark = pytest.mark.long


@pytest.fixture
def disk(box):
    """Opening a file needs its process, even if the kernel has cached the data."""
    return Standalone(box, "disk").mount(at=box.mkdir("disk-mount"))


def test_hung_cache_disk_is_bypassed_and_reported(box, cluster, disk):
    fs, data = cluster.create_fs(box), os.urandom(12 * MIB)
    options = ["--cache-dir", disk / "cache", "--free-space-ratio", 0, "--cache-group", "group"]
    with fs.mount(*options) as mount:
        write_synced(mount / "old", data)
        box.curvefs("warmup", mount / "old")
    member, client = fs.mount(*options), fs.mount("--cache-group", "group")
    with system.frozen(disk.pid):
        assert has_data(client / "old", data) and has_data(member / "old", data)
        write_synced(member / "new", data)
        cluster.wait_for_finding("store-errors", cause="disk cache .* has not responded")
        assert "a disk does not respond" in member.log()
        box.curvefs("status", member, code=1, says="has not responded")
        box.curvefs("mount", "--upgrade", member, code=ANY_FAILURE, says="has not responded")
        member.umount()
    assert has_data(client / "new", data)


def test_upgrade_is_refused_as_soon_as_the_cache_disk_hangs(standalone, disk):
    mount = standalone.mount("--cache-dir", disk / "cache", "--free-space-ratio", 0)
    with system.frozen(disk.pid):
        standalone.box.curvefs("mount", "--upgrade", mount, code=ANY_FAILURE, says="has not responded")
        assert os.listdir(mount) == []


def test_mount_with_a_hung_cache_disk_fails(standalone, disk):
    with system.frozen(disk.pid):
        standalone.assert_mount_fails("--cache-dir", disk / "cache", "--s3-timeout", "1s", code=ANY_FAILURE,
                                      says="has not responded")


def test_restarted_mount_does_without_a_hung_read_cache(standalone, disk):
    mount = standalone.mount("--cache-dir", disk / "cache", "--free-space-ratio", 0, "--s3-timeout", "1s")
    write_synced(mount / "file", b"data")
    with system.frozen(mount.supervisor_pid):
        system.send_signal(mount.pid, signal.SIGKILL)
        assert system.has_exited(mount.pid, DEADLINE)
        system.send_signal(disk.pid, signal.SIGSTOP)
    try:
        assert has_data(mount / "file", b"data")
        assert "continuing without the disk cache" in mount.log()
    finally:
        system.send_signal(disk.pid, signal.SIGCONT)


def test_hung_data_directory_fails_fsync_and_retains_the_data(box, cluster, disk):
    fs, data = cluster.create_fs(box, data=f"dir:{disk / 'data'}"), os.urandom(MIB)
    mount = fs.mount("--s3-timeout", "1s")
    with opened(mount / "file") as fd:
        with system.frozen(disk.pid):
            os.write(fd, data)
            with raises_errno(errno.EIO):
                os.fsync(fd)
            cluster.wait_for_finding("store-errors", cause="has not responded")
        retry(lambda: os.fsync(fd), "the data is stored")
    assert has_data(fs.mount() / "file", data)


def test_idle_metaserver_reports_its_hung_disk(box, private_cluster, disk):
    listen, grpc = (f"127.0.0.1:{port}" for port in system.free_ports(2))
    options = {"--dir": disk / "dir", "--listen": listen, "--grpc-listen": grpc, "--metrics": "off", "--host-name": "host4"}
    server = box.spawn(*private_cluster.command_of("metaserver1", options))
    wait_until(lambda: any(row["address"] == listen and row["answers"]
                           for row in private_cluster.status()["metaservers"]), "the metaserver has registered")
    with system.frozen(disk.pid):
        private_cluster.wait_for_finding("metaservers", object=listen, cause="its disk has not responded")
    system.kill_and_wait(server.pid)
