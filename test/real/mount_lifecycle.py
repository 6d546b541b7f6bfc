#!/usr/bin/env python3
"""Tests path checks, file permissions, repeated mounts, remounts and SIGHUP, standalone and in a cluster.

usage: mount_lifecycle.py --curvefs PROGRAM [unittest arguments]

The tests run in their own mount and PID namespaces, so they can install mount helpers and leave no process behind.
"""
import errno
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest

CURVEFS = os.path.realpath(sys.argv[2])
OTHER_UID = 54321
AS_OTHER = ["setpriv", f"--reuid={OTHER_UID}", f"--regid={OTHER_UID}", "--clear-groups"]
CONTAINER = ["unshare", "--mount", "--pid", "--fork", "--mount-proc"]
TIMEOUT_S = 120


def run(*command, **options):
    return subprocess.run([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S, **options)


def must(*command, **options):
    result = run(*command, **options)
    assert result.returncode == 0, f"{command} exited with {result.returncode}: {result.stdout}"
    return result.stdout


def wait_until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)


def mounts_at(path):
    """Returns the set of options of each mount at `path`."""
    rows = [line.split() for line in pathlib.Path("/proc/self/mounts").read_text().splitlines()]
    return [set(row[3].split(",")) for row in rows if row[1] == str(path)]


def state_of(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0]
    except (FileNotFoundError, ProcessLookupError):
        return "Z"


def contains(path, text):
    return path.exists() and text in path.read_text()


