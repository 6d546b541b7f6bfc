"""Follows docs/deployment.md and docs/upgrading.md on containers in which systemd is process 1."""
import contextlib
import hashlib
import json
import os
import re
import shutil
import time

import pytest

from harness import system
from harness.containers import ROOT, Machine, debian_root, guide, previous_release
from harness.s3 import ACCESS_KEY, SECRET_KEY, start_test_server
from harness.util import DEADLINE, MIB, retry

pytestmark = [pytest.mark.package, pytest.mark.timeout(1800)]

UNIT = "curvefs-server"


class Host(Machine):
    def __init__(self, box, number):
        super().__init__(box, f"host{number}", debian_root(box, "trixie", "systemd-sysv", "dbus", "ifupdown", "fuse3",
                                                           "procps", "passwd", "etcd-server"))
        self.address = f"10.0.0.{number}"
        box.shell(f"ip link add {self.name} up master switch type veth peer eth0 netns {self.network}")
        (self.root / "root/.aws").mkdir()
        for path, text in {
                "etc/hostname": self.name, "etc/machine-id": f"{number:032}",
                # Unlike systemd-networkd, ifupdown really takes the interface down at shutdown.
                "etc/network/interfaces": f"auto eth0\niface eth0 inet static\n address {self.address}/24",
                "root/.aws/credentials": f"[default]\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key={SECRET_KEY}",
        }.items():
            (self.root / path).write_text(text + "\n")

    def power_on(self):
        self.box.run("nsenter", f"--net={self.network}", "ip", "address", "flush", "eth0")
        return self.boot("/sbin/init")

    def await_unit(self, unit="multi-user.target"):
        retry(lambda: self.shell(f"systemctl is-active {unit}"), f"{unit} is active on {self.name}")

    def install(self, directory):
        """Installs the packages in a directory, and checks that no server restarts."""
        self.box.shell(f"rm -rf {self.root}/next; mkdir {self.root}/next; cp {directory}/*_amd64.deb {self.root}/next")
        pids = f"systemctl show -p MainPID {UNIT} curvefs-etcd curvefs-mds curvefs-metaserver"
        before = self.shell(pids).stdout
        self.shell("cd /next; apt install -y --allow-downgrades ./curvefs_*.deb ./curvefs-server_*.deb")
        assert self.shell(pids).stdout == before

    def begin_shutdown(self):
        self.shell("systemctl poweroff", code=None)

    def finish_shutdown(self):
        self.process.wait(2 * DEADLINE)

    def assert_last_shutdown_was_clean(self):
        journal = self.shell("journalctl -o cat _PID=1").stdout.split("Shutting down.")[-2].split("Startup finished")[-1]
        assert not re.search("timed out|ordering cycle|(?m:^(?!killed).*SIGKILL)|curvefs.*Failed with", journal), journal


