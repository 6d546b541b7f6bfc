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
import subprocess
import sys
import threading
import time

SOURCES = pathlib.Path(__file__).resolve().parent.parent / "src"
# The simulator does not run the code above the Vfs.
UNSIMULATED = ("client/fuse", "client/mount", "client/library")
CPU_SECONDS_PER_RUN = 60


def run(command):
    """Returns the violation, or None, and the counters of one run."""
    result = subprocess.run(["prlimit", f"--cpu={CPU_SECONDS_PER_RUN}", "timeout", str(4 * CPU_SECONDS_PER_RUN), *command],
                            text=True, errors="replace", capture_output=True, check=False, start_new_session=True)
    counters = {name: int(value) for value, name in re.findall(r"^count (\d+) (.*)", result.stdout, re.M)}
    if result.returncode == 0:
        return None, counters
    violation = re.search(r"^violation .*", result.stdout, re.M)
    return violation[0] if violation else f"exit status {result.returncode}: {result.stderr[:2000].strip()}", counters


def rare_branches():
    """Returns the fixed texts of the log lines in the simulated code."""
    texts = set()
    for path in itertools.chain(*((SOURCES / folder).rglob("*.cc") for folder in ("client", "meta", "server"))):
        if path.stem.endswith("_test") or str(path.relative_to(SOURCES)).startswith(UNSIMULATED):
            continue
        for pieces in re.findall(r'Log(?:Info|Warning|Error)\(((?:\s*"[^"]*")+)', path.read_text()):
            texts.add("".join(re.findall(r'"([^"]*)"', pieces)))
    return texts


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
    args = parser.parse_intermixed_args()
    seeds = iter(range(args.first_seed, args.first_seed + args.runs))
    totals, lock, stop, start = collections.Counter(), threading.Lock(), threading.Event(), time.monotonic()

    def work(cpu):
        os.sched_setaffinity(0, [cpu])
        for seed in seeds:
            if stop.is_set() or time.monotonic() - start > args.seconds:
                return
            command = [args.simulator, str(seed), *args.choices]
            violation, counters = run(command)
            if args.twice and run([*command, "--trace"]) != (violation, counters):
                violation = "a second run has another trace"
            with lock:
                totals.update(counters, runs=1, failures=int(violation is not None))
                if violation:
                    print(f"{' '.join(command)} --trace    # {violation}", flush=True)

    cpus = os.sched_getaffinity(0)
    with concurrent.futures.ThreadPoolExecutor(len(cpus)) as pool:
        try:
            list(pool.map(work, cpus))
        except KeyboardInterrupt:
            stop.set()
    report(totals, time.monotonic() - start, not args.brief)
    return 1 if totals["failures"] else 0


if __name__ == "__main__":
    sys.exit(main())
