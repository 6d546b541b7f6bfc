"""The contract of delegations: speed, coherence, and what survives the failure of a mount or a server."""
import contextlib
import errno
import os
import random
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from harness import disks, system
from harness.cluster import METASERVERS, uncommitted_changes
from harness.crash_writer import sleep_until_crash
from harness.filesystem import acquire_delegation, wait_until_cheap
from harness.messages import expect_message, mentions
from harness.sandbox import join_all
from harness.util import (KIB, MIB, create_empty_files, directory_usage, fsync, full, has_data, mode_of,
                          opened, raises_errno, wait_until, write_synced)
from harness.workloads import Sequence

both_layouts = pytest.mark.parametrize("partitions", [1, 3])


@pytest.fixture(params=[1, full(3)])
def partitions(request):
    return request.param


@pytest.fixture(scope="module")
def shared_fs(cluster, module_box):
    """Returns the file system with a given number of partitions. All are checked after the last test."""
    created = {}
    yield lambda count: created.get(count) or created.setdefault(
        count, cluster.create_fs(module_box, "--partitions", count))
    for fs in created.values():
        fs.assert_clean_after_gc()


@pytest.fixture
def fs(box, cluster, shared_fs, partitions):
    return cluster.fs(box, shared_fs(partitions).name)


def new_directory(mount):
    """Creates a directory in the root of a mount. Such directories are spread over the partitions."""
    return Path(tempfile.mkdtemp(dir=mount))


def write_files(directory, count):
    for i in range(count):
        (directory / str(i)).write_bytes(b"file %d" % i)


def assert_has_files(directory, count):
    assert [i for i in range(count) if (directory / str(i)).read_bytes() != b"file %d" % i] == []


def wait_until_idle(mount):
    wait_until(lambda: mount.counter("delegation_held") == 0, "the mount returns its delegations")


# ---- Speed and coherence


@pytest.mark.long
@both_layouts
def test_private_directories_need_few_requests_on_all_mounts(box, fs):
    mounts = [fs.mount() for _ in range(3)]
    directories = [new_directory(mount) for mount in mounts]

    def work(mount, directory):
        def unpack_and_delete():  # more than 600 mutations
            for name in "abcd":
                (directory / name).mkdir()
                write_files(directory / name, 50)
            for name in "abcd":
                shutil.rmtree(directory / name)

        wait_until_cheap(mount, "meta_calls", unpack_and_delete, 100)
        write_files(directory, 50)

    join_all([box.fork(work, *pair) for pair in zip(mounts, directories)])
    assert [mount.counter("delegation_recalls") for mount in mounts] == [0] * 3
    for directory in directories:
        assert len(os.listdir(mounts[0] / directory.name)) == 50
        assert_has_files(mounts[0] / directory.name, 50)


def write_to(path, mode, data):
    with open(path, mode) as file:
        file.write(data)


