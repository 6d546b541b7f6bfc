"""Executes the examples of docs/python.md and docs/training.md."""
import os
import re
import sys
from pathlib import Path

import pytest

from harness.util import require_fuse

pytestmark = pytest.mark.long

DOCS = Path(__file__).resolve().parents[3] / "docs"


def code_of(page, language):
    return "\n".join(re.findall(rf"```{language}\n(.*?)```", (DOCS / page).read_text(), re.S))


def test_python_guide_prints_what_its_comments_say(box, cluster):
    cluster.create_fs(box, name="demo")
    code = code_of("python.md", "python")
    # Arrow's threads can abort an interpreter that exits right after a scan of Python files (apache/arrow issue 34314).
    output = box.run(sys.executable, "-c", code + "\nimport time; time.sleep(1)", env=cluster.env).stdout
    assert output.splitlines() == re.findall(r"print\(.* # (.*)", code) != []


def test_training_guide_reads_a_snapshot_from_the_warm_cache(box, cluster, s3):
    require_fuse()
    fs = cluster.create_fs(box, *s3.options, "--partitions", 2, data="s3://bucket/datasets")
    box.mkdir("local")
    for number in range(60):
        (box.mkdir(f"local/class{number % 3}") / str(number)).write_bytes(os.urandom(150_000))
    env = {"PATH": f"{box.build_dir}:{os.environ['PATH']}", "SOURCE": fs.url, "MNT": box.mkdir("mnt"),
           "LOCAL": box / "local", "CACHE": box / "cache"}
    box.shell(code_of("training.md", "sh"), env=env)
    box.assert_same_tree(box / "local", box / "mnt/images")
    check = """
expected = [open(os.environ["LOCAL"] + path.removeprefix("/images"), "rb").read() for path in samples.paths]
assert len(samples) == 60 and samples.__getitems__(range(60)) == list(samples) == expected
assert "store_get_bytes 0\\n" in client.open("/.curvefs.stats").readlines()
"""
    box.run(sys.executable, "-c", code_of("training.md", "python") + check, env=env)
    box.curvefs("umount", box / "mnt")