class Site:
    def __init__(self, box):
        self.box = box
        box.shell("ip link add switch up type bridge; ip address add 10.0.0.254/24 dev switch")
        self.s3 = start_test_server(box, "--bucket", "my-bucket", region="us-east-1")
        box.spawn("socat", "TCP-LISTEN:9000,bind=10.0.0.254,fork,backlog=100", self.s3.endpoint.replace("http://", "TCP:"))
        self.hosts = []

    def admin(self, script, **options):
        return self.hosts[-1].shell(script, **options)

    def report(self):
        for host in self.hosts:  # pytest shows this after a failure.
            print(host.shell("journalctl -n 150 --grep '^[^{]'", code=None).output)

    def await_health(self):
        retry(lambda: self.admin("curvefs status"), "the cluster is healthy", timeout=3 * DEADLINE)

    def new_host(self, number):
        host = Host(self.box, number).power_on()
        host.await_unit()
        host.shell("cd /root; cp /dist/*_amd64.deb .\n" + guide("install.md", "apt install"))
        return host

    def join(self, host, invitation):
        host.shell(guide("deployment.md", "server join").replace("curvefs://...", invitation))
        return host

    def found(self, init_options="", create_options=""):
        """Creates a cluster and a file system on the first host, and returns the invitations for hosts and for clients."""
        create = guide("deployment.md", "fs create").replace("https://s3.example.org", "http://10.0.0.254:9000")
        return [re.search(r"curvefs://\S+", self.admin(f"{script.rstrip()} {options}").stdout)[0]
                for script, options in ((guide("deployment.md", "server init"), init_options), (create, create_options))]

    def deploy(self):
        self.hosts = [self.new_host(1)]
        for_hosts, for_clients = self.found()
        self.admin(guide("deployment.md", "curvefs mount").replace("curvefs://...", for_clients))
        self.admin("echo first >/mnt/first")
        self.hosts += [self.join(self.new_host(number), for_hosts) for number in (2, 3)]
        self.await_health()
        self.hosts[0].shell("grep first /mnt/first; curvefs umount /mnt")
        for host in self.hosts:
            host.shell("mkdir -p /etc/curvefs\n" + guide("deployment.md", "--out /etc"))
            host.shell("cat >>/etc/fstab; systemctl daemon-reload; systemctl start /home", input=guide("deployment.md", "_netdev"))


@pytest.fixture(scope="module")
def deployed_site(module_box):
    with system.new_network():
        site = Site(module_box)
        site.deploy()
        yield site


@pytest.fixture
def site(deployed_site):
    deployed_site.await_health()
    yield deployed_site
    deployed_site.report()


@pytest.fixture
def empty_site(box):
    with system.new_network():
        site = Site(box)
        yield site
        site.report()


@pytest.fixture(scope="module")
def next_packages(module_box):
    """A directory with packages of the current programs, which have a higher revision."""
    with system.host_network():
        module_box.run(ROOT / "scripts/package.sh", "x86_64", module_box / "next", "deb", env={"REVISION": 2}, timeout=600)
    return module_box / "next"