# Each operation runs in a directory with the file "f", which holds "old", and the empty directory "sub".
OPERATIONS = {
    "create": (lambda d: (d / "new").touch(), lambda d: (d / "new").exists()),
    "create and list": (lambda d: (d / "new").touch(), lambda d: "new" in os.listdir(d)),
    "rewrite": (lambda d: (d / "f").write_bytes(b"new"), lambda d: has_data(d / "f", b"new")),
    "overwrite": (lambda d: write_to(d / "f", "r+b", b"n"), lambda d: has_data(d / "f", b"nld")),
    "large write": (lambda d: write_to(d / "f", "r+b", b"x" * MIB), lambda d: has_data(d / "f", b"x" * MIB)),
    "append": (lambda d: write_to(d / "f", "ab", b"er"), lambda d: has_data(d / "f", b"older")),
    "truncate": (lambda d: os.truncate(d / "f", 1), lambda d: (d / "f").stat().st_size == 1),
    "chmod": (lambda d: os.chmod(d / "f", 0o600), lambda d: mode_of(d / "f") == 0o600),
    "chown": (lambda d: os.chown(d / "f", 7, 7), lambda d: (d / "f").stat().st_uid == 7),
    "utime": (lambda d: os.utime(d / "f", (5, 5)), lambda d: (d / "f").stat().st_mtime == 5),
    "setxattr": (lambda d: os.setxattr(d / "f", "user.x", b"1"), lambda d: os.listxattr(d / "f") == ["user.x"]),
    "link": (lambda d: os.link(d / "f", d / "new"), lambda d: (d / "f").stat().st_nlink == 2),
    "symlink": (lambda d: os.symlink("f", d / "new"), lambda d: os.readlink(d / "new") == "f"),
    "mkfifo": (lambda d: os.mkfifo(d / "new"), lambda d: (d / "new").is_fifo()),
    "rename": (lambda d: os.rename(d / "f", d / "new"), lambda d: not (d / "f").exists()),
    "move": (lambda d: os.rename(d / "f", d / "sub/f"), lambda d: os.listdir(d / "sub") == ["f"]),
    "unlink": (lambda d: os.unlink(d / "f"), lambda d: not (d / "f").exists()),
    "mkdir": (lambda d: os.mkdir(d / "new"), lambda d: d.stat().st_nlink == 4),
    "rmdir": (lambda d: os.rmdir(d / "sub"), lambda d: not (d / "sub").exists()),
    "rename a directory": (lambda d: os.rename(d / "sub", d / "new"), lambda d: not (d / "sub").exists()),
    "chmod a directory": (lambda d: os.chmod(d, 0o750), lambda d: mode_of(d) == 0o750),
}


@both_layouts
@pytest.mark.sanitized
def test_delegated_operation_is_visible_at_once(fs):
    holder, other = fs.mount(), fs.mount()
    directories = {name: new_directory(holder) for name in OPERATIONS}
    for directory in directories.values():
        (directory / "f").write_bytes(b"old")
        (directory / "sub").mkdir()
    # This fills the caches of the other mount, and shows that no check passes without its operation.
    for name, (_, check) in OPERATIONS.items():
        with contextlib.suppress(FileNotFoundError):
            assert not check(other / directories[name].name), name
    for name, (operation, check) in OPERATIONS.items():
        acquire_delegation(directories[name])
        operation(directories[name])
        assert check(other / directories[name].name), name
        assert check(directories[name]), name
    stats = holder.stats()
    assert stats["delegation_grants"] >= len(OPERATIONS)
    assert stats["delegation_recalls"] > 0 and stats["delegation_recall_microseconds"] > 0


def test_open_file_on_another_mount_sees_delegated_operations(fs):
    holder, other = fs.mount(), fs.mount()
    directory = new_directory(holder)
    (directory / "f").write_bytes(b"old")
    with opened(other / directory.name / "f", os.O_RDONLY) as fd:
        assert os.pread(fd, 9, 0) == b"old"
        acquire_delegation(directory)
        write_to(directory / "f", "r+b", b"newer")
        (directory / "f").unlink()
        assert os.fstat(fd).st_nlink == 0
        assert os.pread(fd, 9, 0) == b"newer"


def test_only_writer_appends_with_few_requests(fs):
    writer, other = fs.mount(), fs.mount()
    path, expected = f"{new_directory(writer).name}/log", bytearray()

    def append(fd, count):
        for _ in range(count):
            record = b"%03d\n" % (len(expected) % 997)
            os.write(fd, record)
            expected.extend(record)

    with opened(writer / path, os.O_WRONLY | os.O_CREAT | os.O_APPEND) as fd:
        wait_until_cheap(writer, "meta_calls", lambda: append(fd, 2000), 40)
        write_to(other / path, "ab", b"from the other mount\n")
        expected.extend(b"from the other mount\n")
        append(fd, 100)
    assert has_data(other / path, expected)


# ---- Failures of a mount or a server


