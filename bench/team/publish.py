#!/usr/bin/env python3
"""Measures CurveFS and its rivals with run.sh, and rewrites the tables in docs/performance.md and the README's chart.

The systems take turns in each round, and the tables show medians. results.json has every measurement. A round takes
about ten minutes. run.sh lists the programs that it needs.
"""
import argparse
import datetime
import json
import os
import pathlib
import re
import statistics
import subprocess
import tempfile

import chart

HERE = pathlib.Path(__file__).resolve().parent
DOCS, RESULTS = HERE.parent.parent / "docs", HERE / "results.json"
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "curvefs-bench"
# The argument and the environment of run.sh, by column.
SYSTEMS = {"CurveFS": ("curvefs", {}), "3 partitions": ("curvefs", {"FS_OPTIONS": "--partitions 3"}),
           "MooseFS": ("moosefs", {}), "JuiceFS": ("juicefs_redis", {}), "Standalone": ("standalone", {})}
RIVALS = ["JuiceFS", "MooseFS"]
PANELS = {"private.untar": "Unpack an archive on each mount", "private.create": "Create files, separate directories",
          "shared.create": "Create files, one directory", "shared.read_cold": "Read a tree from another mount",
          "neighbor.stat": "Stat files while another mount writes", "handoff": "Pass a file between two mounts"}


def run(table, system, environment):
    """Returns the rows of one run."""
    if table == "jobs":
        environment = environment | {"RUN": f"python3 {HERE}/jobsbench.py --inputs {CACHE}/jobs"}
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run([HERE / "run.sh", system, "--cap", "120" if table == "jobs" else "3", "--out", out.name],
                       env=os.environ | environment, check=True)
        return json.load(out)


def measure(systems, rounds):
    """Saves the values after each round, as results[table][row][column][round], along with a description of the run."""
    results = {"date": str(datetime.date.today()), "cores": os.cpu_count(), "rounds": 0, "rates": {}, "jobs": {}}
    for number in range(rounds):
        for table in "rates", "jobs":
            for column in list(systems)[::-1 if number % 2 else 1]:
                if (table, column) == ("jobs", "JuiceFS"):  # It would take as long as all others together.
                    continue
                print(f"== round {number + 1}, {table}, {column}", flush=True)
                for row, value in run(table, *systems[column]).items():
                    results[table].setdefault(row, {}).setdefault(column, []).append(value)
        results["rounds"] += 1
        RESULTS.write_text(json.dumps(results).replace("]}, ", "]},\n ") + "\n")


def format_table(rows, seconds):
    """Returns Markdown. A rival's figure is bold if it is better than that of CurveFS."""
    columns = list(next(iter(rows.values())))
    lines = [["Row", *columns], ["---", *["---:"] * len(columns)]]
    for row, values in rows.items():
        medians = {column: statistics.median(each) for column, each in values.items() if None not in each}
        sign = -1 if seconds or row.endswith(".stale") else 1
        lines.append([row])
        for column in columns:
            text = format(medians[column], ".2f" if seconds else ",.0f") if column in medians else ""
            wins = text and column in RIVALS and sign * medians[column] > sign * medians["CurveFS"]
            lines[-1].append(f"**{text}**" if wins else text)
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def publish(results):
    source = (f"Medians of {results['rounds']} runs on {results['date']}. "
              f"One machine with {results['cores']} cores ran all servers and clients.")
    page = (DOCS / "performance.md").read_text()
    for table in "rates", "jobs":
        text = format_table(results[table], table == "jobs") + (f"\n{source}\n" if table == "rates" else "")
        page, count = re.subn(f"(?<=<!-- generated: {table} -->\n).*?(?=<!-- end -->)", f"\n{text}\n", page, 1, re.S)
        if count != 1:
            raise RuntimeError(f"performance.md has no place for the table '{table}'")
    (DOCS / "performance.md").write_text(page)

    systems = ["CurveFS", *RIVALS]
    panels = [{"title": title, "unit": "files per second",
               "values": [round(statistics.median(results["rates"][row][system])) for system in systems]}
              for row, title in PANELS.items()]
    notes = [source, "MooseFS does not sync its metadata, and JuiceFS uses a Redis server that syncs once a second. "
                     "Only MooseFS sent file data over the link."]
    picture = chart.draw({"title": "Four mounts of one file system, 0.5 ms from the servers", "systems": systems,
                          "subtitle": "Higher is better. Each panel has its own scale.", "panel": panels, "notes": notes})
    (DOCS / "images/results.svg").write_text("\n".join(picture) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="0 publishes the recorded results again (default: 3)")
    parser.add_argument("--before", metavar="PROGRAM", help="add a column for this earlier curvefs program")
    args = parser.parse_args()
    if args.rounds > 0:
        before = {"Before": ("curvefs", {"CURVEFS": os.path.abspath(args.before)})} if args.before else {}
        measure(before | SYSTEMS, args.rounds)
    publish(json.loads(RESULTS.read_text()))


if __name__ == "__main__":
    main()
