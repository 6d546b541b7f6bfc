"""The procedure of docs/upgrading.md, under load."""
import contextlib
import errno
import os
import signal
from pathlib import Path

import pytest

from harness import system
from harness.cluster import METASERVERS, Cluster
from harness.containers import artifact, previous_release
from harness.filesystem import Standalone
from harness.sandbox import ANY_FAILURE, Sandbox
from harness.util import DEADLINE, describe_tree, fill_tree, partition_of, raises_errno, retry, write_synced
from harness.workloads import RenameStorm, Sequence, SyncedFiles

ETCD, MDS = ["etcd1", "etcd2", "etcd3"], ["mds1", "mds2", "mds3"]


@pytest.fixture
def old_box(box):
    """A sandbox whose programs come from the tarball of the previous release."""
    programs = box.mkdir("previous")
    box.run("tar", "-C", programs, "--strip-components", 2, "--wildcards", "-xf",
            artifact("*-linux-x86_64.tar.gz", previous_release()), "*/bin/curvefs*")
    with contextlib.closing(Sandbox(programs)) as sandbox:
        assert sandbox.json("version")["version"] != box.json("version")["version"]
        yield sandbox
        sandbox.failed = box.failed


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


class LoadedCluster:
    """A cluster with TLS and tokens, and two mounts whose workloads must see no error. All start with the programs of `box`."""

    def __init__(self, box):
        self.cluster = Cluster(box).up("--tls", "--metaservers", 3)
        self.fs = self.cluster.create_fs(box, "--partitions", 3, "--require-token")
        self.fs.env["CURVEFS_TOKEN"] = self.fs.create_token("mounts")[1].read_text().strip()
        self.mounts = a, b = self.fs.mount(), self.fs.mount()
        (a / "sequence").mkdir()
        (a / "storm").mkdir()
        RenameStorm.create_directories(a / "storm")
        self._storms = [RenameStorm(box, a / "storm", "a"), RenameStorm(box, b / "storm", "b")]
        self._synced = SyncedFiles(box, b / "synced")
        self._sequence = Sequence(box, a / "sequence", sync_rate=0.05, pause=0.01)
        self._servers = Servers(self.cluster)

    def fs_of(self, box):
        """Returns the file system as the programs of `box` see it."""
        fs = self.cluster.fs(box, self.fs.name)
        fs.env = self.fs.env
        return fs

    def check(self):
        """Waits until every workload has made progress, and checks that each mount sees what the others write."""
        for workload in *self._storms, self._synced, self._sequence:
            workload.wait_for_progress()
        for writer in self.mounts:
            assert writer.counter("delegation_lost_operations") == 0
            data = os.urandom(300_000)
            (writer / "handoff").write_bytes(data)
            assert all((reader / "handoff").read_bytes() == data for reader in self.mounts)

    def restart(self, names, box):
        for name in names:
            self._servers.restart(name, box)
            self.check()

    def upgrade_mount(self, mount, box):
        mount.upgrade(box)
        assert os.path.samefile(f"/proc/{mount.pid}/exe", box.program("curvefs"))
        self.check()

    def stop_and_verify(self, box):
        """Stops the load, and checks its results through a new mount with the programs of `box`."""
        models = [storm.stop() for storm in self._storms]
        self._synced.stop()
        self._sequence.stop()
        for mount in self.mounts:
            mount.umount()
        with self.fs_of(box).mount() as mount:
            assert RenameStorm.find_problems(mount / "storm", models) == []
            assert len({partition_of(path) for path in mount.path.glob("**/")}) > 1
            self._synced.verify(mount / "synced")
            assert self._sequence.verify(mount / "sequence") == self._sequence.steps
        self.fs_of(box).fsck()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_workloads_see_no_error_while_every_server_restarts(box):
    site = LoadedCluster(box)
    site.restart(ETCD + METASERVERS + MDS, box)
    for mount in site.mounts:
        site.upgrade_mount(mount, box)
    site.stop_and_verify(box)


