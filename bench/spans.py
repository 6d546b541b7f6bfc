#!/usr/bin/env python3
"""usage: spans.py MNT [FILES]

Breaks down the latency of a file creation on a local cluster (`curvefs cluster up`). Creates files one at a time while
`perf` records the FUSE, socket and fdatasync tracepoints, follows each request through the processes, and prints the
median of each span as a Markdown table. Tracing adds some overhead. Needs root, perf and a kernel with these tracepoints.

MNT must be mounted with --sync-metadata. Under a delegation, a creation sends no request of its own.
"""
import collections
import re
import statistics
import subprocess
import sys
import tempfile

EVENTS = ("fuse:fuse_request_send,fuse:fuse_request_end,sock:sock_send_length,sock:sock_recv_length,"
          "syscalls:sys_enter_fdatasync,syscalls:sys_exit_fdatasync")
LOAD = "import os, sys\nfor i in range(int(sys.argv[2])): os.close(os.open(f'{sys.argv[1]}/{i}', os.O_CREAT | os.O_WRONLY))"
Event = collections.namedtuple("Event", "thread pid us name text")


def record(mount, files):
    with tempfile.TemporaryDirectory() as work, tempfile.TemporaryDirectory(dir=mount) as directory:
        subprocess.run(["perf", "record", "-qa", "-o", f"{work}/data", "-e", EVENTS, sys.executable, "-c", LOAD, directory, files], check=True)
        lines = subprocess.run(["perf", "script", "-i", f"{work}/data", "-F", "comm,pid,time,event,trace"], check=True, capture_output=True, text=True).stdout
    found = re.findall(r"^ *(.+?) +(\d+) +([\d.]+): +\w+:(\w+): (.*)$", lines, re.MULTILINE)
    return [Event(thread, pid, float(s) * 1e6, name, text) for thread, pid, s, name, text in found if "length = -" not in text]


def follow(events):
    """Returns the spans between two CREATEs, the first and last event. Raises StopIteration if a step is missing."""
    spans, at = {}, events[0]

    def first(since, name, which):
        return next(e for e in events if e.us >= since.us and name in e.name and which(e))

    def span(text, end):
        nonlocal at
        spans[text], at = end.us - at.us, end
        return end

    mount = span("the client wakes up and sends the request", first(at, "sock_send", lambda e: e.thread == "fuse")).pid
    request = span("the leader wakes up and reads it", first(at, "sock_recv", lambda e: e.thread.startswith("curvefs-meta")))
    leader = request.pid
    span("the leader executes it and sends the log entry", first(at, "sock_send", lambda e: e.pid == leader))
    follower = span("a follower receives the entry and writes its log", first(at, "enter_fdatasync", lambda e: e.thread == "log-sync" and e.pid != leader)).pid
    span("**fdatasync** on the follower and, in parallel, on the leader",
         max(first(at, "exit_fdatasync", lambda e: e.pid == follower), first(request, "exit_fdatasync", lambda e: e.pid == leader), key=lambda e: e.us))
    span("the follower acknowledges; the leader commits, applies and replies", first(at, "sock_recv", lambda e: e.pid == mount))
    number = re.search(r"req \d+ ", events[0].text)[0]
    span("the client replies to the kernel", first(at, "request_end", lambda e: number in e.text))
    span("close and the next lookup, which the client serves locally", events[-1])
    return spans | {"all": events[-1].us - events[0].us}


def main():
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    events = record(sys.argv[1], sys.argv[2] if len(sys.argv) > 2 else "2000")
    creates = [i for i, e in enumerate(events) if "FUSE_CREATE" in e.text]
    followed = []
    for begin, end in zip(creates, creates[1:]):
        try:
            followed.append(follow(events[begin:end + 1]))
        except StopIteration:
            pass
    if not followed:
        sys.exit("spans.py: no create passed through two local metaservers; MNT must be a mount of a local cluster, with --sync-metadata")
    print(f"| span ({len(followed)} of {len(creates)} creates traced) | median, µs |\n|---|---:|")
    for text in followed[0]:
        print(f"| {text} | {statistics.median(spans[text] for spans in followed):.0f} |")


main()
