"""PostgreSQL recovers every acknowledged row after the mount under it has crashed."""
import glob
import pwd
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness import system
from harness.cluster import Cluster
from harness.crash_writer import sleep_until_crash
from harness.util import DEADLINE, GUEST, full, read_log, wait_until

BALANCES_MATCH = """
select (select sum(abalance) from pgbench_accounts) = (select sum(bbalance) from pgbench_branches)
   and (select sum(abalance) from pgbench_accounts) = (select sum(tbalance) from pgbench_tellers)"""


@pytest.fixture
def programs():
    """The directory of PostgreSQL's programs, which Debian does not put on PATH."""
    server = shutil.which("postgres") or max(glob.glob("/usr/lib/postgresql/*/bin/postgres"), default=None)
    if not server or not (Path(server).resolve().parent / "initdb").exists():
        pytest.skip("the PostgreSQL server is not installed")
    return Path(server).resolve().parent


class Database:
    """A server that runs as an ordinary user, because PostgreSQL refuses to run as root."""

    def __init__(self, box, programs, data):
        self.box, self.programs, self.data, self.sockets = box, programs, data, box.mkdir("sockets")
        self.server = None
        user = pwd.getpwuid(GUEST)
        self._options = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": [],
                         "env": {"HOME": "/", "LC_ALL": "C", "PGHOST": self.sockets, "PGPORT": 5599,
                                 "PGUSER": "test", "PGDATABASE": "postgres"}}
        data.mkdir(0o700)
        for directory in (data, self.sockets):
            shutil.chown(directory, user.pw_uid)
        self.run("initdb", "-D", data, "--data-checksums", "-A", "trust", "-U", "test")

    def run(self, program, *args, **options):
        return self.box.run(self.programs / program, *args, **self._options, **options)

    def spawn(self, program, *args, **options):
        return self.box.spawn(self.programs / program, *args, **self._options, **options)

    def query(self, text):
        return self.run("psql", "-qAtc", text).stdout.strip()

    def start(self):
        # The lock files of a killed server block the next one if their process id has been reused.
        for path in [self.data / "postmaster.pid", *self.sockets.iterdir()]:
            path.unlink(missing_ok=True)
        self.server = self.spawn("postgres", "-D", self.data, "-k", self.sockets, "-h", "", log="postgres")
        wait_until(lambda: self.server.poll() is not None or self.run("psql", "-c", "select 1", code=None).code == 0,
                   "PostgreSQL accepts connections")
        assert self.server.poll() is None

    def processes(self):
        return [self.server.pid, *(pid for pid in system.all_pids() if system.parent_of(pid) == self.server.pid)]


@pytest.mark.long
@pytest.mark.parametrize("mode", ["standalone", full("cluster")])
def test_postgres_recovers_after_a_crash_of_the_mount(programs, box, standalone, mode, scale):
    fs = standalone if mode == "standalone" else Cluster(box).up().create_fs(box)
    fs.foreground = True
    mount = fs.mount()
    database = Database(box, programs, mount / "data")
    database.start()
    database.run("pgbench", "-qis", scale(1, 2))
    database.query("create table acknowledged (id bigint primary key)")
    for first in range(1_000_000, scale(2, 3) * 1_000_000, 1_000_000):
        script = box.write("inserts.sql", "".join(f"insert into acknowledged values ({first + i}) returning id;\n"
                                                  for i in range(100_000)))
        output = box / f"inserted{first}.log"
        clients = [database.spawn("psql", "-qAt", "-f", script, log=output.stem, stderr=subprocess.DEVNULL),
                   database.spawn("pgbench", "-n", "-c", 2, "-T", 600, log="pgbench")]
        wait_until(lambda: "\n" in read_log(output), "the first insert is acknowledged")
        sleep_until_crash(scale(1.5, 3), scale(0.5, 1))
        backends = database.processes()
        mount.kill_processes()
        for pid in backends + database.processes():
            system.kill_and_wait(pid)
        database.server.wait()
        for client in clients:
            client.kill()
            client.wait()
        mount.detach()

        mount = fs.mount()
        database.start()
        acknowledged = read_log(output).count("\n")
        stored = int(database.query(f"select count(*) from acknowledged where id >= {first}"))
        assert acknowledged <= stored <= acknowledged + 1
        assert database.query(BALANCES_MATCH) == "t"
    database.server.send_signal(signal.SIGINT)  # a fast shutdown
    assert database.server.wait(DEADLINE) == 0
    database.run("pg_checksums", "--check", "-D", database.data)
