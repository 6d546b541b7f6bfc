"""`curvefs server` and invitations: growth, shrinking, lost hosts, rotation of secrets, and attacks."""
import base64
import contextlib
import fcntl
import os
import re
import shutil
import subprocess
import time

import pytest

from harness import system
from harness.hosts import QUICK, Host, Site
from harness.s3 import SECRET_KEY
from harness.sandbox import ANY_FAILURE, join_all
from harness.util import DEADLINE, USAGE_ERROR, require_programs, retry, wait_until, write_synced
from harness.workloads import Workload

INVALID = "invitation is not valid"


@pytest.fixture
def own_network():
    require_programs("ip")
    with system.new_network():
        yield


@pytest.fixture
def site(box, own_network):
    return Site(box)


class Writer(Workload):
    """Creates, syncs and reads back numbered files. Any error fails the test."""

    def __init__(self, box, directory):
        self._directory = directory
        directory.mkdir()
        super().__init__(box)

    def step(self):
        path, data = self._directory / str(self.steps), b"%d " % self.steps * 2000
        write_synced(path, data)
        assert path.read_bytes() == data
        time.sleep(0.1)

    def verify(self, directory):
        """Stops, and checks all files through another mount."""
        self.wait_for_progress()
        self.stop()
        assert all((directory / str(i)).read_bytes() == b"%d " % i * 2000 for i in range(self.steps))


def credential_of(invitation):
    return re.match(r"curvefs://([\w-]+)@", invitation)[1]


def assert_hidden(box, *invitations):
    """Checks the arguments, the environments and the logs of all processes."""
    texts = [system.read_proc(pid, name) for pid in box.running_pids() for name in ("cmdline", "environ")]
    texts += [path.read_bytes() for path in (*box.path.glob("*.log"), *box.path.glob("host?/server.log"))]
    assert not [text for text in texts for invitation in invitations if credential_of(invitation).encode() in text]


def test_three_commands_give_a_shared_mount(box, own_network, s3):
    site = Site(box)
    text = site.first.curvefs("fs", "create", "home", "--data", "s3://bucket/home", *s3.options).stdout
    invitation = re.search(r"curvefs mount (\S+) /mnt", text)[1]
    without_keys = {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None, "AWS_EC2_METADATA_DISABLED": "true"}
    assert SECRET_KEY not in text
    a = site.client(invitation, "a", without_keys).mount()
    b = site.client(box.write("home.invitation", invitation + "\n"), "b", without_keys).mount()
    write_synced(a / "file", data := os.urandom(300_000))
    assert (b / "file").read_bytes() == data
    assert_hidden(box, invitation, site.invitation)
    site.first.curvefs("status", says=["healthy", "depends on one host"])
    site.first.curvefs("ok-to-stop", site.first.name, code=1, says="etcd would be left with 0 of 1")
    token, = site.first.json("fs", "token", "list", "home")
    assert [row["token"] for row in site.first.json("client", "list") if row["path"] == str(a)] == [token["id"]]
    box.curvefs("ls", invitation + "/", says="file")
    box.curvefs("fsck", "home", "--invitation", box / "home.invitation")
    box.curvefs("ls", "curvefs://home/", env={"CURVEFS_INVITATION": invitation}, says="file")
    listening = {int(port) - 8310 for port in re.findall(r":(83\d\d) ", box.run("ss", "-ltn").stdout)}
    assert listening == set(range(8))


def test_bad_arguments_leave_no_host(box):
    host = Host(box, 1)
    for options, message in ((["--address", "0.0.0.0"], "cannot reach"), (["-o", "dir=/x"], "not an option"),
                             (["-o", "loops=many"], "loops"), (["--certificate-lifetime", "1s"], "between")):
        host.curvefs("server", "init", *options, code=USAGE_ERROR, says=message)
    host.curvefs("server", "join", "curvefs://abc@127.0.0.1:1", code=USAGE_ERROR, says="damaged")
    host.curvefs("server", "start", code=ANY_FAILURE, says="belongs to no host")
    assert not (host.dir / "host").exists()
    (host.dir / "other").touch()
    host.curvefs("server", "init", code=ANY_FAILURE, says="not empty")


