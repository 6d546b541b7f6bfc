"""Wrong answers that the kernel's dentries and pages could give without asking the mount."""
import contextlib
import ctypes
import errno
import mmap
import multiprocessing
import os
import shutil
import signal
import stat
import subprocess
import threading
import time

import pytest

from harness import system
from harness.cluster import MetaserverGroup
from harness.filesystem import acquire_delegation, counter_at
from harness.sandbox import join_all
from harness.util import DEADLINE, MIB, fsync, full, has_data, long, opened, partition_of, raises_errno, wait_until, write_synced

OLD, NEW = b"o" * 300_000, b"n" * 300_000
PAGE = mmap.PAGESIZE


def mount_without_pids(box, fs, *options):
    """Mounts in a new pid namespace, so that the requests of this process have no process id."""
    system.require_private_mounts()
    path = fs.free_mount_point()
    box.spawn("unshare", "--pid", "--fork", "--kill-child", box.program("curvefs"), "mount", *fs.source, path, "-f",
              *options, env=fs.env, log=path.name)
    wait_until(lambda: system.is_mounted(path), f"{path} is mounted")
    return path


def try_rename(source, target):
    with contextlib.suppress(FileNotFoundError):
        os.rename(source, target)
        return True
    return False


# ---- Names

@pytest.mark.parametrize("reuse", ["unlink", "rename a file", "rename a directory"])
def test_open_directory_survives_the_reuse_of_its_old_name(views, reuse):
    a, b = views[:2]
    (a / "current").mkdir()
    with opened(a / "current", os.O_RDONLY) as fd:
        (b / "current").rename(b / "old")
        if reuse == "unlink":
            (b / "current").touch()
            (a / "current").unlink()
        else:
            (a / "new").touch() if reuse == "rename a file" else (a / "new").mkdir()
            (a / "new").rename(a / "current")
        assert (a / "old").is_dir()
        os.mkdir("inside", dir_fd=fd)
    assert os.listdir(b / "old") == ["inside"]



@pytest.mark.long
@pytest.mark.parametrize("pids", ["with-pids", "without-pids"])
def test_exactly_one_mount_claims_a_job(box, metaservers, pids, scale):
    fs = metaservers.fs(box)
    tops = [fs.mount().path if pids == "with-pids" else mount_without_pids(box, fs) for _ in range(2)]
    jobs = range(scale(60, 1000))
    ways = [(os.mknod, "todo/{}", "taken/{}"), (os.mknod, "todo/{}.new", "todo/{}.taken"),
            (os.mkdir, "todo/{}.dir", "todo/{}.taken-dir")]
    for name in ("todo", "taken"):
        (tops[0] / box.path.name / name).mkdir(parents=True)
    for create, source, _ in ways:
        for job in jobs:
            create(tops[0] / box.path.name / source.format(job))
    barrier = multiprocessing.get_context("fork").Barrier(2)

    def claim(top):
        os.chdir(top / box.path.name)
        for _, source, target in ways:
            for job in jobs:
                os.stat(source.format(job))
                barrier.wait(DEADLINE)
                yield try_rename(source.format(job), target.format(job))
                assert os.stat(target.format(job))

    first, second = join_all([box.fork(lambda top: list(claim(top)), top) for top in tops])
    assert [job for job, claims in enumerate(zip(first, second)) if sum(claims) != 1] == []


@pytest.mark.long
@pytest.mark.parametrize("layout", ["four-mounts"])
def test_every_exchange_of_a_file_with_a_hard_link_takes_effect(box, views, scale):
    """A file that other mounts move back and forth must not be mistaken for two links, which the kernel leaves alone."""
    def exchange(view):
        done = 0
        for _ in range(10):
            try:
                system.exchange(view / "a", view / "b")
                done += 1
            except OSError as error:
                assert error.errno == errno.ESTALE
        return done

    contents = ["a", "b"]
    for name in contents:
        (views[0] / name).write_text(name)
        os.link(views[0] / name, views[0] / f"{name}.link")
    for _ in range(scale(20, 500)):
        if sum(join_all([box.fork(exchange, view) for view in views])) % 2:
            contents.reverse()
        assert [(views[0] / name).read_text() for name in "ab"] == contents


