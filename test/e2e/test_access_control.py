"""Access control in a cluster: default mount flags, forged requests, and confirmed token changes."""
import hashlib
import os

import pytest

from harness import system
from harness.cluster import METASERVERS
from harness.forged_requests import ACCESS_DENIED, INVALID, NOT_PERMITTED, OK, message, send_to_leader
from harness.sandbox import ANY_FAILURE
from harness.util import files_below, has_data, require_fuse, wait_until, write_synced


def restrictions(path):
    (options,) = system.mounts_at(path)
    return options & {"nosuid", "nodev"}


def append_chunk(fs, inode, chunk, token=b""):
    return send_to_leader(fs, "AppendChunks", {2: message({1: inode, 2: message(chunk)})}, token)


def test_mount_defaults_to_nosuid_nodev(cluster_fs):
    plain, suid = cluster_fs.mount(), cluster_fs.mount("-o", "suid")
    assert restrictions(plain) == {"nosuid", "nodev"}
    assert restrictions(suid) == {"nodev"}
    cluster_fs.curvefs("mount", cluster_fs.url, plain, "-o", "remount,ro")
    assert restrictions(plain) == {"nosuid", "nodev"}


def test_mount8_overrides_the_defaults(box, cluster_fs, mount_helpers):
    require_fuse()
    path, log = box.mkdir("mnt"), f"log-file={box / 'mnt.log'}"
    fstab = box.write("fstab", f"{cluster_fs.url} {path} curvefs defaults,dev,{log} 0 0\n")
    for args, expected in ((["-t", "curvefs", "-o", f"defaults,{log}", cluster_fs.url], {"nosuid", "nodev"}),
                           (["-t", "curvefs", "-o", f"suid,dev,{log}", cluster_fs.url], set()),
                           (["--fstab", fstab], {"nosuid"})):
        box.run("mount", *args, path)
        assert restrictions(path) == expected, args
        box.curvefs("umount", path)


def test_subdirectory_token_commits_only_its_own_objects(cluster_fs):
    fs, data = cluster_fs, os.urandom(300_000)
    admin_token, tenant_token = fs.create_token("admin")[1], fs.create_token("tenant", "--subdir", "/tenant")[1]
    wait_until(lambda: append_chunk(fs, 999, {4: 1}) == NOT_PERMITTED, "the metaservers enforce the tokens")
    whole = fs.mount("--token-file", admin_token)
    (whole / "tenant").mkdir()
    write_synced(whole / "victim", data)
    (victim_object,) = files_below(fs.store / "objects")

    tenant = fs.mount("--token-file", tenant_token)
    write_synced(tenant / "own", data)
    assert has_data(whole / "tenant/own", data)
    stolen = {1: int(victim_object.name.split("_")[0]), 4: len(data), 5: len(data), 7: (whole / "victim").stat().st_ino}
    assert append_chunk(fs, (tenant / "own").stat().st_ino, stolen, tenant_token.read_bytes().strip()) == ACCESS_DENIED


@pytest.mark.long
def test_encrypted_file_system_rejects_plaintext(box, cluster):
    key_option = ["--encrypt-passphrase-file", box.write("passphrase", "a long passphrase")]
    fs = cluster.create_fs(box, *key_option)
    path = fs.mount(*key_option) / "file"
    write_synced(path, b"honest")
    assert append_chunk(fs, path.stat().st_ino, {4: 6, 10: b"forged"}) == INVALID
    assert path.read_bytes() == b"honest"


def test_token_changes_are_in_force_when_the_command_returns(cluster, cluster_fs):
    token_id, path = cluster_fs.create_token("brief")
    digest = hashlib.sha256(path.read_bytes().strip()).digest()
    assert [name for name in METASERVERS if digest not in (cluster.dir / name / "access").read_bytes()] == []
    mount = cluster_fs.mount("--token-file", path)
    (mount / "before").mkdir()
    cluster.curvefs("fs", "token", "revoke", cluster_fs.name, token_id)
    with pytest.raises(PermissionError):
        (mount / "after").mkdir()
    mount.detach()


@pytest.mark.long
def test_revocation_fails_until_every_metaserver_confirms_it(box, private_cluster):
    fs = private_cluster.create_fs(box)
    revoke = ["fs", "token", "revoke", fs.name, fs.create_token("token")[0]]
    private_cluster.kill("metaserver3")
    fs.curvefs(*revoke, "--timeout", "1s", code=ANY_FAILURE, says="not confirmed")
    private_cluster.start("metaserver3")
    fs.curvefs(*revoke)
