"""Metrics, the event log, and the commands that show what a mount or a cluster is doing."""
import contextlib
import errno
import fcntl
import json
import os
import pty
import re
import shutil
import subprocess
import tarfile
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

from harness import system
from harness.filesystem import Standalone, acquire_delegation
from harness.s3 import SECRET_KEY
from harness.util import (DEADLINE, GUEST, MIB, OPERATION_FAILED, create_empty_files, fsync, long, opened, raises_errno,
                          require_programs, wait_until, write_synced)

MONITORING = Path(__file__).resolve().parents[2] / "deploy/monitoring"


@contextlib.contextmanager
def busy(box, directory):
    """Writes, syncs and reads files in `directory` for the duration of the block. Yields the worker's pid."""
    def work():
        while True:
            write_synced(directory / "file", os.urandom(MIB))
            (directory / "file").read_bytes()
            os.unlink(directory / "file")

    directory.mkdir(parents=True, exist_ok=True)
    worker = box.fork(work)
    yield worker.pid
    worker.kill()


def json_lines(result):
    return [json.loads(line) for line in result.stdout.splitlines()]


def client_of(fs, mount):
    return next(client for client in fs.json("client", "list", fs.name) if client["path"] == str(mount))


@contextlib.contextmanager
def tracing(box, mount):
    """Yields a function that waits for a traced operation with the given fields, and returns it."""
    process = box.spawn(box.program("curvefs"), "trace", mount, "--json", stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert "tracing" in process.stderr.readline()

    def find(accept=lambda line: True, **fields):
        return next(line for line in map(json.loads, process.stdout) if fields.items() <= line.items() and accept(line))

    yield find
    process.terminate()
    process.wait(DEADLINE)


# ---- Prometheus


def expressions():
    """Returns the queries of all dashboard panels and alert rules."""
    panels = [panel for path in MONITORING.glob("*.json") for panel in json.loads(path.read_text())["panels"]]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    rules = re.findall(r"^ +expr: (.+)$", (MONITORING / "alerts.yml").read_text(), re.MULTILINE)
    assert len(queries) > 20 and len(rules) == (MONITORING / "alerts.yml").read_text().count("- alert:")
    return [query.replace("$__rate_interval", "1m").replace("$instance", ".*") for query in queries], rules


@pytest.mark.long
def test_dashboards_and_alerts_with_prometheus(box, private_cluster):
    require_programs("prometheus", "promtool")
    cluster, (mount_port, port) = private_cluster, system.free_ports(2)
    fs = cluster.create_fs(box, "--capacity", "10GiB")
    mount = fs.mount("--metrics", f"127.0.0.1:{mount_port}", "--cache-dir", box / "cache")
    fs.curvefs("backup", "schedule", mount, "--every", "1m")
    fs.curvefs("replica", "add", fs.name, f"dir:{box / 'replica'}")
    ports = {name: int(row["address"].split(":")[1]) for name, row in cluster.processes().items()}
    targets = {"curvefs-mds": [ports["mds1"] + 1], "curvefs-mount": [mount_port],
               "curvefs-metaserver": [ports[f"metaserver{n}"] + 2 for n in (1, 2, 3)]}
    config = box.write("prometheus.yml", json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(MONITORING / "alerts.yml")],
        "scrape_configs": [{"job_name": job, "static_configs": [{"targets": [f"127.0.0.1:{p}" for p in job_ports]}]}
                           for job, job_ports in targets.items()]}))
    box.run("promtool", "check", "config", config, MONITORING / "prometheus.yml")
    box.spawn("prometheus", f"--config.file={config}", f"--storage.tsdb.path={box / 'tsdb'}",
              f"--web.listen-address=127.0.0.1:{port}", log="prometheus")

    def query(expression):
        url = f"http://127.0.0.1:{port}/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        return json.load(urllib.request.urlopen(url))["data"]["result"]

    panels, rules = expressions()
    with busy(box, mount / "job"):
        for name in set(re.findall(r"curvefs_\w+", " ".join(panels + rules))):
            wait_until(lambda: query(name), f"the metric {name} exists", retry_on=OSError)
        for expression in panels:
            wait_until(lambda: query(expression), f"the panel has data: {expression}")
    for job_ports in targets.values():
        page = urllib.request.urlopen(f"http://127.0.0.1:{job_ports[0]}/metrics").read().decode()
        box.run("promtool", "check", "metrics", input=page)
    assert not query('ALERTS{alertstate="firing"}')
    cluster.kill("metaserver1")
    wait_until(lambda: query('ALERTS{alertname="CurveFSServerDown"}'), "the alert is raised")


