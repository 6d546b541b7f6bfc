"""curvefs.Client, and through it libcurvefs, next to mounts of a cluster file system with several partitions."""
import errno
import fcntl
import gc
import inspect
import os
import pickle
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import curvefs
import numpy
import pytest

from harness import system
from harness.bucket import Prefix
from harness.cluster import METASERVERS, Cluster
from harness.util import DEADLINE, opened, partition_of, raises_errno, wait_until

UNSYNCED = {"sync_close": False, "sync_metadata": False}


@pytest.fixture
def fs(cluster, box):
    return cluster.create_fs(box, "--partitions", 3)


@pytest.fixture
def client(request, fs):
    with curvefs.Client(fs.url, **getattr(request, "param", {})) as client:
        yield client


with_both_durabilities = pytest.mark.parametrize("client", [{}, UNSYNCED], ids=["default", "unsynced"], indirect=True)


def test_copy_of_an_imported_file_outlives_the_object(s3, fs, client):
    source = Prefix(s3, "data")
    source["file"] = data = os.urandom(2_500_000)
    fs.curvefs("import", source.url, f"curvefs://{fs.cluster.mds}/{fs.name}/top", *s3.options)
    client.copy_file("top/file", "copy")
    del source["file"]
    assert (fs.mount() / "copy").read_bytes() == data


@with_both_durabilities
def test_client_and_mount_see_each_others_changes_at_once(fs, client):
    mount = fs.mount()
    for number in range(6):
        client.mkdir(f"d{number}")
    assert len({partition_of(path) for path in mount.path.iterdir()}) > 1
    for step in range(36):
        old, new = f"d{step % 6}/file", f"d{(step + 1) % 6}/file"
        first, second = (os.urandom([10, 50_000, 1_200_000][step % 3]) for _ in range(2))
        client.write_file(old, first)
        assert (mount / old).read_bytes() == client.read_file(old) == first
        with client.open_raw(old) as file:
            (mount / old).write_bytes(second)
            assert file.read() == second
        os.chmod(mount / old, 0o600 + step)
        assert client.stat(old).st_mode & 0o777 == 0o600 + step
        assert not client.exists(new)
        os.rename(mount / old, mount / new) if step % 2 else client.rename(old, new)
        assert not client.exists(old) and not (mount / old).exists()
        assert client.listdir(os.path.dirname(new)) == ["file"]
    client.close()
    mount.umount()
    fs.assert_clean_after_gc()


def test_remote_changes_to_an_ancestor_take_effect_at_once(box, fs):
    mount = fs.mount()
    (mount / "a/b").mkdir(parents=True)
    (mount / "a/b/file").write_text("x")
    with curvefs.Client(fs.url, identity=curvefs.Identity(1000, 1000, [2000])) as client:
        for change, error in [("chmod 700 a", errno.EACCES), ("setfacl -m g:2000:x a", None),
                              ("setfacl -m u:1000:- a", errno.EACCES), ("setfacl -b a; chmod 755 a", None),
                              ("mv a/b c", errno.ENOENT), ("ln -s ../c a/b", None), ("chmod 700 .", errno.EACCES),
                              ("chmod 755 .; rm a/b; mv c a/b", None)] * 3:
            box.shell(change, cwd=mount)
            for _ in range(3):
                assert getattr(client.read_files(["a/b/file"], return_errors=True)[0], "errno", None) == error, change


def test_open_file_survives_remote_unlink(fs, client):
    mount, data = fs.mount(), os.urandom(3 << 20)
    (mount / "file").write_bytes(data)
    with client.open_raw("file") as file:
        (mount / "file").unlink()
        assert (file.stat().st_nlink, file.read()) == (0, data)


@pytest.mark.long
@with_both_durabilities
def test_appends_and_locks_are_shared_with_mounts(fs, client):
    mount = fs.mount()
    client.write_file("counter", b"0")

    def work(name):
        local = name.startswith(b"m")
        with (open(mount / "log", "ab", 0) if local else client.open_raw("log", "a")) as log, \
                (open(mount / "counter", "r+b", 0) if local else client.open_raw("counter", "r+")) as counter:
            lock = (lambda operation: fcntl.flock(counter, operation)) if local else counter.flock
            for _ in range(30):
                log.write(name + b"\n")
                lock(fcntl.LOCK_EX)
                counter.seek(0)
                value = int(counter.read())
                counter.seek(0)
                counter.write(b"%d" % (value + 1))
                lock(fcntl.LOCK_UN)

    names = [b"library1", b"library2", b"mount"]
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, names))
    assert client.read_file("counter") == b"90"
    assert sorted(client.read_file("log").split()) == sorted(names * 30)
    with opened(mount / "log") as fd, client.open_raw("log", "r+") as file:
        fcntl.lockf(fd, fcntl.LOCK_EX, 10, 10)
        file.lockf(fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 0)
        with pytest.raises(BlockingIOError):
            file.lockf(fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 19)


