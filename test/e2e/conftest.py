"""Options and shared fixtures of the end-to-end tests, which run the real programs on real mounts.

docs/testing.md explains how to run them.

Most tests need root and /dev/fuse. A test whose prerequisite is missing is skipped. Each worker runs in its
own mount and network namespaces, and each test has a sandbox (harness/sandbox.py) that cleans up after it.
"""
import collections
import contextlib
import os
import random
import shutil
import signal
import tempfile
import threading
from pathlib import Path

import pytest

from harness import messages, system, third_party_s3
from harness.cluster import Cluster, MetaserverGroup
from harness.filesystem import Standalone
from harness.s3 import ACCESS_KEY, SECRET_KEY, start_test_server
from harness.sandbox import Sandbox
from harness.util import full, require_programs

FULL_TIMEOUT = 3600  # seconds; pytest.ini has the timeout of the default set


def pytest_addoption(parser):
    group = parser.getgroup("curvefs")
    group.addoption("--build-dir", default=Path(__file__).resolve().parents[2] / "build/release",
                    help="the build directory that holds the programs (default: build/release)")
    group.addoption("--s3-server", choices=sorted(third_party_s3.SERVERS),
                    help="run the S3 tests against this server instead of the built-in one")
    group.addoption("--kernel", choices=["4.18", "5.15", "6.1"],
                    help="hide the FUSE features and system calls that this version of Linux lacks")
    group.addoption("--keep-failed", action="store_true", help="keep the directory of each test that fails")
    group.addoption("--seed", type=int, help="the seed of the tests that inject random faults")
    group.addoption("--faults", help="a comma-separated list of the only faults that the nemesis injects")
    group.addoption("--checker-seconds", type=float, help="how long the consistency checker runs in total")


def pytest_generate_tests(metafunc):
    if "s3_kind" in metafunc.fixturenames:
        chosen = metafunc.config.getoption("s3_server")
        emulators = [] if metafunc.definition.get_closest_marker("s3_only") else third_party_s3.EMULATORS
        metafunc.parametrize("s3_kind", [chosen] if chosen else ["builtin", *map(full, ["radosgw", *emulators])])


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    def is_redundant(item):
        """The slow back ends only run the short form of a test."""
        params = getattr(getattr(item, "callspec", None), "params", {})
        slow = "radosgw", "rocksdb", *third_party_s3.EMULATORS
        return params.get("scale") == "full" and any(value in slow for value in params.values())

    config.hook.pytest_deselected(items=list(filter(is_redundant, items)))
    items[:] = [item for item in items if not is_redundant(item)]
    # Files with mostly long tests start first, so that the workers finish at about the same time.
    total = collections.Counter(item.path for item in items)
    long = collections.Counter(item.path for item in items if item.get_closest_marker("long"))
    items.sort(key=lambda item: -long[item.path] / total[item.path])
    for item in items:
        if item.get_closest_marker("full") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(FULL_TIMEOUT))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    """Kills all test processes soon after the timeout.

    The signal of pytest-timeout cannot interrupt a system call that waits for an unresponsive mount.
    """
    marker = item.get_closest_marker("timeout")
    timeout = float(marker.args[0] if marker else item.config.getoption("timeout") or item.config.getini("timeout"))
    watchdog = threading.Timer(timeout + 15, lambda: [box.kill_processes() for box in list(Sandbox.live)])
    watchdog.daemon = True
    watchdog.start()
    yield
    watchdog.cancel()


@pytest.hookimpl(trylast=True)
def pytest_runtest_call():
    if mismatches := messages.take_mismatches():
        pytest.fail("\n\n".join(mismatches), pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.passed:
        return
    if box := getattr(item, "sandbox", None):
        box.failed = True  # skip the checks at teardown
        box.keep_files = report.failed and item.config.getoption("keep_failed")
    mismatches = messages.take_mismatches()
    if report.failed:
        report.sections.append(("Server and mount logs", "".join(box.logs() for box in Sandbox.live)))
        if mismatches:
            report.sections.append(("Unexpected messages", "\n\n".join(mismatches)))


@pytest.fixture(scope="session")
def build_dir(pytestconfig):
    """Prepares the worker process and returns the build directory."""
    path = Path(pytestconfig.getoption("build_dir")).resolve()
    if not os.access(path / "curvefs", os.X_OK):
        pytest.fail(f"{path}/curvefs does not exist; build it or pass --build-dir", pytrace=False)
    for name in list(os.environ):
        if name.startswith(("CURVEFS_", "AWS_", "AZURE_", "GOOGLE_", "IDENTITY_", "STORAGE_EMULATOR_")):
            del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY, LC_ALL="C.UTF-8",
                      AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull,
                      no_proxy=",".join(filter(None, ["127.0.0.1", os.environ.get("no_proxy")])))
    # With the default ratio, caches would store nothing on a well-filled disk.
    os.environ["CURVEFS_FREE_SPACE_RATIO"] = "0"
    if kernel := pytestconfig.getoption("kernel"):
        # The processes of other users must be able to load the library.
        directory = Path(tempfile.mkdtemp(prefix="curvefs-e2e."))
        directory.chmod(0o755)
        pytestconfig.add_cleanup(lambda: shutil.rmtree(directory))
        os.environ.update(LD_PRELOAD=shutil.copy(path / "old_kernel.so", directory), E2E_KERNEL=kernel)
    os.umask(0o022)
    # On a busy machine, pytest-xdist occasionally runs a worker's tests on another thread, which cannot set handlers.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up as after Ctrl-C
    system.isolate_process()
    return path


