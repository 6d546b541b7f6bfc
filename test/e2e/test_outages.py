"""Mounts stay responsive while the data store or the metaservers are down, and survive a deleted cache directory."""
import contextlib
import errno
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time

import pytest

from harness import system
from harness.filesystem import Standalone, acquire_delegation, parse_stats
from harness.messages import expect_message, mentions
from harness.s3 import Forwarder
from harness.sandbox import ANY_FAILURE
from harness.system import frozen
from harness.util import (DEADLINE, MIB, OPERATION_FAILED, full, has_data, partition_of, raises_errno, wait_until,
                          write_synced)

LONG_TIMEOUT = ["--s3-timeout", "10m"]  # far above DEADLINE, so a call that waits for it fails the test

# Writes numbered blocks, and prints the number of each block that write(2) has accepted.
WRITER = """
import os, sys
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
for i in range(2000):
    os.write(fd, bytes([i % 251]) * (1 << 20))
    print(i, flush=True)
"""
# Modifies more data through a mapping than the write cache holds.
MAPPER = """
import mmap, os, sys, time
fd = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.ftruncate(fd, 12 << 20)
with mmap.mmap(fd, 12 << 20) as m:
    m[:] = b"m" * (12 << 20)
    print("written", flush=True)
    m.flush()
    time.sleep(600)
"""
# Holds a read lock until it receives SIGUSR1.
LOCKER = """
import fcntl, signal, sys, time
f = open(sys.argv[1], "w+")
signal.signal(signal.SIGUSR1, lambda *_: fcntl.lockf(f, fcntl.LOCK_UN))
fcntl.lockf(f, fcntl.LOCK_SH)
print("locked", flush=True)
time.sleep(600)
"""


@pytest.fixture
def fs(request, box, s3):
    """A file system with data in S3. It is standalone unless the test's parameter is "cluster"."""
    if getattr(request, "param", "standalone") == "cluster":
        return request.getfixturevalue("cluster").create_fs(box, "--partitions", 2, *s3.options, data="s3://bucket/fs")
    result = Standalone(box)
    result.mount_options = ["--data", "s3://bucket/fs", *s3.options]
    return result


@pytest.fixture
def writeback(box):
    return ["--cache-dir", box / "cache", "--writeback", "--free-space-ratio", 0]


def start_script(box, script, path):
    return box.spawn(sys.executable, "-c", script, path, stdout=subprocess.PIPE)


def stats_of(mount):
    """Reads the counters in another process, so that the test fails instead of hanging if that blocks."""
    return parse_stats(mount.box.run("cat", mount / ".curvefs.stats", timeout=DEADLINE).stdout)


def dirty_bytes(mount):
    stats = stats_of(mount)
    return stats["data_dirty_bytes"] + stats["data_flushing_bytes"]


def are_blocked(*processes):
    """Returns whether the processes sleep and use no CPU time for a moment."""
    def sample():
        return [(system.read_proc(process.pid, "schedstat"), system.state_of(process.pid)) for process in processes]

    for process in processes:
        assert process.poll() is None, f"{process.args} did not block"
    before = sample()
    time.sleep(0.2)
    return before == sample() and all(state != "R" for _, state in before)


def kill_and_expect_exit(*processes):
    for process in processes:
        process.kill()
    for process in processes:
        process.wait(DEADLINE)


