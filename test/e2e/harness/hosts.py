"""Clusters that `curvefs server` runs. The hosts are directories and ranges of loopback ports."""
import itertools
import json
import shutil

from harness import system
from harness.filesystem import FileSystem
from harness.util import DEADLINE, require_programs, wait_until

# With these, a cluster notices changes within seconds.
QUICK = [word for option in ("heartbeat-interval=200ms", "unstable-after=2s", "election-timeout=1s", "lease-time=4s")
         for word in ("-o", option)]


class Host:
    def __init__(self, box, number):
        self.box, self.dir, self.name = box, box / f"host{number}", f"127.0.0.1:{8300 + 10 * number}"
        self.env = {"CURVEFS_SERVER_DIR": self.dir}

    def curvefs(self, *args, env=None, **options):
        return self.box.curvefs(*args, env={**self.env, **(env or {})}, **options)

    def json(self, *args, **options):
        return json.loads(self.curvefs(*args, "--json", **options).stdout)

    def init(self, *options):
        """Returns the invitation for hosts."""
        return self.json("server", "init", "--address", self.name, *QUICK, *options)["invitation"]

    def join(self, invitation, **options):
        self.curvefs("server", "join", invitation, "--address", self.name, *QUICK, **options)
        return self

    def pids(self):
        """Returns the processes that use the host's directory, including the supervisor."""
        children = {pid for pid in self.box.running_pids() if f"{self.dir}/".encode() in system.read_proc(pid, "cmdline")}
        return children | ({system.parent_of(pid) for pid in children} & self.box.running_pids())

    def kill(self):
        while pids := self.pids():
            for pid in pids:
                system.kill_and_wait(pid)

    def wipe(self):
        self.kill()
        shutil.rmtree(self.dir)

    def wait_for(self, hosts, voters):
        """Waits until the cluster is healthy, and etcd and all copysets have this many voters."""
        def settled():
            listed = self.json("server", "list")
            counts = {sum(not peer["learner"] for peer in row["peers"]) for row in self.json("copyset", "list")}
            counts.add(sum(host["etcd"] == "voter" for host in listed["hosts"]))
            return (len(listed["hosts"]), counts, listed["rotation"]) == (hosts, {voters}, "") and self.curvefs("status")
        wait_until(settled, lambda: "the cluster settles:\n" + self.curvefs("server", "list", code=None).output +
                   self.curvefs("status", code=None).output, timeout=2 * DEADLINE, retry_on=AssertionError, interval=0.5)


class Site:
    """Needs a network namespace of its own. The first host runs when it has been created."""

    def __init__(self, box, *options):
        box.program("curvefs-metaserver")
        require_programs("etcd")
        self.box, self._numbers = box, itertools.count(1)
        box.env["CURVEFS_STATE_DIR"] = box / "state"
        self.first = self.new_host()
        self.invitation = self.first.init(*options)

    def new_host(self):
        return Host(self.box, next(self._numbers))

    def add_hosts(self, count):
        return [self.new_host().join(self.invitation) for _ in range(count)]

    def create_fs(self, name, *options):
        """Returns the invitation."""
        return self.first.json("fs", "create", name, "--data", f"dir:{self.box / name}", *options)["invitation"]

    def client(self, invitation, machine="state", env=None):
        """Returns a file system whose commands have nothing but the invitation and the state of one machine."""
        return FileSystem(self.box, [invitation], [invitation], {"CURVEFS_STATE_DIR": self.box / machine, **(env or {})})