@pytest.fixture
def box(request, build_dir):
    """The sandbox of the test."""
    with contextlib.closing(Sandbox(build_dir)) as sandbox:
        request.node.sandbox = sandbox
        yield sandbox


@pytest.fixture(scope="module")
def module_box(build_dir):
    """A sandbox for the servers that the tests of one file share."""
    with contextlib.closing(Sandbox(build_dir)) as sandbox:
        yield sandbox


@pytest.fixture(params=["short", full("full")])
def scale(request):
    """Gives a test a short and a full form. `scale(a, b)` is `a` in the short form and `b` in the full one."""
    return lambda small, large: large if request.param == "full" else small


@pytest.fixture(params=["this-kernel", "linux-6.1"])
def old_kernel(request, box):
    """Whether the kernel can neither resend requests nor invalidate all names."""
    if request.param == "linux-6.1":
        box.env.update(LD_PRELOAD=box.program("old_kernel.so"), E2E_KERNEL=os.environ.get("E2E_KERNEL", "6.1"))
    return request.param == "linux-6.1" or system.kernel_version() < (6, 9)


@pytest.fixture
def seed(pytestconfig):
    value = pytestconfig.getoption("seed")
    value = random.randrange(1 << 20) if value is None else value
    print(f"repeat the same sequence of faults with --seed {value}")
    return value


@pytest.fixture
def standalone(box):
    """A standalone file system, which its first mount creates."""
    return Standalone(box)


@pytest.fixture
def mount(standalone):
    """A mount of a new standalone file system."""
    return standalone.mount()


@pytest.fixture
def mount_helpers(box):
    """Replaces /sbin, in this worker's mount namespace, by a directory with the helpers that mount(8) calls."""
    system.require_private_mounts()
    for name in ("mount.curvefs", "mount.fuse.curvefs"):
        (box.mkdir("sbin") / name).symlink_to(box.program("curvefs"))
    box.run("mount", "--bind", box / "sbin", "/sbin")
    yield
    system.detach("/sbin")


@pytest.fixture
def network(box):
    """A network namespace in which routing rules also apply to loopback."""
    require_programs("ip")
    with system.new_network():
        # Move the lookup of local addresses behind the test's rules, and check that the kernel supports those.
        for rule in ("add pref 100 lookup local", "del pref 0", "add pref 1 ipproto tcp dport 9 blackhole",
                     "del pref 1"):
            result = box.run("ip", "rule", *rule.split(), code=None)
            if result.code != 0:
                pytest.skip(f"`ip rule {rule}` failed: {result.output.strip()}")
        yield


@pytest.fixture
def s3(box):
    """The built-in S3 server. It belongs to the test, which may stop it."""
    return start_test_server(box)


@pytest.fixture(scope="module")
def third_party_servers():
    return {}


@pytest.fixture
def any_s3(s3_kind, third_party_servers, module_box, box):
    """The built-in S3 server and, in the full set, radosgw and the emulators. --s3-server selects another one."""
    if s3_kind == "builtin":
        return start_test_server(box)
    if s3_kind not in third_party_servers:
        third_party_servers[s3_kind] = third_party_s3.start(module_box, s3_kind)
    box.env.update(third_party_servers[s3_kind].env)
    return third_party_servers[s3_kind]


@pytest.fixture(scope="module")
def cluster(module_box):
    """A cluster with one etcd member, one MDS and three metaservers. Tests share it and must not break it.

    It need not be healthy, because it retains the file systems of earlier tests, whose S3 servers have stopped.
    """
    return Cluster(module_box).up_small()


@pytest.fixture
def cluster_fs(cluster, box):
    """A new file system in the shared cluster."""
    return cluster.create_fs(box)


@pytest.fixture
def private_cluster(box):
    """Like `cluster`, but it belongs to the test, which may kill its processes."""
    return Cluster(box).up_small()


@pytest.fixture(scope="module")
def metaservers(module_box):
    """Three metaservers that tests share. Their file system is checked after the last test."""
    group = MetaserverGroup(module_box)
    yield group
    group.fs(module_box).assert_clean_after_gc()


@pytest.fixture(scope="module")
def partitioned_fs(cluster, module_box):
    """A file system with three partitions that tests share. It is checked after the last test."""
    fs = cluster.create_fs(module_box, "--partitions", 3)
    yield fs
    fs.assert_clean_after_gc()


@pytest.fixture(params=["two-mounts", full("sync-metadata"), full("four-mounts")])
def layout(request):
    """Selects the configuration of `mounts`. A test can override the list with pytest.mark.parametrize."""
    return request.param


@pytest.fixture
def mounts(request, box, layout):
    """New mounts of a shared file system.

    The layout "four-mounts" has four mounts of `partitioned_fs`. The others have two mounts of the file system
    of `metaservers`, with the option --sync-metadata or --direct-io if the layout is named so.
    """
    if layout == "four-mounts":
        shared = request.getfixturevalue("partitioned_fs")
        return [shared.cluster.fs(box, shared.name).mount() for _ in range(4)]
    fs = request.getfixturevalue("metaservers").fs(box)
    return [fs.mount(*([] if layout == "two-mounts" else [f"--{layout}"])) for _ in range(2)]


@pytest.fixture
def views(mounts, box):
    """Four paths of one new directory, through each of `mounts` in turn."""
    (mounts[0] / box.path.name).mkdir()
    return [mount / box.path.name for mount in (mounts * 2)[:4]]