@pytest.mark.long
def test_killed_processes_exit_while_the_store_is_frozen(box, fs, s3):
    options, data = ["--memory-cache-size", "16MiB", *LONG_TIMEOUT, "--threads", 4], os.urandom(MIB)
    with fs.mount(*options) as mount:
        for name in ("cold", "direct"):
            write_synced(mount / name, data)
    mount = fs.mount(*options)
    (mount / "dir").mkdir()
    with frozen(s3.pid):
        held = {name: open(mount / name, "wb", buffering=0) for name in ("synced", "dir/truncated", "renamed")}
        for file in held.values():
            file.write(data)
            file.write(data)
        syncers = [box.spawn("sync", mount / name) for name in held]
        wait_until(lambda: dirty_bytes(mount) >= 6 * MIB, "the files have reached the write cache")
        wait_until(lambda: are_blocked(*syncers), "fsync blocks")
        kill_and_expect_exit(*syncers)

        mapper = start_script(box, MAPPER, mount / "mapped")
        assert mapper.stdout.readline() == "written\n"
        wait_until(lambda: dirty_bytes(mount) >= 18 * MIB, "the mapping has been written back")
        blocked = [start_script(box, WRITER, mount / "dir/big"),
                   box.spawn("truncate", "-s", 1, mount / "dir/truncated"),
                   box.spawn("cat", mount / "cold"),
                   *(box.spawn("dd", f"if={mount}/direct", "iflag=direct", "bs=64K", f"skip={i}") for i in range(8))]
        wait_until(lambda: are_blocked(*blocked), "all processes block")
        # This rename holds the lock of the root directory, and more requests wait than there are threads.
        blocked.append(box.spawn("mv", mount / "renamed", mount / "other"))
        wait_until(lambda: are_blocked(blocked[-1]), "the rename blocks")
        assert stats_of(mount)["s3_in_flight"] > 0
        kill_and_expect_exit(*blocked, mapper)
    for file in held.values():
        file.close()
    mount.umount()
    mount = fs.mount()
    for name in held:
        assert has_data(mount / name, data * 2), name
    assert has_data(mount / "mapped", b"m" * (12 * MIB))


@pytest.mark.long
@pytest.mark.parametrize("fs", ["standalone", "cluster"], indirect=True)
def test_killed_writer_loses_nothing(box, fs, s3):
    with fs.mount("--memory-cache-size", "16MiB", *LONG_TIMEOUT) as mount, frozen(s3.pid):
        writer = start_script(box, WRITER, mount / "big")
        wait_until(lambda: stats_of(mount)["data_writer_waits"] > 0 and are_blocked(writer), "the writer blocks")
        kill_and_expect_exit(writer)
    accepted = len(writer.stdout.readlines())
    assert accepted >= 7
    with open(fs.mount() / "big", "rb") as file:
        assert [i for i in range(accepted) if file.read(MIB) != bytes([i % 251]) * MIB] == []


@pytest.mark.long
@pytest.mark.parametrize("fs", ["cluster"], indirect=True)
def test_killed_appender_exits(box, fs, s3):
    mount = fs.mount(*LONG_TIMEOUT)
    write_synced(mount / "log", b"first")
    with frozen(s3.pid):
        appender = box.spawn("dd", "if=/dev/zero", f"of={mount}/log", "bs=1M", "count=2", "oflag=append",
                             "conv=notrunc")
        wait_until(lambda: stats_of(mount)["s3_in_flight"] > 0 and are_blocked(appender), "the appender blocks")
        kill_and_expect_exit(appender)
    assert (mount / "log").read_bytes() == b"first"


@pytest.mark.parametrize("fs", ["standalone", full("cluster")], indirect=True)
def test_calls_fail_after_one_timeout(box, fs, s3, scale):
    timeout = scale(3, 6)
    with fs.mount() as mount:
        write_synced(mount / "cold", os.urandom(8 * MIB))
    with fs.mount("--memory-cache-size", "16MiB", "--s3-timeout", f"{timeout}s") as mount, frozen(s3.pid):
        began = time.monotonic()
        processes = [box.spawn("cat", mount / "cold"),
                     box.spawn("dd", "if=/dev/zero", f"of={mount}/synced", "bs=1M", "count=5", "conv=fsync"),
                     box.spawn("dd", "if=/dev/zero", f"of={mount}/big", "bs=1M", "count=2000")]
        for process in processes:
            assert process.wait(DEADLINE) == 1, process.args
            assert timeout <= time.monotonic() - began < scale(DEADLINE, 2 * timeout), process.args


