#!/usr/bin/env python3
"""late_attributes.py MOUNT OTHER: attributes that are set on a file that is being written, as archives are unpacked, go with its content: times when
that is stored, owner and mode at once, or with it as well while nobody looks on the other mount. Both agree on them, whatever happens in between."""
import os
import struct
import sys
import tempfile
import time

from stats import counter_at

mount, other = sys.argv[1:3]
TIME = 1_000_000_000
PATIENCE = 90  # seconds until a mount is alone again, after others have often wanted to look
WRITE_LEASE = "CURVEFS_WRITE_LEASE" in os.environ
alone = False  # the other mount looks only at the end
later = []     # what it is to see then


def become_alone():
    end = time.monotonic() + PATIENCE
    while counter_at(mount, "write_lease_held" if WRITE_LEASE else "content_lease_held") == 0:
        assert time.monotonic() < end, "nothing is kept back though nobody else is there"
        for _ in range(10):
            with tempfile.NamedTemporaryFile(dir=mount + "/late") as f:
                f.write(b"x")


def there_too(check):
    """Looks at the other mount, now or at the end."""
    if alone:
        later.append(check)
    else:
        check()


class Writing:
    """A file with content that is not stored yet, made as tar(1) does."""

    def __init__(self, name, mode=0o600):
        if alone:
            become_alone()
            name += ".alone"
        self.path, self.there = f"{mount}/late/{name}", f"{other}/late/{name}"
        self.calls_before = counter_at(mount, "meta_calls")  # not those of becoming alone again: the other mount says late what it has closed
        self.fd = os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_RDWR, mode)
        os.write(self.fd, b"content")

    def unpack(self, mode=0o640, owner=1000):
        os.utime(self.fd, (TIME, TIME))
        os.fchown(self.fd, owner, owner)
        os.fchmod(self.fd, mode)

    def close(self):
        os.close(self.fd)

    def agrees(self, last=True, **expected):
        """last: it stays so, so that whoever looks at the end sees it."""
        def check(path):
            s = os.stat(path)
            found = {"mode": s.st_mode & 0o7777, "uid": s.st_uid, "gid": s.st_gid, "mtime": int(s.st_mtime)}
            for name, value in expected.items():
                assert found[name] == value, f"{path}: {name} is {found[name]!r}, not {value!r} ({found})"
        check(self.path)
        if last or not alone:
            there_too(lambda: check(self.there))


def seen_as(path, content):
    with open(path) as f:
        assert f.read() == content, path


def an_archive_is_unpacked():
    f = Writing("archive")
    f.unpack()
    s = os.fstat(f.fd)
    assert (s.st_mode & 0o7777, s.st_uid, int(s.st_mtime)) == (0o640, 1000, TIME), "not seen here at once"
    f.agrees(mode=0o640, uid=1000, gid=1000)
    f.close()
    f.agrees(mode=0o640, uid=1000, gid=1000, mtime=TIME)
    there_too(lambda: seen_as(f.there, "content"))
    asked = 0
    for i in range(100):
        g = Writing(f"many{i}")
        g.unpack(owner=0)
        g.close()
        asked += counter_at(mount, "meta_calls") - g.calls_before
    enough = 100 if alone else 200
    if WRITE_LEASE and not alone:
        enough += 100  # who has tried for the lease has forgotten which names there are
    assert asked < enough * 3 / 2, f"{asked} requests for 100 files, about {enough} are enough"


def fsync_takes_them_along():
    f = Writing("synced")
    f.unpack()
    os.fsync(f.fd)
    f.agrees(last=False, mode=0o640, uid=1000, mtime=TIME)
    os.fchmod(f.fd, 0o600)  # now at once
    f.agrees(mode=0o600)
    f.close()


def whoever_comes_last_counts():
    f = Writing("both")
    f.unpack()
    os.chmod(f.there, 0o444)
    f.agrees(mode=0o444)
    os.write(f.fd, b".")
    os.fchmod(f.fd, 0o600)
    f.agrees(mode=0o600)
    f.close()
    f.agrees(mode=0o600, uid=1000)


def as_user(uid, what):
    """In a process of its own, since the file system asks the kernel who does it. Returns what the process returned."""
    child = os.fork()
    if child == 0:
        code = 99
        try:
            os.setgroups([])
            os.setgid(uid)
            os.setuid(uid)
            code = what() or 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def opens(path, directory=None):
    try:
        os.close(os.open(path, os.O_RDONLY, dir_fd=directory))
        return 0
    except PermissionError:
        return 1


def nobody_gets_more_than_he_was_given():
    # Whom the mode keeps out once chmod has returned, it keeps out.
    f = Writing("secret", 0o644)
    os.fchmod(f.fd, 0o600)
    assert as_user(1000, lambda: opens(f.there)) == 1, "opened on the other mount after chmod"
    f.close()
    # An owner who has set a set-id bit has lost it when he loses the file.
    f = Writing("given", 0o700)
    os.fchown(f.fd, 1000, 1000)
    os.fsync(f.fd)
    assert as_user(1000, lambda: os.fchmod(f.fd, 0o4755)) == 0
    os.chown(f.there, 0, 0)
    f.close()
    f.agrees(mode=0o755, uid=0)

    def set_again():
        try:
            os.fchmod(f.fd, 0o4755)
        except PermissionError:
            return 1

    f = Writing("taken", 0o755)
    os.fchown(f.fd, 1000, 1000)
    os.fsync(f.fd)
    os.fstat(f.fd)
    os.chown(f.there, 0, 0)
    assert as_user(1000, set_again) == 1, "whoever owned the file may still change its mode"
    f.close()
    f.agrees(mode=0o755, uid=0)