@pytest.mark.long
@pytest.mark.parametrize("partitions", [full(1), 3])
def test_killed_holders_leave_a_prefix_of_their_operations(box, fs, scale):
    survivor = fs.mount()
    for _ in range(scale(1, 10)):
        runs = []
        # All holders of a round are killed before the first check, so that they are fenced together.
        for sync_rate, observed in ((0, False), (0.02, False), (0, True), (0.002, True)):
            holder = fs.mount(foreground=True)
            directory = new_directory(holder)
            acquire_delegation(directory)
            sequence = Sequence(box, directory, sync_rate)
            sequence.wait_for_progress(20)
            sleep_until_crash(0.3, shortest=0)
            if observed:
                assert sequence.observe(survivor / directory.name)
                sleep_until_crash(0.02, shortest=0)
            holder.kill_processes()
            sequence.stop(allow_error=True)
            holder.detach()
            runs.append((sequence, survivor / directory.name))
        for sequence, directory in runs:
            print(f"{sequence.verify(directory)} of {sequence.steps} files survived")
    fs.fsck()


def test_operations_become_durable_without_fsync(fs):
    holder, other = fs.mount(foreground=True), fs.mount()
    directory = new_directory(holder)
    acquire_delegation(directory)
    write_files(directory, 20)
    wait_until_idle(holder)
    holder.kill()
    assert_has_files(other / directory.name, 20)


@pytest.mark.parametrize("option", [("--sync-metadata",), ("-o", "dirsync")], ids=lambda option: option[-1])
def test_synchronous_mount_loses_nothing_when_killed(fs, option):
    mount, other = fs.mount(*option, foreground=True), fs.mount()
    directory = new_directory(mount)
    write_files(directory, 50)
    assert mount.counter("delegation_grants") == mount.counter("delegation_operations") == 0
    (directory / "last").mkdir()
    mount.kill()
    assert (other / directory.name / "last").is_dir()
    assert_has_files(other / directory.name, 50)


def uncommitted_files(box, cluster, holder, count, append_to_synced=b""):
    """Yields a directory in which `holder` has written files without sending them."""
    def change():
        write_files(Path(), count)
        if append_to_synced:
            with open("synced", "ab") as file:
                file.write(append_to_synced)

    return uncommitted_changes(box, cluster, holder, lambda: write_synced("synced", b"synced"), change)


@pytest.mark.long
@pytest.mark.parametrize("partitions", [full(1), 3])
def test_frozen_holder_delays_only_its_directories_and_reports_its_loss(box, cluster, fs, scale):
    # A blocked lookup holds the kernel's lock on the parent directory, so it gets a mount of its own.
    holder, waiting, other = fs.mount(), fs.mount(), fs.mount()
    with contextlib.ExitStack() as stack:
        with uncommitted_files(box, cluster, holder, 5) as directory:
            stack.enter_context(system.frozen(holder.pid))
        began, there = time.monotonic(), waiting / directory.name
        waiter = box.fork(lambda: (os.listdir(there), time.monotonic() - began))
        for _ in range(3):  # one in each partition
            write_files(new_directory(other), 5)
        assert directory.name in os.listdir(other)
        assert waiter.running(), "the holder has delayed other directories until it was fenced"
        names, seconds = waiter.join()
        assert names == ["synced"]
        assert seconds < scale(20, 10)  # the session would last 30 s
        (there / "0").write_bytes(b"from the other mount")

    with raises_errno(errno.EIO):
        fsync(holder)
    fsync(holder)
    assert holder.counter("delegation_lost_operations") >= 5
    expect_message(holder.log(), "lost acknowledged operations", "the log")
    assert sorted(os.listdir(directory)) == ["0", "synced"]
    assert has_data(directory / "0", b"from the other mount") and has_data(directory / "synced", b"synced")
    acquire_delegation(directory)
    write_files(directory, 5)
    assert_has_files(there, 5)


@pytest.mark.long
def test_fenced_holder_does_not_serve_its_lost_data(box, cluster, fs):
    holder, other = fs.mount(), fs.mount()
    with contextlib.ExitStack() as stack:
        with uncommitted_files(box, cluster, holder, 5, append_to_synced=b" and lost") as directory:
            stack.enter_context(system.frozen(holder.pid))
        with open(other / directory.name / "synced", "ab") as file:
            file.write(b"!")
    assert (directory / "synced").stat().st_size == len(b"synced!")
    assert has_data(directory / "synced", b"synced!")
    with raises_errno(errno.EIO):
        fsync(holder)


