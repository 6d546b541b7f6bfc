#!/usr/bin/env python3
"""Runs the simulator with new seeds on all cores until it is interrupted. See docs/simulation.md."""
import argparse
import collections
import concurrent.futures
import itertools
import os
import pathlib
import re
import secrets
import signal
import subprocess
import sys
import threading
import time

SOURCES = pathlib.Path(__file__).resolve().parent.parent / "src"
MEASURED = ("client", "meta", "server")
# The simulator does not run the code above the Vfs.
UNSIMULATED = ("client/fuse", "client/mount", "client/library", "client/local_state", "client/options")
# This stops a run that spins. The longest correct runs need about a minute on a slow machine.
CPU_SECONDS_PER_RUN = 180
BUG_LIST = SOURCES.parent / "docs/reference/injected-bugs.md"
CPU_SECONDS_PER_BUG = 600  # Five minutes on two cores.
# A choice that none of this many runs has used is probably misspelled.
RUNS_TO_USE_A_CHOICE = 20


class UsageError(Exception):
    """An argument is wrong, so that further runs would be useless."""


def run(command, profiles=None):
    """Returns the violation, or None, and the counters of one run. Its coverage goes to the directory `profiles`."""
    result = subprocess.run(["prlimit", f"--cpu={CPU_SECONDS_PER_RUN}", "timeout", str(4 * CPU_SECONDS_PER_RUN), *command],
                            text=True, errors="replace", capture_output=True, check=False, process_group=0,
                            env={**os.environ, "LLVM_PROFILE_FILE": f"{profiles}/%m.profraw" if profiles else os.devnull})
    if result.returncode == os.EX_USAGE:
        raise UsageError(result.stderr.strip())
    counters = {name: int(value) for value, name in re.findall(r"^count (\d+) (.*)", result.stdout, re.M)}
    counters |= {f"unused choice: {name}": 1 for name in re.findall(r"no choice named (.*)", result.stderr)}
    if result.returncode == 0:
        return None, counters
    if result.returncode == -signal.SIGKILL:
        return f"killed for lack of memory or at the limit of {CPU_SECONDS_PER_RUN} CPU seconds", counters
    violation = re.search(r"^violation .*", result.stdout, re.M)
    return violation[0] if violation else f"exit status {result.returncode}: {result.stderr[-4000:].strip()}", counters


def rare_branches():
    """Returns the fixed texts of the log lines in the simulated code."""
    texts = set()
    for path in itertools.chain(*((SOURCES / folder).rglob("*.cc") for folder in MEASURED)):
        if path.stem.endswith("_test") or str(path.relative_to(SOURCES)).startswith(UNSIMULATED):
            continue
        for pieces in re.findall(r'Log(?:Info|Warning|Error)\(((?:\s*"[^"]*")+)', path.read_text()):
            texts.add("".join(re.findall(r'"([^"]*)"', pieces)))
    return texts


def report_coverage(simulator, profiles):
    """Prints the lines that create or log an error and have not run, and the line coverage of each directory."""
    subprocess.run(["llvm-profdata-22", "merge", "-o", profiles / "merged", *profiles.glob("*.profraw")], check=True)
    records = subprocess.check_output(["llvm-cov-22", "export", "--format=lcov", "--skip-functions", "--skip-branches",
                                       f"--instr-profile={profiles}/merged", simulator, SOURCES], text=True)
    lines, covered = collections.Counter(), collections.Counter()
    for path, record in re.findall(r"^SF:(.*?)$(.*?)^end_of_record", records, re.M | re.S):
        name, text = os.path.relpath(path, SOURCES), pathlib.Path(path).read_text().splitlines()
        if name.startswith(UNSIMULATED) or not name.startswith(MEASURED):
            continue
        for number, count in re.findall(r"^DA:(\d+),(\d+)", record, re.M):
            for group in (os.path.dirname(name) + "/*", name.split("/")[0], "total"):
                lines[group] += 1
                covered[group] += count != "0"
            if count == "0" and re.search(r"(return |[({])Code::k|Fail\(|Log(Warning|Error)", text[int(number) - 1]):
                print(f"error path not covered: src/{name}:{number}: {text[int(number) - 1].strip()}")
    for group, total in sorted(lines.items()):
        print(f"{100 * covered[group] / total:5.1f} % of {total:5} lines in {group}")