def nothing_waits_for_content_that_is_gone():
    f = Writing("log")
    os.close(os.open(f.path, os.O_WRONLY | os.O_TRUNC))
    os.chmod(f.path, 0o640)
    os.chown(f.path, 1000, 1000)
    f.agrees(mode=0o640, uid=1000)
    f.close()
    g = Writing("emptied")
    g.unpack()
    os.ftruncate(g.fd, 0)
    g.agrees(last=False, mode=0o640, uid=1000)
    os.fchmod(g.fd, 0o600)
    g.agrees(mode=0o600)
    g.close()
    g.agrees(mode=0o600, uid=1000)


def written_lately(path):
    assert os.stat(path).st_mtime > time.time() - 60, "the time that was set before the last write"


def a_later_write_counts():
    f = Writing("later")
    f.unpack()
    os.write(f.fd, b" and more")
    f.close()
    f.agrees(mode=0o640)
    there_too(lambda: written_lately(f.there))


def set_id_bits_go_with_a_write():
    f = Writing("suid")
    os.fchmod(f.fd, 0o4755)
    os.seteuid(1000)
    try:
        os.write(f.fd, b"by another")
    finally:
        os.seteuid(0)
    assert os.fstat(f.fd).st_mode & 0o7777 == 0o755
    f.close()
    f.agrees(mode=0o755)
    g = Writing("owner")
    os.fchmod(g.fd, 0o6755)
    os.fchown(g.fd, 1000, 1000)
    g.close()
    g.agrees(mode=0o755, uid=1000)


def has_acl(path, acl):
    assert os.getxattr(path, "system.posix_acl_access") == acl


def an_acl_that_is_a_mode_goes_along():
    asked = 0
    for i in range(30):
        f = Writing(f"copied{i}")
        os.utime(f.fd, (TIME, TIME))
        os.setxattr(f.fd, "system.posix_acl_access", struct.pack("<I" + "HHi" * 3, 2, 1, 7, -1, 4, 5, -1, 32, 1, -1))
        f.close()
        asked += counter_at(mount, "meta_calls") - f.calls_before
    f.agrees(mode=0o751, mtime=TIME)
    assert not alone or asked < 75, f"{asked} requests for 30 files"


def acls_come_after():
    f = Writing("acl")
    os.fchmod(f.fd, 0o600)
    # user::rw-, user:1000:r--, group::---, mask::r--, other::---
    entries = [(1, 6, 0xFFFFFFFF), (2, 4, 1000), (4, 0, 0xFFFFFFFF), (16, 4, 0xFFFFFFFF), (32, 0, 0xFFFFFFFF)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *e) for e in entries)
    os.setxattr(f.fd, "system.posix_acl_access", acl)
    f.close()
    f.agrees(mode=0o640)
    there_too(lambda: has_acl(f.there, acl))


def cut_renamed_linked_or_deleted():
    f = Writing("cut")
    f.unpack()
    os.ftruncate(f.fd, 3)
    f.close()
    f.agrees(mode=0o640, uid=1000)
    there_too(lambda: seen_as(f.there, "con"))
    g = Writing("renamed")
    g.unpack()
    os.rename(g.path, g.path + ".new")
    os.link(g.path + ".new", g.path)
    g.close()
    g.agrees(mode=0o640, uid=1000, mtime=TIME)
    h = Writing("deleted")
    h.unpack()
    os.unlink(h.path)
    assert os.fstat(h.fd).st_uid == 1000
    h.close()
    there_too(lambda: is_gone(h.there))


def is_gone(path):
    assert not os.path.exists(path), path


def whoever_may_not_have_it_is_kept_out():
    """Also while owner and mode wait: the user that the file is given to may change it, and others may not open it."""
    f = Writing("private", 0o644)
    os.fchown(f.fd, 1000, 1000)
    os.fchmod(f.fd, 0o600)
    here = os.open(os.path.dirname(f.path), os.O_RDONLY)  # what is above may be closed to them
    assert as_user(1001, lambda: opens(os.path.basename(f.path), here)) == 1, "opened after chmod"
    assert as_user(1000, lambda: opens(os.path.basename(f.path), here)) == 0, "closed to its owner"
    os.close(here)
    g = Writing("given_away", 0o644)
    os.fchown(g.fd, 1000, 1000)
    assert as_user(1000, lambda: os.fchmod(g.fd, 0o640)) == 0
    assert as_user(1001, lambda: changes_mode(g.fd)) == 1, "changed by somebody who does not own it"
    g.agrees(mode=0o640, uid=1000, gid=1000)
    os.close(f.fd)
    g.close()


def changes_mode(fd):
    try:
        os.fchmod(fd, 0o666)
        return 0
    except PermissionError:
        return 1


os.mkdir(mount + "/late")
anywhere = (an_archive_is_unpacked, fsync_takes_them_along, a_later_write_counts, set_id_bits_go_with_a_write, acls_come_after,
            nothing_waits_for_content_that_is_gone, an_acl_that_is_a_mode_goes_along, cut_renamed_linked_or_deleted, whoever_may_not_have_it_is_kept_out)
alone = True
for test in anywhere:
    test()
for check in later:
    check()
print(f"{len(anywhere)} while nobody looks: ok")
alone = False
for test in (*anywhere, whoever_comes_last_counts, nobody_gets_more_than_he_was_given):
    test()
    print(f"{test.__name__}: ok")
