"""What a mount gives up while it is idle, and what it must retain. See docs/design/client.md."""
import fcntl
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.cluster import METASERVERS
from harness.util import partition_of, wait_until, write_synced

pytestmark = pytest.mark.long


def test_idle_mount_retains_only_what_its_open_files_need(box, private_cluster):
    cluster = private_cluster
    addresses = [cluster.processes()[name]["address"] for name in METASERVERS]
    for name in METASERVERS:
        cluster.restart_with(name, {"--loops": 3})
    cluster.wait_until_healthy()
    fs = cluster.create_fs(box, "--partitions", 3)
    idle, other = fs.mount("--cache-dir", box / "cache"), fs.mount()
    names = [f"d{i}" for i in range(30)]
    for name in names:
        (idle / name).mkdir()
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(lambda name: write_synced(idle / name / "file", bytes(1 << 20)), names))
    locked, unused = ({partition_of(idle / name): f"{name}/file" for name in names}[partition] for partition in (1, 2))
    sockets = [line.split() for line in box.run("ss", "-Htnp").stdout.splitlines() if f"pid={idle.pid}," in line]
    assert sorted(row[4] for row in sockets if row[4] in addresses) == sorted(addresses)

    def await_sessions(count):
        wait_until(lambda: os.statvfs(idle) and idle.counter("meta_copysets") == count, f"{count} sessions are left",
                   timeout=120, interval=1)

    with open(idle / locked, "rb+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        await_sessions(2)
        wait_until(lambda: len(os.listdir(f"/proc/{idle.pid}/task")) <= 16, "the threads have exited")
        (other / unused).write_text("changed")
        idle.upgrade()  # It finds one session open and one closed.
        assert (idle / unused).read_text() == "changed"
        box.run("flock", "--nonblock", other / locked, "true", code=1)
    await_sessions(1)
    (other / unused).write_text("again")
    assert (idle / unused).read_text() == "again"
    write_synced(idle / locked, b"data")  # The new session must not inherit the lock a second time.
    box.run("flock", "--nonblock", other / locked, "true")
