"""The procedure of docs/upgrading.md, under load.

If CURVEFS_PREVIOUS_RELEASE names a directory with the programs of another release, the cluster and the mounts start with
those. The servers are then upgraded, rolled back and upgraded again. Otherwise each server is restarted once.
"""
import contextlib
import os
import signal
from pathlib import Path

import pytest

from harness import system
from harness.cluster import METASERVERS, Cluster
from harness.sandbox import Sandbox
from harness.util import DEADLINE, partition_of, retry
from harness.workloads import RenameStorm, Sequence, SyncedFiles

PREVIOUS_RELEASE = os.environ.get("CURVEFS_PREVIOUS_RELEASE")  # Read before the harness clears the environment.
ETCD, MDS = ["etcd1", "etcd2", "etcd3"], ["mds1", "mds2", "mds3"]


@pytest.fixture
def old_box(box):
    """The sandbox whose programs are those of the previous release."""
    if not PREVIOUS_RELEASE:
        yield box
        return
    assert (Path(PREVIOUS_RELEASE) / "curvefs-metaserver").is_file(), "CURVEFS_PREVIOUS_RELEASE has no programs"
    with contextlib.closing(Sandbox(Path(PREVIOUS_RELEASE).resolve())) as sandbox:
        yield sandbox


class Servers:
    """Restarts the servers of a cluster outside of its supervisor, so that their programs can be replaced."""

    def __init__(self, cluster):
        self._cluster, self._rows = cluster, cluster.processes()
        self._pids = cluster.pids()
        self._commands = {name: system.command_line_of(pid) for name, pid in self._pids.items()}

    def _assert_healthy(self):
        """Tolerates only the warning about servers with different versions."""
        checks = self._cluster.status().get("checks")
        assert checks, "no MDS replies"
        findings = [(check["name"], str(finding)) for check in checks for finding in check["findings"]]
        assert [text for name, text in findings if name != "configuration" or "version" not in text] == []

    def restart(self, name, box):
        """Restarts a server with the program of the sandbox `box`."""
        cluster, address = self._cluster, self._rows[name]["address"]
        program, *arguments = self._commands[name]
        if name not in ETCD:
            program = box.program(Path(program).name)
            retry(lambda: cluster.curvefs("ok-to-stop", address), f"{name} may stop")
        system.send_signal(self._pids[name], signal.SIGTERM)
        assert system.has_exited(self._pids[name], DEADLINE)
        cluster.kill(name)  # The supervisor must not restart it.
        self._pids[name] = cluster.box.spawn(program, *arguments, log=name).pid
        if name in ETCD:
            tls = cluster.dir / "tls"
            retry(lambda: box.run("etcdctl", "--endpoints", f"https://{address}", "--cacert", tls / "etcd-ca.pem", "--cert",
                                  tls / f"{name}.pem", "--key", tls / f"{name}.key", "endpoint", "health"), f"{name} serves")
        retry(self._assert_healthy, f"the cluster is healthy after the restart of {name}")
        assert not system.has_exited(self._pids[name])


@pytest.mark.long
@pytest.mark.timeout(600)
def test_workloads_see_no_error_while_every_server_restarts(old_box, box):
    cluster = Cluster(old_box).up("--tls", "--metaservers", 3)
    old_fs = cluster.create_fs(old_box, "--partitions", 3, "--require-token")
    new_fs = cluster.fs(box, old_fs.name)
    token = ["--token-file", old_fs.create_token("mounts")[1]]
    a, b = old_fs.mount(*token), old_fs.mount(*token)
    (a / "sequence").mkdir()
    (a / "storm").mkdir()
    RenameStorm.create_directories(a / "storm")
    storms = [RenameStorm(box, a / "storm", "a"), RenameStorm(box, b / "storm", "b")]
    synced, sequence = SyncedFiles(box, b / "synced"), Sequence(box, a / "sequence", sync_rate=0.05, pause=0.01)

    servers = Servers(cluster)
    upgrade = [(name, box) for name in METASERVERS + MDS]
    rollback = [(name, old_box) for name, _ in reversed(upgrade)]
    for name, programs in [(name, box) for name in ETCD] + upgrade + (rollback + upgrade if PREVIOUS_RELEASE else []):
        servers.restart(name, programs)
        for workload in *storms, synced, sequence:
            workload.wait_for_progress()
    for mount in a, b:
        assert mount.counter("delegation_lost_operations") == 0
        mount.upgrade()
        for workload in *storms, synced, sequence:
            workload.wait_for_progress()

    models = [storm.stop() for storm in storms]
    synced.stop()
    sequence.stop()
    a.umount()
    b.umount()
    with new_fs.mount(*token) as mount:
        assert RenameStorm.find_problems(mount / "storm", models) == []
        assert len({partition_of(path) for path in mount.path.glob("**/")}) > 1
        synced.verify(mount / "synced")
        assert sequence.verify(mount / "sequence") == sequence.steps
    new_fs.fsck(*token)