@pytest.mark.parametrize("layout", ["sync-metadata"])
@pytest.mark.parametrize("interruption", [long("freeze"), long("crash")])
def test_rename_fails_if_the_job_is_claimed_between_its_lookups(box, mounts, views, interruption):
    """The kernel has the source cached, and the lookup of the target waits until the other mount has renamed it."""
    system.require_kernel(6, 9 if interruption == "crash" else 0)
    a, b = views[:2]
    (a / "job").touch()
    for _ in range(3):
        os.stat(b / "job")
    with system.frozen(mounts[1].pid):
        worker = box.fork(try_rename, b / "job", b / "taken")
        wait_until(lambda: system.state_of(worker.pid) in "SD", "the rename waits for the mount", interval=0.001)
        os.rename(a / "job", a / "taken")
        if interruption == "crash":
            mounts[1].crash()
    assert worker.join() is False


@pytest.mark.long
@pytest.mark.parametrize("layout", ["sync-metadata"])
def test_directory_stays_usable_if_rmdir_has_removed_its_successor(box, mounts, views):
    a, b = views[:2]
    (a / "d").mkdir()
    with opened(b / "d", os.O_RDONLY):
        os.stat(b / "d")
        with system.frozen(mounts[1].pid):
            worker = box.fork(os.rmdir, b / "d")
            wait_until(lambda: system.state_of(worker.pid) in "SD", "rmdir waits for the mount", interval=0.001)
            os.rename(a / "d", a / "moved")
            (a / "d").mkdir()
        worker.join()
        (b / "moved/file").touch()
        assert os.listdir(b / "moved") == ["file"]


@pytest.mark.parametrize("pids", ["with-pids", "without-pids"])
def test_moved_inodes_are_usable_at_once(box, metaservers, pids):
    """The guard against a double rename must not be visible (src/client/fuse/rename_guard.h)."""
    fs = metaservers.fs(box)
    a = fs.mount() / box.path.name
    b = (fs.mount().path if pids == "with-pids" else mount_without_pids(box, fs)) / box.path.name
    (a / "dir0").mkdir(parents=True)
    (a / "dir0/inner").write_text("inner")
    (a / "file0").write_text("data")
    (a / "link0").symlink_to("target")
    os.mkfifo(a / "fifo0")
    number = os.stat(a / "file0").st_ino
    with opened(b / "fifo0", os.O_RDONLY | os.O_NONBLOCK) as reader:
        for i in range(1, 6):
            for kind in ("dir", "file", "link", "fifo"):
                os.lstat(b / f"{kind}{i - 1}")
                os.rename(a / f"{kind}{i - 1}", a / f"{kind}{i}")
                if kind == "dir":
                    assert (b / f"dir{i}/inner").read_text() == "inner"
                elif kind == "link":
                    assert os.readlink(b / f"link{i}") == "target"
                elif kind == "fifo":
                    with opened(b / f"fifo{i}", os.O_WRONLY | os.O_NONBLOCK) as writer:
                        os.write(writer, b"x")
                    assert os.read(reader, 9) == b"x"
                else:
                    [lambda path: os.link(path, b / "hard"), os.stat, os.utime, fsync, os.listxattr][i - 1](b / f"file{i}")
                    assert os.stat(b / f"file{i}").st_ino == number and (b / f"file{i}").read_text() == "data"
    os.rename(b / "file5", b / "hard")  # POSIX requires that this succeeds and does nothing.
    assert sorted(os.listdir(b)) == ["dir5", "fifo5", "file5", "hard", "link5"]


@pytest.mark.parametrize("relative", [False, True], ids=["absolute", "relative"])
def test_mv_succeeds_while_a_process_is_inside_a_directory_that_another_mount_has_moved(box, views, relative):
    a, b = views[:2]
    for name in ("x/d/sub", "y", "z"):
        (a / name).mkdir(parents=True)
    inside = box.spawn("sleep", "600", cwd=b / "x/d/sub")
    for source, target in ("xz", "zx", "xz"):
        os.rename(a / source / "d", a / "y/d")
        box.run("mv", *(["d", f"../{target}/d"] if relative else [b / "y/d", b / target / "d"]), cwd=b / "y")
        assert os.listdir(a / target) == ["d"]
    assert os.readlink(f"/proc/{inside.pid}/cwd") == str(b / "z/d/sub")
    inside.kill()
    inside.wait()