@pytest.mark.long
def test_attacks_on_invitations_fail(box, site):
    admin, whole = site.first, site.create_fs("home")
    with site.client(whole).mount() as mount:
        (mount / "alice").mkdir()

    def invite(*options):
        return admin.json("fs", "invite", "home", *options)

    def refused(invitation, machine, message=INVALID):
        site.client(invitation, machine).curvefs("ls", invitation + "/", code=ANY_FAILURE, says=message)

    once = invite("--once", "--subdir", "/alice")
    for _ in range(2):
        with site.client(once["invitation"], "alice").mount() as mount:
            write_synced(mount / "file", b"data")
    refused(once["invitation"], "thief")
    box.curvefs("cat", whole + "/alice/file", says="data")
    box.curvefs("rm", invite("--read-only")["invitation"] + "/alice/file", code=ANY_FAILURE, says="Read-only")
    expiring = invite("--expires", "1s")["invitation"]
    time.sleep(1.1)
    refused(expiring, "late")

    admin.curvefs("fs", "token", "revoke", "home", once["id"])
    refused(once["invitation"], "alice")
    box.curvefs("fs", "list", "--invitation", once["invitation"], env={"CURVEFS_STATE_DIR": box / "alice"},
                code=ANY_FAILURE, says=INVALID)

    # A client tries to administer, and to join with its secret in the other kinds of invitation.
    box.curvefs("server", "invite", "--invitation", whole, code=ANY_FAILURE, says="only for mounts")
    site.new_host().join(whole, code=USAGE_ERROR, says="not for a host")
    addresses = whole.split("@")[1].split("/")[0]
    raw = base64.urlsafe_b64decode(credential_of(whole) + "=")
    as_host, as_admin = (f"curvefs://{base64.urlsafe_b64encode(kind + raw[1:]).decode()}@{addresses}" for kind in (b"\1", b"\2"))
    site.new_host().join(as_host, code=ANY_FAILURE, says=INVALID)
    box.curvefs("server", "list", "--invitation", as_admin, code=ANY_FAILURE, says=INVALID)
    for options in ["--expires", "1s"], []:
        created = admin.json("server", "invite", *options)
        time.sleep(2) if options else admin.curvefs("server", "revoke", created["id"])
        site.new_host().join(created["invitation"], code=ANY_FAILURE, says=INVALID)
    single = admin.json("server", "invite", "--once")["invitation"]
    site.new_host().join(single).join(single)
    site.new_host().join(single, code=ANY_FAILURE, says=INVALID)

    impostor = site.new_host()
    foreign = impostor.init()
    refused(whole.replace(addresses, impostor.name), "fooled", "another cluster")
    admin.join(foreign, code=ANY_FAILURE, says="another cluster")


@pytest.mark.long
def test_port_serves_only_enrollment_without_a_certificate(box, site):
    require_programs("curl")
    (box / "empty").write_bytes(bytes(5))
    reply = box.run("curl", "-sk", "--noproxy", "*", "--http2", "-H", "content-type: application/grpc", "-H", "te: trailers",
                    "--data-binary", "@empty", f"https://{site.first.name}/curvefs.proto.MdsService/ListFsInfo")
    assert "needs a certificate" in reply.stdout


@pytest.mark.long
def test_growth_lost_disk_and_shrinking_under_a_writer(box, site):
    invitation = site.create_fs("home", "--partitions", 2)
    mount = site.client(invitation).mount()
    writer = Writer(box, mount / "load")
    first, (second, third) = site.first, site.add_hosts(2)
    first.wait_for(hosts=3, voters=3)

    third.wipe()
    first.curvefs("ok-to-stop", second.name, code=1, says="etcd would be left with 1 of 3")
    wait_until(lambda: "it is down" in first.curvefs("status", code=1).output, "status names the host")
    first.curvefs("server", "remove", second.name, code=ANY_FAILURE, says="majority")
    third.join(site.invitation)
    first.wait_for(hosts=3, voters=3)

    first.curvefs("server", "leave")
    assert sorted(os.listdir(first.dir)) == ["LOCK", "removed", "server.log"]
    second.wait_for(hosts=2, voters=2)
    writer.verify(site.client(invitation).mount() / "load")  # The invitation names only the host that has left.