def leave_dirty_data(host, path):
    """Starts a service that writes a file, and neither closes nor syncs it. Returns the checksum."""
    data = os.urandom(3 * MIB // 2).hex()
    (host.root / "srv/data").write_text(data)
    host.shell(f"""systemd-run -p RequiresMountsFor={path} perl -e \
                     'open I, "/srv/data"; open O, ">{path}"; syswrite O, <I>; mkdir "/run/written"; sleep'""")
    retry(lambda: host.shell("rmdir /run/written"), "the service has written the file")
    return hashlib.md5(data.encode()).hexdigest()


def test_units_are_valid_and_hardened(site):
    for unit in UNIT, "curvefs-etcd", "curvefs-mds", "curvefs-metaserver":
        assert site.hosts[0].shell(f"systemd-analyze verify {unit}.service").output == ""
        print(site.hosts[0].shell(f"systemd-analyze security --threshold=20 {unit}").stdout.splitlines()[-1])


@pytest.mark.parametrize("index", range(3))
def test_shutdown_stores_dirty_data_before_the_network_stops(site, index):
    host, other = site.hosts[index], site.hosts[index - 1]
    with system.frozen(site.s3.pid):
        checksum = leave_dirty_data(host, f"/home/{host.name}")
        host.begin_shutdown()
        assert not system.has_exited(host.pid, 5)
    host.finish_shutdown()
    other.shell(f"md5sum /home/{host.name}", says=checksum)
    host.power_on().await_unit("home.mount")
    host.shell(f"md5sum /home/{host.name}", says=checksum)
    host.assert_last_shutdown_was_clean()


def test_servers_outlast_the_mounts_of_their_host(site):
    host, _, down = site.hosts
    down.shell("systemctl stop " + UNIT)  # The majority now depends on `host`.
    with system.frozen(site.s3.pid):
        checksum = leave_dirty_data(host, "/home/last")
        host.begin_shutdown()
        assert not system.has_exited(host.pid, 5)
    host.finish_shutdown()
    down.shell("systemctl start " + UNIT)
    host.power_on().await_unit("home.mount")
    host.shell("md5sum /home/last", says=checksum)
    host.assert_last_shutdown_was_clean()


SESSION = "systemd-run --scope --slice user.slice -p After=systemd-user-sessions.service -p SendSIGHUP=yes"
SERVICE = "systemd-run -E HOME=/root -p Type=forking"
CRON = "systemd-run -E HOME=/root -p Type=oneshot -p RemainAfterExit=yes -p KillMode=process"
# These write $M/file at different times of a shutdown.
OPENS_LATE = """systemd-run -r -p RequiresMountsFor=$M -p ExecStop='sleep 3' \
                  -p ExecStop="dd if=/dev/urandom of=$M/file bs=1MB count=3" true"""
WRITES_LATE = """systemd-run -p Type=forking perl -e 'open O, ">$ARGV[0]";
                   local $SIG{TERM} = sub { sleep 3; syswrite O, "x" x 3e6; exit }; fork or sleep' $M/file"""
NEVER_STOPS = CRON + """ perl -e 'exit if fork; open O, ">$ARGV[0]"; sleep 1 until -e "/run/nologin";
                                  syswrite O, "x" x 3e6; sleep' $M/file"""
SHUTDOWN_CASES = {
    "session": f"{SESSION} $MOUNT $S3; {OPENS_LATE}",
    "local": f"{SESSION} $MOUNT; {OPENS_LATE}",
    "cron": f"{CRON} $MOUNT $S3; {OPENS_LATE}",
    "bound": f"{SESSION} $MOUNT $S3; mount --mkdir --bind $M $M.2; M=$M.2; {OPENS_LATE}",
    "nested": f"{SESSION} $MOUNT $S3; mount --mkdir -t tmpfs tmp $M/tmp; {OPENS_LATE}",
    "upgraded": f"{SESSION} $MOUNT $S3; curvefs mount --upgrade $M; {NEVER_STOPS}",
    "detached": f"{SESSION} $MOUNT $S3; {WRITES_LATE}; umount -l $M",
    "impatient": f"{SERVICE} -p TimeoutStopSec=16 $MOUNT $S3; {WRITES_LATE}; {CRON} sh -c \"cd $M; sleep 999 &\"",
    "killed": f"""{CRON} -u killed -p KillMode=mixed -p ExecStop="dd if=/dev/urandom of=$M/new bs=1MB count=3" \
                    -p ExecStop="mv $M/new $M/file" $MOUNT $S3""",
    "service": f"{SERVICE} $MOUNT $S3; {WRITES_LATE}",
}


@pytest.mark.parametrize("unit", ["packaged", "missing"])
def test_mounts_outlast_their_users_but_not_the_network(site, unit):
    host = site.hosts[unit == "missing"]
    if unit == "missing":
        host.shell("""systemctl stop curvefs-shutdown; find /usr/lib/systemd -name 'curvefs-shutdown*' -delete
                      systemctl daemon-reload; stat -f /home""")
    def run(name, script):
        return host.shell(f"""M=/m/{name}; mkdir -p $M; MOUNT="curvefs mount --standalone /srv/{name} $M"
            S3="--s3-endpoint http://10.0.0.254:9000 --s3-region us-east-1 --data s3://my-bucket/{unit}/{name}"
            {script}""")
    for name, script in SHUTDOWN_CASES.items():
        assert "unmount" not in run(name, script).output
    run("unprivileged", f"""useradd -m user; chown user $M
        systemd-run --uid user -p Type=forking -p After=curvefs-shutdown.service -E DBUS_SYSTEM_BUS_ADDRESS=unix:path=/missing \\
          curvefs mount --standalone /var/tmp/unprivileged $M; {OPENS_LATE}""")
    run("ended", f"{SERVICE} $MOUNT; {OPENS_LATE}")
    host.begin_shutdown()
    host.finish_shutdown()
    host.power_on().await_unit("home.mount")
    assert host.shell("find /m -type f").stdout == "", "a program wrote underneath a mount point"
    host.shell("journalctl --grep 'ended/file.*not connected'")
    sizes = {name: run(name, "$MOUNT >&2; cat $M/file | wc -c; curvefs umount $M >&2").stdout for name in SHUTDOWN_CASES}
    assert sizes == dict.fromkeys(SHUTDOWN_CASES, "3000000\n")
    host.assert_last_shutdown_was_clean()


def test_network_outlasts_a_writer_that_is_not_ordered_after_the_mount(site):
    host, other, _ = site.hosts
    host.shell("""systemd-run perl -e 'local $SIG{TERM} = sub { sleep 6; syswrite O, "x" x 3e6; exit };
                                       open O, ">/home/busy"; sleep'""")
    retry(lambda: host.shell("ls /home/busy"), "the service has opened the file")
    host.begin_shutdown()
    host.finish_shutdown()
    host.power_on().await_unit("home.mount")
    assert other.shell("wc -c </home/busy").stdout == "3000000\n"
    host.assert_last_shutdown_was_clean()


@contextlib.contextmanager
def appending_writer(host, name):
    """Appends, syncs and reads numbers in /home/NAME meanwhile. The writer exits at any error."""
    (host.root / "srv/writer").write_text(f"""exec >/home/{name}
        until [ -e /run/stop ]; do echo $((++n)); sync /home/{name}; [ $(tail -n 1 /home/{name}) = $n ]; sleep 0.05; done; echo $n >/run/count""")
    host.shell(f"rm -f /run/stop /run/count; systemd-run --unit writer-{name} bash -e /srv/writer")
    yield
    host.shell(f"systemctl is-active writer-{name}; touch /run/stop")
    count = retry(lambda: host.shell("grep . /run/count").stdout, "the writer finishes")
    host.shell(f"seq {int(count)} | cmp - /home/{name}")


def test_rolling_upgrade_does_not_disturb_a_writer(site, next_packages):
    with appending_writer(site.hosts[0], "log"):
        for host in site.hosts:
            host.install(next_packages)
        for host in site.hosts:
            retry(lambda: site.admin(f"curvefs ok-to-stop {host.address}"), f"{host.name} may stop")
            host.shell(f"systemctl restart {UNIT}")
            site.await_health()
        for host in site.hosts:
            host.shell("curvefs mount --upgrade /home")


def test_cluster_and_mounts_return_after_all_hosts_are_killed(site):
    site.hosts[0].shell("echo synced >/home/synced; sync /home/synced")
    for host in site.hosts:
        host.cut_power()
    first = site.hosts[0].power_on()
    assert not system.has_exited(first.pid, 45)  # The other hosts take longer to boot.
    for host in site.hosts[1:]:
        host.power_on()
    for host in site.hosts:
        host.await_unit("home.mount")
        host.shell("grep synced /home/synced")


def test_writer_outlives_every_original_host_and_every_secret(empty_site):
    site = empty_site
    client, site.hosts = site.new_host(9), [site.new_host(1)]
    for machine in client, site.hosts[0]:
        machine.shell("umask 077; echo old secret >/etc/old.pass; echo new secret >/etc/new.pass")
    _, invitation = site.found("--certificate-lifetime 1m", "--encrypt-passphrase-file /etc/old.pass")
    client.shell("rm -r /root/.aws; umask 077; mkdir -p /etc/curvefs; cat >/etc/curvefs/home.invitation", input=invitation)
    client.shell("cat >>/etc/fstab; systemctl daemon-reload; systemctl start /home",
                 input=guide("deployment.md", "_netdev").replace("nofail", "nofail,encrypt-passphrase-file=/etc/old.pass"))

    def join(*hosts):
        for_hosts = site.admin("curvefs server invite").stdout.strip()
        site.hosts += [site.join(host, for_hosts) for host in hosts]
        site.await_health()

    with appending_writer(client, "log"):
        join(site.new_host(2), site.new_host(3))
        first, second, third = site.hosts
        join(site.new_host(4), site.new_host(5))
        site.hosts.remove(second)
        second.shell(f"systemctl kill -s KILL {UNIT}; systemctl stop {UNIT}; rm -r /var/lib/curvefs")
        join(second)

        site.admin("curvefs server rotate", timeout=5 * DEADLINE)
        first.shell("curvefs fs passphrase home --encrypt-passphrase-file /etc/old.pass --new-passphrase-file /etc/new.pass")
        token, = json.loads(site.admin("curvefs fs token list home --json").stdout)
        replacement = json.loads(site.admin("curvefs fs invite home --json").stdout)["invitation"]
        client.shell(f"sed -i s/old.pass/new.pass/ /etc/fstab; curvefs mount --upgrade {replacement} /home")
        site.admin(f"curvefs fs token revoke home {token['id']}")

        site.hosts = [host for host in site.hosts if host not in (first, second, third)]
        first.shell("curvefs server leave", timeout=5 * DEADLINE)
        first.shell(f"! systemctl is-enabled {UNIT}")
        site.await_health()
        second.cut_power()
        site.admin(f"curvefs server remove {second.address}", timeout=10 * DEADLINE)
        join(site.new_host(6))
        third.shell("curvefs server leave", timeout=10 * DEADLINE)
        site.await_health()

        for host in site.hosts:
            host.begin_shutdown()
        for host in site.hosts:
            host.finish_shutdown()
        time.sleep(61)  # Every certificate expires.
        for host in site.hosts:
            host.power_on()
        site.await_health()
    checksum = client.shell("md5sum /home/log").stdout
    client.cut_power()
    client.power_on().await_unit("home.mount")  # Its invitation names none of the current hosts.
    assert client.shell("md5sum /home/log").stdout == checksum


def test_cluster_of_the_first_release_is_upgraded_and_rolled_back_under_a_writer(empty_site, next_packages):
    old, site = previous_release(), empty_site
    site.hosts = [Host(site.box, number).power_on() for number in (1, 2, 3)]
    files = site.hosts[-1].root / "root/site"

    def admin(script):
        return site.admin("cd /root/site; . admin/env.sh\n" + script)

    def eventually(script):
        retry(lambda: admin(script), f"`{script}` succeeds", timeout=3 * DEADLINE)

    for host in site.hosts:
        host.await_unit()
        host.install(old / "build/dist")
    site.admin(guide("deployment.md", "cluster init", old))
    for host in site.hosts:
        shutil.copytree(files / "servers" / host.address, host.root / "root/HOST")
        host.shell("cd /root\n" + guide("deployment.md", "HOST/*", old))
    eventually("curvefs status")
    admin(guide("deployment.md", "fs create", old).replace("https://s3.example.org", "http://10.0.0.254:9000"))
    for host in site.hosts:
        site.box.shell(f"cp {files}/client/* {files}/home.token {host.root}/etc/curvefs")
        host.shell("cat >>/etc/fstab; systemctl daemon-reload; systemctl start /home", input=guide("deployment.md", "_netdev", old))

    upgrade = [(8200, "systemctl restart curvefs-metaserver"), (8300, "systemctl restart curvefs-mds"),
               (None, "curvefs mount --upgrade /home")]
    with appending_writer(site.hosts[0], "log"):
        for packages, steps in (next_packages, upgrade), (old / "build/dist", upgrade[::-1]), (next_packages, upgrade):
            for host in site.hosts:
                host.install(packages)
            for port, command in steps:
                for host in site.hosts:
                    if port:
                        eventually(f"curvefs ok-to-stop {host.address}:{port}")
                    host.shell(command)
            eventually("curvefs status")
    checksum = admin("md5sum /home/log").stdout
    for host in site.hosts:
        host.cut_power()
    for host in site.hosts:
        host.power_on()
    eventually("curvefs status; systemctl is-active home.mount")
    assert admin("md5sum /home/log").stdout == checksum
