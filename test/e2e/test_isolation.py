"""A hostile tenant (hostile_tenant.cc) attacks a file system while another tenant works in it."""
import errno
import itertools
import os
import stat
import time

import pytest

from harness.util import describe_tree, fill_tree, fsync, has_data, partition_of, read_log, wait_until, write_synced

MARKER = b"SECRET"  # as in hostile_tenant.cc
MARKER_TIME = int.from_bytes(MARKER + b"\0\x10", "little")


def populate(box, root):
    """Creates files, clones and deleted files in all three partitions. Returns a directory in each partition."""
    fill_tree(root)
    directories = {}
    for i in range(100):
        (root / f"p{i}").mkdir()
        directories.setdefault(partition_of(root / f"p{i}"), root / f"p{i}")
        if len(directories) == 3:
            break
    assert len(directories) == 3
    for directory in directories.values():
        box.curvefs("clone", root / "d0/large", directory / "clone")
        write_synced(directory / "deleted", os.urandom(50_000))
        (directory / "deleted").unlink()
    return list(directories.values())


def add_markers(root):
    for directory, _, _ in os.walk(root):
        for name, data in (MARKER.decode(), MARKER), ("a", MARKER * 2000):
            write_synced(f"{directory}/{name}", data)
        os.setxattr(directory, "user.a", MARKER)
    for path in root, *root.rglob("*"):
        os.utime(path, ns=(MARKER_TIME, MARKER_TIME), follow_symlinks=False)
    fsync(root)


def work(directories, stop):
    """Creates, moves and deletes entries until `stop` exists. Returns the duration of the slowest round."""
    slowest = 0
    for i in itertools.count():
        start, data = time.monotonic(), MARKER + os.urandom(i % 2 * 20_000)
        first, second = (directories[(i + step) % 3] / f"{MARKER.decode()}{i}" for step in (0, 1))
        write_synced(first, data)
        first.rename(second)
        assert has_data(second, data)
        second.unlink()
        first.mkdir()
        first.rename(second)
        second.rmdir()
        slowest = max(slowest, time.monotonic() - start)
        if stop.exists():
            return slowest
        time.sleep(0.1)