def test_metrics_port_in_use_fails_the_mount(box, standalone):
    address = f"127.0.0.1:{system.free_ports(1)[0]}"
    standalone.mount("--metrics", address)
    Standalone(box, "other").assert_mount_fails("--metrics", address, says=address)


# ---- One mount


@pytest.fixture(params=["standalone", long("cluster")])
def any_mount(request):
    return request.getfixturevalue("standalone" if request.param == "standalone" else "cluster_fs").mount()


def test_stats_and_profile(box, any_mount):
    with busy(box, any_mount / "job") as pid:
        lines = json_lines(box.curvefs("stats", any_mount, "--json", "--count", 3, "--interval", "500ms"))
        assert len(lines) == 3
        for name in ("operations_per_second", "written_bytes_per_second", "store_put_bytes_per_second"):
            assert any(line[name] > 0 for line in lines), name
        profile, = json_lines(box.curvefs("profile", any_mount, "--json", "--count", 1, "--rows", 100))
        assert next(row for row in profile["operations"] if row["name"] == "fsync")["store_seconds"] > 0
        assert any(row["name"].endswith(f"[{pid}]") for row in profile["processes"])
        assert any(row["name"] == "/job/file" for row in profile["paths"])
        box.curvefs("stats", any_mount, "--count", 1, "--interval", "200ms", says="ops/s")
        box.curvefs("profile", any_mount, "--count", 1, "--interval", "200ms", says="OPERATION")


@pytest.mark.sanitized
def test_trace_shows_path_process_and_result(box, any_mount):
    (any_mount / "dir").mkdir()
    with tracing(box, any_mount) as find:
        write_synced(any_mount / "dir/new\nline", b"data")
        os.rename(any_mount / "dir/new\nline", any_mount / "renamed")
        (any_mount / "dir/full").touch()
        with raises_errno(errno.ENOTEMPTY):
            os.rmdir(any_mount / "dir")
        assert "\n" not in find(operation="rename", result="ok", new_path="/renamed", pid=os.getpid())["path"]
        find(operation="rmdir", path="/dir", result="ENOTEMPTY")
    box.run(*system.as_user(GUEST), box.program("curvefs"), "trace", any_mount, "--duration", "1s",
            code=OPERATION_FAILED)


@pytest.mark.long
def test_trace_and_log_attribute_a_wait_to_a_recall(box, cluster_fs):
    holder, reader = cluster_fs.mount(), cluster_fs.mount()
    (holder / "dir").mkdir()
    fsync(holder)
    with tracing(box, reader) as find:
        acquire_delegation(holder / "dir")
        with system.frozen(holder.pid):
            os.listdir(reader / "dir")
        line = find(lambda line: line["total_seconds"] > 0.2)
        assert line["recall_seconds"] > line["total_seconds"] / 2, line
    assert re.search(r"slow operation .*recall=[1-9]", reader.log())
    holder.kill()


def test_locks_of_a_standalone_mount(box, mount):
    with opened(mount / "file") as fd:
        fcntl.lockf(fd, fcntl.LOCK_EX, 10, 5)
        holder, = box.json("locks", mount / "file")["holders"]
        assert (holder["pid"], holder["mode"], holder["begin"], holder["last"]) == (os.getpid(), "write", 5, 14)


def test_bench_measures_and_cleans_up(box, mount):
    rows = box.json("bench", mount, "--time", "3s")
    assert len(rows) >= 6 and all(row["operations_per_second"] > 0 for row in rows), rows
    assert os.listdir(mount) == []


def test_doctor_writes_a_bundle_without_secrets(box, cluster, s3):
    fs = cluster.create_fs(box, *s3.options, data="s3://bucket/doctor")
    _, token_file = fs.create_token("doctor")
    mount = fs.mount("--token-file", token_file, "--log-level", "debug")
    report = box.json("doctor", mount, "--bundle", box / "bundle.tar.gz", code=(0, 1))
    assert {"kernel", "fuse", "clock", "network", "metadata", "store"} <= {check["name"] for check in report["checks"]}
    with tarfile.open(box / "bundle.tar.gz") as bundle:
        files = {Path(member.name).name: bundle.extractfile(member).read().decode()
                 for member in bundle if member.isfile()}
    assert {"status.json", "mount.log", "mount-config.txt", "events.json"} <= files.keys()
    for secret in (SECRET_KEY, token_file.read_text().strip()):
        assert secret not in "".join(files.values())
    mount.kill_processes()
    box.curvefs("doctor", mount, code=4, says="process has died")
    mount.detach()


