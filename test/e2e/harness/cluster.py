"""Clusters on the local machine."""
import contextlib
import itertools
import json
import os
import re
import signal
import socket
import tempfile
import time
from pathlib import Path

from harness import system
from harness.filesystem import FileSystem, acquire_delegation
from harness.util import DEADLINE, fsync, require_programs, retry, wait_until

METASERVERS = ["metaserver1", "metaserver2", "metaserver3"]


class Cluster:
    """etcd, MDS and metaserver processes that `curvefs cluster up` runs under its supervisor."""

    def __init__(self, box, directory=None):
        box.program("curvefs-mds")
        box.program("curvefs-metaserver")
        require_programs("etcd")
        self.box, self.dir = box, directory or box / "cluster"
        self.env = {}  # the MDS addresses and certificates that commands need
        self.mds = self.name = None
        self.custom_mds = self._custom_mds_command = None
        self._numbers = itertools.count(1)

    def curvefs(self, *args, env=None, **options):
        return self.box.curvefs(*args, env={**self.env, **(env or {})}, **options)

    def json(self, *args, **options):
        return json.loads(self.curvefs(*args, "--json", **options).stdout)

    def up(self, *options):
        """Starts the cluster. A new one has three hosts, unless `options` give numbers of separately run servers."""
        info = self.box.json("cluster", "up", *options, self.dir)
        self.mds, self.name = info["mds"], info["name"]
        self.env["CURVEFS_MDS"] = self.mds
        self.env.update({f"CURVEFS_TLS_{name.upper()}": Path(path) for name, path in info.get("tls", {}).items()})
        return self

    def up_small(self, *options):
        """Starts a new cluster with one etcd member and one MDS."""
        return self.up("--etcd", 1, "--mds", 1, *options)

    def down(self, *options):
        return self.box.curvefs("cluster", "down", *options, self.dir)

    def certificate(self, name):
        """Returns the environment that selects one of the cluster's TLS certificates."""
        return {"CURVEFS_TLS_CERT": self.dir / f"tls/{name}.pem", "CURVEFS_TLS_KEY": self.dir / f"tls/{name}.key"}

    def processes(self):
        """Returns the rows of `curvefs cluster status` by process name."""
        return {row["name"]: row for row in self.json("cluster", "status", self.dir, code=(0, 1))["processes"]}

    def pids(self):
        """Returns the ids of the running servers by name."""
        return {name: row["pid"] for name, row in self.processes().items() if row.get("pid") and name != "console"}

    def supervisor_pid(self):
        """Returns the process whose death kills all servers."""
        row = next(row for row in self.processes().values() if row["pid"])
        parent = system.parent_of(row["pid"])
        return system.parent_of(parent) if row["host"] else parent

    def dir_of(self, name):
        """Returns the directory of a metaserver or an etcd member."""
        return self.dir / f"hosts/host{name[-1]}/{name[:-1]}" if (self.dir / "hosts").exists() else self.dir / name

    def process_at(self, address):
        return next(name for name, row in self.processes().items() if row["address"] == address)

    def kill(self, *names):
        """Kills processes or hosts. The supervisor does not restart them."""
        for name in names:
            self.curvefs("cluster", "kill", self.dir, name)
        wait_until(lambda: not any(row["pid"] for name, row in self.processes().items() if {name, row.get("host")} & {*names}),
                   f"{names} have exited")

    def start(self, *names):
        for name in names:
            self.curvefs("cluster", "start", self.dir, name)

    def replace_mds(self, *options):
        """Replaces the only MDS by the process `custom_mds`, which runs with additional options."""
        pid = self.pids()["mds1"]
        self._custom_mds_command = [*system.command_line_of(pid), *options]
        # SIGTERM makes the MDS resign, so that its successor need not wait for the etcd lease to expire.
        system.send_signal(pid, signal.SIGTERM)
        assert system.has_exited(pid, DEADLINE)
        self.kill("mds1")
        self.start_custom_mds()

    def command_of(self, name, options):
        """Returns the command line of a running server, with the values of the dictionary `options` set."""
        program, *words = system.command_line_of(self.pids()[name])
        return [program, *itertools.chain(*(dict(zip(words[::2], words[1::2])) | options).items())]

    def restart_with(self, name, options, env=None):
        """Restarts a server outside the supervisor with other options, and returns its process."""
        command = self.command_of(name, options)
        self.kill(name)
        return self.box.spawn(*command, env=env)

    def start_custom_mds(self):
        self.custom_mds = self.box.spawn(*self._custom_mds_command)
        retry(lambda: self.json("fs", "list"), "the new MDS serves requests")

    def status(self):
        """Returns the report of `curvefs status`."""
        output = self.curvefs("status", "--json", code=None).stdout
        return json.loads(output) if output else {"health": "unknown", "problems": []}

    def wait_for_finding(self, check, **patterns):
        """Waits until the health check has a finding whose fields match the regular expressions, and returns it."""
        def find():
            return next((finding for row in self.status().get("checks", []) if row["name"] == check
                         for finding in row["findings"]
                         if all(re.search(pattern, finding[field]) for field, pattern in patterns.items())), None)
        return wait_until(find, lambda: f"{check} reports {patterns}:\n{self.curvefs('status', code=None).output}",
                          interval=0.2)

    def wait_until_healthy(self, timeout=DEADLINE):
        retry(lambda: self.curvefs("status"), "the cluster is healthy", timeout)

    def metaservers(self):
        return self.json("topology", "list", "metaserver")

    def events(self):
        """Returns the MDS's recent events and its operators as text."""
        return self.curvefs("status", "--operators", code=None).stdout

    def create_fs(self, box, *options, name=None, data=None):
        """Creates a file system whose mounts belong to the sandbox `box`.

        `data` is the value of --data. The default is a new directory next to the cluster's files.
        """
        fs = self.fs(box, name or f"fs{next(self._numbers)}")
        assert fs.json("fs", "create", fs.name, "--data", data or f"dir:{fs.store}", *options)["state"] == "ready"
        return fs

    def fs(self, box, name):
        """Returns a handle of the file system `name`, which need not exist."""
        return ClusterFileSystem(box, self, name)