@pytest.mark.upgrade
@pytest.mark.timeout(1800)
def test_previous_release_is_upgraded_rolled_back_and_given_the_new_formats(old_box, box):
    site = LoadedCluster(old_box)
    fs, (old_mount, new_mount) = site.fs_of(box), site.mounts
    key = ["--recovery-key-file", box.write("recovery.key", site.fs.curvefs("fs", "recovery-key", "show", fs.name).stdout)]
    site.fs.curvefs("fs", "recovery-key", "confirm", fs.name, key[1])

    def restore(programs, name):
        restored = Standalone(programs, name)
        programs.curvefs("restore", "--from", f"dir:{fs.store}", *key, "--standalone", restored.dir, timeout=300)
        return restored.mount()

    # Each version writes a tree, and mounts of both versions run throughout.
    fill_tree(old_mount / "old")
    site.upgrade_mount(new_mount, box)
    for name in METASERVERS + MDS:
        site.restart([name], box)
        if name in METASERVERS:  # The other servers would delete such a snapshot.
            box.curvefs("snapshot", "create", new_mount / "old", "early", code=ANY_FAILURE)
    fill_tree(new_mount / "new")
    trees = {name: describe_tree(old_mount / name) for name in ("old", "new")}
    box.curvefs("snapshot", "create", new_mount, "upgraded")
    box.curvefs("backup", "create", new_mount)

    def assert_has_trees(root):
        assert {name: describe_tree(root / name) for name in trees} == trees

    # After the rollback, the previous release reads everything that this one has written.
    site.upgrade_mount(new_mount, old_box)
    site.restart(reversed(METASERVERS + MDS), old_box)
    with site.fs.mount() as mount:
        assert_has_trees(mount)
        assert_has_trees(mount / ".snapshots/upgraded")
    with restore(old_box, "before") as mount:
        assert_has_trees(mount)
    site.fs.fsck()

    site.restart(METASERVERS + MDS, box)
    site.upgrade_mount(new_mount, box)

    # Each of the following features needs a new format. An old mount must not remove the snapshots of a directory.
    for number in range(6):
        parent = old_mount / ("" if number % 2 else "new")  # The root spreads its directories over the partitions.
        directory, other = parent / f"kept{number}", old_mount / f"other{number}"
        directory.mkdir()
        other.mkdir()
        retry(lambda: box.curvefs("snapshot", "create", new_mount / directory.relative_to(old_mount), "kept"), "it is allowed")
        for _ in range(100):  # This would earn a delegation.
            (directory / "file").touch()
            (directory / "file").unlink()
            os.utime(parent)
        directory = directory.rename(old_mount / f"moved{number}") if number >= 4 else directory
        with raises_errno(errno.ENOTEMPTY):
            directory.rmdir()
        with raises_errno(errno.ENOTEMPTY):
            other.rename(directory)
        assert os.listdir(new_mount / directory.relative_to(old_mount) / ".snapshots").count("kept") == 1
    trees["new"] = describe_tree(new_mount / "new")
    site.upgrade_mount(old_mount, box)
    fs.curvefs("backup", "upgrade", fs.name)
    fs.curvefs("replica", "add", fs.name, f"dir:{box / 'replica'}")
    box.curvefs("snapshot", "create", old_mount / "old", "directory")
    fork = site.cluster.fs(box, "fork")
    fork.env["CURVEFS_TOKEN"] = fs.json("fork", new_mount, fork.name)["token"]
    with fork.mount() as mount:
        assert_has_trees(mount)
        write_synced(mount / "old/d0/large", b"only in the fork")
    site.check()
    write_synced(new_mount / "old/d0/large", b"a mistake")
    box.curvefs("snapshot", "rollback", new_mount / "old", "directory")
    assert_has_trees(old_mount)
    site.fs.assert_mount_fails(code=ANY_FAILURE)  # It would delete the objects of the fork.

    # The new formats survive a restart, and a backup of them can be restored.
    site.restart(METASERVERS + MDS, box)
    with fork.mount() as mount:
        assert (mount / "old/d0/large").read_bytes() == b"only in the fork"
    box.curvefs("backup", "create", new_mount)
    with restore(box, "after") as mount:
        assert_has_trees(mount)
    site.stop_and_verify(box)
    fork.fsck()
