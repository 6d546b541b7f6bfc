"""Several mounts that write into one directory or file, or that hand a tree to each other."""
import hashlib
import os
import shutil
import time

import pytest

from harness.filesystem import acquire_delegation
from harness.sandbox import join_all
from harness.util import full, mode_of, opened, wait_until


@pytest.fixture(params=[1, full(3)])
def fs(box, cluster, request):
    return cluster.create_fs(box, "--partitions", request.param)


def pattern(key, size):
    return hashlib.shake_128(str(key).encode()).digest(size)


@pytest.mark.long
def test_small_files_of_many_writers_are_intact(box, fs, scale):
    """This is mdtest-hard of IO500."""
    mounts, writers, files = [fs.mount() for _ in range(4)], 8, scale(400, 8000)
    (mounts[0] / "shared").mkdir()

    def write(rank):
        for i in range(rank, files, writers):
            (mounts[rank % 4] / f"shared/{i}").write_bytes(pattern(i, 3901))

    def read_and_delete(rank):
        for i in range(rank, files, writers):
            assert (mounts[(rank + 1) % 4] / f"shared/{i}").read_bytes() == pattern(i, 3901)
            (mounts[(rank + 2) % 4] / f"shared/{i}").unlink()

    for step, expected in (write, files), (read_and_delete, 0):
        join_all([box.fork(step, rank) for rank in range(writers)])
        assert [len(os.listdir(mount / "shared")) for mount in mounts] == [expected] * 4
    fs.fsck()


@pytest.mark.long
def test_interleaved_records_of_four_mounts_are_intact(box, fs, scale):
    """This is ior-hard of IO500. Neighboring records share a page."""
    mounts, size, records = [fs.mount() for _ in range(4)], 47008, scale(400, 4000)

    def write(rank):
        with opened(mounts[rank] / "file", os.O_CREAT | os.O_RDWR) as fd:
            for i in range(rank, records, 4):
                os.pwrite(fd, pattern(i, size), i * size)
                if i % 7 == 0:
                    assert os.pread(fd, size, i * size) == pattern(i, size)
                if i % 45 == 0:
                    os.fsync(fd)

    join_all([box.fork(write, rank) for rank in range(4)])
    for mount in mounts:
        with open(mount / "file", "rb") as file:
            assert [i for i in range(records) if file.read(size) != pattern(i, size)] == []
            assert file.read() == b""
    fs.fsck()


def test_only_times_of_a_shared_directory_lag_and_only_for_its_writers(fs):
    first, second, reader = (fs.mount() / "shared" for _ in range(3))
    first.mkdir()
    for turn in range(30):
        first, second = second, first
        (first / str(turn)).touch()
        assert (second / str(turn)).exists()
        assert reader.stat().st_mtime_ns == first.stat().st_mtime_ns
        if turn % 5 == 1:
            first.chmod(0o700 + turn)
            assert mode_of(second) == 0o700 + turn
        elif turn % 5 == 2:
            (first / f"directory{turn}").mkdir()
            assert second.stat().st_nlink == first.stat().st_nlink
        elif turn % 5 == 3:
            os.utime(first, (turn, turn))
            assert second.stat().st_mtime == turn
        elif turn % 5 == 4:
            time.sleep(0.1)
            assert second.stat().st_mtime_ns == first.stat().st_mtime_ns


@pytest.mark.long
def test_walks_need_fewer_requests_than_directories(fs):
    writer, walker = fs.mount(), fs.mount()
    files = [f"{i // 20}/{i}/{name}" for i in range(400) for name in "ab"]

    def requests(action):
        before = walker.counter("meta_calls")
        action()
        return walker.counter("meta_calls") - before

    def read(tree):
        found = [f"{top}/{name}" for top, _, names in os.walk(tree) for name in names
                 if (tree / top / name).read_text() == os.path.relpath(f"{top}/{name}", tree)]
        assert len(found) == len(files)

    def attempt():  # On a busy machine, leases expire and walks pause.
        name = f"v{len(costs)}"
        for file in files:
            (writer / name / file).parent.mkdir(parents=True, exist_ok=True)
            (writer / name / file).write_text(file)
        live = requests(lambda: read(walker / name))
        fs.curvefs("snapshot", "create", writer, name)
        snapshot = requests(lambda: read(walker / ".snapshots" / name / name))
        acquire_delegation(walker / name)
        costs.append((live, snapshot, requests(lambda: shutil.rmtree(walker / name))))
        assert not (writer / name / files[-1]).exists()
        return max(costs[-1]) < 400

    costs = []
    wait_until(attempt, lambda: f"the walks need few requests; they needed {costs}")


def test_writer_does_not_acquire_neighboring_directories(fs):
    """If it did and then froze, the users of those directories would wait, and would have it fenced."""
    creator, writer = fs.mount("--sync-metadata"), fs.mount()
    for i in range(30):
        (creator / f"home/{i}").mkdir(parents=True)
    time.sleep(0.6)  # The leader forgets that use.
    names = os.listdir(writer / "home")
    for name in [".", *names[:10]]:
        acquire_delegation(writer / "home" / name)
        (writer / "home" / name / "lock").mkdir()
        (writer / "home" / name / "lock").rmdir()
    needed = 11 if len(fs.copysets()) == 1 else 22  # A mkdir in another copyset returns the parent's delegation.
    assert writer.counter("delegation_grants") <= needed + 3  # A busy machine needs a few more.


def test_removal_does_not_acquire_the_directories_of_tenants(box, cluster):
    fs = cluster.create_fs(box, "--require-token")
    fs.mount_options = ["--token-file", fs.create_token("admin")[1]]
    creator, remover = fs.mount("--sync-metadata"), fs.mount()
    for i in range(60):
        (creator / f"volumes/{i}/data").mkdir(parents=True)
    (creator / "busy").mkdir()
    names = os.listdir(creator / "volumes")
    fs.create_token("tenant", "--subdir", f"/volumes/{names[-1]}")
    time.sleep(0.6)  # The leader forgets that use.
    acquire_delegation(remover / "busy")
    for name in names[:40]:
        before = remover.counter("delegation_grants")
        shutil.rmtree(remover / "volumes" / name)
        assert remover.counter("delegation_grants") - before <= 4  # It changes three directories.


def test_name_of_a_snapshot_is_always_current(fs):
    first, second = fs.mount(), fs.mount()
    for text in "abc":
        (first / "file").write_text(text)
        fs.curvefs("snapshot", "create", first, "same")
        assert [(mount / ".snapshots/same/file").read_text() for mount in (first, second)] == [text] * 2
        fs.curvefs("snapshot", "delete", first, "same")
        assert not any((mount / ".snapshots/same").exists() for mount in (first, second))


def test_kernel_forgets_names_of_a_directory_that_another_mount_takes_over(fs):
    first, second = fs.mount(), fs.mount()
    (first / "tree/sub").mkdir(parents=True)
    (first / "tree/old").touch()
    with opened(second / "tree/sub", os.O_RDONLY) as fd:
        assert (second / "tree/old").exists()
        time.sleep(1.1)  # The leader forgets that use, and the mount serves the next one from its cache.
        assert (second / "tree/old").exists() and (second / "tree/sub").exists()
        acquire_delegation(first / "tree")
        os.rename(first / "tree/old", first / "tree/new")
        assert not (second / "tree/old").exists()
        assert os.readlink(f"/proc/self/fd/{fd}") == str(second / "tree/sub")
