#!/usr/bin/env python3
"""moved_directories.py MOUNT OTHER: the kernel finds directories by itself for a moment after it has been told where they are. When another mount moves
or removes one, nobody finds it where it was any more once that has returned."""
import errno
import os
import random
import shutil
import sys
import time

from stats import counter_at

mount, other = sys.argv[1:3]
ROUNDS = 20
HELD_UP = 1.5  # seconds, on a busy machine; half a second by itself


def is_gone(path):
    try:
        os.stat(path)
        return False
    except OSError as e:
        assert e.errno == errno.ENOENT, f"{path}: {e}"
        return True


def names_are_not_asked_for_again():
    deep = mount + "/deep" + "/d" * 10
    os.makedirs(deep)
    for i in range(20):
        open(f"{deep}/{i}", "w").close()
    # Not while the lease is about to end, or the leader waits for its own.
    end = time.monotonic() + 10
    while True:
        before = counter_at(mount, "vfs_calls_lookup")
        for i in range(20):
            os.stat(f"{deep}/{i}")
        asked = counter_at(mount, "vfs_calls_lookup") - before
        if asked < 100:
            break
        assert time.monotonic() < end, f"{asked} look-ups for 20 files in a directory 11 levels down"


def whoever_moves_a_directory_is_waited_for():
    os.mkdir(mount + "/moved")
    # Those in the root may be in partitions of their own.
    longest = max(moves(mount + "/moved/", other + "/moved/"), moves(mount + "/moved.", other + "/moved."))
    assert longest < HELD_UP, f"somebody waited for {longest:.2f} s"
    print(f"the longest took {longest:.2f} s")


def moves(top, there):
    rng = random.Random(4)
    longest = 0
    for i in range(ROUNDS):
        os.makedirs(f"{there}a{i}/b/c")
        with open(f"{there}a{i}/b/c/file", "w") as f:
            f.write(str(i))
        for _ in range(rng.randrange(1, 4)):
            with open(f"{top}a{i}/b/c/file") as f:
                assert f.read() == str(i)
        begin = time.monotonic()
        what = i % 4
        if what == 0:
            os.rename(f"{there}a{i}", f"{there}z{i}")
        elif what == 1:
            os.rename(f"{there}a{i}/b", f"{there}z{i}")
        elif what == 2:
            os.rename(f"{there}a{i}/b/c", f"{there}a{i}/c")
        else:
            os.unlink(f"{there}a{i}/b/c/file")
            os.rmdir(f"{there}a{i}/b/c")
        took = time.monotonic() - begin
        longest = max(longest, took)
        assert is_gone(f"{top}a{i}/b/c/file"), f"round {i}: still there {took:.3f} s after it was to go"
        assert is_gone(f"{top}a{i}/b/c"), f"round {i}: still there"
        now = [f"{top}z{i}/b/c/file", f"{top}z{i}/c/file", f"{top}a{i}/c/file"]
        assert what == 3 or not is_gone(now[what]), f"round {i}: not where it was moved to"
        if what == 3:
            for path in (f"a{i}/b", f"a{i}"):
                os.listdir(top + path)
                os.rmdir(there + path)
                assert is_gone(top + path), f"round {i}: {path} is still there"
        if what == 0:  # another one in its place
            os.makedirs(f"{there}a{i}/b/c")
            assert os.listdir(f"{top}a{i}/b/c") == []
    return longest


def what_another_has_moved_can_be_moved_on():
    """Though the kernel, which has it at its old place, cannot move it during a rename (src/fuse/directory_aliases.h)."""
    top, there = mount + "/moved.on", other + "/moved.on"
    for name in "a/d", "b", "c":
        os.makedirs(f"{top}/{name}")
    for _ in range(3):
        os.rename(f"{there}/a/d", f"{there}/b/d")
        os.rename(f"{top}/b/d", f"{top}/c/d")
        os.rename(f"{there}/c/d", f"{there}/b/d")
        os.rename(f"{top}/b/d", f"{top}/a/d")


def also_by_who_has_the_write_lease():
    os.makedirs(mount + "/moved.leased/a")
    end = time.monotonic() + 90
    while counter_at(mount, "write_lease_held") == 0:
        assert time.monotonic() < end, "the lease is not taken though nobody else is there"
        os.utime(mount + "/moved.leased")
    os.mkdir(mount + "/moved.leased/a/b")
    os.rename(other + "/moved.leased/a/b", other + "/moved.leased/b")
    assert is_gone(mount + "/moved.leased/a/b"), "still there"


leased = [also_by_who_has_the_write_lease] if "CURVEFS_WRITE_LEASE" in os.environ else []
for test in (*leased, names_are_not_asked_for_again, whoever_moves_a_directory_is_waited_for, what_another_has_moved_can_be_moved_on):
    test()
    print(f"{test.__name__}: ok")
for name in os.listdir(mount):
    if name.startswith(("deep", "moved")):
        shutil.rmtree(f"{mount}/{name}")
