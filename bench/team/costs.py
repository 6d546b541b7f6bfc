"""Counts what a row of a benchmark costs, if run.sh was started with COSTS=1. Needs an otherwise idle machine."""
import collections
import contextlib
import glob
import os
import re
import subprocess


def on_server(*command):
    namespace = f"--net=/run/netns/{os.environ['SERVER_NAMESPACE']}"
    return subprocess.check_output(["nsenter", namespace, *command], text=True)


def count_requests():
    """Returns the requests that the metaservers of CurveFS have served so far, by method."""
    counts = collections.Counter()
    for pid in subprocess.check_output(["ip", "netns", "pids", os.environ["SERVER_NAMESPACE"]], text=True).split():
        with open(f"/proc/{pid}/cmdline") as file:
            words = file.read().split("\0")
        if words[0].endswith("curvefs-metaserver"):
            text = on_server("curl", "-sf", f"http://{words[words.index('--metrics') + 1]}/metrics")
            for method, count in re.findall(r'^curvefs_request_seconds_count\{method="(\w+)"\} (\d+)', text, re.M):
                counts[method] += int(count)
    return counts


def count_work():
    """Returns the packets on the link, and the context switches and CPU time of the whole machine so far."""
    link = re.search(r"wan0:(.*)", on_server("cat", "/proc/net/dev"))[1].split()
    with open("/proc/stat") as file:
        stat = {name: [int(value) for value in values] for name, *values in map(str.split, file)}
    user, nice, system, _, _, irq, softirq, *_ = stat["cpu"]
    return {"packets": int(link[1]) + int(link[9]), "context switches": stat["ctxt"][0],
            "CPU ms": (user + nice + system + irq + softirq) * 1000 / os.sysconf("SC_CLK_TCK")}


def count_threads():
    """Returns the CPU nanoseconds and the context switches of each thread so far, after its program and name."""
    counts = {}
    for path in glob.glob("/proc/[0-9]*/task/*"):
        with contextlib.suppress(OSError), open(f"{path}/schedstat") as stat, open(f"{path}/comm") as name, \
                open(f"{path}/../../comm") as program:
            nanoseconds, _, switches = map(int, stat.read().split())
            names = f"{program.read().strip()}/{name.read().strip()}" if os.path.exists(f"{path}/exe") else "kernel"
            counts[path] = re.sub(r"-\d+$", "", names), nanoseconds, switches
    return counts


class Costs:
    """Counts from its creation until report()."""

    def __init__(self):
        self.start = (count_requests(), count_threads(), count_work()) if os.environ.get("COSTS") else None

    def report(self, operations=1):
        """Prints the costs per operation."""
        if self.start:
            work = {name: value - self.start[2][name] for name, value in count_work().items()}
            cpu, switches = collections.Counter(), collections.Counter()
            for path, (name, *now) in count_threads().items():  # Threads that have exited are missing.
                _, *before = self.start[1].get(path, (name, 0, 0))
                cpu[name] += (now[0] - before[0]) / 1000 / operations
                switches[name] += (now[1] - before[1]) / operations
            print("    switches:", ", ".join(f"{n:.1f} {name} ({cpu[name]:.0f} us)" for name, n in switches.most_common(10)))
            requests = count_requests() - self.start[0]
            costs = [*work.items(), ("requests", requests.total()), *requests.most_common(7)]
            print("   ", ", ".join(f"{round(value / operations, 2):g} {name}" for name, value in costs), flush=True)