class MountTests:
    """Tests for both modes. A subclass provides `source`, the arguments that name the file system."""

    def setUp(self):
        self.top = pathlib.Path(tempfile.mkdtemp())
        self.top.chmod(0o755)
        self.mnt = self.top / "mnt"
        self.mnt.mkdir()

    def tearDown(self):
        if mounts_at(self.mnt):
            must(CURVEFS, "umount", self.mnt)

    def mount(self, *options):
        must(CURVEFS, "mount", *self.source, self.mnt, *options)
        return self.pid()

    def pid(self):
        return int(re.search(r"mount.pid = (\d+)", (self.mnt / ".curvefs.config").read_text())[1])

    def assert_fails(self, text, *command, **options):
        result = run(*command, **options)
        self.assertNotEqual(result.returncode, 0, command)
        self.assertIn(text, result.stdout, command)

    def assert_refused(self, text, *arguments, **options):
        self.assert_fails(text, CURVEFS, "mount", *self.source, self.mnt, *arguments, **options)
        self.assertEqual(mounts_at(self.mnt), [])

    def assert_private(self, top):
        paths = [top, *top.rglob("*")]
        self.assertEqual([f"{p} {p.lstat().st_mode:o}" for p in paths if p.lstat().st_mode & 0o077], [])

    def assert_read_only(self):
        with self.assertRaises(OSError) as error:
            (self.mnt / "refused").touch()
        self.assertEqual(error.exception.errno, errno.EROFS)

    def assert_reopens_log(self, pid, log):
        log.rename(log.with_suffix(".old"))
        os.kill(pid, signal.SIGHUP)
        wait_until("the log is reopened", lambda: contains(log, "reopened the log file"))
        self.assertEqual(log.stat().st_mode & 0o777, 0o600)

    def test_refuses_paths_into_mount_point(self):
        (self.top / "alias").symlink_to("mnt")
        (self.top / "dangling").symlink_to("mnt/missing")
        (self.top / "bind").mkdir()
        must("mount", "--bind", self.top, self.top / "bind")
        for path in ("mnt/new/x", "alias/x", "dangling", "bind/mnt/x"):
            for option in ("--cache-dir", "--log-file"):
                self.assert_refused("leads into the mount point", option, path, cwd=self.top)
        for option in ("encrypt-passphrase-file", "encrypt-rsa-key", "token-file", "tls-ca", "tls-cert", "tls-key", "s3-ca"):
            self.assert_refused("leads into the mount point", f"--{option}", self.top / "alias/x")
        self.assertEqual(list(self.mnt.iterdir()), [])

    def test_refuses_paths_of_other_users(self):
        public = self.top / "public"
        public.mkdir()
        public.chmod(0o1777)
        must(*AS_OTHER, "sh", "-c", f"mkdir theirs && touch log && ln -s {self.top} link", cwd=public)
        for option, path in (("--cache-dir", "theirs"), ("--cache-dir", "theirs/new"), ("--cache-dir", "link"),
                             ("--log-file", "log"), ("--log-file", "link/log")):
            self.assert_refused("owned by another user", option, public / path)
        self.mount("--cache-dir", public)
        must(CURVEFS, "umount", self.mnt)
        lock, = public.glob("*-*/LOCK")
        self.assert_private(lock.parent)
        lock.unlink()
        lock.symlink_to(self.top / "victim")
        self.assert_refused("is a symbolic link", "--cache-dir", public)
        self.assert_refused("is a symbolic link", "--log-file", lock)
        self.assertFalse((self.top / "victim").exists())
        lock.unlink()
        os.chown(lock.parent / "read", OTHER_UID, 0)
        self.assert_refused("owned by another user", "--cache-dir", public)

    def test_mounts_again_while_previous_process_is_exiting(self):
        options = ("--cache-dir", self.top / "cache")
        old = self.mount(*options)
        (self.mnt / "again").write_text("data")
        must("sync", self.mnt / "again")
        os.kill(old, signal.SIGSTOP)
        wait_until("the process stops", lambda: state_of(old) == "T")
        must("umount", "-c", "-i", self.mnt)
        new = subprocess.Popen([CURVEFS, "mount", *self.source, self.mnt, *options])
        with self.assertRaises(subprocess.TimeoutExpired):
            new.wait(0.5)
        os.kill(old, signal.SIGCONT)
        self.assertEqual(new.wait(TIMEOUT_S), 0)
        self.assertEqual((self.mnt / "again").read_text(), "data")

    def test_mounts_again_after_container_restart(self):
        # Holding the first PID namespace open prevents the kernel from reusing its number.
        keep = self.top / "namespace"
        keep.touch()
        command = " ".join(map(str, [CURVEFS, "mount", *self.source, self.mnt]))
        must("unshare", "--mount", f"--pid={keep}", "--fork", "--mount-proc", "sh", "-c", command)
        must(*CONTAINER, "sh", "-c", f"{command} && {CURVEFS} umount {self.mnt}")

    def test_refuses_to_stack_on_live_mount(self):
        pid = self.mount()
        self.assert_fails("is already mounted at", CURVEFS, "mount", *self.source, self.mnt)
        self.assert_fails("is already mounted at", CURVEFS, "mount", "--standalone", self.top / "second", self.mnt)
        self.assertEqual(len(mounts_at(self.mnt)), 1)
        os.kill(pid, signal.SIGKILL)
        self.mount()
        self.assertEqual(len(mounts_at(self.mnt)), 1)

    def test_sighup_reopens_log(self):
        pid = self.mount("--log-file", self.top / "mount.log")
        self.assert_reopens_log(pid, self.top / "mount.log")
        self.assertEqual(os.readlink(f"/proc/{pid}/fd/2"), str(self.top / "mount.log"))
        self.assertEqual(self.pid(), pid)

    def test_remounts_read_only_and_back(self):
        self.mount("-o", "nosuid,nodev,atime=strict,commit-interval=60s")
        file = self.mnt / "remounted"
        with file.open("w") as writer:
            writer.write("data")
            self.assert_fails("open for writing", "mount", "-o", "remount,ro", self.mnt)
        self.assert_fails("cannot change the option 'threads'", "mount", "-o", "remount,ro,threads=3", self.mnt)
        must("mount", "-o", "remount,ro,commit-interval=60s", self.mnt)
        self.assert_read_only()
        self.assert_fails("read-only", CURVEFS, "compact", file)
        must("mount", "-o", "remount,rw,noexec", self.mnt)
        self.assertLessEqual({"rw", "nosuid", "nodev", "noexec"}, mounts_at(self.mnt)[0])
        must("mount", "-o", "remount,exec", self.mnt)
        self.assertNotIn("noexec", mounts_at(self.mnt)[0])
        file.write_text("synced by the remount")
        must("/sbin/mount.curvefs", self.source[-1], self.mnt, "-o", "remount,ro")
        os.kill(self.pid(), signal.SIGKILL)
        self.mount()
        self.assertEqual(file.read_text(), "synced by the remount")

    def test_remounts_writable_when_started_read_only(self):
        self.mount()
        must(CURVEFS, "umount", self.mnt)
        pid = self.mount("-o", "ro,noexec")
        root = os.open(self.mnt, os.O_RDONLY)
        self.assert_fails("it is in use", "mount", "-o", "remount,rw", self.mnt)
        os.close(root)
        self.assert_read_only()
        must("mount", "-o", "remount,rw", self.mnt)
        (self.mnt / "writable").write_text("data")
        must("sync", self.mnt / "writable")
        self.assertLessEqual({"rw", "noexec"}, mounts_at(self.mnt)[0])
        self.assertEqual(self.pid(), pid)


