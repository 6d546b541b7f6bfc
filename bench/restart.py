#!/usr/bin/env python3
"""Measures how long applications wait when a mount's process is upgraded or crashes.

    bench/restart.py MNT [ROUNDS]

One thread writes and syncs a file, and another one calls statfs(2), which the kernel never caches. The pause is the
longest statfs of a round. CURVEFS names the program (default: build/release/curvefs).
"""
import contextlib
import os
import re
import signal
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path


def write_until(stop, path):
    while not stop.is_set():
        with contextlib.suppress(OSError), open(path, "wb") as file:  # a crash fails the open descriptor
            file.write(bytes(1 << 20))
            os.fsync(file.fileno())


def longest_pause(mount, restart):
    stop, pauses = threading.Event(), []

    def probe():
        while not stop.wait(0.001):
            began = time.monotonic()
            with contextlib.suppress(ConnectionAbortedError):
                os.statvfs(mount)
            pauses.append(time.monotonic() - began)

    threads = [threading.Thread(target=probe), threading.Thread(target=write_until, args=(stop, mount / "restart"))]
    for thread in threads:
        thread.start()
    try:
        time.sleep(1)
        restart()
        time.sleep(1)
    finally:
        stop.set()
    for thread in threads:
        thread.join()
    return max(pauses)


def main():
    mount, rounds = Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 5
    program = os.environ.get("CURVEFS", Path(__file__).resolve().parents[1] / "build/release/curvefs")

    def upgrade():
        subprocess.run([program, "mount", "--upgrade", mount], check=True)

    def crash():
        os.kill(int(re.search(r"mount.pid = (\d+)", (mount / ".curvefs.config").read_text())[1]), signal.SIGKILL)

    for restart in upgrade, crash:
        pauses = [longest_pause(mount, restart) for _ in range(rounds)]
        print(f"{restart.__name__}: median {statistics.median(pauses):.2f} s, longest {max(pauses):.2f} s")
    (mount / "restart").unlink(missing_ok=True)


if __name__ == "__main__":
    main()