class BugHunt:
    """Measures the CPU time that the simulator needs to find each injected bug, if it is the only one.

    A run is the same with and without a bug until it reaches a guard of that bug. One run without bugs therefore stands
    for the runs with all the bugs whose guards it has not reached.
    """

    def __init__(self, names):
        _, historical, synthetic, *_ = BUG_LIST.read_text().split("\n## ")
        listed = re.findall(r"^\| `(\w+)`", historical, re.M) + re.findall(r"^\| `(\w+)` \| (?!Raft|MDS)", synthetic, re.M)
        if unknown := set(names) - set(re.findall(r"^\| `(\w+)`", historical + synthetic, re.M)):
            raise UsageError(f"{BUG_LIST} does not list {', '.join(sorted(unknown))}")
        self.seconds, self.found = dict.fromkeys(names or listed, 0.0), set()

    def pending(self):
        return [name for name, spent in self.seconds.items() if name not in self.found and spent < CPU_SECONDS_PER_BUG]

    def try_seed(self, command, clean_counters):
        for name in self.pending():
            buggy = [*command, f"--bug={name}"]
            violation, counters = run(buggy) if f"guard: {name}" in clean_counters else (None, clean_counters)
            self.seconds[name] += counters.get("CPU milliseconds", 0) / 1000
            if violation and name not in self.found:
                self.found.add(name)
                print(f"found after {self.seconds[name]:.0f} CPU seconds: {' '.join(buggy)}    # {violation}", flush=True)

    def report(self):
        for name in sorted(self.seconds.keys() - self.found):
            print(f"not found in {self.seconds[name]:.0f} CPU seconds: {name}")
        print(f"found {len(self.found)} of {len(self.seconds)} injected bugs")


def check_choices(totals):
    for name, runs in totals.items():
        if name.startswith("unused choice: ") and runs == totals["runs"]:
            raise UsageError(f"none of {runs} runs had a choice named {name.split(': ')[1]}")


def report(totals, seconds, verbose):
    branches = rare_branches()
    missed = sorted(text for text in branches if not totals["log: " + text])
    if verbose:
        for name, value in sorted(totals.items()):
            if ": " in name:
                print(f"{value:10} {name}")
        print("".join(f"not reached: {text}\n" for text in missed), end="")
    faults = sum(value for name, value in totals.items() if name.startswith("fault: "))
    simulated = totals["simulated seconds"]
    print(f"{totals['runs']} runs in {seconds:.0f} s, {totals['failures']} of which failed: "
          f"{simulated / 3600:.1f} simulated hours ({simulated / seconds:.0f} per hour), {totals['operations']} operations, "
          f"{faults} faults, {len(branches) - len(missed)} of {len(branches)} rare branches")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator")
    parser.add_argument("choices", nargs="*", metavar="CHOICE=NUMBER", help="overrides for every run")
    parser.add_argument("--first-seed", type=int, default=secrets.randbelow(10**12))
    parser.add_argument("--runs", type=int, default=sys.maxsize, help="stop after this many seeds")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="start no run after this time")
    parser.add_argument("--twice", action="store_true", help="check that each seed gives the same trace again")
    parser.add_argument("--brief", action="store_true", help="omit the counters and the branches")
    parser.add_argument("--bugs", nargs="*", metavar="NAME", help="look for these injected bugs (default: all but those of Raft and the MDS)")
    parser.add_argument("--coverage", type=pathlib.Path, metavar="DIR", help="collect the line coverage in DIR")
    args = parser.parse_intermixed_args()
    hunt = None if args.bugs is None else BugHunt(args.bugs)
    seeds = iter(range(args.first_seed, args.first_seed + args.runs))
    totals, lock, stop, start = collections.Counter(), threading.Lock(), threading.Event(), time.monotonic()

    def work(cpu):
        os.sched_setaffinity(0, [cpu])
        for seed in seeds:
            if stop.is_set() or time.monotonic() - start > args.seconds or (hunt and not hunt.pending()):
                return
            command = [args.simulator, str(seed), *args.choices]
            violation, counters = run(command, args.coverage)
            if hunt and not violation:
                hunt.try_seed(command, counters)
            if args.twice and run([*command, "--trace"])[1].get("trace hash") != counters.get("trace hash"):
                violation = "a second run has another trace"
            with lock:
                totals.update(counters, runs=1, failures=int(violation is not None))
                if violation:
                    print(f"{' '.join(command)} --trace    # {violation}", flush=True)
                if totals["runs"] >= RUNS_TO_USE_A_CHOICE:
                    check_choices(totals)

    def interrupt(*_):
        print("waiting for the current runs to finish", file=sys.stderr)
        stop.set()

    signal.signal(signal.SIGINT, interrupt)
    cpus = os.sched_getaffinity(0)
    with concurrent.futures.ThreadPoolExecutor(len(cpus)) as pool:
        for worker in concurrent.futures.as_completed([pool.submit(work, cpu) for cpu in cpus]):
            if error := worker.exception():
                stop.set()
                raise error
    report(totals, time.monotonic() - start, not args.brief)
    check_choices(totals)
    if args.coverage:
        report_coverage(args.simulator, args.coverage)
    if hunt:
        hunt.report()
    return 1 if totals["failures"] or (hunt and len(hunt.found) < len(hunt.seconds)) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except UsageError as error:
        print(f"soak.py: {error}", file=sys.stderr)
        sys.exit(os.EX_USAGE)