@pytest.mark.full
def test_every_host_and_secret_is_replaced_under_a_writer(box, own_network):
    site = Site(box, "--certificate-lifetime", "1m")
    invitation = site.create_fs("home", "--partitions", 3)
    fs, sleeper = site.client(invitation), site.client(invitation, "sleeper")
    sleeper.mount().umount()
    mount, frozen = fs.mount(), site.client(invitation, "frozen").mount()
    writer = Writer(box, mount / "load")
    originals = [site.first, *site.add_hosts(2)]
    originals[0].wait_for(hosts=3, voters=3)
    others = site.add_hosts(2)
    admin = others[0]
    admin.wait_for(hosts=5, voters=3)
    admin.curvefs("server", "rotate")
    with system.frozen(frozen.pid):
        admin.curvefs("server", "rotate")
        time.sleep(60)
    write_synced(frozen / "thawed", b"data")
    sleeper.mount().umount()

    # The copy of a host's directory has everything that the host knew.
    shutil.copytree(originals[1].dir / "tls", box / "stolen/tls")
    shutil.copy(originals[1].dir / "host", box / "stolen")
    originals[1].kill()
    admin.curvefs("server", "remove", originals[1].name)
    box.curvefs("server", "start", "--dir", box / "stolen")
    wait_until(lambda: not (box / "stolen/host").exists(), "the copy learns that it was removed")
    originals[0].curvefs("server", "leave")
    others.append(site.new_host().join(admin.json("server", "invite")["invitation"]))
    admin.curvefs("server", "remove", originals[2].name)
    admin.wait_for(hosts=3, voters=3)

    for host in others:
        host.kill()
    time.sleep(65)  # All certificates expire.
    for host in others:
        host.curvefs("server", "start")
    admin.wait_for(hosts=3, voters=3)
    writer.wait_for_progress()

    for remaining, host in (2, others[1]), (1, others[2]):
        host.curvefs("server", "leave")
        admin.wait_for(hosts=remaining, voters=remaining)
    admin.curvefs("server", "leave", code=ANY_FAILURE, says="no other host")
    last = site.new_host().join(admin.json("server", "invite")["invitation"])
    admin.curvefs("server", "leave")
    last.wait_for(hosts=1, voters=1)
    writer.verify(fs.mount() / "load")
    last.curvefs("fs", "create", "second", "--data", f"dir:{box / 'second'}")


@pytest.mark.long
def test_rotation_ends_the_access_of_an_administrator(box, site):
    mount = site.client(invitation := site.create_fs("home")).mount()
    writer = Writer(box, mount / "load")
    site.client(invitation, "sleeper").mount().umount()
    created = site.first.json("server", "invite", "--admin", "--once")
    remote = {"CURVEFS_INVITATION": created["invitation"], "CURVEFS_STATE_DIR": box / "admin"}
    address = box.json("topology", "list", "metaserver", env=remote)[0]["address"]
    box.curvefs("copyset", "list", "--server", address, env=remote)
    box.curvefs("status", env=remote | {"CURVEFS_STATE_DIR": box / "thief"}, code=ANY_FAILURE, says=INVALID)
    site.first.curvefs("server", "revoke", created["id"])
    old, = (box / "admin/invitations").iterdir()
    shutil.copy(site.first.dir / "tls/ca.pem", old)
    for command in ["copyset", "list", "--server", address], ["server", "invite"]:
        box.curvefs(*command, "--timeout", "2s", env=remote, code=ANY_FAILURE)
    writer.verify(site.client(invitation, "sleeper").mount() / "load")


@pytest.mark.long
def test_invitation_works_although_the_mds_is_late_with_a_new_authority(box, site):
    site.create_fs("home")
    admin, = site.add_hosts(1)
    old = (admin.dir / "tls/ca.pem").read_text()
    supervisors = [pid for pid in site.first.pids() if system.read_proc(pid, "comm") == b"curvefs\n"]
    with system.frozen(*supervisors):  # They write the certificate of the only MDS.
        admin.curvefs("server", "rotate", "--wait", "1s", code=ANY_FAILURE)
        wait_until(lambda: (admin.dir / "tls/ca.pem").read_text() != old, "the other host has the new authority")
        users = [box.fork(lambda: site.new_host().join(admin.json("server", "invite")["invitation"]).name),
                 box.fork(lambda: site.client(admin.json("fs", "invite", "home")["invitation"]).mount().umount())]
        time.sleep(8)  # A client rejects a server of another authority after five seconds.
    join_all(users)


