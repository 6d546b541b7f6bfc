#!/usr/bin/env python3
"""spans.py MNT [FILES]: where the time of one create goes, on a mount of a cluster that is on this machine (`curvefs cluster up`).

Makes files one after another while `perf` records the kernel's tracepoints of FUSE, sockets and fdatasync, follows each create from
process to process, and prints the median of each span in Markdown. Needs root, perf and a kernel that has those. Tracing itself takes some time."""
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
    """The spans from one CREATE, the first of the events, to the next, the last. StopIteration: it went another way."""
    spans, at = {}, events[0]

    def first(since, name, which):
        return next(e for e in events if e.us >= since.us and name in e.name and which(e))

    def span(text, end):
        nonlocal at
        spans[text], at = end.us - at.us, end
        return end

    mount = span("the mount wakes, and sends the request", first(at, "sock_send", lambda e: e.thread == "fuse")).pid
    request = span("the leader wakes, and reads it", first(at, "sock_recv", lambda e: e.thread.startswith("curvefs-meta")))
    leader = request.pid
    span("it evaluates, proposes, and sends the entry", first(at, "sock_send", lambda e: e.pid == leader))
    follower = span("a follower wakes, takes it, and writes its log", first(at, "enter_fdatasync", lambda e: e.thread == "log-sync" and e.pid != leader)).pid
    span("**fdatasync** of the follower, and of the leader beside it",
         max(first(at, "exit_fdatasync", lambda e: e.pid == follower), first(request, "exit_fdatasync", lambda e: e.pid == leader), key=lambda e: e.us))
    span("the follower answers; the leader commits, applies and replies", first(at, "sock_recv", lambda e: e.pid == mount))
    number = re.search(r"req \d+ ", events[0].text)[0]
    span("the mount answers the kernel", first(at, "request_end", lambda e: number in e.text))
    span("close, and the next look-up: requests of the kernel that the mount answers itself", events[-1])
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
        sys.exit("spans.py: no create went through two metaservers of this machine; is it a cluster's mount, without --early-answers and --write-lease?")
    print(f"| span; {len(followed)} of {len(creates)} creates could be followed | median, µs |\n|---|---:|")
    for text in followed[0]:
        print(f"| {text} | {statistics.median(spans[text] for spans in followed):.0f} |")


main()