def test_attributes_agree_with_a_mount(fs, client):
    mount, name = fs.mount(), os.fsdecode(b"dir/not-utf-8-\xff")
    client.makedirs("dir/sub")
    client.write_file(name, b"data")
    client.link(name, "hard")
    client.symlink(name, "soft")
    client.chown("soft", 5, -1)
    client.truncate("hard", 100_000)
    client.utime(name, ns=(1, -2_000_000_003))
    client.setxattr("soft", "user.key", b"value")
    assert os.getxattr(mount / name, "user.key") == client.getxattr("hard", "user.key") == b"value"
    assert client.listxattr(name) == ["user.key"]
    client.removexattr(name, "user.key")
    assert (client.stat("soft").st_uid, client.stat(name).st_mtime_ns) == (5, -2_000_000_003)
    assert client.readlink("soft") == name
    fields = [field for field in dir(curvefs.StatResult) if field.startswith("st_") and field[3:6] not in ("dev", "ati")]
    for entry in pickle.loads(pickle.dumps([*client.scandir("."), *client.scandir("dir")])):
        expected = os.lstat(mount / entry.path)
        assert [getattr(entry.stat, field) for field in fields] == [getattr(expected, field) for field in fields]
    assert client.statvfs().f_blocks == os.statvfs(mount).f_blocks
    client.symlink("/", "dir/sub/up")
    client.rmtree("dir")
    assert sorted(os.listdir(mount)) == ["hard", "soft"]


def test_failures_raise_the_matching_os_error(cluster, client):
    client.write_file("file", b"x")
    client.symlink("loop", "loop")
    for call, path, code in [(client.stat, "missing", errno.ENOENT), (client.mkdir, "file", errno.EEXIST),
                             (client.listdir, "file", errno.ENOTDIR), (client.open, "/", errno.EISDIR),
                             (client.read_file, "/", errno.EISDIR), (client.open, "loop", errno.ELOOP)]:
        expected = OSError(code, os.strerror(code), path)
        with pytest.raises(type(expected)) as raised:
            call(path)
        assert str(raised.value) == str(expected)
    with pytest.raises(FileExistsError, match="'file' -> 'loop'"):
        client.rename("file", "loop", replace=False)
    with raises_errno(errno.EINVAL):
        client.copy_file("file", "./file")
    with pytest.raises(ValueError):
        client.unlink("file\0suffix")
    with pytest.raises(TypeError):
        client.write_file("file", "not bytes")
    assert client.read_file("file") == b"x"
    with pytest.raises(FileNotFoundError, match="does not exist"):
        curvefs.Client(f"mds://{cluster.mds}/missing")
    client.close()
    with raises_errno(errno.ENOTCONN):
        client.stat("/")


def test_full_file_system_fails_the_write(box):
    with curvefs.Client(box / "fs", capacity="2MiB") as client, raises_errno(errno.ENOSPC):
        client.write_file("file", bytes(5 << 20))


def test_file_objects_behave_like_local_ones(box):
    def exercise(open_file):
        with open_file("x", encoding="utf-8") as file:
            file.write("ä\nb\n")
        with open_file("ab") as file:
            yield file.tell(), file.write(b"c\n"), file.mode
        with open_file("r+b") as file:
            yield file.readline(), file.write(b"B"), file.truncate(6), file.seek(-1, os.SEEK_END), file.read()
        with open_file("r", encoding="utf-8") as file:
            yield list(file), file.mode, file.writable()

    with curvefs.Client(box / "fs") as client:
        assert (list(exercise(lambda *args, **options: client.open("file", *args, **options)))
                == list(exercise((box / "local").open)))


@pytest.mark.parametrize("ending", ["close", "drop"])
def test_buffered_data_is_stored_when_the_client_ends(box, ending):
    client = curvefs.Client(box / "fs")
    client.file = client.open("file", "wb")
    client.file.write(b"buffered")
    if ending == "close":
        client.close()
    del client
    gc.collect()
    with curvefs.Client(box / "fs") as client:
        assert client.read_file("file") == b"buffered"