@pytest.mark.long
def test_token_and_passphrase_are_replaced_under_a_lock(box, site):
    old, new = box.write("old.pass", "old secret"), box.write("new.pass", "new secret")
    invitation = site.create_fs("home", "--encrypt-passphrase-file", old)
    fs = site.client(invitation)
    mount = fs.mount("--encrypt-passphrase-file", old)
    writer = Writer(box, mount / "load")
    with open(mount / "locked", "wb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        for _ in range(2):
            site.first.curvefs("fs", "passphrase", "home", "--encrypt-passphrase-file", old, "--new-passphrase-file", new)
        weaker = site.first.json("fs", "invite", "home", "--read-only")["invitation"]
        box.curvefs("mount", "--upgrade", weaker, mount, code=ANY_FAILURE, says="other rights")
        first = site.first.json("fs", "token", "list", "home")[0]["id"]
        box.curvefs("mount", "--upgrade", site.first.json("fs", "invite", "home", "--once")["invitation"], mount)
        site.first.curvefs("fs", "token", "revoke", "home", first)
        file.write(b"data")
        os.fsync(file.fileno())
        fs.curvefs("mount", invitation, fs.free_mount_point(), "--encrypt-passphrase-file", old, code=ANY_FAILURE, says="passphrase")
        other = fs.mount("--encrypt-passphrase-file", new)  # The first invitation now stands for the new token.
        box.run("flock", "--nonblock", other / "locked", "true", code=1)
    writer.verify(other / "load")


@pytest.mark.long
def test_passphrase_of_a_standalone_file_system_is_replaced(box, standalone):
    old, new = box.write("old.pass", "old secret"), box.write("new.pass", "new secret")
    command = "fs", "passphrase", standalone.dir, "--new-passphrase-file", new, "--encrypt-passphrase-file"
    with standalone.mount("--encrypt-passphrase-file", old) as mount:
        write_synced(mount / "file", b"data" * 100_000)
        box.curvefs(*command, old, code=ANY_FAILURE, says="in use")
    box.curvefs(*command, box.write("wrong.pass", "wrong"), code=ANY_FAILURE, says="passphrase")
    box.curvefs(*command, old)
    assert (standalone.mount("--encrypt-passphrase-file", new) / "file").read_bytes() == b"data" * 100_000


@pytest.mark.long
@pytest.mark.parametrize("store", ["own", "s3"])
def test_standalone_file_system_becomes_shared(box, site, standalone, s3, store):
    data = os.urandom(300_000)
    with standalone.mount(*["--data", "s3://bucket/fs", *s3.options] * (store == "s3")) as mount:
        write_synced(mount / "file", data)
        box.curvefs("snapshot", "create", mount, "before")
        write_synced(mount / "file", data[::-1])
        site.first.curvefs("fs", "share", standalone.dir, "home", code=ANY_FAILURE, says="in use")
    fs = site.client(site.first.json("fs", "share", standalone.dir, "home")["invitation"])
    box.curvefs("mount", "--standalone", standalone.dir, box.mkdir("old"), code=ANY_FAILURE)
    assert len(site.first.json("fs", "token", "list", "home")) == 1
    with fs.mount() as a, fs.mount() as b:
        assert (a / "file").read_bytes() == data[::-1] and (a / ".snapshots/before/file").read_bytes() == data
        write_synced(a / "new", data)
        assert (b / "new").read_bytes() == data
    fs.fsck()


@pytest.mark.long
def test_init_continues_after_etcd_was_killed_with_an_empty_log(box, own_network):
    host = Host(box, 1)
    host.dir.mkdir(0o700)
    (host.dir / "server.log").mkdir()  # The command stops before it starts etcd.
    host.curvefs("server", "init", "--address", host.name, *QUICK, code=ANY_FAILURE)
    (host.dir / "server.log").rmdir()
    wal = host.dir / "etcd" / "member" / "wal"
    for directory in (wal.parent.parent, wal.parent, wal):
        directory.mkdir(0o700)
    # What etcd 3.4 had written when it was killed: a checksum, the ids, and an empty snapshot.
    header = ("040000000000008408041000000000001e00000000000082080110b0b889aa051a1408d29be0af81"
              "be83947b10aba4efcdaaddedcc7e00000e00000000000082080510bfc7a493011a04080010000000")
    (wal / f"{0:016}-{0:016}.wal").write_bytes(bytes.fromhex(header).ljust(4096, b"\0"))
    host.init()
    host.wait_for(hosts=1, voters=1)


@pytest.mark.full
def test_interrupted_commands_can_be_repeated(box, own_network):
    """Kills each command, and the host that it concerns, after ever longer times."""
    box.env["CURVEFS_STATE_DIR"] = box / "state"

    def interrupt(host, *command, victims):
        for step in range(26):  # The last attempt has four minutes.
            process = box.spawn(box.program("curvefs"), "server", *command, env=host.env)
            with contextlib.suppress(subprocess.TimeoutExpired):
                if process.wait(0.01 * 1.5 ** step) == 0:
                    return
            process.kill()
            process.wait(DEADLINE)
            victims[step % len(victims)].kill()
            if command[0] == "remove":
                victims[step % len(victims)].curvefs("server", "start")
                if "has no host" in (box / "background.log").read_text():
                    return
        raise AssertionError(f"{command} never succeeds")

    hosts = [Host(box, number) for number in (1, 2, 3, 4)]
    interrupt(hosts[0], "init", "--address", hosts[0].name, *QUICK, victims=hosts[:1])
    invitation = hosts[0].json("fs", "create", "home", "--data", f"dir:{box / 'home'}")["invitation"]
    box.curvefs("cp", box.write("file", "data"), invitation + "/file")
    for host in hosts[1:]:
        interrupt(host, "join", hosts[0].json("server", "invite", "--once")["invitation"], "--address", host.name, *QUICK,
                  victims=[host])
    hosts[0].wait_for(hosts=4, voters=3)
    box.curvefs("cat", invitation + "/file", says="data")
    interrupt(hosts[1], "remove", hosts[0].name, victims=hosts[2:])
    hosts[1].wait_for(hosts=3, voters=3)
    retry(lambda: box.curvefs("cat", invitation + "/file", says="data"), "the client returns")


@pytest.mark.full
def test_removed_keys_are_useless_while_a_voter_is_down_and_no_restart_follows(box, site):
    site.create_fs("home")
    first, (second, third, fourth) = site.first, site.add_hosts(3)
    second.wait_for(hosts=4, voters=3)
    shutil.copytree(first.dir / "tls", box / "stolen/tls")
    first.curvefs("server", "leave")
    fourth.kill()
    before = second.pids() | third.pids()
    thief = {"CURVEFS_SERVER_DIR": box / "stolen"}
    box.curvefs("server", "invite", "--admin", env=thief, code=ANY_FAILURE)
    wait_until(lambda: box.curvefs("copyset", "list", "--server", "127.0.0.1:8321", env=thief, code=None).code != 0,
               "the metaservers distrust the old authority")
    second.curvefs("status", code=1, says="being replaced")
    assert second.pids() | third.pids() == before
    fourth.curvefs("server", "start")
    second.wait_for(hosts=3, voters=3)


@pytest.mark.full
def test_join_does_not_replace_the_only_voter(box, site):
    fs = site.client(site.create_fs("home"))
    others = [site.new_host() for _ in range(2)]
    for host in others:
        host.curvefs("server", "join", site.invitation, "--address", host.name, "--zone", "rack", *QUICK)
    wait_until(lambda: [host["etcd"] for host in site.first.json("server", "list")["hosts"]] == ["voter"] * 3, "etcd grows")
    others[0].curvefs("status", code=1, says="fewer than three zones")
    invitation = others[0].json("server", "invite")["invitation"]
    site.first.kill()
    site.first.dir.rename(box / "unmounted")
    site.first.join(invitation, code=ANY_FAILURE, says="no majority without the old directory")
    shutil.rmtree(site.first.dir)
    (box / "unmounted").rename(site.first.dir)
    site.first.curvefs("server", "start")
    write_synced(fs.mount() / "file", b"data")


@pytest.mark.full
def test_lost_etcd_data_and_lost_majority(box, site):
    fs = site.client(site.create_fs("home"))
    first, (second, third) = site.first, site.add_hosts(2)
    first.wait_for(hosts=3, voters=3)
    with fs.mount() as mount:
        write_synced(mount / "file", b"data")
    second.kill()
    shutil.rmtree(second.dir / "etcd")
    second.curvefs("server", "start")
    first.wait_for(hosts=3, voters=3)
    second.kill()
    shutil.copytree(second.dir / "etcd", box / "old-etcd")
    second.curvefs("server", "start")
    first.wait_for(hosts=3, voters=3)
    first.curvefs("server", "invite")
    second.kill()
    shutil.rmtree(second.dir / "etcd")
    (box / "old-etcd").rename(second.dir / "etcd")
    second.curvefs("server", "start")
    first.wait_for(hosts=3, voters=3)

    replicas = [(row["copyset"], peer["replica"]) for row in first.json("copyset", "list") for peer in row["peers"]
                if peer["address"] == "127.0.0.1:8331"]
    first.wipe()
    second.wipe()
    third.curvefs("server", "stop")
    for copyset, replica in replicas:
        box.curvefs("copyset", "recover", copyset, replica, "--dir", third.dir / "metaserver", "--yes-i-know-data-may-be-lost")
    third.curvefs("server", "recover", "--yes")
    for lost in first, second:
        third.curvefs("server", "remove", lost.name)
    third.wait_for(hosts=1, voters=1)
    assert (fs.mount() / "file").read_bytes() == b"data"