@pytest.mark.long
@pytest.mark.parametrize("restart", ["crash", "upgrade"])
def test_restart_does_not_hide_what_a_fenced_holder_lost(box, cluster, cluster_fs, restart):
    holder, other = cluster_fs.mount("--commit-interval", "300ms"), cluster_fs.mount()
    with contextlib.ExitStack() as stack:
        with uncommitted_files(box, cluster, holder, 5, append_to_synced=b" and lost") as directory:
            stack.enter_context(system.frozen(holder.pid))
        os.listdir(other / directory.name)
    wait_until(lambda: holder.counter("delegation_lost_operations") > 0, "the holder notices the loss")
    if restart == "crash":
        time.sleep(3)  # the background sync is not observable
        holder.crash()
    else:
        holder.upgrade()
    for path in (directory / "synced", holder):
        with raises_errno(errno.EIO):
            fsync(path)


def test_frozen_idle_mount_need_not_be_fenced(fs):
    idle, other = fs.mount(), fs.mount()
    directory, later = new_directory(idle), new_directory(idle)  # A further partition would need a further session.
    acquire_delegation(directory)
    write_files(directory, 10)
    wait_until_idle(idle)
    sessions = idle.counter("meta_sessions")
    with system.frozen(idle.pid):
        assert_has_files(other / directory.name, 10)
        shutil.rmtree(other / directory.name)
    assert not directory.exists()
    write_files(later, 1)
    fsync(idle)
    assert idle.counter("meta_sessions") == sessions


@pytest.mark.long
@pytest.mark.parametrize("victims", ["leader", full("all")])
def test_killed_metaservers_lose_no_queued_operation(box, private_cluster, partitions, victims):
    fs = private_cluster.create_fs(box, "--partitions", partitions)
    holder, other = fs.mount(), fs.mount()
    names = METASERVERS if victims == "all" else [fs.leader_process(fs.copysets()[0])]
    pids = private_cluster.pids()
    with uncommitted_files(box, private_cluster, holder, 50) as directory:
        for name in names:
            system.kill_and_wait(pids[name])  # the supervisor restarts it
    assert_has_files(other / directory.name, 50)
    fsync(holder)
    assert holder.counter("delegation_lost_operations") == 0
    fs.fsck()


def test_deferred_data_survives_an_outage_of_the_store(box, fs):
    holder, other = fs.mount(), fs.mount()
    directory, store, data = new_directory(holder), fs.store / "objects", os.urandom(MIB)

    def close_defers():
        (directory / "f").unlink(missing_ok=True)  # close does not defer after a truncation
        acquire_delegation(directory)
        return (directory / "f").write_bytes(data)

    with disks.moved_away(store):
        wait_until(close_defers, "close defers the data", retry_on=OSError)
        wait_until(lambda: mentions(holder.log(), "failed to store the data of closed"), "the mount logs the error")
        reader = box.fork(has_data, other / directory.name / "f", data)
        wait_until(lambda: holder.counter("delegation_recalls") > 0, "the reader waits for the holder")
        assert has_data(directory / "f", data)
        elsewhere = new_directory(holder)
        create_empty_files(elsewhere, 10)
        assert len(os.listdir(other / elsewhere.name)) == 10
        with pytest.raises(OSError):  # close no longer defers, so that it can report the error
            (elsewhere / "0").write_bytes(data)
        (elsewhere / "0").unlink()
        assert reader.running()
    assert reader.join()
    assert holder.counter("delegation_lost_operations") == 0


# ---- Quotas, the trash, tokens and memory


@pytest.mark.long
@pytest.mark.parametrize("option, limit, size, files", [("--inodes", 1003, 0, 1000), ("--bytes", "16M", 64 * KIB, 256)],
                         ids=["inodes", "bytes"])