@pytest.mark.long
def test_long_command_shows_rate_and_remaining_time(box, standalone, s3):
    data = ["--data", "s3://bucket/progress", *s3.options]
    with standalone.mount(*data) as mount:
        write_synced(mount / "file", os.urandom(48 * MIB))
    mount = standalone.mount("--cache-dir", box / "cache", "--s3-download-limit", "12MiB")
    terminal, device = pty.openpty()
    process = box.spawn(box.program("curvefs"), "warmup", mount / "file", "--threads", 1, stderr=device)
    os.close(device)
    shown = b""
    with contextlib.suppress(OSError):  # EIO after the process has exited
        while chunk := os.read(terminal, 4096):
            shown += chunk
    os.close(terminal)
    assert process.wait(DEADLINE) == 0
    assert re.search(rb"\d+%\), .*/s, .* left", shown), shown


# ---- A cluster


def assert_json_conventions(value, name, seen):
    """Checks the rules of docs/monitoring.md, and adds the names of all fields to `seen`."""
    seen.add(name)
    assert not re.search(r"_(ns|us|ms|s)$|(^|[^_])seconds$", name), name
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else ((name, item) for item in value):
            assert_json_conventions(item, key, seen)
    elif value is None:
        pass
    elif name in ("time", "created", "expires", "modified", "deleted", "nearby_since"):
        assert re.fullmatch(r"20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z", str(value)), (name, value)
    elif name.endswith("_seconds"):
        assert type(value) in (int, float), (name, value)
    elif name.endswith(("bytes", "size", "capacity")):
        assert type(value) is int, (name, value)


def test_json_has_one_format_for_times_durations_and_sizes(box, cluster, mount):
    fs = cluster.create_fs(box, "--trash", "1d")
    shared, seen, once = fs.mount(), set(), ("--count", 1, "--interval", "200ms")
    for name in ("file", "gone"):
        write_synced(shared / name, bytes(MIB))
    (shared / "gone").unlink()
    fsync(shared)
    for command in [
            ("version",), ("status",), ("status", "--operators"), ("events",), ("client", "list"), ("top", *once),
            ("topology", "list"), ("topology", "list", "metaserver"), ("copyset", "list"), ("fs", "list"),
            ("fs", "info", fs.name), ("partition", "list", fs.name), ("ls", f"curvefs://{fs.name}/"),
            ("info", mount, shared / "file"), ("quota", "get", shared), ("compact", shared), ("locks", shared / "file"),
            ("stats", shared, *once), ("profile", shared, *once), ("trash", "list", shared),
            ("trash", "restore", shared, "--all"),
            ("snapshot", "create", shared, "s"), ("snapshot", "list", shared), ("backup", "create", shared),
            ("backup", "list", shared), ("backup", "schedule", shared), ("fsck", fs.name)]:
        assert_json_conventions(fs.json(*command, code=(0, 1)), "", seen)
    shared.umount()
    assert_json_conventions(fs.json("fs", "token", "create", fs.name, "--expires", "1h"), "", seen)
    assert {"time", "created", "expires", "modified", "deleted", "silent_seconds", "backup_interval_seconds"} <= seen