# ---- Dirty pages


def write_through_mapping(fd, data):
    os.ftruncate(fd, len(data))
    mapping = mmap.mmap(fd, len(data))
    mapping[:] = data
    return mapping


@pytest.mark.parametrize("kind", ["standalone", long("cluster")])
def test_rename_stores_the_dirty_pages_of_an_open_file(request, box, kind):
    fs = request.getfixturevalue("cluster_fs" if kind == "cluster" else kind)
    mount = fs.mount()
    (mount / "new-tree").mkdir()
    for name in ("written", "mapped", "exchanged"):
        write_synced(mount / name, OLD)
    names = ["written.new", "mapped.new", "exchanged.new", "new-tree/file"]
    fds = [os.open(mount / name, os.O_RDWR | os.O_CREAT) for name in names]
    mapping = write_through_mapping(fds[1], NEW)
    for fd in (fds[0], *fds[2:]):
        os.write(fd, NEW)
    os.rename(mount / "written.new", mount / "written")
    os.rename(mount / "mapped.new", mount / "mapped")
    os.rename(mount / "new-tree", mount / "tree")
    system.exchange(mount / "exchanged", mount / "exchanged.new")
    with opened(mount / "later") as other:
        os.fsync(other)  # This makes the renames durable.
    mount.kill_processes()
    mapping.close()
    for fd in fds:
        with contextlib.suppress(OSError):
            os.close(fd)
    mount.detach()
    mount = fs.mount()
    assert [name for name in ("written", "mapped", "exchanged", "tree/file") if not has_data(mount / name, NEW)] == []


