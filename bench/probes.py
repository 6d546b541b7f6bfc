"""Helpers shared by read_patterns.py and write_patterns.py."""

MIB = 1 << 20


def counters(mount):
    with open(mount + "/.curvefs.stats") as stats:
        return {name: int(value) for name, value in map(str.split, stats)}


def drop_caches():
    with open("/proc/sys/vm/drop_caches", "w") as caches:
        caches.write("3")