def test_deleted_cache_recovers(box, fs, s3, writeback):
    mount = fs.mount(*writeback, *LONG_TIMEOUT)
    data, path = os.urandom(5 * MIB), mount / "file"

    def cached_objects():
        return box.json("warmup", "--check", path, code=None)["cached_objects"]

    with frozen(s3.pid):
        write_synced(path, data)
        box.run("rm", "-rf", box / "cache", code=None)
        wait_until(lambda: mentions(mount.log(), "pending_uploads_restored="), "the pending objects are restored")
    wait_until(lambda: stats_of(mount)["cache_waiting_objects"] == 0, "the uploads have finished")
    assert cached_objects() == 2
    box.run("find", box / "cache", "-type", "f", "-delete")
    assert cached_objects() == 0
    box.curvefs("warmup", path)
    assert cached_objects() == 2
    mount.umount()
    assert has_data(fs.mount() / "file", data)


def test_cache_is_not_recreated_inside_the_mount(box, fs, writeback):
    mount = fs.mount(*writeback)
    (mount / "inside").mkdir(0o700)
    with frozen(mount.pid):
        shutil.rmtree(box / "cache")
        (box / "cache").symlink_to(mount / "inside")
    wait_until(lambda: mentions(mount.log(), "symbolic link"), "the mount rejects the link")
    box.run("dd", "if=/dev/zero", f"of={mount}/file", "bs=1M", "count=5", "conv=fsync")
    assert os.listdir(mount / "inside") == []
    (box / "cache").unlink()


@pytest.mark.parametrize("fs", ["standalone", full("cluster")], indirect=True)
def test_lost_upload_is_reported(box, fs, s3, writeback):
    mount = fs.mount(*writeback, *LONG_TIMEOUT, "--inline-max", 0, "--stage-max", 0, "--s3-uploads", 3)
    with open(mount / "witness", "wb") as witness:
        with frozen(s3.pid):
            for i in range(270):  # more objects than the cache holds open
                write_synced(mount / f"lost{i}", b"x")
            box.run("rm", "-rf", box / "cache", code=None)
            wait_until(lambda: mentions(mount.log(), "data lost"), "the loss is logged")
        with raises_errno(errno.EIO):
            os.fsync(witness.fileno())
    mount.umount(code=ANY_FAILURE, says="write-back cache has lost")