@pytest.mark.parametrize("call", ["ftruncate", "fallocate", "copy_file_range"])
def test_extension_does_not_overtake_dirty_pages(standalone, call):
    mount = standalone.mount()
    write_synced(mount / "zeros", bytes(MIB // 2))
    fd = os.open(mount / "file", os.O_WRONLY | os.O_CREAT)
    os.write(fd, NEW)
    if call == "ftruncate":
        os.ftruncate(fd, MIB)
    elif call == "fallocate":
        os.posix_fallocate(fd, 0, MIB)
    else:
        with opened(mount / "zeros", os.O_RDONLY) as zeros:
            system.copy_file_range(zeros, fd, MIB // 2, 0, MIB // 2)
    assert os.fstat(fd).st_size == MIB
    with opened(mount / "later") as other:
        os.fsync(other)
    mount.kill_processes()
    with contextlib.suppress(OSError):
        os.close(fd)
    mount.detach()
    data = (standalone.mount() / "file").read_bytes()
    assert NEW.ljust(MIB, b"\0").startswith(data), "zeros have replaced the data"


@pytest.mark.long
def test_replaced_tree_survives_the_loss_of_the_machine_with_several_partitions(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    observer = fs.mount()
    for attempt in range(2):
        mount = fs.mount()
        site = mount / f"site{attempt}"
        (site / "current").mkdir(parents=True)
        write_synced(site / "current/file", OLD)
        directories = [site / "new" / str(i) for i in range(6)]
        for directory in directories:
            directory.mkdir(parents=True)
        away = [directory for directory in directories if partition_of(directory) != partition_of(site)][-1]
        acquire_delegation(away)
        for i in range(20):
            (away / str(i)).write_bytes(NEW[:2000])
        os.rename(site / "current", site / "old")
        os.rename(site / "new", site / "current")
        shutil.rmtree(site / "old")
        fsync(site)
        mount.kill()
        moved = observer / site.name / "current" / away.name
        assert sum(path.read_bytes() == NEW[:2000] for path in moved.iterdir()) == 20


def test_fsync_of_a_directory_reports_a_lost_rename_to_each_thread(standalone):
    mount = standalone.mount("--commit-interval", "60s")
    (mount / "dir").mkdir()
    write_synced(mount / "dir/tmp", NEW)
    with opened(mount / "dir", os.O_RDONLY) as first, opened(mount / "dir", os.O_RDONLY) as second:
        os.rename(mount / "dir/tmp", mount / "dir/message")
        mount.crash()
        thread = threading.Thread(target=pytest.raises, args=(OSError, os.fsync, first))
        thread.start()
        thread.join()
        with raises_errno(errno.EIO):
            os.fsync(second)
    with raises_errno(errno.EIO):
        fsync(mount)


def test_removal_by_a_caller_without_a_pid_is_restored_as_a_whole(box, standalone):
    top = mount_without_pids(box, standalone, "--trash", "1d")
    for i in range(5):
        (top / f"tree/d{i}").mkdir(parents=True)
        for name in "abc":
            (top / f"tree/d{i}" / name).touch()
    box.run("rm", top / "tree/d0/a")

    def remove(directory):
        """Works like `rm -r`, but another program lists each directory after its first deletion."""
        with opened(directory, os.O_RDONLY) as fd:
            for i, name in enumerate(os.listdir(fd)):
                remove(directory / name) if (directory / name).is_dir() else os.unlink(name, dir_fd=fd)
                if i == 0:
                    box.run("ls", directory)
        os.rmdir(directory)

    remove(top / "tree")
    box.curvefs("trash", "restore", top / "tree")
    assert len(list((top / "tree").rglob("*"))) == 5 + 14


# ---- Cached pages


def sendfile(box, fd, count):
    with opened(box / "sent", os.O_RDWR | os.O_CREAT | os.O_TRUNC) as out:
        return os.pread(out, os.sendfile(out, fd, 0, count), 0)


@pytest.mark.sanitized
def test_sendfile_and_mappings_see_what_another_mount_has_closed(box, views):
    a, b = views[:2]
    (a / "f").write_bytes(b"0" * 5000)
    with opened(b / "f", os.O_RDONLY) as fd, mmap.mmap(fd, 100, prot=mmap.PROT_READ) as mapping:
        previous = b"0" * 5000
        for i, size in enumerate([5000, 9000, 9000, 300, 20_000, 4096, 4097] * 2):
            assert sendfile(box, fd, MIB) == previous and mapping[:] == previous[:100]
            previous = bytes([ord("a") + i]) * size
            with opened(a / "f", os.O_WRONLY) as writer:
                os.write(writer, previous)
                os.ftruncate(writer, size)


@pytest.mark.parametrize("layout", ["two-mounts", full("four-mounts")])
def test_watched_file_stays_coherent_under_a_delegation(box, views):
    a, b = views[:2]
    (a / "f").write_bytes(b"00")
    with opened(b / "f", os.O_RDONLY) as fd:
        for i in range(3):
            assert sendfile(box, fd, 9) == b"%02d" % i
            acquire_delegation(a)
            with opened(a / "f", os.O_WRONLY) as writer:
                os.write(writer, b"%02d" % (i + 1))
        assert sendfile(box, fd, 9) == b"03"


@pytest.mark.long
def test_watch_of_an_idle_tenant_survives(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    with fs.mount() as admin:
        for name in "home", "a", "b", "c":
            (admin / name).mkdir()
        remote = next(name for name in "abc" if partition_of(admin / name) != 0)
        (admin / remote).rename(admin / "home/dir")
    theirs = fs.mount("--token-file", fs.create_token("all")[1]) / "home/dir"
    tenant = fs.mount("--token-file", fs.create_token("tenant", "--subdir", "/home")[1])
    write_synced(theirs / "f", b"0")
    with opened(tenant / "dir/f", os.O_RDONLY) as fd, mmap.mmap(fd, 1, prot=mmap.PROT_READ) as mapping, \
            opened(theirs / "f", os.O_WRONLY) as writer:
        time.sleep(0.2)  # The mount reports the file after a delay.
        with system.frozen(tenant.pid):
            time.sleep(2.5)  # The copyset of the file forgets which directory the token is for.
            os.pwrite(writer, b"1", 0)
            os.fsync(writer)
        wait_until(lambda: mapping[:] == b"1", "the stale page is dropped")
        for data in b"2", b"3":
            os.pwrite(writer, data, 0)
            os.fsync(writer)
            wait_until(lambda: mapping[:] == data, "the stale page is dropped")


@pytest.mark.long
@pytest.mark.parametrize("event", ["leader", "upgrade", "frozen"])
def test_watch_of_an_open_file_survives(box, event):
    servers = MetaserverGroup(box)
    a, b = (servers.fs(box).mount() for _ in range(2))
    write_synced(a / "f", b"old")
    with opened(b / "f", os.O_RDONLY) as fd:
        assert sendfile(box, fd, 9) == b"old"
        time.sleep(0.2)  # The mount reports the file after a delay.
        if event == "leader":
            servers.kill(servers.leader())
        elif event == "upgrade":
            b.upgrade()
        with system.frozen(*[b.pid] * (event == "frozen")), opened(a / "f", os.O_WRONLY) as writer:
            os.write(writer, b"new")
            os.fsync(writer)
        wait_until(lambda: sendfile(box, fd, 9) == b"new", "the stale pages are dropped")


@pytest.mark.long
@pytest.mark.parametrize("reopen", [True, False], ids=["cat", "pread"])
def test_rewritten_status_file_never_reads_as_zeros(box, views, reopen, scale):
    a, b = views[:2]
    (a / "status").touch()
    end = time.monotonic() + scale(3, 60)

    def read():
        with opened(b / "status", os.O_RDONLY) as fd:
            while time.monotonic() < end:
                data = (b / "status").read_bytes() if reopen else os.pread(fd, 1000, 0)
                assert not data.strip(b"x"), data

    readers = [box.fork(read) for _ in range(3)]
    while time.monotonic() < end:
        for size in (300, 40):
            (a / "status").write_bytes(b"x" * size)
            time.sleep(0.005)
    join_all(readers)


@pytest.mark.parametrize("change", ["append", "truncate"])
def test_size_change_under_a_reader_is_logged(mounts, views, change):
    a, b = views[:2]
    warning = "the size of a shared file has changed"
    for size in (300, 40, 9000):  # Readers that follow a close are not at risk, and neither are a mount's own files.
        (a / "f").write_bytes(b"x" * size)
        assert (b / "f").read_bytes() == b"x" * size
        (b / "own").write_bytes(b"x" * size)
        with opened(b / "own", os.O_RDWR) as fd:
            for length in (10, 5000):
                os.read(fd, size)
                os.ftruncate(fd, length)
    assert warning not in mounts[1].log()
    with opened(b / "f", os.O_RDONLY) as fd:
        assert os.read(fd, 9000) == b"x" * 9000
        if change == "append":
            with open(a / "f", "ab") as file:
                file.write(b"x")
        else:
            os.truncate(a / "f", 10)
        wait_until(lambda: warning in mounts[1].log(), "the mount warns")


def test_sendfile_sees_a_close_that_raced_with_its_open(box, views, scale):
    def append(path, delay):
        time.sleep(delay)
        with open(path, "ab") as file:
            file.write(b"x" * 40)

    with opened(box / "out", os.O_WRONLY | os.O_CREAT) as out:
        for i in range(scale(50, 3000)):
            (views[i % 2] / f"f{i}").touch()
            appender = threading.Thread(target=append, args=(views[0] / f"f{i}", i % 3 / 2000))
            appender.start()
            time.sleep(i % 7 / 2000)
            with opened(views[1] / f"f{i}", os.O_RDONLY) as fd:
                appender.join()
                assert os.sendfile(out, fd, 0, 100) == 40, i


@pytest.mark.parametrize("layout", ["two-mounts", full("sync-metadata")])
def test_close_waits_for_a_truncation_that_discards_its_data(metaservers, views):
    a, b = views[:2]
    (b / "f").write_bytes(b"old")
    with opened(b / "f", os.O_RDONLY) as reader:
        writer = os.open(a / "f", os.O_WRONLY)
        os.stat(a / "f")
        os.write(writer, b"new")
        truncation = threading.Thread(target=lambda: os.close(os.open(a / "f", os.O_WRONLY | os.O_TRUNC)))
        close = threading.Thread(target=os.close, args=[writer])
        with system.frozen(*[process.pid for process in metaservers.processes.values()]):
            for thread in truncation, close:
                thread.start()
                thread.join(0.15)
            assert close.is_alive()
        close.join()
        assert os.pread(reader, 9, 0) != b"old"
        truncation.join()


def test_file_of_one_mount_stays_in_the_page_cache(views):
    path = views[0] / "f"
    for i in range(6):
        path.write_bytes(NEW + bytes(i))
        assert has_data(path, NEW + bytes(i))
    for flags in (os.O_RDWR, os.O_RDONLY):
        for _ in range(2):
            before = counter_at(path, "vfs_bytes_read")
            with opened(path, flags) as fd:
                assert os.read(fd, len(NEW)) == NEW
        assert counter_at(path, "vfs_bytes_read") == before


@contextlib.contextmanager
def mapped(*paths):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(mmap.mmap(stack.enter_context(opened(path, os.O_RDWR)), 0)) for path in paths]


def store_to_header(path, stop):
    """Changes the first byte through a mapping, and has the page written back, until the file `stop` exists."""
    with opened(path, os.O_RDWR) as fd, mmap.mmap(fd, 64) as header:
        while not stop.exists():
            header[0] = 1 + header[0] % 100
            # Unlike msync, this starts a writeback without waiting for a concurrent write (SYNC_FILE_RANGE_WRITE).
            ctypes.CDLL(None).sync_file_range(fd, ctypes.c_long(0), ctypes.c_long(0), 2)


def test_zeros_stored_over_a_write_are_never_ignored_without_a_warning(box, mounts, views, scale):
    path = views[0] / "log"
    path.write_bytes(b"h" * 64)
    storer = box.fork(store_to_header, path, box / "stop")
    with opened(path, os.O_RDWR) as fd:
        for _ in range(scale(20, 2000)):
            os.ftruncate(fd, 64)
            os.pwrite(fd, b"x" * 20, 64)
            with mmap.mmap(fd, 84) as mapping:
                mapping[74:] = bytes(10)
                mapping.flush()
            stored = (views[1] / "log").read_bytes()[64:]
            if stored != b"x" * 10 + bytes(10):
                assert stored == b"x" * 20
                assert "ignores a store of zeros" in mounts[0].log()
    (box / "stop").touch()
    join_all([storer])


@pytest.mark.parametrize("appender", [0, 1], ids=["same mount", "other mount"])
def test_writeback_of_a_mapped_header_spares_concurrent_appends(box, views, scale, appender):
    for name in (f"log{i}" for i in range(scale(4, 200))):
        path = views[0] / name
        path.write_bytes(b"h" * 64)
        storer = box.fork(store_to_header, path, box / name)
        wait_until(lambda path=path: path.read_bytes()[0] != ord("h"), "the header is mapped", interval=0.001)
        with opened(views[appender] / name, os.O_WRONLY | os.O_APPEND) as fd:
            for _ in range(40):
                os.write(fd, b"x" * 150)
        (box / name).touch()
        join_all([storer])
        assert [(view / name).read_bytes()[64:] for view in views[:2]] == [b"x" * 6000] * 2


def test_a_mapping_can_clear_an_append_that_fstat_has_reported(box, views):
    def append():
        with opened(views[0] / "log", os.O_WRONLY | os.O_APPEND) as out:
            for _ in range(30):
                os.write(out, b"x" * 50)

    (views[0] / "log").write_bytes(b"h")
    with opened(views[0] / "log", os.O_RDWR) as fd:
        os.pread(fd, 1, 0)
        appender = box.fork(append)
        for end in range(51, 1502, 50):
            wait_until(lambda end=end: os.fstat(fd).st_size >= end, "the record appears", interval=0.0001)
            with mmap.mmap(fd, end) as mapping:
                mapping[end - 50 :] = bytes(50)
                mapping.flush()
        join_all([appender])
    assert (views[1] / "log").read_bytes() == b"h" + bytes(1500)


@pytest.mark.parametrize("writer, flags", [(0, os.O_APPEND), (1, os.O_APPEND), (0, 0)])
def test_a_mapping_can_clear_the_bytes_that_were_just_added(views, writer, flags):
    (views[0] / "log").write_bytes(b"h")
    with opened(views[0] / "log", os.O_RDWR) as fd, opened(views[writer] / "log", os.O_WRONLY | flags) as out:
        for end in range(11, 200, 10):
            os.pwrite(out, b"x" * 10, end - 10)
            with mmap.mmap(fd, end) as mapping:
                mapping[end - 10 :] = bytes(10)
                mapping.flush()
    assert (views[1] / "log").read_bytes() == b"h" + bytes(190)


@pytest.mark.sanitized
@pytest.mark.parametrize("initial", ["hole", "data"])
@pytest.mark.parametrize("row_bytes, rows", [(100, 200), (8192, 16)])
def test_mounts_fill_different_rows_of_one_mapped_array(views, initial, row_bytes, rows):
    a, b = views[:2]
    expected = bytearray(128 + rows * row_bytes) if initial == "hole" else bytearray(os.urandom(128 + rows * row_bytes))
    with open(a / "array", "wb") as file:
        file.truncate(len(expected)) if initial == "hole" else file.write(expected)
    with mapped(a / "array", b / "array") as mappings:
        for _ in range(2):
            for row in range(rows):
                part = slice(128 + row * row_bytes, 128 + (row + 1) * row_bytes)
                mappings[row % 2][part] = expected[part] = os.urandom(row_bytes)
            for mapping in mappings:
                mapping.flush()
    assert has_data(a / "array", expected) and has_data(b / "array", expected)


def test_mapping_preserves_a_write_of_another_mount_to_the_same_page(views):
    a, b = views[:2]
    (a / "f").write_bytes(b"." * 100)
    with mapped(a / "f") as (mapping,):
        mapping[:4] = b"ours"
        with opened(b / "f", os.O_WRONLY) as fd:
            os.pwrite(fd, b"theirs", 98)
        mapping.flush()
    assert (b / "f").read_bytes() == b"ours" + b"." * 94 + b"theirs"


def test_mapping_does_not_undo_a_truncation_by_another_mount(views):
    a, b = views[:2]
    (a / "f").write_bytes(b"." * 3 * PAGE)
    with contextlib.suppress(OSError), mapped(a / "f") as (mapping,):
        mapping[2 * PAGE] = 1
        os.truncate(b / "f", 10)
        mapping.flush()
    assert (b / "f").read_bytes() == b"." * 10
    os.unlink(a / "f")


def test_writeback_of_a_mapping_does_not_undo_an_open_with_o_trunc(box, views):
    path, sizes = views[0] / "f", set()
    for _ in range(20):
        path.write_bytes(b"." * 64 * PAGE)
        with mapped(path) as (mapping,):
            mapping[:] = b"m" * 64 * PAGE
            truncation = box.fork(lambda: os.close(os.open(path, os.O_WRONLY | os.O_TRUNC)))
            for offset in range(0, 64 * PAGE, PAGE):
                mapping.flush(offset, PAGE)
            join_all([truncation])
        sizes.add((views[1] / "f").stat().st_size)
    assert sizes == {0}
    os.unlink(path)


def test_first_open_of_an_unchanged_file_refreshes_nothing(views):
    a, b = views[:2]
    names = [f"unchanged{i}" for i in range(50)]
    for name in names:
        write_synced(a / name, b"data")
    before = counter_at(b, "vfs_calls_getattr")
    for name in names:
        os.close(os.open(b / name, os.O_RDONLY | os.O_NOATIME))
    assert counter_at(b, "vfs_calls_getattr") - before < len(names)


PROGRAM = """#include <stdio.h>
const volatile char data[1 << 20] = {[0 ... (1 << 20) - 1] = '%s'};
int main(void) {
  for (int i = 0; getchar() != EOF; i = (i + 300000) %% sizeof data) putchar(data[i]), fflush(stdout);
}
"""


@pytest.mark.parametrize("restart", [None, long("upgrade")])
def test_running_program_never_gets_the_pages_of_its_replacement(box, mounts, views, restart):
    a, b = views[:2]
    for letter in "AB":
        box.run("cc", "-x", "c", "-", "-o", box / letter, input=PROGRAM % letter)
    shutil.copy(box / "A", a / "program")
    process = box.spawn(b / "program", stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=1)
    process.stdin.write("\n")
    assert process.stdout.read(1) == "A"
    if restart:
        mounts[1].upgrade()
    with opened(a / "program", os.O_WRONLY) as fd:
        os.write(fd, (box / "B").read_bytes())
    assert box.run(b / "program", input="\n").stdout == "B"
    assert stat.S_ISREG(os.stat(b / "program").st_mode) and has_data(b / "program", (box / "B").read_bytes())
    output = process.communicate("\n" * 8, DEADLINE)[0]
    assert "B" not in output and (process.returncode, len(output)) in [(0, 8), (-signal.SIGBUS, len(output))]