def test_reads_fill_arrays_in_place(fs, client):
    rows = numpy.random.default_rng(1).random((200, 2_000))
    paths = [f"{number}" for number in range(len(rows))]
    with curvefs.Client(fs.url, **UNSYNCED) as writer:
        for path, row in zip(paths, rows):
            writer.write_file(path, row)
    batch = numpy.zeros_like(rows)
    assert client.read_files_into(paths, batch) == [16_000] * len(rows)
    assert (batch == rows).all()
    assert client.read_files(paths) == [row.tobytes() for row in rows]
    with client.open_raw("7") as file:
        assert file.preadinto(batch[0, :10], 80) == 80 and (batch[0, :10] == rows[7, 10:20]).all()
        with pytest.raises(BufferError):
            file.readinto(b"immutable")
    with pytest.raises(FileNotFoundError, match="missing"):
        client.read_files(["0", "missing"])


def test_blocked_read_releases_the_gil(box, cluster, s3):
    fs, data = cluster.create_fs(box, *s3.options, data="s3://bucket/gil"), os.urandom(1 << 20)
    with curvefs.Client(fs.url) as client:
        client.write_file("file", data)
    with curvefs.Client(fs.url) as client, ThreadPoolExecutor(1) as pool:
        with system.frozen(s3.pid):
            read = pool.submit(client.read_file, "file")
            with pytest.raises(TimeoutError):
                read.result(timeout=0.5)
            assert client.stat("file").st_size == len(data) and not read.done()
        assert read.result(DEADLINE) == data


def test_token_confines_and_squashes_the_client(fs, client):
    client.mkdir("home")
    client.chmod("home", 0o777)
    client.write_file("secret", b"x")
    client.close()
    _, token = fs.create_token("home", "--subdir", "/home", "--root-squash")
    with curvefs.Client(fs.url, token_file=token) as confined:
        confined.write_file("../file", b"x")
        assert confined.listdir("/..") == ["file"] and confined.stat("file").st_uid == 65534
        with pytest.raises(PermissionError):
            confined.chmod("/", 0o700)


@pytest.mark.long
def test_client_survives_failover_and_reports_an_outage(box, private_cluster):
    fs = private_cluster.create_fs(box)
    with curvefs.Client(fs.url) as client, client.open_raw("file", "w") as file:
        file.write(b"before ")
        leader = fs.leader_process(fs.copysets()[0])
        private_cluster.kill(leader)
        file.write(b"after")
    with curvefs.Client(fs.url, timeout="3s", read_only=True) as client:
        assert client.read_file("file") == b"before after"
        private_cluster.kill(*set(METASERVERS) - {leader})
        with raises_errno(errno.EIO, errno.ETIMEDOUT):
            wait_until(lambda: not client.exists("file"), "the lease expires")


def test_output_to_closed_standard_streams_does_not_damage_the_file_system(box):
    script = """if True:
        import contextlib, curvefs, os, sys
        os.closerange(0, 3)
        client = curvefs.Client(sys.argv[1])
        client.write_file("file", b"data")
        for fd in range(3):
            with contextlib.suppress(OSError):
                os.write(fd, b"warning\\n" * 512)
        os._exit(0)
    """
    box.run(sys.executable, "-c", script, box / "fs")
    with curvefs.Client(box / "fs") as client:
        assert client.read_file("file") == b"data"


def test_log_stays_out_of_the_files_of_a_child_that_closed_all_descriptors(box, fs):
    script = """if True:
        import curvefs, os, sys
        client = curvefs.Client(sys.argv[1], cache_dir="cache", log_file="client.log", log_level="info")
        if os.fork() != 0:
            sys.exit(os.wait()[1] != 0)
        os.closerange(3, 100)
        for _ in range(3, 100):
            os.open("own", os.O_WRONLY | os.O_CREAT)
        client.listdir()  # Logs that the parent owns the cache.
    """
    box.run(sys.executable, "-c", script, fs.url, cwd=box.path)
    assert (box / "own").read_text() == ""
    assert "owns the disk cache" in (box / "client.log").read_text()


def test_child_can_exit_after_its_parent_has_used_rocksdb(box, build_dir):
    if "CURVEFS_ARCH:" in (build_dir / "CMakeCache.txt").read_text():
        pytest.skip("the portable library lacks the rocksdb engine")
    script = """if True:
        import curvefs, os, signal, sys
        client = curvefs.Client(sys.argv[1], meta_engine="rocksdb")
        client.write_file("file", b"data")
        if os.fork() == 0:
            signal.alarm(20)
            sys.exit(7)
        print(os.waitstatus_to_exitcode(os.wait()[1]))
    """
    assert box.run(sys.executable, "-c", script, box / "fs").stdout == "7\n"