def read_hostile_tree(root):
    """Reads the start of every file. Only a file whose objects were never uploaded may fail."""
    def fail(error):
        raise error

    for _, _, names, directory in os.fwalk(root, onerror=fail):
        for name in names:
            if not stat.S_ISREG(os.lstat(name, dir_fd=directory).st_mode):
                continue
            with open(os.open(name, os.O_RDONLY, dir_fd=directory), "rb", buffering=0) as file:
                try:
                    assert MARKER not in file.read(65536)
                except OSError as error:
                    assert error.errno == errno.EIO


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_hostile_tenant_harms_only_itself(box, private_cluster, scale, seed):
    fs = private_cluster.create_fs(box, "--partitions", 3, "--trash", "1d", "--require-token")
    _, full_token = fs.create_token("admin")
    admin = fs.mount("--token-file", full_token, "--sync-metadata")
    for name in "hostile", "victim/idle", "victim/busy":
        (admin / name).mkdir(parents=True)
        directories = populate(box, admin / name)
    add_markers(admin / "victim")
    box.curvefs("quota", "set", admin / "hostile", "--bytes", "1000T", "--inodes", 20_000)
    box.curvefs("quota", "set", admin / "victim", "--bytes", "1G")
    box.curvefs("snapshot", "create", admin, "before")
    box.curvefs("snapshot", "create", admin / "victim/idle", MARKER.decode())
    token_id, token = fs.create_token("hostile", "--subdir", "/hostile")
    victim = fs.mount("--token-file", fs.create_token("victim", "--subdir", "/victim")[1])

    def describe_outside(mount):
        root = os.stat(mount)
        return (sorted(os.listdir(mount)), root.st_mode, root.st_nlink, root.st_ctime_ns,
                describe_tree(mount / "victim/idle"), describe_tree(mount / ".snapshots/before"),
                sorted(describe_tree(mount / "victim")), describe_tree(mount / f"victim/idle/.snapshots/{MARKER.decode()}"),
                box.curvefs("trash", "list", mount / "victim/idle", "--json").stdout.replace(str(mount), ""),
                [box.json("quota", "get", mount / name)["bytes"] for name in ("hostile", "victim")])

    before, pids = describe_outside(admin), private_cluster.pids()
    worker = box.fork(work, [victim / "busy" / directory.name for directory in directories], box / "stop")
    requests, start = scale(60_000, 10_000_000), time.monotonic()
    output = box.run(box.program("test/e2e/hostile_tenant"), seed, requests, fs.info()["id"],
                     (admin / "hostile").stat().st_ino, token.read_text().strip(), full_token.read_text().strip(),
                     *(f"{copyset}={fs.replica_addresses(copyset)[0]}" for copyset in fs.copysets()),
                     timeout=scale(200, 3000)).stdout
    counts = {name: (int(sent), int(accepted)) for name, sent, accepted in map(str.split, output.splitlines())}
    sent, accepted = map(sum, zip(*(count for name, count in counts.items() if "/" not in name)))
    print(f"{output}{sent} requests in {time.monotonic() - start:.0f} s, {accepted} accepted")

    start = time.monotonic()
    fs.curvefs("fs", "token", "revoke", fs.name, token_id)
    box.curvefs("snapshot", "create", admin, "after")  # needs all delegations and transactions to end
    assert time.monotonic() - start < 30
    box.write("stop", "")
    slowest = worker.join()
    print(f"the slowest round of the other tenant took {slowest:.1f} s")
    assert slowest < 30
    quota = box.json("quota", "get", admin / "hostile")
    assert quota["used_bytes"] < 1.1 * quota["bytes"] and quota["used_inodes"] < 1.1 * quota["inodes"]

    # Reading the other tenant's files below shows that none of the missing objects is theirs.
    report = fs.json("fsck", "--deep", fs.url, "--token-file", full_token, code=None, timeout=900)
    damage = [f for f in report["findings"] if f["level"] != "note" and f["kind"] != "missing-object"]
    assert report["errors"] == report["counts"].get("missing-object", 0), (report["counts"], damage[:20])
    read_hostile_tree(admin / "hostile")
    box.run("chattr", "-Rf", "-ia", admin / "hostile", code=None, timeout=600)  # fails for special files
    for code in None, 0:  # a file's first name cannot be removed while its next one is under a full quota
        for entry in list((admin / "hostile").iterdir()):  # the command stops at its first error
            box.curvefs("rm", "-r", "--snapshots", entry, code=code, timeout=scale(60, 600))
        box.run("find", admin / "hostile", "-mindepth", 1, "-delete", code=code, timeout=scale(30, 600))
    box.curvefs("snapshot", "delete", admin, "after")
    box.curvefs("trash", "empty", admin / "hostile")
    assert describe_outside(fs.mount("--token-file", full_token)) == before  # a new mount has nothing cached

    assert private_cluster.pids() == pids
    assert [mount.serving_pid() for mount in (admin, victim)] == [admin.pid, victim.pid]
    assert not any("a helper process has stopped" in read_log(log) for log in (private_cluster.dir / "log").iterdir())
    assert [row["findings"] for row in private_cluster.status()["checks"] if row["name"] == "holdings"] == [[]]


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_hostile_tenant_in_a_fork_harms_only_that(box, private_cluster, scale, seed):
    fs = private_cluster.create_fs(box, "--partitions", 3, "--trash", "1d", "--require-token")
    full_token = fs.create_token("admin")[1]
    admin = fs.mount("--token-file", full_token)
    for name in "hostile", "victim":
        (admin / name).mkdir()
        populate(box, admin / name)
    add_markers(admin / "victim")
    os.utime(admin, ns=(MARKER_TIME, MARKER_TIME))
    with fs.mount("--token-file", fs.create_token("tenant", "--subdir", "/hostile")[1]) as tenant:
        tokens = {name: box.json("fork", tenant, name)["token"] for name in ("attacked", "sibling")}
    fork, sibling = private_cluster.fs(box, "attacked"), private_cluster.fs(box, "sibling")
    with sibling.mount(env={"CURVEFS_TOKEN": tokens["sibling"]}) as mount:
        write_synced(mount / "own", MARKER * 100_000)
        in_sibling = describe_tree(mount.path)
    add_markers(admin / "hostile")
    before, pids = describe_tree(admin.path), private_cluster.pids()
    box.run(box.program("test/e2e/hostile_tenant"), seed, scale(20_000, 3_000_000), fork.info()["id"], (admin / "hostile").stat().st_ino,
            tokens["attacked"], fork.create_token("survey", "--trust-client")[1].read_text().strip(),
            *(f"{copyset}={fs.replica_addresses(copyset)[0]}" for copyset in fs.copysets()), timeout=scale(200, 3000))
    fs.curvefs("fork", "delete", fork.name)
    wait_until(lambda: len(fs.json("fs", "list")) == 2, "the fork and its objects are gone")
    assert describe_tree(fs.mount("--token-file", full_token).path) == before
    assert describe_tree(sibling.mount(env={"CURVEFS_TOKEN": tokens["sibling"]}).path) == in_sibling
    fs.fsck("--token-file", full_token)
    assert private_cluster.pids() == pids
