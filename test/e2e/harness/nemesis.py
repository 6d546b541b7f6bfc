"""A cluster with two loaded mounts, and the faults that test_nemesis.py injects into it."""
import contextlib
import errno
import fcntl
import os
import shutil
import signal
import struct
import time
from pathlib import Path

import pytest

from harness import disks, system
from harness.cluster import Cluster
from harness.crash_writer import CrashWriter
from harness.s3 import start_test_server
from harness.util import DEADLINE, retry
from harness.workloads import RenameStorm, Sequence

RECOVERY_DEADLINE = 2 * DEADLINE
SESSION_TIMEOUT = 30  # seconds; the default of the metaservers
FENCE_NOTICE_DEADLINE = SESSION_TIMEOUT / 2  # A mount learns of its fence at the latest when it renews the session.
SMALL_DISK_MIB = 256
MAX_PARTITIONS = 12
STORE = "s3://bucket/fs"


class VolatileDisk:
    """An ext4 file system on a loop device that can lose what was not synced."""

    def __init__(self, box):
        self._box, self.path = box, box.mkdir("disk")
        box.run("truncate", "-s", "64G", box / "disk.img")
        box.run("mkfs.ext4", "-q", "-J", "size=64", box / "disk.img")
        result = box.run("losetup", "--find", "--show", box / "disk.img", code=None)
        if result.code != 0:
            pytest.skip(f"no loop device is available: {result.output.strip()}")
        self._device = result.stdout.strip()
        box.defer(os.close, os.open(self._device, os.O_RDONLY))
        box.run("losetup", "--detach", self._device)  # takes effect when the last user closes the device
        self._mount()

    def _mount(self):
        self._box.run("mount", "-o", "noinit_itable", self._device, self.path)

    def cut_power(self):
        """Discards unsynced data, and unmounts everything below the disk. No process may be using it."""
        shutdown, no_log_flush = 0x8004587D, 2  # EXT4_IOC_SHUTDOWN in linux/ext4.h
        probe = self.path / f"unsynced-{time.monotonic_ns()}"
        with open(probe, "wb", buffering=0) as file:
            file.write(b"lost")
            fcntl.ioctl(file, shutdown, struct.pack("I", no_log_flush))
        retry(lambda: self._box.run("umount", "-R", self.path), "the disk is unmounted")
        self._mount()
        assert not probe.exists() or probe.stat().st_size == 0, "the simulated power failure lost nothing"


