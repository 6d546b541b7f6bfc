"""scripts/release_check.py, in a repository whose tests are stand-ins."""
import runpy
import shutil
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[2] / "scripts/release_check.py"
REPORT = runpy.run_path(str(SCRIPT))["REPORT"]
STAND_INS = {
    "scripts/version.sh": "echo 1.0",
    "scripts/test.sh": """[ $1 != --list ] || exec echo first second
        echo $1 $PRESET >>../calls
        echo repeat the same sequence of faults with --seed $1
        [ ! -e ../break-$1 ] || { cat ../break-$1; exit 1; }
        [ ! -e ../commit-$1 ] || { date >source; git add source; git commit -qm meanwhile; }
        [ ! -e ../overlap-$1 ] || scripts/release_check.py second
        echo 1 passed, 0 failed""",
    "scripts/build_previous.sh": "mkdir -p build/previous/build; cp -r build/dist build/previous/build",
    "bench/team/publish.py": "echo figures >docs/performance.md; echo published",
    "bench/compare.sh": "echo geometric mean",
}
MAKEFILE = """dist:
\tmkdir -p build/dist && tar -czf build/dist/curvefs-1.0-linux-x86_64.tar.gz scripts
soak:
\techo no run failed
"""


@pytest.fixture
def repository(box):
    root = box.mkdir("repository")
    for name, text in STAND_INS.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"#!/bin/sh\n{text}\n")
        (root / name).chmod(0o755)
    shutil.copy(SCRIPT, root / "scripts")
    (root / "Makefile").write_text(MAKEFILE)
    box.shell("""mkdir -p docs/reference; echo /build >.gitignore; git init -q
        git config user.name test; git config user.email test@example.org; git add .; git commit -qm first""", cwd=root)
    return root


def check(box, repository, *steps, **options):
    """Runs the script, and returns the test groups that it has run."""
    box.write("calls", "")
    box.run(sys.executable, repository / "scripts/release_check.py", *steps, **options)
    return (box / "calls").read_text().splitlines()


def test_run_continues_on_another_machine_and_retains_failures(box, repository):
    box.write("break-second", "test/e2e/test_a.py:7: AssertionError\nFAILED: Suite.Case\n    assert 3 < 2\n0 passed, 1 failed\n")
    assert check(box, repository, code=1, says="Incomplete.*second") == ["first x86_64", "second x86_64"]
    (box / "break-second").unlink()
    box.shell("git add .; git commit -qm results; rm -r build", cwd=repository)
    assert check(box, repository, says="Complete.*Failed attempts: 1") == ["second x86_64"]
    report = (repository / REPORT).read_text()
    assert "| second | failed |" in report and "| second | passed |" in report
    assert [line for line in report.splitlines() if line.startswith("- ")] == [
        "- second: `repeat the same sequence of faults with --seed second`", "- second: `test/e2e/test_a.py:7: AssertionError`",
        "- second: `FAILED: Suite.Case: assert 3 < 2`"]
    assert report.count("| simulator-") == 8 and check(box, repository) == []


def test_results_of_two_commits_are_never_mixed(box, repository):
    assert check(box, repository, "first", says="Incomplete") == ["first x86_64"]
    (repository / "source").touch()
    assert check(box, repository, code=1, says="work tree differs") == []
    box.shell("git add .; git commit -qm change", cwd=repository)
    box.write("commit-second", "")
    assert check(box, repository, code=1, says="commit has changed") == ["first x86_64", "second x86_64"]
    assert "| second |" not in (repository / REPORT).read_text()
    check(box, repository, "third", code=1, says="no step third")


def test_overlapping_runs_share_the_report(box, repository):
    box.write("overlap-first", "")
    assert check(box, repository, "first") == ["first x86_64", "second x86_64"]
    report = (repository / REPORT).read_text()
    assert "| first | passed |" in report and "| second | passed |" in report