class ClusterFileSystem(FileSystem):
    """A file system that is mounted through the MDS."""

    def __init__(self, box, cluster, name):
        self.cluster, self.name, self.url = cluster, name, f"mds://{cluster.mds}/{name}"
        self.store = cluster.dir / "objects" / name  # the default data store
        super().__init__(box, [self.url], [self.url], cluster.env)

    def info(self):
        return self.json("fs", "info", self.name)

    def update(self, *options, **run_options):
        return self.curvefs("fs", "update", self.name, *options, **run_options)

    def copysets(self):
        """Returns the ids of the copysets, starting with the one that holds the root directory."""
        return list(dict.fromkeys(row["copyset"] for row in self.json("partition", "list", self.name)))

    def replica_addresses(self, copyset):
        return [peer["address"] for row in self.json("copyset", "list") if row["copyset"] == copyset
                for peer in row["peers"]]

    def leader_process(self, copyset):
        """Returns the name of the metaserver process that leads the copyset."""
        def find():
            peers = next(row["peers"] for row in self.json("copyset", "list") if row["copyset"] == copyset)
            addresses = {peer["replica"]: peer["address"] for peer in peers}
            status = self.json("copyset", "status", copyset, "--server", peers[0]["address"])
            return addresses.get(status[0]["leader"])
        return self.cluster.process_at(wait_until(find, "the copyset has a leader", retry_on=AssertionError))

    def create_token(self, name, *options):
        """Returns the id of a new token and the path of its file."""
        path = self.box / f"{name}.token"
        return self.json("fs", "token", "create", self.name, "--out", path, *options)["id"], path