class Standalone(MountTests, unittest.TestCase):
    @property
    def source(self):
        return ["--standalone", self.top / "fs"]

    def test_creates_private_files_under_default_acl(self):
        must("setfacl", "-d", "-m", "o::rwx", self.top)
        self.mount("--meta-engine", "rocksdb", "--cache-dir", self.top / "cache")
        (self.mnt / "file").write_bytes(os.urandom(1 << 20))
        self.assertEqual((self.mnt / "file").stat().st_mode & 0o777, 0o644)
        must(CURVEFS, "umount", self.mnt)
        (self.top / "dump.tmp").symlink_to("victim")
        must(CURVEFS, "dump", self.top / "fs", self.top / "dump")
        must(CURVEFS, "load", self.top / "dump", self.top / "copy")
        self.assertFalse((self.top / "victim").exists())
        for name in ("fs", "cache", "dump", "copy"):
            self.assert_private(self.top / name)

    def test_tools_refuse_writable_directory(self):
        self.mount()
        must(CURVEFS, "umount", self.mnt)
        (self.top / "fs/meta/journal").chmod(0o777)
        self.assert_refused("writable by other users")
        for tool in ("fsck", "gc", "dump"):
            self.assert_fails("writable by other users", CURVEFS, tool, self.top / "fs")

    def test_refuses_credentials_file_in_mount_point(self):
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.mnt)}
        self.assert_refused("leads into the mount point", "--data", "s3://bucket/prefix", "--s3-endpoint",
                            "http://127.0.0.1:1", env=environment)


