"""The counters of a mount, for the scripts beside this one."""
import os


def counter_at(path, name):
    """`path`: the mount, or a directory below it."""
    root = os.path.abspath(path)
    while not os.path.ismount(root):
        root = os.path.dirname(root)
    with open(root + "/.stats") as stats:
        return next(int(line.split()[1]) for line in stats if line.startswith(name + " "))