class WriteThrottle:
    """Limits the write rate of a process with a control group of either version."""

    def __init__(self, root, device):
        self._root, self._device = Path(root), device
        self._group = self._root / f"curvefs-nemesis-{os.getpid()}"

    @classmethod
    def create(cls, path):
        """Returns a throttle for the disk that holds `path`, or None if the system does not support one."""
        number = os.stat(path).st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        for root in ("/sys/fs/cgroup/blkio", "/sys/fs/cgroup"):
            throttle = cls(root, device)
            if not (throttle._root / "cgroup.procs").exists():
                continue
            with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
                if not root.endswith("blkio"):
                    (throttle._root / "cgroup.subtree_control").write_text("+io")
                cleanup.callback(throttle.release)
                throttle.limit(os.getpid(), 1000)
                return throttle
        return None

    def limit(self, pid, writes_per_second):
        self._group.mkdir(exist_ok=True)
        if self._root.name == "blkio":
            (self._group / "blkio.throttle.write_iops_device").write_text(f"{self._device} {writes_per_second}")
        else:
            (self._group / "io.max").write_text(f"{self._device} wiops={writes_per_second}")
        (self._group / "cgroup.procs").write_text(str(pid))

    def release(self):
        def remove_group():
            for pid in (self._group / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (self._root / "cgroup.procs").write_text(pid)
            self._group.rmdir()

        if self._group.is_dir():
            retry(remove_group, "the control group is removed")


class Client:
    """A mount and its workloads. Each restart of the workloads uses a new directory."""

    def __init__(self, fs, number, seed, with_storm, *options):
        self.name, self.path = f"mount{number}", fs.box.mkdir(f"mount{number}")
        self.uid = 60000 + number  # lets a routing rule match the packets of this mount
        self.mount = None
        self.writers = {}  # by the name of their directory
        self.models = []  # of the rename storms that have stopped
        self.sequences = {}  # by the name of their directory
        self.fenced_sequences = set()  # the names of those that ran while the mount lost operations
        self.silenced = self.interrupted = False  # what the current round has done to the mount
        self._fenced_sessions = 0  # in the whole cluster, before the current round
        self._earlier_fences = set()  # of this mount
        self._root = None  # a descriptor of the mount point, which reports each loss
        self._had_loss = False  # since the file system was last mounted
        self._fs, self._seed, self._with_storm, self._options = fs, seed, with_storm, options
        self._writer_process = self._storm = self._sequence = None
        self._loads = 0

    def start_mount(self):
        self.mount = self._fs.mount("--allow-other", *self._options, at=self.path, foreground=True,
                                    wrapper=system.with_network_uid(self.uid))
        self._root, self._had_loss = os.open(self.path, os.O_RDONLY), False

    def umount(self):
        os.close(self._root)
        self.mount.umount()

    def start_load(self):
        self._loads += 1
        box, name = self._fs.box, f"{self.name}-{self._loads}"
        retry(lambda: box.run("mkdir", "-p", self.path / name, self.path / f"{name}-sequence"),
              f"{name} is created", RECOVERY_DEADLINE)
        box.run("sync", self.path, code=None)
        self.writers[name] = CrashWriter(box, name)
        self._writer_process = self.writers[name].start(self.path / name, threads=1,
                                                        seed=self._seed * 100 + self._loads)
        self._storm = RenameStorm(box, self.path / "storm", name, self._had_loss) if self._with_storm else None
        self._sequence = Sequence(box, self.path / f"{name}-sequence", sync_rate=0.02, pause=0.04)
        self.sequences[f"{name}-sequence"] = self._sequence

    def use_new_directories(self):
        self.stop_load()
        self.start_load()
        self._sequence.wait_for_progress()
        self.begin_round()

    def observe_from(self, other):
        """Lists the current sequence on the other mount. Returns whether it shows all completed files."""
        return self._sequence.observe(other.path / next(reversed(self.sequences)))

    def begin_round(self):
        self.silenced = self.interrupted = False
        self._fenced_sessions, self._earlier_fences = self._count_fenced_sessions(), self._logged_fences()

    def _count_fenced_sessions(self):
        return sum(log.read_bytes().count(b"fenced a session") for log in self._fs.cluster.dir.glob("log/host*.log"))

    def _logged_fences(self):
        return {line for line in self.mount.log().splitlines() if "metaserver session expired" in line}

    def _was_fenced(self, expected=False):
        """Returns whether a session of this mount has been fenced in this round. That of another client does not count."""
        if expected or self._count_fenced_sessions() > self._fenced_sessions:
            deadline = time.monotonic() + FENCE_NOTICE_DEADLINE
            while self._logged_fences() <= self._earlier_fences and time.monotonic() < deadline:
                time.sleep(0.1)
        return not self._logged_fences() <= self._earlier_fences

    def _has_lost_changes(self):
        try:
            os.fsync(self._root)
        except OSError as error:
            assert self.interrupted or (self.silenced and error.errno == errno.EIO and self._was_fenced(expected=True)), \
                f"fsync on {self.name}: {error}"
            return True
        return False

    def end_round(self):
        """Checks that the load runs. Only a mount that was silent may lose changes, and then its load restarts."""
        # The operations that were in flight in an interrupted or fenced mount may fail, because their outcome is unknown.
        # A fenced mount that had no unsent operations reports no loss.
        lost = self._has_lost_changes()
        if lost or self.interrupted or (self.silenced and self._was_fenced()):
            self.stop_load()
            if self._has_lost_changes() or lost:
                print(f"{self.name} has lost changes", flush=True)
                self._had_loss = True
                # The workloads may have continued after the loss. What they have synced must still be there.
                for directory in (self.path / next(reversed(self.writers))).glob("t*/order-*"):
                    shutil.rmtree(directory)
                self.fenced_sequences.add(next(reversed(self.sequences)))
            self.start_load()
        assert self._writer_process.poll() is None, f"the writer on {self.name} got an error"
        for workload in filter(None, [self._storm, self._sequence]):
            if not workload.running():
                workload.stop()  # reports the error

    def stop_load(self):
        if self._storm:
            self.models.append(self._storm.stop(allow_error=True))
            self._storm = None
        if self._sequence:
            self._sequence.stop(allow_error=True)
            self._sequence = None
        self._writer_process.kill()
        self._writer_process.wait(RECOVERY_DEADLINE)

    def kill(self):
        self.mount.kill_processes()
        self.stop_load()
        os.close(self._root)
        self.mount.detach()

    def restart(self):
        self.start_mount()
        self.start_load()


class Nemesis:
    """Builds the cluster and injects faults. Each fault is a context manager that ends with the recovery."""

    def __init__(self, box, rng, seed, partitions, use_s3, seconds, all_features=False):
        """`all_features` adds TLS, tokens, encryption, a trash, frequent backups and a cache group."""
        self.box, self.rng = box, rng
        self.spared = set()  # the names of the servers and mounts that only a power failure kills
        self._disk = VolatileDisk(box)
        self.cluster = Cluster(box, self._disk.path / "cluster").up(*["--tls"] * all_features)
        self._small_disks = {}  # a tmpfs for each process whose disk can fill up
        for name in ("metaserver3", "etcd3"):
            # A long run needs room for the whole Raft log and two checkpoints of a growing state (docs/servers.md).
            # The cap limits the memory that the tmpfs takes when a fault fills it.
            self._move_to_small_disk(name, SMALL_DISK_MIB + min(seconds, 1800))
        self.s3 = start_test_server(box, "--slow-down", 0.01, "--reset", 0.01) if use_s3 else None
        self.cluster.wait_until_healthy()
        options = ["--partitions", partitions, *(self.s3.options if use_s3 else [])]
        if all_features:
            box.env.update(CURVEFS_PASSPHRASE="nemesis")
            options += ["--require-token", "--compress", "lz4", "--trash", "10s"]
        self.fs = self.cluster.create_fs(box, *options, data=STORE if use_s3 else None)
        if all_features:
            self.fs.env.update(CURVEFS_TOKEN=self.fs.create_token("admin", "--serve-cache")[1].read_text().strip())
            # Large data caches would take so long to fill that they would hide a leak.
            self.fs.mount_options = ["--cache-group", "nemesis", "--cache-size", "128MiB", "--memory-cache-size", "64MiB"]
        self.cluster.wait_until_healthy()

        self.has_storms, self._partitions = partitions > 1, partitions
        cache = self._small_disks["mount2"] = disks.tmpfs_disk(box, SMALL_DISK_MIB, "cache")
        self.clients = [Client(self.fs, 1, seed, self.has_storms, *["--cache-dir", box / "cache1"] * all_features),
                        Client(self.fs, 2, seed, self.has_storms, "--writeback", "--cache-dir", cache)]
        for client in self.clients:
            client.start_mount()
        if all_features:
            box.curvefs("backup", "schedule", self.clients[0].path, "--every", "15s", "--keep", 2)
        self.start_load()

        self.faults = {"kill": self._kill_server, "stop": self._stop_server, "partition": self._partition_server,
                       "full-disk": self._fill_disk, "kill-mount": self._kill_mount, "stop-mount": self._stop_mount,
                       "partition-mount": self._partition_mount, "fence-mount": self._fence_mount,
                       "expire-session": self._expire_session, "crash-mount": self._crash_mount,
                       "upgrade-mount": self._upgrade_mount, "power": self._cut_power}
        if use_s3:
            self.faults["stop-s3"] = self._stop_s3
        self._throttle = WriteThrottle.create(self.cluster.dir)
        if self._throttle:
            self.faults["slow-disk"] = self._slow_disk
            box.defer(self._throttle.release)
        self._began = time.monotonic()

    def start_load(self):
        if self.has_storms:  # directories in the root are spread over the partitions, and stay there when moved
            root = self.clients[0].path
            RenameStorm.create_directories(root)
            for path in list(root.glob("d?")):
                os.renames(path, root / "storm" / path.name)
            # The leaders then also divide a quota among themselves.
            self.box.curvefs("quota", "set", root / "storm", "--inodes", 10_000_000)
        for client in self.clients:
            client.start_load()

    def remove_files(self):
        """Deletes the files and snapshots of the stopped workloads, and forgets them."""
        root = self.clients[0].path
        for name in os.listdir(root / ".snapshots"):
            self.box.curvefs("snapshot", "delete", root, name)
        self.box.run("rm", "-rf", *root.iterdir(), timeout=RECOVERY_DEADLINE)
        for client in self.clients:
            client.writers, client.sequences, client.models = {}, {}, []

    def pids(self):
        """Returns the process ids of the servers and mounts by name."""
        return self.cluster.pids() | {client.name: client.mount.pid for client in self.clients}

    def _move_to_small_disk(self, name, size_mib):
        self.cluster.kill(name)
        self._small_disks[name] = disks.tmpfs_disk(self.box, size_mib, f"{name}-disk")
        self.box.run("cp", "-a", f"{self.cluster.dir_of(name)}/.", self._small_disks[name])
        self.box.run("mount", "--bind", self._small_disks[name], self.cluster.dir_of(name))
        self.cluster.start(name)

    def _log(self, text):
        print(f"{time.monotonic() - self._began:7.1f} s  {text}", flush=True)

    def run_round(self, names, max_seconds):
        """Injects the faults together for a few seconds, and waits for the cluster to recover."""
        for client in self.clients:
            client.begin_round()
        with contextlib.ExitStack() as recovery:
            for name in names:
                recovery.enter_context(self.faults[name]())
            if self.has_storms and self._partitions < MAX_PARTITIONS and self.rng.random() < 0.5:
                self._grow()
            time.sleep(self.rng.uniform(1, max_seconds))
        self._log("faults removed")
        for client in self.clients:
            client.end_round()
        self.cluster.wait_until_healthy(RECOVERY_DEADLINE)
        self._observe(self.rng.choice(self.clients))
        time.sleep(self.rng.uniform(0.5, max(0.5, max_seconds / 4)))

    def _grow(self):
        """Asks for another partition. The faults may make the request fail."""
        self._partitions += 1
        self._log(f"grow to {self._partitions} partitions")
        self.box.spawn(self.box.program("curvefs"), "fs", "update", self.fs.name, "--partitions", self._partitions,
                       env=self.cluster.env, log=f"grow{self._partitions}")

    def _other(self, client):
        return self.clients[client is self.clients[0]]

    def _observe(self, client):
        assert client.observe_from(self._other(client)), f"files of {client.name} are missing on the other mount"

    def _pick_server(self, excluded=()):
        return self.rng.choice([item for item in sorted(self.cluster.pids().items()) if item[0] not in excluded])

    def _pick_mount_to_replace(self):
        return self.rng.choice([client for client in self.clients if client.name not in self.spared])

    @contextlib.contextmanager
    def _dropping_packets(self, selectors):
        def apply(verb):
            for selector in selectors:
                self.box.run("ip", "rule", verb, "pref", 10, *selector.split(), "blackhole")

        apply("add")
        yield
        apply("del")

    def _kill_server(self):
        name, pid = self._pick_server(self.spared)
        self._log(f"kill {name}")
        system.send_signal(pid, signal.SIGKILL)  # the supervisor restarts it
        return contextlib.nullcontext()

    def _stop_server(self):
        name, pid = self._pick_server()
        self._log(f"stop {name}")
        return system.frozen(pid)

    def _partition_server(self):
        name, pid = self._pick_server()
        directions = self.rng.choice([["dport"], ["sport"], ["dport", "sport"]])
        self._log(f"drop the packets of {name} by {' and '.join(directions)}")
        sockets = [line.split() for line in self.box.run("ss", "-Hltnp").stdout.splitlines() if f"pid={pid}," in line]
        ports = sorted({row[3].rsplit(":", 1)[1] for row in sockets})
        return self._dropping_packets([f"ipproto tcp {direction} {port}" for port in ports for direction in directions])

    @contextlib.contextmanager
    def _fill_disk(self):
        name = self.rng.choice(sorted(self._small_disks))
        self._log(f"fill the disk of {name}")
        filler = self._small_disks[name] / "filler"
        with open(filler, "wb", buffering=0) as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(1 << 16))
        yield
        filler.unlink(missing_ok=True)

    @contextlib.contextmanager
    def _slow_disk(self):
        pids = self.pids()
        name = self.rng.choice([name for name in sorted(pids)
                                if not name.startswith("mds") and name not in self._small_disks])
        rate = self.rng.choice([5, 20, 60])
        self._log(f"limit {name} to {rate} writes per second")
        self._throttle.limit(pids[name], rate)
        yield
        self._throttle.release()

    @contextlib.contextmanager
    def _kill_mount(self):
        client = self._pick_mount_to_replace()
        self._log(f"kill {client.name}")
        if self.rng.random() < 0.5:
            self._observe(client)
        client.kill()
        yield
        client.restart()

    def _crash_mount(self):
        client = self._pick_mount_to_replace()
        self._log(f"crash the process of {client.name}")
        client.interrupted = True
        client.mount.crash()
        return contextlib.nullcontext()

    def _upgrade_mount(self):
        client = self._pick_mount_to_replace()
        self._log(f"upgrade {client.name}")
        retry(client.mount.upgrade, "no long request, such as a snapshot, prevents the upgrade", RECOVERY_DEADLINE)
        return contextlib.nullcontext()

    def _stop_mount(self, client=None):
        client = client or self.rng.choice(self.clients)
        self._log(f"stop {client.name}")
        client.silenced = True
        return system.frozen(client.mount.pid)

    def _partition_mount(self, client=None):
        client = client or self.rng.choice(self.clients)
        self._log(f"drop the packets of {client.name}")
        client.silenced = True
        return self._dropping_packets([f"uidrange {client.uid}-{client.uid}"])

    @contextlib.contextmanager
    def _fence_mount(self):
        client = self.rng.choice(self.clients)
        client.use_new_directories()  # one that was recalled recently is not delegated
        with self.rng.choice([self._stop_mount, self._partition_mount])(client):
            began = time.monotonic()
            client.observe_from(self._other(client))
            self._log(f"the other mount has waited {time.monotonic() - began:.1f} s for its directory")
            yield

    @contextlib.contextmanager
    def _expire_session(self):
        client = self.rng.choice(self.clients)
        client.interrupted = True
        with self.rng.choice([self._stop_mount, self._partition_mount])(client):
            self._log("wait until its session expires")
            time.sleep(SESSION_TIMEOUT + 2)
            yield

    def _stop_s3(self):
        self._log("stop the S3 server")
        return system.frozen(self.s3.pid)

    @contextlib.contextmanager
    def _cut_power(self):
        self._log("cut the power")
        for pid in [self.cluster.supervisor_pid(), *self.cluster.pids().values()]:
            system.send_signal(pid, signal.SIGKILL)
        for client in self.clients:
            client.kill()
        self._disk.cut_power()
        for name in ("metaserver3", "etcd3"):
            self.box.run("mount", "--bind", self._small_disks[name], self.cluster.dir_of(name))
        yield
        retry(self.cluster.up, "the cluster starts", RECOVERY_DEADLINE)
        for client in self.clients:
            client.restart()