@pytest.mark.long
def test_close_fails_after_a_loss_that_no_call_has_reported(box, fs):
    def write_and_stop(directory):
        client = curvefs.Client(fs.url, **UNSYNCED)
        for number in range(30):  # gets the directory delegated
            client.write_file(f"{directory}/{number}", b"x")
        client.write_file(f"{directory}/last", b"x" * 300_000)
        os.kill(os.getpid(), signal.SIGSTOP)
        client.write_file("unrelated", b"x")
        try:
            client.close()
        except OSError as error:
            return error.errno
        return 0

    mount = fs.mount()

    def loses_data():
        directory = Path(tempfile.mkdtemp(dir=mount))
        child = box.fork(write_and_stop, directory.name)
        wait_until(lambda: system.state_of(child.pid) == "T", "the client has stopped")
        lost = "last" not in os.listdir(directory) or (directory / "last").stat().st_size == 0
        os.kill(child.pid, signal.SIGCONT)
        assert child.join() == errno.EIO or not lost
        return lost

    wait_until(loses_data, "the client is fenced before it has stored the file")


def test_counters_can_be_read_as_a_whole_file(client):
    for data in (client.read_file(".curvefs.stats"), *client.read_files([".curvefs.stats"])):
        assert b"store_get_bytes" in data


def test_public_interface_has_docstrings():
    for kind in (getattr(curvefs, name) for name in curvefs.__all__):
        methods = [value for name, value in vars(kind).items() if inspect.isfunction(value) and name[0] != "_"]
        assert [item for item in (kind, *methods) if not item.__doc__] == []


@pytest.mark.long
def test_invitation_is_all_that_a_client_needs(box, monkeypatch):
    created = Cluster(box).up("--tls").json("fs", "create", "home", "--data", f"dir:{box / 'objects'}")
    monkeypatch.setenv("CURVEFS_STATE_DIR", box.env.setdefault("CURVEFS_STATE_DIR", str(box / "state")))
    with curvefs.Client(created["invitation"]) as client, client.open("/file", "wb") as file:
        file.write(b"text")
    box.curvefs("cat", created["invitation"] + "/file", says="text")
    with curvefs.Client(created["invitation"]) as client:
        fork = client.create_fork("/", "job")
        with curvefs.Client(fork.source) as job:
            assert job.read_file("/file") == b"text" and fork.token is None
        client.delete_fork(fork.name)


def test_forks_are_created_and_deleted(box, fs, client):
    client.mkdir("tree")
    client.write_file("tree/file", b"old")
    box.curvefs("snapshot", "create", fs.mount(), "s")
    with client.open_raw("tree/file", "w") as unsynced:
        unsynced.write(b"new")
        live = client.create_fork("tree", f"{fs.name}-live", ttl=3599.5)
    old = client.create_fork("/.snapshots/s/tree", f"{fs.name}-old")
    assert live.token is None
    assert [row["expires"] is not None for row in fs.json("fork", "list", fs.name)] == [True, False]
    for path, name, code in ("tree", old.name, errno.EEXIST), ("tree/file", "x", errno.ENOTDIR), (".snapshots", "x", errno.EINVAL):
        with raises_errno(code):
            client.create_fork(path, name)
    with curvefs.Client(live.source) as first, curvefs.Client(old.source) as second:
        assert (first.read_file("file"), second.read_file("file")) == (b"new", b"old")
        first.write_file("file", b"changed")
        assert client.read_file("tree/file") == b"new"
        nested = first.create_fork("/", f"{fs.name}-nested")
        with raises_errno(errno.EBUSY):
            client.delete_fork(live.name)
    with raises_errno(errno.ENOTEMPTY):
        client.delete_fork(live.name)
    for fork in nested, live, old:
        client.delete_fork(fork.name)
    with raises_errno(errno.ENOENT):
        client.delete_fork(old.name)
    with curvefs.Client(box / "standalone") as standalone, raises_errno(errno.EOPNOTSUPP):
        standalone.create_fork("/", "x")


def test_fork_has_its_own_token(box, fs):
    with curvefs.Client(fs.url, token_file=fs.create_token("origin")[1]) as client:
        client.write_file("file", b"data")
        fork = client.create_fork("/", f"{fs.name}-fork")
        token = box.write("fork.token", fork.token)
        assert fork.token not in repr(fork)
        with curvefs.Client(fork.source, token_file=token) as job:
            assert job.read_file("file") == b"data"
        with pytest.raises(PermissionError):
            curvefs.Client(fs.url, token_file=token)
        client.delete_fork(fork.name)