@pytest.mark.long
def test_killed_processes_exit_while_the_servers_are_frozen(box, private_cluster, s3):
    mount = private_cluster.create_fs(box, "--partitions", 2, *s3.options, data="s3://bucket/fs").mount()
    servers = [pid for name, pid in private_cluster.pids().items() if not name.startswith("etcd")]
    lockers = [start_script(box, LOCKER, mount / f"lock{i}") for i in range(2)]
    assert [locker.stdout.readline() for locker in lockers] == ["locked\n"] * 2
    with open(mount / "open", "wb", buffering=0) as file:
        with frozen(*servers):
            lockers[0].send_signal(signal.SIGUSR1)  # its unlock request stalls all other lock requests
            blocked = [box.spawn("mkdir", mount / "dir"), box.spawn("ls", "-l", mount), lockers[1]]
            attempts = stats_of(mount)["meta_unknown"]
            wait_until(lambda: stats_of(mount)["meta_unknown"] > attempts + 2, "the leases have expired")
            assert "mount.pid" in box.run("cat", mount / ".curvefs.config", timeout=DEADLINE).stdout
            assert all(process.poll() is None for process in blocked)
            kill_and_expect_exit(*blocked)
            kill_and_expect_exit(*lockers)
        file.write(b"after")
    with open(mount / "lock1", "w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)  # blocks if the lock of the killed process has survived
    assert (mount / "open").read_bytes() == b"after"


def write_buffered(fs, directory, data):
    """Writes directory/file, such that close does not wait for the data store."""
    directory.mkdir(parents=True)
    if not isinstance(fs, Standalone):
        acquire_delegation(directory)
    with contextlib.suppress(OSError):  # The delegation may have been returned.
        (directory / "file").write_bytes(data)


@pytest.mark.long
@pytest.mark.parametrize("fs", ["standalone", full("cluster")], indirect=True)
def test_unmount_during_an_outage_names_the_lost_files(fs, s3):
    mount = fs.mount("--s3-timeout", "1s")
    write_synced(mount / "intact", os.urandom(MIB))
    with frozen(s3.pid):
        write_buffered(fs, mount / "dir", os.urandom(2 * MIB))
        mount.umount(code=ANY_FAILURE, says="/dir/file")
    assert "/dir/file" in mount.log() and "/intact" not in mount.log()


@pytest.mark.long
@pytest.mark.parametrize("fs", ["standalone", full("cluster")], indirect=True)
def test_tree_is_not_renamed_without_its_data(fs, s3):
    data = os.urandom(2 * MIB)
    with fs.mount("--s3-timeout", "1s") as mount:
        (mount / "current").mkdir()
        with frozen(s3.pid):
            write_buffered(fs, mount / "new/deep", data)
            (mount / "current").rename(mount / "old")
            with raises_errno(errno.EIO):
                (mount / "new").rename(mount / "current")
            if isinstance(fs, Standalone):  # In a cluster, the link itself waits for the data.
                os.link(mount / "new/deep/file", mount / "old/link")
                with raises_errno(errno.EIO):
                    (mount / "old").rename(mount / "older")
        wait_until(lambda: (mount / "new").rename(mount / "current"), "the rename succeeds", retry_on=OSError)
        assert dirty_bytes(mount) == 0 and has_data(mount / "current/deep/file", data)


@pytest.mark.full
def test_tree_is_not_renamed_without_its_data_after_a_stall_of_the_servers(box, private_cluster, s3):
    fs = private_cluster.create_fs(box, *s3.options, data="s3://bucket/fs")
    mount, other = fs.mount("--s3-timeout", "1s"), fs.mount()
    (mount / "new/a/b").mkdir(parents=True)
    servers = [pid for name, pid in private_cluster.pids().items() if name.startswith("metaserver")]
    with open(mount / "new/a/b/file", "wb", buffering=0) as file, frozen(s3.pid):
        file.write(os.urandom(2 * MIB))
        os.utime(other / "new/a")  # The first mount must fetch this ancestor again.
        assert (mount / "new").exists() and not (mount / "current").exists()
        with frozen(*servers):
            renamer = box.fork(lambda: pytest.raises(OSError, os.rename, mount / "new", mount / "current").value.errno)
            time.sleep(3)
        assert renamer.join() == errno.EIO


@pytest.mark.full
@pytest.mark.parametrize("fs", ["cluster"], indirect=True)
@pytest.mark.parametrize("timeout", ["2s", None])
def test_link_to_an_unstored_file_ends_with_the_timeout_or_the_outage(box, fs, s3, timeout):
    data = os.urandom(2 * MIB)
    with fs.mount("--s3-timeout", "1s", *(["--timeout", timeout] if timeout else [])) as mount:
        (mount / "other").mkdir()
        with frozen(s3.pid):
            write_buffered(fs, mount / "new/deep", data)
            link = box.spawn("ln", mount / "new/deep/file", mount / "other/link")
            if timeout:
                link.wait(DEADLINE)
            else:
                time.sleep(10)
        assert timeout or link.wait(DEADLINE) == 0
        wait_until(lambda: dirty_bytes(mount) == 0, "the data is stored")
    assert has_data(fs.mount() / "new/deep/file", data)


@pytest.mark.full
@pytest.mark.parametrize("fs", ["cluster"], indirect=True)
def test_calls_that_need_an_unstored_file_fail_during_a_long_outage(box, fs, s3):
    options, data = ["--s3-timeout", "1s", "--token-file"], os.urandom(2 * MIB)
    token = fs.create_token("whole")[1]
    holder, other = fs.mount(*options, token), fs.mount(*options, token)
    (holder / "a").mkdir()
    (holder / "b").mkdir()
    (holder / "b").rename(holder / "a/b")  # a subtree with both partitions
    write_synced(holder / "a/b/small", b"small")
    tenant = fs.mount(*options, fs.create_token("tenant", "--subdir", "/a")[1])
    with frozen(s3.pid):
        write_buffered(fs, holder / "a/new", data)
        calls = [(os.link, holder / "a/new/file", holder / "a/b/link"), (os.listdir, other / "a/new"),
                 (os.rename, tenant / "b/small", tenant / "new/small")]
        children = [box.fork(lambda call=call: pytest.raises(OSError, *call).value.errno) for call in calls]
        wait_until(lambda: not any(child.running() for child in children), "the calls end", 120)
        assert [child.join() for child in children] == [errno.EIO] * len(calls)
    assert has_data(other / "a/new/file", data) and os.listdir(other / "a/b") == ["small"]


@pytest.mark.long
def test_commands_end_and_name_a_mount_that_cannot_upload(box, private_cluster, s3):
    cluster, route = private_cluster, Forwarder(box, s3.endpoint)
    fs = cluster.create_fs(box, "--partitions", 2, "--trash", "1d", *s3.options, data="s3://bucket/fs")
    holder, other = fs.mount("--s3-timeout", "1s", "--s3-endpoint", route.endpoint), fs.mount("--s3-timeout", "1s")
    # The copyset of `held` and `own` learns the quota of their parent from another one.
    directories = [box.mkdir(other / str(i)) for i in range(16)]
    parent = next(path for path in directories if partition_of(path) == 0)
    held, own = [path.rename(parent / path.name) for path in directories if partition_of(path) == 1][:2]
    held = holder / held.relative_to(other)
    route.close()

    def close_without_storing():
        acquire_delegation(held)
        (held / "file").write_bytes(os.urandom(2 * MIB))  # It fails if the delegation has been returned.
        return holder.counter("delegation_deferred_files") > 0

    wait_until(close_without_storing, "a file is deferred", retry_on=OSError)
    wait_until(lambda: "other mounts wait" in holder.log(), "the upload has failed")
    box.curvefs("quota", "set", parent, "--inodes", 1000)
    grows = box.fork(lambda: pytest.raises(OSError, os.mknod, own / "file").value.errno)
    commands = [box.fork(lambda words=words: fs.curvefs(*words, code=OPERATION_FAILED, timeout=120).output)
                for words in (["trash", "list", other], ["snapshot", "create", other, "s"], ["fsck", fs.name])]
    for command in commands:
        expect_message(command.join(120), f"client \\w+ at \\S+:{holder} has not returned")
    assert grows.join(120) == errno.EIO
    cluster.wait_for_finding("holdings", cause=str(holder))
    holder.kill()


def test_command_ends_if_its_mount_freezes_while_it_waits_for_output(box, mount):
    trace = box.spawn(box.program("curvefs"), "trace", mount, "--timeout", "1s", log="trace")

    def is_tracing():
        (mount / "file").touch()
        return "setattr" in (box / "trace.log").read_text()

    wait_until(is_tracing, "the command shows operations")
    with frozen(mount.pid):
        assert trace.wait(DEADLINE) == OPERATION_FAILED


def test_command_ends_and_names_its_frozen_mount(box, mount):
    with frozen(mount.pid):
        for command in "trash list", "snapshot list", "status", "stats", "profile", "trace":
            box.curvefs(*command.split(), mount, "--timeout", "200ms", code=OPERATION_FAILED,
                        says=f"the mount at {mount} has not replied")
