"""The scripts behind `make demo`, and the test suite's own reporting."""
import os
import sys
from pathlib import Path

import pytest

from harness import system
from harness.sandbox import ANY_FAILURE
from harness.util import require_fuse, require_programs, sample_tree

HERE = Path(__file__).resolve().parent
SCRIPTS = HERE.parents[1] / "scripts"


@pytest.fixture
def run_demo(box):
    """Returns a function that runs a demo script and checks that it leaves nothing behind."""
    temporary = box.mkdir("tmp dir")

    def run(script, curvefs, prefix=(), **options):
        box.run(*prefix, SCRIPTS / script, curvefs, env={"TMPDIR": temporary, "DEMO_SOURCE": sample_tree()}, **options)
        assert os.listdir(temporary) == []
        assert not [path for path, _, _ in system.mount_table() if path.is_relative_to(temporary)]

    return run


def test_standalone_demo_succeeds(box, run_demo, old_kernel):
    run_demo("demo.sh", box.program("curvefs"))


def test_standalone_demo_reports_a_failed_mount(box, run_demo):
    require_fuse()
    broken = box.write("broken", '#!/bin/sh\ncase $1 in mount) echo "simulated failure" >&2; exit 32;; esac\n'
                                 f'exec {box.program("curvefs")} "$@"\n')
    broken.chmod(0o755)
    run_demo("demo.sh", broken, code=ANY_FAILURE, says="simulated failure")


def test_second_interrupt_does_not_end_the_cleanup(box, run_demo):
    require_fuse()
    interrupting = box.write("interrupting", '#!/bin/sh\ncase $1 in snapshot | umount) kill -TERM 0;; esac\n'
                                             f'exec {box.program("curvefs")} "$@"\n')
    interrupting.chmod(0o755)
    run_demo("demo.sh", interrupting, prefix=["setsid", "--wait"], code=ANY_FAILURE, says="interrupted")


@pytest.mark.long
def test_cluster_demo_succeeds(box, run_demo):
    box.program("curvefs-metaserver")
    require_programs("etcd")
    run_demo("demo_cluster.sh", box.program("curvefs"))


@pytest.mark.long
@pytest.mark.parametrize("script", ["demo.sh", "demo_cluster.sh"])
def test_demo_uses_the_library_without_dev_fuse(box, run_demo, script):
    require_fuse()  # otherwise the other tests cover this
    system.require_private_mounts()
    box.program("curvefs-metaserver")
    require_programs("etcd")
    hide = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /dev/fuse && exec "$@"', box.write("no-device", "")]
    run_demo(script, box.program("curvefs"), prefix=hide, says="curvefs cp -r")


def test_missing_program_is_reported_as_skipped(box):
    (box.mkdir("build") / "curvefs").symlink_to(box.program("curvefs"))
    box.run(sys.executable, "-m", "pytest", HERE / "test_posix.py", f"--build-dir={box / 'build'}", "-n", 0,
            "-k", "standalone", says=r"^=+ \d+ skipped(, \d+ deselected)? in")
