#!/usr/bin/env python3
"""Measures CurveFS and its rivals, and rewrites the tables in docs/performance.md and the README's chart.

The systems take turns in each round, and the tables show medians. Three rounds take about 30 minutes on two cores.
results.json is saved after each measurement. If it is from the same programs and workloads, only the missing
measurements are made, so the same command continues an interrupted run.

Needs root and `scripts/deps.sh bench`. CURVEFS, JUICEFS and TORCH_PYTHON name the programs to use instead of the defaults.
"""
import argparse
import datetime
import hashlib
import json
import math
import os
import pathlib
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile

import chart

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PAGE = ROOT / "docs/performance.md"
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "curvefs-bench"
CURVEFS = os.environ.get("CURVEFS") or str(ROOT / "build/release/curvefs")
JUICEFS = os.environ.get("JUICEFS") or shutil.which("juicefs") or str(CACHE / "juicefs")
TORCH_PYTHON = os.environ.get("TORCH_PYTHON") or str(CACHE / "torch/bin/python")

RATE_SECONDS, CAP_SECONDS, HANG_SECONDS = 3, 60, 900
# run.sh knows each system by the first word of its name, in lower case.
RIVALS = ["JuiceFS", "CephFS", "MooseFS"]
SYSTEMS = ["CurveFS", *RIVALS]
COLUMNS = {"rates": SYSTEMS, "jobs": SYSTEMS, "training": [*SYSTEMS, "Local disk"]}
ROWS = {
    "rates": {
        "alone.untar": "Unpack an archive on one mount",
        "private.untar": "Unpack an archive on each mount",
        "private.create": "Create files, separate directories",
        "private.rm_rf": "Remove a tree on each mount",
        "shared.create": "Create files, one directory",
        "hard.files": "Write small files, one directory",
        "hard.records": "Write interleaved records, one file",
        "shared.read_cold": "Read another mount's files",
        "shared.read_warm": "Read them again",
        "neighbor.stat": "Stat files while another mount writes",
        "handoff": "Pass a file between two mounts",
        "handoff.stale": "Stale reads meanwhile (count)",
    },
    "jobs": {
        "git.clone": "`git clone`",
        "git.status.other": "`git status` on another mount",
        "git.checkout": "`git checkout` on another mount",
        "pip.install": "`pip install`",
        "import.first": "First import",
        "import.other": "Import on another mount",
        "du.other": "`du` on another mount",
        "copy.other": "`cp -a` on another mount",
        "rm.other": "`rm -rf` on another mount",
        "cache.shared": "Fill one cache from all mounts",
    },
    "training": {
        "dataset.copy": "Copy the data set in",
        "epoch.first": "First epoch",
        "epoch.second": "Second epoch",
        "checkpoint.save": "Save two checkpoints",
        "checkpoint.load": "Load them on another mount",
    },
}
PANELS = [("rates", "private.untar", None), ("rates", "shared.read_cold", None), ("rates", "shared.create", None),
          ("jobs", "git.clone", "Clone a Git repository"), ("training", "epoch.first", "Train with PyTorch, first epoch"),
          ("jobs", "cache.shared", None)]
VERSION_COMMANDS = {
    "CurveFS": [CURVEFS, "--version"], "JuiceFS": [JUICEFS, "version"], "etcd": ["etcd", "--version"],
    "Ceph": ["ceph-fuse", "--version"], "MooseFS": ["mfsmount", "--version"],
    "PyTorch": [TORCH_PYTHON, "-c", "import numpy, PIL, torch; print(torch.__version__)"], "Linux": ["uname", "-r"],
}
SERVER_PROGRAMS = ["ceph", "ceph-mon", "ceph-osd", "ceph-mds", "mfsmaster", "mfschunkserver"]


def fail(message):
    sys.exit(f"publish.py: {message}")


# ---- Measuring

def find_versions():
    """Fails unless every system is installed, because a table must not silently lack a rival."""
    programs = [command[0] for command in VERSION_COMMANDS.values()] + SERVER_PROGRAMS
    if missing := [program for program in programs if not shutil.which(program)]:
        fail(f"cannot find {', '.join(missing)}; run `make` and `scripts/deps.sh bench`, or see --help")
    versions = {}
    for name, command in VERSION_COMMANDS.items():
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        version = re.search(r"\d+\.\d+(\.\d+)?", done.stdout)
        if done.returncode != 0 or not version:
            fail(f"cannot get the version of {name} from {command[0]}: {done.stdout.strip()}")
        versions[name] = version[0]
    return versions