@unittest.skipUnless(shutil.which("etcd") and os.path.exists(CURVEFS + "-metaserver"), "needs etcd and the metaserver")
class Cluster(MountTests, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.dir = pathlib.Path(tempfile.mkdtemp()) / "cluster"
        must(CURVEFS, "cluster", "up", cls.dir, "--etcd", 1, "--mds", 1)
        cls.status = json.loads(must(CURVEFS, "cluster", "status", cls.dir, "--json"))
        cls.mds = cls.status["mds"]
        cls.source = [cls.create("main", cls.dir / "objects/main")]

    @classmethod
    def create(cls, name, data):
        must(CURVEFS, "fs", "create", name, "--data", f"dir:{data}", "--mds", cls.mds)
        return f"mds://{cls.mds}/{name}"

    def test_creates_private_files(self):
        self.mount()
        (self.mnt / "large").write_bytes(os.urandom(1 << 20))
        must(CURVEFS, "umount", self.mnt)
        self.assert_private(self.dir)

    def test_refuses_store_in_mount_point(self):
        (self.top / "alias").symlink_to("mnt")
        self.source = [self.create("inside", self.top / "alias/data")]
        self.assert_refused("leads into the mount point")

    def test_shares_store_through_default_acl(self):
        store = self.top / "store"
        store.mkdir()
        must("setfacl", "-m", f"u:{OTHER_UID}:rwx,d:u:{OTHER_UID}:rwx", store)
        self.source = [self.create("shared", store)]
        self.mount()
        (self.mnt / "large").write_bytes(os.urandom(1 << 20))
        must(CURVEFS, "umount", self.mnt)
        objects = [path for path in (store / "objects").rglob("*") if path.is_file()]
        must(*AS_OTHER, "cksum", store / "curvefs.json", objects[0])
        must(*AS_OTHER, "touch", objects[0].parent / "new")

    def test_servers_refuse_paths_of_other_users(self):
        theirs = self.top / "theirs"
        theirs.mkdir()
        os.chown(theirs, OTHER_UID, 0)
        for command in (["metaserver", "--dir", theirs, "--listen", "127.0.0.1:0"],
                        ["metaserver", "--dir", theirs / "new", "--mds", self.mds],
                        ["mds", "--etcd", "127.0.0.1:1", "--log-file", theirs / "log"],
                        ["cluster", "up", theirs]):
            self.assert_fails("owned by another user", CURVEFS, *command)
        self.assertEqual(list(theirs.iterdir()), [])

    def test_sighup_reopens_logs_of_servers(self):
        etcd = next(p["address"] for p in self.status["processes"] if p["name"] == "etcd1")
        for command in (["metaserver", "--dir", self.top / "metaserver", "--id", "1"],
                        ["mds", "--etcd", etcd, "--cluster", "another"]):
            log = self.top / f"{command[0]}.log"
            with subprocess.Popen([CURVEFS, *command, "--listen", "127.0.0.1:0", "--log-file", log],
                                  stdout=subprocess.PIPE) as server:
                try:
                    self.assertIn(b"listens on", server.stdout.readline())
                    self.assert_reopens_log(server.pid, log)
                finally:
                    server.terminate()
                self.assertEqual(server.wait(TIMEOUT_S), 0)
        for process in self.status["processes"]:
            if process["name"] in ("mds1", "metaserver1"):
                self.assert_reopens_log(process["pid"], pathlib.Path(process["log"]))
        stat = pathlib.Path(f"/proc/{self.status['processes'][0]['pid']}/stat").read_text()
        self.assert_reopens_log(int(stat.rsplit(") ", 1)[1].split()[1]), self.dir / "log/supervisor.log")
        must(CURVEFS, "cluster", "status", self.dir)


def main():
    if "MOUNT_LIFECYCLE_DIR" not in os.environ:
        if not os.path.exists("/dev/fuse") or os.geteuid() != 0 or run(*CONTAINER, "true").returncode != 0:
            print("skipped: needs root, /dev/fuse and namespaces")
            return 77
        with tempfile.TemporaryDirectory(prefix="curvefs-lifecycle-") as top:
            os.chmod(top, 0o755)
            # The shell stays as the namespace's init process and reaps daemons.
            return subprocess.call([*CONTAINER, "--kill-child", "sh", "-c", '"$@"; exit', "sh", sys.executable, *sys.argv],
                                   env={**os.environ, "MOUNT_LIFECYCLE_DIR": top})
    os.umask(0o022)
    tempfile.tempdir = os.environ["MOUNT_LIFECYCLE_DIR"]
    helpers = pathlib.Path(tempfile.mkdtemp())
    for name in ("mount.curvefs", "mount.fuse.curvefs"):
        (helpers / name).symlink_to(CURVEFS)
    must("mount", "--bind", helpers, "/sbin")
    result = unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]], exit=False).result
    return 1 if not result.wasSuccessful() else 77 if result.skipped else 0


if __name__ == "__main__":
    sys.exit(main())