def test_quota_is_exact_with_several_holders(box, cluster_fs, option, limit, size, files):
    mounts = [cluster_fs.mount() for _ in range(3)]
    directories = [mount / f"q/{i}" for i, mount in enumerate(mounts)]
    for directory in directories:
        directory.mkdir(parents=True)
    box.curvefs("quota", "set", mounts[0] / "q", option, limit)

    def fill(directory):
        with raises_errno(errno.EDQUOT):
            for written in range(files + 1):
                (directory / str(written)).write_bytes(b"x" * size)
        fsync(directory)
        return written

    join_all([box.fork(acquire_delegation, directory) for directory in directories])
    before = sum(mount.counter("delegation_operations") for mount in mounts)
    assert sum(join_all([box.fork(fill, directory) for directory in directories])) == files
    assert sum(mount.counter("delegation_operations") for mount in mounts) > before
    assert [mount.counter("delegation_lost_operations") for mount in mounts] == [0] * 3
    assert directory_usage(mounts[0] / "q", "rbytes") == files * size
    box.curvefs("quota", "check", mounts[0] / "q", says="counters are correct")


@pytest.mark.long
def test_new_quota_applies_to_a_delegated_directory(box, cluster_fs):
    holder, other = cluster_fs.mount(), cluster_fs.mount()
    (holder / "q/sub").mkdir(parents=True)
    acquire_delegation(holder / "q/sub")
    box.curvefs("quota", "set", other / "q", "--inodes", 6)
    with raises_errno(errno.EDQUOT):
        create_empty_files(holder / "q/sub", 6)
    fsync(holder)
    assert len(os.listdir(other / "q/sub")) == 5


@pytest.mark.long
def test_trash_retains_files_that_were_deleted_before_their_commit(box, cluster, partitions):
    fs = cluster.create_fs(box, "--partitions", partitions, "--trash", "1d")
    holder, other, data = fs.mount(), fs.mount(), os.urandom(300_000)
    for name, delete in (("unlinked", os.unlink), ("replaced", lambda path: path.with_name("0").rename(path))):
        directory = new_directory(holder)
        acquire_delegation(directory)
        write_files(directory, 1)
        (directory / name).write_bytes(data)
        delete(directory / name)
        (retained,) = other.path.glob(f".trash/*/*-{name}")
        assert has_data(retained, data)
    box.unmount_all()
    fs.assert_clean_after_gc()


@pytest.fixture
def tenancy(cluster_fs):
    """A mount of the whole file system, one whose token is confined to /tenant, and the id of that token."""
    whole = cluster_fs.mount("--token-file", cluster_fs.create_token("whole")[1])
    (whole / "tenant/d").mkdir(parents=True)
    token_id, path = cluster_fs.create_token("tenant", "--subdir", "/tenant")
    return whole, cluster_fs.mount("--token-file", path), token_id


def test_subdirectory_token_holds_delegations_only_inside_its_directory(tenancy):
    whole, tenant, _ = tenancy
    acquire_delegation(tenant / "d")
    write_files(tenant / "d", 20)
    with opened(tenant / "d", os.O_RDONLY) as fd:
        (whole / "tenant/d").rename(whole / "outside")
        for i in range(20):  # enough to ask for the delegation again
            with pytest.raises(OSError):
                os.mkdir(f"new{i}", dir_fd=fd)
    assert len(os.listdir(whole / "outside")) == 20
    assert_has_files(whole / "outside", 20)
    fsync(tenant)


@pytest.mark.full
def test_revoked_token_commits_no_delegated_operation(box, cluster_fs, tenancy):
    whole, tenant, token_id = tenancy
    acquire_delegation(tenant / "d")
    sequence = Sequence(box, tenant / "d", sync_rate=0, pause=0.005)
    sequence.wait_for_progress()
    cluster_fs.curvefs("fs", "token", "revoke", cluster_fs.name, token_id)
    begun = sequence.steps + 1
    wait_until(lambda: not sequence.running(), "the mount refuses operations")
    sequence.stop(allow_error=True)
    assert sequence.verify(whole / "tenant/d") <= begun
    tenant.kill()


