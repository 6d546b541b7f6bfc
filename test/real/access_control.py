#!/usr/bin/env python3
"""Access control in a real cluster: default mount flags, subtree tokens and forged plaintext."""
import argparse
import json
import os
import shutil
import struct
import subprocess
import sys
import tempfile
import time

parser = argparse.ArgumentParser()
parser.add_argument("--curvefs", required=True)
curvefs = os.path.realpath(parser.parse_args().curvefs)
if os.geteuid() != 0 or not os.path.exists("/dev/fuse") or not all(map(shutil.which, ("etcd", "curl"))):
    print("skipped: this test needs root, /dev/fuse, etcd and curl")
    sys.exit(77)

OK, INVALID, NOT_PERMITTED, ACCESS_DENIED, NOT_LEADER, UNAVAILABLE = 0, 6, 11, 12, 24, 25  # MetaStatusCode
base = os.path.realpath(tempfile.mkdtemp(prefix="curvefs-access."))
mounted = []


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=120).stdout


def query(*arguments):
    return json.loads(run(curvefs, *arguments, "--json"))


def mount(fs, name, *options):
    path = f"{base}/{name}"
    os.mkdir(path)
    run(curvefs, "mount", f"mds://{mds}/{fs}", path, "--log-file", f"{base}/{name}.log", *options)
    mounted.append(path)
    return path


def restrictions(mounts, path):
    options = next(line.split()[3] for line in mounts.splitlines() if line.split()[1] == path)
    return {"nosuid", "nodev"} & set(options.split(","))


def write(path, content):
    with open(path, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def read(path):
    with open(path, "rb") as file:
        return file.read()


def varint(value):
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def message(fields):
    """Encodes {field number: int or bytes} as a protobuf message."""
    return b"".join(varint(number << 3) + varint(value) if isinstance(value, int)
                    else varint(number << 3 | 2) + varint(len(value)) + value for number, value in fields.items())


def append_chunk(fs, inode, chunk, token=b""):
    """Sends AppendChunks to the leader over gRPC, as an attacker would, and returns the status code."""
    header = message({1: query("fs", "info", fs)["id"], 3: query("partition", "list", fs)[0]["copyset"], 8: token})
    request = message({1: header, 2: message({1: inode, 2: message(chunk)})})
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        for server in query("topology", "list", "metaserver"):
            reply = subprocess.run(
                ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc",
                 "-H", "te: trailers", "--data-binary", "@-",
                 f"http://{server['grpc_address']}/curvefs.proto.MetaServerService/AppendChunks"],
                input=struct.pack(">BI", 0, len(request)) + request, stdout=subprocess.PIPE, check=True,
                timeout=60).stdout[5:]
            # A failure is a header whose first field is the status. The header's length takes one or two bytes.
            body = reply[2 if reply[1] < 128 else 3:]
            status = body[1] if reply[0] == 0x0A and body[0] == 0x08 else OK
            if status not in (NOT_LEADER, UNAVAILABLE):
                return status
    raise AssertionError(f"no leader served the file system {fs}")


def test_mount_defaults_to_nosuid_nodev():
    plain, suid = mount("open", "plain"), mount("open", "suid", "-o", "suid")
    mounts = read("/proc/mounts").decode()
    assert restrictions(mounts, plain) == {"nosuid", "nodev"}
    assert restrictions(mounts, suid) == {"nodev"}
    run(curvefs, "mount", f"mds://{mds}/open", plain, "-o", "remount,ro")
    assert restrictions(read("/proc/mounts").decode(), plain) == {"nosuid", "nodev"}, "a remount keeps them"


def test_mount8_overrides_defaults():
    if subprocess.run(["unshare", "--mount", "true"]).returncode != 0:
        print("mount(8) is not tested: cannot create a mount namespace")
        return
    path, source, log = f"{base}/helper", f"mds://{mds}/open", f"log-file={base}/helper.log"
    os.mkdir(path)
    os.mkdir(f"{base}/sbin")
    os.symlink(curvefs, f"{base}/sbin/mount.curvefs")
    write(f"{base}/fstab", f"{source} {path} curvefs defaults,dev,{log} 0 0\n".encode())
    for arguments, expected in ((f"-t curvefs -o defaults,{log} {source} {path}", {"nosuid", "nodev"}),
                                (f"-t curvefs -o suid,dev,{log} {source} {path}", set()),
                                (f"--fstab {base}/fstab {path}", {"nosuid"})):
        mounts = run("unshare", "--mount", "sh", "-ec",
                     f"mount --bind {base}/sbin /sbin; mount {arguments}; cat /proc/mounts; {curvefs} umount {path} >&2")
        assert restrictions(mounts, path) == expected, f"mount {arguments}: {restrictions(mounts, path)}"


def test_subtree_token_commits_only_own_objects():
    run(curvefs, "fs", "create", "shared", "--data", f"dir:{base}/shared.data", "--partitions", "1")
    run(curvefs, "fs", "token", "create", "shared", "--out", f"{base}/admin.token")
    run(curvefs, "fs", "token", "create", "shared", "--subdir", "/tenant", "--out", f"{base}/tenant.token")
    deadline = time.monotonic() + 60
    while append_chunk("shared", 999, {4: 1}) != NOT_PERMITTED:
        assert time.monotonic() < deadline, "the metaservers do not enforce the tokens"
    whole = mount("shared", "whole", "--token-file", f"{base}/admin.token")
    content = os.urandom(300_000)
    os.mkdir(f"{whole}/tenant")
    write(f"{whole}/victim", content)
    (victim_object,) = (name for _, _, names in os.walk(f"{base}/shared.data") for name in names if name[0].isdigit())

    tenant = mount("shared", "tenant", "--token-file", f"{base}/tenant.token")
    write(f"{tenant}/own", content)
    assert read(f"{whole}/tenant/own") == content
    stolen = {1: int(victim_object.split("_")[0]), 4: len(content), 5: len(content), 7: os.stat(f"{whole}/victim").st_ino}
    status = append_chunk("shared", os.stat(f"{tenant}/own").st_ino, stolen, read(f"{base}/tenant.token").strip())
    assert status == ACCESS_DENIED, status


def test_encrypted_fs_rejects_plaintext():
    write(f"{base}/passphrase", b"a long passphrase")
    key = ("--encrypt-passphrase-file", f"{base}/passphrase")
    run(curvefs, "fs", "create", "secret", "--data", f"dir:{base}/secret.data", "--partitions", "1", *key)
    path = mount("secret", "secret", *key) + "/file"
    write(path, b"honest")
    status = append_chunk("secret", os.stat(path).st_ino, {4: 6, 10: b"forged"})
    assert status == INVALID, status
    assert read(path) == b"honest"


try:
    run(curvefs, "cluster", "up", f"{base}/cluster")
    mds = os.environ["CURVEFS_MDS"] = query("cluster", "status", f"{base}/cluster")["mds"]
    run(curvefs, "fs", "create", "open", "--data", f"dir:{base}/open.data")
    for test in (test_mount_defaults_to_nosuid_nodev, test_mount8_overrides_defaults,
                 test_subtree_token_commits_only_own_objects, test_encrypted_fs_rejects_plaintext):
        test()
        print("ok", test.__name__, flush=True)
finally:
    for path in mounted:
        if subprocess.run([curvefs, "umount", path]).returncode != 0:
            subprocess.run(["umount", "--lazy", path])
    subprocess.run([curvefs, "cluster", "down", "--force", f"{base}/cluster"], stdout=subprocess.DEVNULL)
    shutil.rmtree(base)
