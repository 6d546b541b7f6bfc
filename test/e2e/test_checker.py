"""Random, colliding calls on three mounts must agree with docs/semantics.md. The program in test/checker does the work.

--checker-seconds sets the total duration, and --seed repeats the calls.
"""
import re
from pathlib import Path

import pytest

from harness import system
from harness.util import read_log, require_fuse, require_programs, require_root, wait_until

pytestmark = [pytest.mark.checker, pytest.mark.timeout(24 * 3600)]  # run_checker() has the real limit

CHECKER = Path(__file__).resolve().parents[2] / "build/checker/checker"
WORKLOADS = ["names", "races", "rewrites", "status", "writes", "mappings", "appends", "locks", "mixed"]


def run_checker(box, seconds, seed, *args, wrapper=()):
    assert CHECKER.exists(), "run scripts/build_checker.sh first"
    # A worker that hangs in a mount would hold a pipe open.
    process = box.spawn(*wrapper, CHECKER, "-time", f"{seconds}s", "-seed", seed, *args, log="checker")
    code = process.wait(seconds + 300)
    output = read_log(box / "checker.log")
    if code != 0:
        pytest.fail(output, pytrace=False)
    print(output)
    assert re.search(r"^calls: [1-9]", output, re.MULTILINE)
    return output


@pytest.fixture(scope="module")
def contained_mounts(cluster, module_box):
    """Three mounts in their own mount and PID namespaces, and the command prefix that enters only the former."""
    require_fuse()
    require_programs("unshare", "nsenter")
    system.require_private_mounts()
    box, fs = module_box, cluster.create_fs(module_box, "--partitions", 3)
    holder = box.spawn("unshare", "--mount", "--pid", "--fork", "--mount-proc",
                       "sh", "-c", ": >ready; exec sleep infinity")
    wait_until((box / "ready").exists, "the namespaces exist")
    enter = ["nsenter", f"--mount=/proc/{holder.pid}/ns/mnt"]
    curvefs = [*enter, f"--pid=/proc/{holder.pid}/ns/pid_for_children", box.program("curvefs")]
    paths = [box.mkdir(f"mount-{name}") for name in "ABC"]
    for path in paths:
        box.run(*curvefs, "mount", fs.url, path, "--log-file", f"{path}.log", env=fs.env)
    yield paths, enter
    for path in paths:
        box.run(*curvefs, "umount", path)
    fs.fsck()


@pytest.mark.parametrize("workload", WORKLOADS)
def test_mounts_agree_with_the_semantics(box, contained_mounts, workload, scale, seed, pytestconfig):
    paths, enter = contained_mounts
    seconds = (pytestconfig.getoption("checker_seconds") or scale(40, 3600)) / len(WORKLOADS)
    output = run_checker(box, seconds, seed, "-workloads", workload, "-pid-namespace", "/proc/1/ns/pid", *paths, wrapper=enter)
    for mount in re.findall(r"^=> +\S+ +\S+ +([ABC])\d", output, re.MULTILINE):  # the readers in the tolerated races
        assert "the size of a shared file has changed" in read_log(Path(f"{paths['ABC'.index(mount)]}.log"))


def test_local_file_system_agrees_with_the_semantics(box, seed):
    """The models must not demand more than a local file system provides."""
    require_root()
    assert "tolerated" not in run_checker(box, 3, seed, *[box.mkdir("local")] * 3)