class MetaserverGroup:
    """A cluster with one file system, whose metaservers the test runs itself, without the maintenance service.

    The metaservers are numbered 1 to 3. Data objects are stored in the directory `store`, or on the server `s3`.
    """

    def __init__(self, box, session_timeout="30s", store=None, s3=None):
        require_programs("etcd")
        self._program = box.program("curvefs-metaserver")
        self.box, self.session_timeout = box, session_timeout
        self.store = store or box.mkdir("store")
        etcd, peer, self._mds, *others = (f"127.0.0.1:{port}" for port in system.free_ports(9))
        self._addresses, self._grpc = dict(enumerate(others[:3], 1)), dict(enumerate(others[3:], 1))
        box.spawn("etcd", "--data-dir", box / "etcd", "--listen-client-urls", f"http://{etcd}",
                  "--advertise-client-urls", f"http://{etcd}", "--listen-peer-urls", f"http://{peer}",
                  "--heartbeat-interval", 10, "--election-timeout", 100, log="etcd")
        retry(lambda: socket.create_connection(tuple(etcd.split(":"))).close(), "etcd listens")
        box.spawn(box.program("curvefs-mds"), "--etcd", etcd, "--listen", self._mds, "--metrics", "off", log="mds")
        retry(lambda: self._json("fs", "list"), "the MDS serves requests")
        self.processes = {}
        self.start(1, 2, 3)
        wait_until(lambda: [row["health"] for row in self._json("topology", "list", "metaserver")] == ["online"] * 3,
                   "the metaservers have registered")
        data = ["s3://bucket/fs", *s3.options] if s3 else [f"dir:{self.store}"]
        self._json("fs", "create", "fs", "--data", *data, "--partitions", 1)

    def _json(self, *args):
        return self.box.json(*args, "--mds", self._mds)

    def start(self, *numbers):
        for number in numbers:
            self.processes[number] = self.box.spawn(
                self._program, "--dir", self.box / f"metaserver{number}", "--listen", self._addresses[number],
                "--grpc-listen", self._grpc[number], "--metrics", "off", "--mds", self._mds,
                "--zone", f"zone{number}", "--host-name", f"host{number}", "--maintenance", "false",
                "--session-timeout", self.session_timeout, log=f"metaserver{number}")

    def kill(self, *numbers):
        for number in numbers:
            self.processes[number].kill()
            self.processes.pop(number).wait(DEADLINE)

    def leader(self):
        """Waits until a running server is the leader, and returns its number."""
        def find():
            address = self._addresses[min(self.processes)]
            (replica,) = self.box.json("copyset", "list", "--server", address)
            return next((n for n in self.processes if self._addresses[n] == replica["leader_address"]), None)
        return wait_until(find, "the copyset has a leader", retry_on=AssertionError)

    def fs(self, box):
        """Returns a handle of the file system whose mounts belong to the sandbox `box`."""
        args = [f"mds://{self._mds}/fs"]
        fs = FileSystem(box, args, args)
        fs.mount_options, fs.foreground = ["-o", "suid,dev"], True
        return fs


@contextlib.contextmanager
def uncommitted_changes(box, cluster, holder, prepare, change):
    """Freezes the metaservers, and yields a new directory that `holder` has then changed without sending that.

    `prepare` and `change` run in that directory, in a child process. What `prepare` does must be durable.
    """
    servers = [cluster.pids()[name] for name in METASERVERS]

    def run(directory):
        os.chdir(directory)  # a lookup from the root would need the servers
        acquire_delegation(directory)
        prepare()
        fsync(directory)
        for pid in servers:
            system.send_signal(pid, signal.SIGSTOP)
        for _ in range(10):  # one batch goes out and gets no reply, so all later operations stay in the queue
            os.utime(".")
            time.sleep(0.02)
        change()

    for _ in range(10):  # on a busy machine, the mount can return the delegation too early
        directory = Path(tempfile.mkdtemp(dir=holder))
        child = box.fork(run, directory)
        try:
            if system.has_exited(child.pid, 4):
                child.join()
                yield directory
                return
            child.kill()
        finally:
            for pid in servers:
                system.send_signal(pid, signal.SIGCONT)
    raise AssertionError("the holder of a delegation waits for the metaservers")
