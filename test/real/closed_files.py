#!/usr/bin/env python3
"""closed_files.py MOUNT OTHER: what a mount that is alone has written is stored some time after its file is closed, many files together. Whoever
looks on the other mount sees all of it all the same, at once; and a mount that is stopped holds others up for some seconds only."""
import os
import random
import signal
import subprocess
import sys
import time

mount, other = sys.argv[1:3]
PATIENCE = 90   # seconds until a mount is alone again; longer after others have often wanted to look
HELD_UP = 15    # of others by a mount that is stopped, on a busy machine


def stats():
    with open(mount + "/.stats") as lines:
        return {name: int(value) for name, value in (line.split() for line in lines)}


def kept_back():
    return sum(value for name, value in stats().items() if name.endswith("_lease_files"))


def await_unstored_below(size):
    end = time.monotonic() + PATIENCE
    while (now := stats())["data_dirty_bytes"] + now["data_flushing_bytes"] >= size:
        assert time.monotonic() < end, f"it is not stored: {now}"


def write(path, content, mode="wb"):
    with open(path, mode) as f:
        f.write(content)


def agrees(path, content):
    try:
        with open(path, "rb") as f:
            return os.stat(path).st_size == len(content) and f.read() == content
    except OSError:
        return False


class Burst:
    """Files written one after another, until some have been kept back."""

    def __init__(self, name, rng):
        self.dir, self.there, self.files = f"{mount}/{name}", f"{other}/{name}", {}
        os.mkdir(self.dir)
        before, end = kept_back(), time.monotonic() + PATIENCE
        while kept_back() < before + 20:
            assert time.monotonic() < end, f"nothing is kept back though nobody else is there: {stats()}"
            for _ in range(10):
                self.one(rng)
            time.sleep(0.02)  # what is overwritten takes room until it is deleted

    def one(self, rng):
        name = f"f{rng.randrange(1000)}"
        content = rng.randbytes(rng.choice((1, 100, 4096, 5000, 100_000, 300_000)))
        if name in self.files and rng.random() < 0.3:
            write(f"{self.dir}/{name}", content, "ab")
            content = self.files[name] + content
        elif name in self.files and rng.random() < 0.3:
            os.rename(f"{self.dir}/{name}", f"{self.dir}/{name}x")
            self.files[name + "x"] = self.files.pop(name)
            return
        else:
            write(f"{self.dir}/{name}", content)
        self.files[name] = content

    def check(self):
        listed = sorted(os.listdir(self.there))
        assert listed == sorted(self.files), f"other names: {set(listed) ^ set(self.files)}"
        wrong = [name for name, content in self.files.items() if not agrees(f"{self.there}/{name}", content)]
        assert not wrong, f"{len(wrong)} of {len(self.files)} files are not seen as they were closed: {wrong[:5]}"


def the_other_mount_sees_all():
    for seed in range(2):
        burst = Burst(f"closed{seed}", random.Random(seed))
        last = next(reversed(burst.files))
        assert agrees(f"{burst.there}/{last}", burst.files[last]), "the last one is not seen as it was closed"
        burst.check()


def also_the_tail_behind_a_block_that_was_on_its_way():
    burst = Burst("tail", random.Random(5))
    content = random.randbytes((4 << 20) + 1000)
    await_unstored_below(1)
    write(burst.dir + "/large", content)
    await_unstored_below(4 << 20)
    assert os.stat(burst.there + "/large").st_size == len(content), "it is seen without its tail"


def also_of_a_deleted_file_that_the_other_has_open():
    write(mount + "/deleted", b"old")
    with open(other + "/deleted", "rb", buffering=0) as held:
        Burst("beside", random.Random(6))
        write(mount + "/deleted", b"new", "r+b")
        os.unlink(mount + "/deleted")
        await_unstored_below(1)
        assert held.read() == b"new", "what was closed is gone with the name"


def a_stopped_mount_does_not_hold_up_others():
    Burst("stopped", random.Random(9))
    pid = next(int(p) for p in os.listdir("/proc") if p.isdigit() and serves(p))
    write(mount + "/stopped/both", b"what nobody has seen")
    os.kill(pid, signal.SIGSTOP)
    try:
        begin = time.monotonic()
        os.listdir(other + "/stopped")
        took = time.monotonic() - begin
        write(other + "/stopped/both", b"what came later")
    finally:
        os.kill(pid, signal.SIGCONT)
    assert took < HELD_UP, f"others waited for {took:.1f} s"
    time.sleep(3)  # what it had yet to store is stored by now, or not at all
    for path in (mount, other):
        assert agrees(path + "/stopped/both", b"what came later"), "what was kept back has come over what another mount wrote later"
    if stats().get("write_lease_lost", 0) > 0:  # told once, to whoever syncs next
        assert subprocess.run(["sync", mount], stderr=subprocess.DEVNULL, check=False).returncode != 0, "lost changes are not told"
    write(mount + "/stopped/after", b"it goes on")
    assert agrees(other + "/stopped/after", b"it goes on")


def what_was_just_written_is_read():
    """While others read the file, the kernel drops what it has of it, and may have asked for it before the write arrived: then the time of that
    write tells it. (A reader that is just being told may read the older bytes once, which is the kernel's doing.)"""
    path, size = mount + "/reread", 100_000
    write(path, bytes(2 * size))
    fd, end = os.open(path, os.O_RDWR), time.monotonic() + 5
    readers = [subprocess.Popen([sys.executable, "-c", f"import os\nf = os.open({path!r}, os.O_RDONLY)\nwhile True: os.pread(f, 4096, 0)"]) for _ in range(2)]
    try:
        for round in range(10**6):
            time.sleep(0.004)  # so that times differ
            for value in (round % 100, round % 100 + 100):
                os.pwrite(fd, bytes([value]) * size, 0)
            last = bytes([round % 100 + 100]) * 4096
            if os.pread(fd, 4096, 0) != last:
                time.sleep(0.05)
                assert os.pread(fd, 4096, 0) == last, f"older bytes for good, in round {round}"
            if time.monotonic() > end:
                break
    finally:
        for reader in readers:
            reader.kill()
            reader.wait()
        os.close(fd)


def serves(pid):
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as f:
            words = f.read().split(b"\0")
    except OSError:
        return False
    return b"mount" in words and mount.encode() in words


def canary():
    write(mount + "/canary", b"one thing")
    assert not agrees(other + "/canary", b"another!!"), "the check is blind"


canary()
what_was_just_written_is_read()
also_the_tail_behind_a_block_that_was_on_its_way()
also_of_a_deleted_file_that_the_other_has_open()
the_other_mount_sees_all()
a_stopped_mount_does_not_hold_up_others()
print("closed_files: ok")