@pytest.mark.long
def test_metadata_cache_size_bounds_the_records_and_the_queue(cluster_fs):
    holder, other = cluster_fs.mount("--metadata-cache-size", "16MiB"), cluster_fs.mount()
    directory, value, peak = new_directory(holder), os.urandom(32 * KIB), 0
    acquire_delegation(directory)
    for i in range(800):
        (directory / str(i)).touch()
        os.setxattr(directory / str(i), "user.x", value)
        if i % 10 == 0:
            stats = holder.stats()
            peak = max(peak, stats["delegation_cached_bytes"] + stats["delegation_queued_bytes"])
    assert 0 < peak <= 16 * MIB
    for i in random.sample(range(800), 20):
        for mount in (holder, other):
            assert os.getxattr(mount / directory.name / str(i), "user.x") == value


# ---- Reads


def read_tree(directory):
    return sum(len((directory / name).read_bytes()) for name in os.listdir(directory))


def test_readers_do_not_invalidate_each_other(box, fs):
    with fs.mount() as writer:
        name = new_directory(writer).name
        write_files(writer / name, 100)
    # With strict access times, every read modifies the inode.
    first, second = (fs.mount("-o", "atime=strict") for _ in range(2))

    def access_times():
        cached.append(first.counter("meta_lease_entries"))
        return [(first / name / str(i)).stat().st_atime_ns for i in range(100)]

    def cache_survives_the_other_reader():
        read_tree(first / name)
        cached.clear()
        before = max(access_times())
        time.sleep(0.02)  # one tick of the kernel's clock
        reader = box.fork(read_tree, second / name)
        wait_until(lambda: min(access_times()) > before, "the access times propagate", interval=0)
        reader.join()
        return min(cached) >= cached[0]

    cached = []
    wait_until(cache_survives_the_other_reader, "the cache retains its entries")


@pytest.mark.long
@both_layouts
def test_cold_read_needs_less_than_half_a_request_per_file(fs):
    with fs.mount() as writer:
        names = [new_directory(writer).name for _ in range(3)]
        for name in names:
            write_files(writer / name, 100)
    costs = []

    def is_cheap():
        with fs.mount() as reader:
            before = reader.counter("meta_calls")
            for name in names:
                read_tree(reader / name)
            costs.append(reader.counter("meta_calls") - before)
        return costs[-1] < 150

    wait_until(is_cheap, lambda: f"300 files need fewer than 150 requests: {costs[-10:]}")


@both_layouts
def test_kernel_caches_file_names_until_another_mount_changes_them(fs):
    reader, other = fs.mount(), fs.mount()
    for name, change in (("renamed", lambda path: path.rename(path.with_name("new"))), ("unlinked", os.unlink),
                         ("replaced", lambda path: path.with_name("0").rename(path))):
        path = new_directory(other) / name
        path.touch()
        write_files(path.parent, 1)
        cached = reader / path.parent.name / name
        wait_until_cheap(reader, "vfs_calls_lookup", lambda: [os.stat(cached) for _ in range(100)], 5)
        change(path)
        assert has_data(cached, b"file 0") if name == "replaced" else not cached.exists(), name


@pytest.mark.long
def test_renaming_a_directory_does_not_wait_for_the_leases_of_other_mounts(fs):
    reader, other = fs.mount(), fs.mount()
    times = []

    def is_quick():
        parent = new_directory(other)
        (parent / "old").mkdir()
        (parent / "old/f").touch()
        cached = reader / parent.name / "old/f"
        wait_until_cheap(reader, "vfs_calls_lookup", lambda: [os.stat(cached) for _ in range(100)], 5)
        began = time.monotonic()
        (parent / "old").rename(parent / "new")
        times.append(time.monotonic() - began)
        assert not cached.exists()
        return len(times) >= 5 and max(times[-5:]) < 0.1

    wait_until(is_quick, lambda: f"five renames in a row take less than 0.1 s: {times[-10:]}", interval=0)