def test_top_finds_the_busy_client_and_directory(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    fs.mount()
    mount = fs.mount()

    def finds_them():
        top, = json_lines(fs.curvefs("top", "--json", "--count", 1, "--interval", "1s"))
        return ("/jobs/one" in [row["path"] for row in top["directories"][:2]]
                and top["clients"][0]["path"] == str(mount) and top["copysets"][0]["fs"] == fs.name)

    with busy(box, mount / "jobs/one"):
        wait_until(finds_them, "top shows the load")
        fs.curvefs("top", "--count", 1, "--interval", "200ms", says="DIRECTORY")


@pytest.mark.long
def test_top_shows_paths_during_a_removal_and_a_clone(box, cluster):
    fs = cluster.create_fs(box)
    mount = fs.mount()
    for i in range(10):
        create_empty_files(box.mkdir(mount / f"tree/{i}"), 20)

    def busiest():
        top, = json_lines(fs.curvefs("top", "--json", "--count", 1, "--interval", "500ms", "--rows", 100))
        return [row["path"] for row in top["directories"] if row["fs"] == fs.name]

    def repeat(script):
        return box.spawn("sh", "-ec", f"while :; do {script}; done", cwd=box.mkdir(mount / "work"))

    def has_path(prefix):
        paths = busiest()
        assert not [path for path in paths if path.startswith("<inode")], paths
        return any(path.startswith(prefix) for path in paths)

    (mount / "copies").mkdir()
    shutil.copytree(mount / "tree", mount / "work/tree")
    script = f"i=$((i+1)); {box.program('curvefs')} clone {mount}/tree {mount}/copies/$i; [ ! -e {box / 'stop'} ] || exit 0"
    worker = repeat(script)
    wait_until(lambda: any(re.match(r"/copies/[^/]+/\d", path) for path in busiest()), "top shows the clone")
    box.write("stop", "")
    assert worker.wait(DEADLINE) == 0
    worker = repeat(f"cp -r tree copy; rm -r copy; [ -e {box / 'stop'} ] || exit 0")
    for _ in range(3):
        wait_until(lambda: has_path("/work"), "top shows the removal")
    (box / "stop").unlink()
    assert worker.wait(DEADLINE) == 0


def test_leaders_of_deleted_copysets_are_not_counted(box, private_cluster):
    cluster = private_cluster
    fs = cluster.create_fs(box, "--partitions", 2)

    def leaders():
        return sum(row["leaders"] for row in cluster.metaservers())

    wait_until(lambda: leaders() == len(fs.copysets()), "the leaders have reported")
    cluster.curvefs("fs", "delete", fs.name, "--yes")
    wait_until(lambda: leaders() == 0, "no leader is counted")


def test_eviction_releases_locks_and_fences_the_client(box, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    victim, other = fs.mount(), fs.mount()
    (victim / "dir").mkdir()
    write_synced(victim / "dir/file", b"old")

    def lock_and_write():
        with opened(other / "dir/file") as fd:
            fcntl.lockf(fd, fcntl.LOCK_EX)
            os.write(fd, b"new")

    # A child holds the file open, because this process could not start a command while the victim is frozen.
    def lock_and_write_late():
        fd = os.open(victim / "dir/file", os.O_RDWR)
        fcntl.lockf(fd, fcntl.LOCK_EX)
        wait_until((box / "evicted").exists, "the mount has been evicted")
        with pytest.raises(OSError):
            os.pwrite(fd, b"bad", 0)
            os.fsync(fd)

    def locks_with(role):
        return wait_until(lambda: (locks := box.json("locks", other / "dir/file"))[role] and locks, f"there are {role}")

    holder = box.fork(lock_and_write_late)
    locks_with("holders")
    waiter = box.fork(lock_and_write)
    locks = locks_with("waiters")
    assert [(lock["pid"], lock["path"]) for lock in locks["holders"] + locks["waiters"]] == [
        (holder.pid, str(victim)), (waiter.pid, str(other))]
    client = client_of(fs, victim)
    assert (client["pid"], client["locks"]) == (victim.pid, 1)
    assert client["open_files"] >= 1 and client["address"].startswith("127.")
    with system.frozen(victim.pid):
        fs.curvefs("client", "evict", client["id"])
        waiter.join(20)  # less than the session timeout
    (box / "evicted").touch()
    holder.join()
    with pytest.raises(OSError):
        (victim / "late").mkdir()
    assert (other / "dir/file").read_bytes() == b"new" and os.listdir(other) == ["dir"]
    box.curvefs("doctor", victim, code=4, says="evicted")
    victim.umount(code=None)
    assert not system.is_mounted(victim.path) and system.has_exited(victim.pid, DEADLINE)
    write_synced(fs.mount() / "again", b"data")
    fs.curvefs("client", "evict", "0123456789ab", code=OPERATION_FAILED, says="no client")
    assert client["id"] in fs.json("events", "--kind", "eviction")[-1]["text"]


@pytest.mark.long
def test_event_log_names_the_actor_and_survives_a_failover(box, private_cluster):
    cluster = private_cluster
    fs = cluster.create_fs(box)
    token, token_file = fs.create_token("events")
    fs.mount("--token-file", token_file).umount()
    fs.curvefs("fs", "token", "revoke", fs.name, token)
    leader = fs.leader_process(fs.copysets()[0])
    cluster.wait_until_healthy()
    cluster.kill(leader)
    wait_until(lambda: any("copyset has a new leader" in event["text"] for event in cluster.json("events")),
               "the election is recorded")
    cluster.start(leader)
    fs.curvefs("fs", "delete", fs.name, "--yes")
    cluster.replace_mds()
    events = cluster.json("events", "--last", 0)
    requested = [event for event in events if event["actor"] and event["kind"] != "metaserver"]
    assert [event["text"].split(" fs=")[0] for event in requested] == [
        "created a file system", "created a token", "mounted a file system", "unmounted a file system",
        "revoked a token", "deleted a file system"]
    assert all("root" in event["actor"] and "127.0.0.1" in event["actor"] for event in requested)
    assert sum("MDS has a new leader" in event["text"] for event in events) == 2
    assert f"id={token} " in requested[1]["text"]
    assert token_file.read_text().strip() not in json.dumps(events)
