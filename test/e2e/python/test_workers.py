"""The Python package in the worker processes and threads of a data loader, with TLS, S3 and encryption."""
import contextlib
import errno
import itertools
import multiprocessing
import os
import signal
import sys
import threading

import curvefs
import pytest

from harness import system
from harness.cluster import Cluster
from harness.filesystem import parse_stats
from harness.sandbox import join_all
from harness.util import DEADLINE, raises_errno, wait_until

SAMPLES = {f"/sample{number}": bytes([number]) * 300_000 for number in range(12)}


def counter_of(client, name):
    return parse_stats(client.read_file(".curvefs.stats").decode())[name]


@pytest.fixture(scope="module")
def cluster(module_box):
    return Cluster(module_box).up_small("--tls")


@pytest.fixture
def fs(cluster, box, s3, monkeypatch):
    for name, value in {**cluster.env, "CURVEFS_PASSPHRASE": "secret"}.items():
        monkeypatch.setenv(name, str(value))
    fs = cluster.create_fs(box, "--partitions", 2, "--encrypt-passphrase-file", box.write("passphrase", "secret"),
                           *s3.options, data=f"s3://bucket/{box.path.name}")
    with curvefs.Client(fs.url) as client:
        for path, data in SAMPLES.items():
            client.write_file(path, data)
    return fs


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_pool_workers_share_a_client_and_end_their_sessions(fs, method):
    with curvefs.Client(fs.url) as client, multiprocessing.get_context(method).Pool(2) as pool:
        assert pool.map_async(client.read_file, SAMPLES, 1).get(DEADLINE) == list(SAMPLES.values())
        assert len(fs.info()["mounts"]) in (2, 3)
        pool.close()
        pool.join()
        assert len(fs.info()["mounts"]) == 1


@pytest.mark.long
def test_closed_files_survive_a_killed_worker(box, fs):
    def work():
        client.mkdir("out")
        for number in range(20):
            client.write_file("out/temporary", bytes(100_000))
            client.rename("out/temporary", f"out/{number}")
        os.kill(os.getpid(), signal.SIGKILL)

    with curvefs.Client(fs.url) as client:
        worker = box.fork(work)
        wait_until(lambda: not worker.running(), "the worker is dead")
        assert client.read_files(f"out/{number}" for number in range(20)) == [bytes(100_000)] * 20


@pytest.mark.long
def test_fork_works_while_other_threads_use_the_library(box, fs, scale):
    stop = threading.Event()

    def churn(name):
        for path in itertools.takewhile(lambda _: not stop.is_set(), itertools.cycle(SAMPLES)):
            client.write_file(name, client.read_file(path))

    def work():
        with client:
            client.write_file(str(os.getpid()), client.read_file("sample1"))
            return client.read_files(SAMPLES) == list(SAMPLES.values())

    with curvefs.Client(fs.url) as client, contextlib.ExitStack() as stack:
        for name in "abc":
            thread = threading.Thread(target=churn, args=[name])
            thread.start()
            stack.callback(thread.join)
        stack.callback(stop.set)
        for _ in range(scale(4, 100)):
            assert all(join_all([box.fork(work) for _ in range(3)]))


def test_child_inherits_only_read_only_files(box, fs):
    mount = fs.mount()
    for name in ("first", "second"):
        fs.curvefs("snapshot", "create", mount, name)
        (mount / "sample1").write_bytes(f"after {name}".encode())

    def work():
        with raises_errno(errno.EBADF):
            writer.write(b"child")
        writer.close()
        return [reader.read() for reader in readers]

    with curvefs.Client(fs.url) as client, client.open_raw("out", "w") as writer:
        client.stat(".snapshots/first")
        readers = [client.open_raw(path) for path in ("sample1", ".snapshots/second/sample1")]
        assert [reader.read(6) for reader in readers] == [b"after "] * 2
        writer.write(b"parent")
        assert box.fork(work).join() == [reader.read() for reader in readers] == [b"second", b"first"]
    assert (mount / "out").read_bytes() == b"parent"


@pytest.mark.long
@pytest.mark.parametrize("owner", ["mount", "client"])
def test_workers_read_and_fill_the_disk_cache_of_another_process(box, fs, owner):
    def work():
        correct = client.read_files(SAMPLES) == list(SAMPLES.values())
        with raises_errno(errno.EOPNOTSUPP):
            client.warmup("/")
        return correct, counter_of(client, "store_get_bytes")

    if owner == "mount":
        mount = fs.mount("--cache-dir", box / "cache")
    with curvefs.Client(fs.url, cache_dir=box / "cache") as client:
        assert join_all([box.fork(work) for _ in range(3)]) == [(True, 0)] * 3
        wait_until(lambda: len(list((box / "cache").glob("*/read/*/*"))) == len(SAMPLES), "the cache is filled")
        assert (mount.counter("store_get_requests") if owner == "mount" else counter_of(client, "store_get_requests")) == len(SAMPLES)
        for path in (box / "cache").glob("*/read/*/*"):
            with path.open("r+b") as file:
                file.write(b"damage")
        with system.frozen(*[mount.pid] if owner == "mount" else []):
            correct, downloaded = box.fork(work).join()
        assert correct and (downloaded > 0) == (owner == "mount")


def test_clients_and_their_workers_use_a_cache_group(box, fs):
    def work(client):
        return client.read_files(SAMPLES) == list(SAMPLES.values()) and counter_of(client, "store_get_bytes") == 0

    with curvefs.Client(fs.url, cache_group="g", cache_dir=box / "cache") as member, curvefs.Client(fs.url, cache_group="g") as guest:
        guest.warmup("/")
        assert work(guest) and box.fork(work, guest).join() and box.fork(work, member).join()
        assert counter_of(member, "store_get_requests") == len(SAMPLES)


def test_interpreter_exits_cleanly_with_open_files_and_daemon_threads(box, fs):
    script = """if True:
        import curvefs, sys, threading
        client = curvefs.Client(sys.argv[1], sync_close=False, sync_metadata=False)
        def prefetch():
            while True:
                client.read_files(["sample1", "sample2"])
        threading.Thread(target=prefetch, daemon=True).start()
        client.write_file("closed", bytes(200_000))
        file = client.open_raw("open", "w")
        file.write(bytes(300_000))
    """
    assert box.run(sys.executable, "-c", script, fs.url).output == ""
    with curvefs.Client(fs.url) as client:
        assert client.read_files(["closed", "open"]) == [bytes(200_000), bytes(300_000)]
