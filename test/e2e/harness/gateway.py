"""A gateway that is set up by the commands of docs/gateways.md."""
import os
import re
import shutil
import signal
import socket
from pathlib import Path

from harness import system
from harness.filesystem import Mount
from harness.util import DEADLINE, opened, require_fuse, wait_until

ROOT = Path(__file__).resolve().parents[3]
ADDRESS, PASSWORD = "127.0.0.1", "a test password"
USER, UID = "gateway", 2049  # The guide creates this user.


def recipe(title):
    """Returns the blocks of shell and Python code in a section of the guide."""
    section = (ROOT / "docs/gateways.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(r"```(?:sh|python)\n(.*?)```", section, re.S)


def _isolate_system_directories(box):
    """Hides all changes to the system's users, configuration and server state until the sandbox is closed."""
    system.require_private_mounts()
    box.run("mount", "-t", "tmpfs", "tmpfs", box.mkdir("etc"))
    layers = f"lowerdir=/etc,upperdir={box.mkdir('etc/upper')},workdir={box.mkdir('etc/work')}"
    box.run("mount", "-t", "overlay", "-o", layers, "overlay", "/etc")
    box.defer(system.detach, "/etc")
    for path in "/run", "/var/log", "/var/lib/nfs", "/var/lib/samba", "/var/cache/samba":
        box.run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", path)
        box.defer(system.detach, path)
    for path in "/var/log/samba", "/var/lib/samba/private":  # The Debian packages create these.
        os.mkdir(path)


class Server:
    """A server that a block of the guide runs in the foreground."""

    def __init__(self, box, name, script, port):
        self._box, self._name, self._script, self._port = box, name, script, port
        self.start()

    def _is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex((ADDRESS, self._port)) == 0

    def start(self):
        self._shell = self._box.spawn("sh", "-ec", self._script, log=self._name)
        wait_until(lambda: self._shell.poll() is not None or self._is_listening(), f"{self._name} listens")
        assert self._shell.poll() is None, f"{self._name} has exited"

    def kill(self):
        """Kills the server and its descendants."""
        pids = [self._shell.pid] if self._shell.poll() is None else []
        for parent in pids:
            system.send_signal(parent, signal.SIGSTOP)
            pids += [pid for pid in system.all_pids() if system.parent_of(pid) == parent]
        for pid in reversed(pids):
            system.kill_and_wait(pid)
        self._shell.wait(DEADLINE)


class Gateway:
    """A file system with three partitions, the gateway's `mount` of it, and two other mounts.

    `views` has the served directory on each of the other mounts, which use the default options. If `default_options`
    is true, the gateway's mount also omits the options that the guide recommends.
    """

    def __init__(self, box, cluster, default_options):
        require_fuse()
        _isolate_system_directories(box)
        self.box, self.default_options = box, default_options
        self.fs = cluster.create_fs(box, "--partitions", 3)
        # The gateway's user may not have access to the build directory.
        shutil.copy(ROOT / "build/gateways/versitygw", box.mkdir("bin"))
        box.env.update(URL=self.fs.url, MNT=box.mkdir("gateway"), ADDRESS=ADDRESS, CLIENTS=f"{ADDRESS}/32",
                       PASSWORD=PASSWORD, RCLONE_CONFIG=box / "rclone.conf",
                       PATH=f"{box / 'bin'}:{box.build_dir}:{os.environ['PATH']}:/usr/sbin")
        self._mount_command, create_directory = recipe("Prepare the gateway")
        if default_options:
            self._mount_command = self._mount_command.split(" --")[0]
        self.start_mount()
        box.shell(create_directory)
        self.views = [self.fs.mount() / "shared" for _ in range(2)]

    def start_mount(self):
        log_file = self.box / "gateway.log"
        self.box.shell(self._mount_command, env={"CURVEFS_LOG_FILE": log_file})
        self.mount = Mount(self.box, self.box / "gateway", log_file, None)

    def remount(self):
        """Kills the mount, and replaces it by one that has another device number, as a reboot can."""
        device = os.stat(self.mount).st_dev
        with opened(self.mount, os.O_PATH):  # The descriptor prevents the reuse of the device number.
            self.mount.kill()
            self.start_mount()
        assert os.stat(self.mount).st_dev != device
