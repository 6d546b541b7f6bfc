"""Containers made of plain namespaces, for the tests of the packages, of systemd and of Kubernetes."""
import hashlib
import os
import re
import shutil
import signal
from pathlib import Path

from harness import system
from harness.util import DEADLINE, require_fuse, require_programs, retry, wait_until

ROOT = Path(__file__).resolve().parents[3]
DIST = ROOT / "build/dist"  # filled by `make dist`

# Runs in the new namespaces. /proc/sys and /sys are read-only, because most of their settings are machine-wide.
_ENTER_ROOT = """
cd "$1"; mount --bind . .; cd "$1"
mkdir -p dist; mount -o bind,ro "$2" dist; shift 2
mount -t proc proc proc; mount -o bind,ro proc/sys proc/sys; ln -sf ../proc/self/mounts etc/mtab
mount -t sysfs -o ro sysfs sys; mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev; mount -t tmpfs -o mode=755 tmpfs run
cp -a /dev/{null,zero,full,random,urandom,tty,fd,std*} dev; mknod -m 666 dev/fuse c 10 229
mount --mkdir -t devpts -o ptmxmode=666 devpts dev/pts; ln -s pts/ptmx dev/ptmx
pivot_root . mnt; PATH=/usr/bin:/bin; umount -l /mnt; mount --make-rshared /; touch /run/entered
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-audit_control env -i container=unshare "$@"
"""


def guide(page, text, root=ROOT):
    """Returns the code block of a page that contains `text`."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", (root / "docs" / page).read_text(), re.M | re.S)
    return next(block for block in blocks if text in block)


def artifact(pattern, root=ROOT):
    """Returns the one result of `make dist` that matches the pattern."""
    path, = (root / "build/dist").glob(pattern)
    return path


def previous_release():
    """Returns a checkout of the previous release in which `make dist` has run."""
    assert (ROOT / "build/previous/build/dist").exists(), "run scripts/build_previous.sh first"
    return ROOT / "build/previous"


def debian_root(box, suite, *packages):
    """Returns a root directory with these packages, which must not be changed. It is cached in build/roots."""
    require_programs("mmdebstrap")
    path = ROOT / f"build/roots/{suite}-{hashlib.sha1(' '.join(packages).encode()).hexdigest()[:8]}"
    if not path.exists():
        partial = path.with_suffix(f".{os.getpid()}")
        partial.mkdir(parents=True)
        with system.host_network():
            box.run("mmdebstrap", "--variant=apt", *(f"--include={name}" for name in packages),
                    f"--setup-hook={ROOT}/scripts/copy_apt_settings.sh", suite, partial,
                    os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian"), timeout=1800)
        partial.rename(path)
    return path


def _remove_cgroup(path):
    for directory, _, _ in os.walk(path, topdown=False):
        os.rmdir(directory)


def _create_cgroups(box, name):
    """Creates a cgroup in each hierarchy, and returns their directories."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    created = []
    for top, kind, options in system.mount_table():
        if kind == "cgroup":
            parent = next(path for controllers, path in own.items() if set(controllers.split(",")) <= options)
        elif kind == "cgroup2":
            parent = os.path.dirname(own[""])  # A cgroup that has processes cannot delegate controllers.
        else:
            continue
        path = Path(f"{top}/{parent}/{box.path.name}-{name}")
        path.mkdir()
        box.defer(retry, lambda path=path: _remove_cgroup(path), f"{path} is unused")
        for setting in ("cpuset.cpus", "cpuset.mems") if "cpuset" in options else ():
            shutil.copyfile(path.parent / setting, path / setting)
        created.append(path)
    return created


class Namespaces:
    """A process tree with its own cgroups, and with all kinds of namespaces except that of users."""

    def __init__(self, box, name):
        require_fuse()
        self.box, self.name, self.process, self.pid = box, name, None, None
        self._cgroups = _create_cgroups(box, name)
        # The network outlives a restart of the processes.
        self.network = box.write(f"{name}.net", "")
        box.run("unshare", f"--net={self.network}", "ip", "link", "set", "lo", "up")

    def start(self, script, *arguments):
        """Runs a shell script as process 1, and waits until it creates /run/entered."""
        join = "".join(f"echo $$ >{path}/cgroup.procs; " for path in self._cgroups) + 'exec "$@"'
        self.process = self.box.spawn("sh", "-ec", join, "sh", "nsenter", f"--net={self.network}", "unshare", "--mount",
                                      "--uts", "--ipc", "--cgroup", "--pid", "--kill-child", "bash", "-ec", script,
                                      "bash", *arguments, log=self.name)
        self.pid, = wait_until(lambda: [pid for pid in system.all_pids() if system.parent_of(pid) == self.process.pid
                                        and os.path.exists(f"/proc/{pid}/root/run/entered")], f"{self.name} starts")
        return self

    def shell(self, script, **options):
        """Runs a Bash script inside, with the options of Sandbox.run()."""
        return self.box.run("nsenter", "--all", "--target", self.pid, "env", "-i", "HOME=/root",
                            "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "bash", "-eo", "pipefail", "-c", script, **options)


class Machine(Namespaces):
    """A container on a private copy of a root directory. It sees the results of `make dist` in /dist."""

    def __init__(self, box, name, root):
        super().__init__(box, name)
        self.root = box / name
        box.run("cp", "-a", root, self.root)

    def boot(self, *init):
        return self.start(_ENTER_ROOT, self.root, DIST, *init or ["bash", "-c", "while :; do sleep 1d; done"])

    def cut_power(self):
        system.send_signal(self.pid, signal.SIGKILL)
        self.process.wait(DEADLINE)