def compute_fingerprint():
    """Returns a hash of the CurveFS programs and of the workloads."""
    program = pathlib.Path(shutil.which(CURVEFS)).resolve()
    servers = [program.with_name(f"curvefs-{name}") for name in ("mds", "metaserver")]
    scripts = ["run.sh", "systems.sh", "environment.sh", "teambench.py", "jobsbench.py", "trainbench.py"]
    digest = hashlib.sha256(f"{RATE_SECONDS} {[list(rows) for rows in ROWS.values()]}".encode())
    for path in [program, *filter(pathlib.Path.exists, servers), *(HERE / name for name in scripts)]:
        digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


def find_commit():
    """Returns the commit of this tree, marked if the source code differs from it."""
    commit = subprocess.run(["git", "-C", ROOT, "rev-parse", "--short=8", "HEAD"], stdout=subprocess.PIPE, text=True)
    if commit.returncode != 0:
        fail("cannot find the commit; pass --commit")
    is_modified = subprocess.run(["git", "-C", ROOT, "diff", "--quiet", "HEAD", "--", "src"]).returncode != 0
    return commit.stdout.strip() + ("-dirty" if is_modified else "")


def run_workload(table, system):
    """Starts `system` on a fresh disk, and returns the value of each row of `table`."""
    command, options = {
        "rates": ("", ["--seconds", str(RATE_SECONDS), "--only", ",".join(ROWS["rates"])]),
        "jobs": (f"python3 {HERE}/jobsbench.py --inputs {CACHE}/git-and-wheels", ["--cap", str(CAP_SECONDS)]),
        "training": (f"{TORCH_PYTHON} {HERE}/trainbench.py --inputs {CACHE}", ["--cap", str(CAP_SECONDS)]),
    }[table]
    # The page describes the defaults of run.sh, so its settings must not come from the caller.
    environment = os.environ | dict.fromkeys(["MOUNTS", "RTT_US", "LINK_MB", "FS_OPTIONS", "MOUNT_OPTIONS", "COSTS"], "")
    environment |= {"RUN": command, "CURVEFS": os.path.abspath(shutil.which(CURVEFS)), "JUICEFS": JUICEFS}
    with tempfile.NamedTemporaryFile() as out:
        process = subprocess.Popen([HERE / "run.sh", system.split()[0].lower(), *options, "--out", out.name],
                                   env=environment, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            process.wait(HANG_SECONDS)
        except (KeyboardInterrupt, subprocess.TimeoutExpired):
            os.killpg(process.pid, signal.SIGINT)  # run.sh then unmounts, and stops the servers.
            process.wait()
        if process.returncode != 0:
            fail(f"{system} did not complete the table '{table}'; run the same command again to continue")
        return json.load(out)


def measure(path, rounds, commit, restart):
    """Completes the file `path`, whose values are in results[table][row][system][round]."""
    run = {"versions": find_versions(), "fingerprint": compute_fingerprint(), "cores": len(os.sched_getaffinity(0)),
           "rounds": rounds, "cap_seconds": CAP_SECONDS}
    results = json.loads(path.read_text()) if path.exists() and not restart else {}
    if any(results.get(key) != value for key, value in run.items()):
        results = {"commit": commit or find_commit(), "date": str(datetime.date.today()), **run}
        results |= {table: {row: {system: [] for system in COLUMNS[table]} for row in ROWS[table]} for table in ROWS}
    for number in range(rounds):
        for table, systems in COLUMNS.items():
            for system in systems[::-1 if number % 2 else 1]:
                if all(len(row[system]) > number for row in results[table].values()):
                    continue
                print(f"== {datetime.datetime.now():%T} round {number + 1} of {rounds}, {table}, {system}", flush=True)
                values = run_workload(table, system)
                for row in ROWS[table]:
                    results[table][row][system].append(values[row])
                path.with_suffix(".new").write_text(re.sub(r"(\]\}+,) ", "\\1\n ", json.dumps(results)) + "\n")
                path.with_suffix(".new").replace(path)


# ---- Publishing

def summarize(results, table, row, system):
    """Returns the median and its text. A capped run counts as infinitely slow. After a skipped run, the median is None."""
    values = results[table][row][system]
    if len(values) != results["rounds"]:
        fail(f"the run is incomplete: {system} lacks measurements of {row}")
    if "skipped" in values:
        return None, "skipped"
    median = statistics.median(math.inf if value == "capped" else value for value in values)
    if median == math.inf:
        return median, f"capped at {results['cap_seconds']}"
    if table != "rates":
        return median, format(median, ".2f" if median < 10 else ".1f")
    return median, format(median, ".1f" if median < 10 and row != "handoff.stale" else ",.0f")


def format_table(results, table):
    """Returns Markdown. A rival's figure is bold if it is better than that of CurveFS."""
    lines = [["Per second" if table == "rates" else "Seconds", *COLUMNS[table]], ["---", *["---:"] * len(COLUMNS[table])]]
    for row, title in ROWS[table].items():
        sign = 1 if table == "rates" and row != "handoff.stale" else -1
        ours, _ = summarize(results, table, row, "CurveFS")
        lines.append([title])
        for system in COLUMNS[table]:
            median, text = summarize(results, table, row, system)
            wins = system in RIVALS and median is not None and (ours is None or sign * median > sign * ours)
            lines[-1].append(f"**{text}**" if wins else text)
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def describe_run(results):
    return (f"Medians of {results['rounds']} runs of commit {results['commit']}, measured on {results['date']} "
            f"on one machine with {results['cores']} cores.")


def format_page(results):
    versions = ", ".join(f"{name} {version}" for name, version in results["versions"].items())
    parts = {table: format_table(results, table) for table in ROWS}
    parts["run"] = f"{describe_run(results)}\nVersions: {versions}."
    page = PAGE.read_text()
    for name, text in parts.items():
        place = f"(?<=<!-- generated: {name} -->\n).*?(?=<!-- end -->)"
        page, count = re.subn(place, f"\n{text}\n\n", page, count=1, flags=re.S)
        if count != 1:
            fail(f"{PAGE} lacks the comment 'generated: {name}'")
    return page


def format_chart(results):
    panels = [{"title": title or ROWS[table][row],
               "unit": "files per second, higher is better" if table == "rates" else "seconds, lower is better",
               "bars": [summarize(results, table, row, system) for system in SYSTEMS]} for table, row, title in PANELS]
    notes = ["CurveFS, JuiceFS (on etcd) and CephFS (FUSE client) store three copies of their metadata. "
             "MooseFS stores one copy, and does not sync it.",
             "CurveFS and JuiceFS store file data in a local directory. CephFS and MooseFS send it over the network."]
    return "\n".join(chart.draw({"title": "Four mounts of one file system, 0.5 ms from the servers", "systems": SYSTEMS,
                                 "subtitle": describe_run(results), "panel": panels, "notes": notes})) + "\n"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=pathlib.Path, metavar="DIR",
                        help="write results.json, performance.md and results.svg here, and leave the source tree alone")
    parser.add_argument("--commit", help="the commit that the curvefs program was built from (default: HEAD)")
    parser.add_argument("--rounds", type=int, default=3, help="how often each row is measured (default: 3)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--restart", action="store_true", help="discard the recorded results")
    mode.add_argument("--no-measure", action="store_true", help="only publish the recorded results again")
    args = parser.parse_args()
    results_path, page_path, chart_path = HERE / "results.json", PAGE, ROOT / "docs/images/results.svg"
    if args.out:
        args.out.mkdir(parents=True, exist_ok=True)
        results_path, page_path, chart_path = (args.out / path.name for path in (results_path, page_path, chart_path))
    if not args.no_measure:
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, signal.default_int_handler)
        measure(results_path, args.rounds, args.commit, args.restart)
    results = json.loads(results_path.read_text())
    page_path.write_text(format_page(results))
    chart_path.write_text(format_chart(results))
    print(f"wrote {results_path}, {page_path} and {chart_path}")


if __name__ == "__main__":
    main()
