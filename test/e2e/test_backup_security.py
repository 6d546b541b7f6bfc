"""Recovery keys, the validation of restored records, and mounts with restricted bucket credentials."""
import json
import os
import re
import shutil
from pathlib import Path

import pytest

from harness import third_party_s3
from harness.cluster import Cluster
from harness.filesystem import Standalone
from harness.s3 import WITHOUT_KEYS, FaultProxy, start_test_server
from harness.sandbox import ANY_FAILURE
from harness.util import KIB, MIB, full, has_data, wait_until, write_in_synced_pieces, write_synced

DENIED_BY_POLICY = "^(DELETE|POST .*delete|(GET|HEAD) [^?]*/objects/8|PUT .*json)"


@pytest.fixture(scope="module")
def cluster(module_box):
    """A cluster whose maintenance services have no S3 credentials of their own."""
    module_box.env.update(WITHOUT_KEYS)
    started = Cluster(module_box).up_small()
    for name in WITHOUT_KEYS:
        del module_box.env[name]
    return started


def save_key(fs):
    return fs.box.write("recovery.key", fs.curvefs("fs", "recovery-key", "show", fs.name).stdout)


def manifest_of(fs, backup):
    return next(fs.store.rglob(f"{(1 << 63) + (1 << 48) + backup}_0_*"))


def backup_ids(mount):
    return [row["id"] for row in mount.box.json("backup", "list", mount)]


@pytest.mark.long
@pytest.mark.parametrize("passphrase", [None, full("known to all tenants")])
def test_restore_needs_the_recovery_key_and_stays_protected(box, private_cluster, s3, passphrase):
    box.env.update(CURVEFS_PASSPHRASE=passphrase)
    fs = private_cluster.fs(box, "encrypted" if passphrase else "plain")
    created = fs.json("fs", "create", fs.name, "--data", "s3://bucket/fs", *s3.options, "--require-token")
    key, wrong = box.write("key", created["recovery_key"]), box.write("wrong", "recovery_" + 64 * "0")
    with fs.mount("--token-file", fs.create_token("admin")[1]) as mount:
        (mount / "tenant").mkdir()
        (mount / "secret").write_text("password")
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount)
    for i, options in enumerate([["--subdir", "/tenant"], ["--read-only"]]):
        with fs.mount("--token-file", fs.create_token(i, *options)[1]) as mount:
            box.curvefs("backup", "verify", mount, code=ANY_FAILURE)
    private_cluster.wait_for_finding("backups", object=fs.name, cause="recovery key")
    private_cluster.wait_until_healthy()
    fs.curvefs("fs", "recovery-key", "confirm", fs.name, wrong, code=ANY_FAILURE)
    assert not fs.info()["recovery_key_confirmed"]
    fs.curvefs("fs", "recovery-key", "confirm", fs.name, key)
    assert fs.info()["recovery_key_confirmed"]

    restore = ["restore", "--from", "s3://bucket/fs", *s3.options]
    alone, copy = Standalone(box), private_cluster.fs(box, f"{fs.name}-copy")
    box.curvefs(*restore, "--standalone", alone.dir, code=ANY_FAILURE, says="--recovery-key-file")
    box.curvefs(*restore, "--standalone", alone.dir, "--recovery-key-file", wrong, code=ANY_FAILURE, says="another")
    box.curvefs(*restore, "--standalone", alone.dir, "--recovery-key-file", key, "--takeover")
    with alone.mount() as mount:
        (mount / "secret").rename(mount / "renamed")
        box.curvefs("backup", "create", mount)
    copy.curvefs(*restore, copy.name, "--recovery-key-file", key)
    copy.assert_mount_fails(code=ANY_FAILURE, says="requires a token")
    assert save_key(copy).read_text().strip() == key.read_text() and copy.info()["recovery_key_confirmed"]
    assert (copy.mount("--token-file", copy.create_token("copy")[1]) / "renamed").read_text() == "password"


def test_forged_backup_is_refused(box, cluster):
    fs, forger = cluster.create_fs(box, "--require-token"), Standalone(box, "forger")
    with fs.mount("--token-file", fs.create_token("admin")[1]) as mount:
        older, newer = (box.json("backup", "create", mount)["id"] for _ in range(2))
    restore = ["restore", "--from", f"dir:{fs.store}", "--standalone", box / "copy"]
    with_key = [*restore, "--recovery-key-file", save_key(fs)]
    target, mount = manifest_of(fs, newer), forger.mount("--inline-max", 0, "--stage-max", 0)
    genuine = target.read_bytes()[:-32]

    def forge(name, fields):
        """Overrides fields of the manifest. The forger's mount adds the checksums."""
        write_synced(mount / name, genuine + fields)
        shutil.copy(next(forger.store.rglob(f"*_{(mount / name).stat().st_ino}")), target)

    forge("time", b"\x19" + bytes(8))
    box.curvefs(*with_key, code=ANY_FAILURE, says=["has been modified", f"--backup {older}"])
    forge("no key", b"\x08\x01\x59" + bytes(8))
    box.curvefs(*with_key, code=ANY_FAILURE, says="has no recovery key")
    box.curvefs(*restore, code=ANY_FAILURE, says="--recovery-key-file")
    shutil.copy(manifest_of(fs, older), target)
    box.curvefs(*with_key, code=ANY_FAILURE, says="another backup")
    box.curvefs(*with_key, "--backup", older)


@pytest.mark.long
def test_new_key_replaces_the_earlier_backups(box, cluster, scale):
    fs = cluster.create_fs(box)
    with fs.mount() as mount:
        box.curvefs("backup", "schedule", mount, "--every", "1h")
        plain = box.json("backup", "create", mount)["id"]
    created = fs.curvefs("fs", "token", "create", fs.name, "--out", box / "token")
    key = save_key(fs).read_text()
    assert key in created.stderr and key not in created.stdout
    cluster.wait_for_finding("backups", object=fs.name, cause="not protected")
    mount = fs.mount("--token-file", box / "token")
    # The mount and the maintenance service can each have started a scheduled backup, before or after the new key.
    wait_until(lambda: min(backup_ids(mount), default=0) > plain, "the unprotected backups are deleted")
    first = max(backup_ids(mount))
    if scale(False, True):
        assert fs.curvefs("fs", "recovery-key", "replace", fs.name, "--yes").stdout != key
        wait_until(lambda: box.json("backup", "create", mount) and first not in backup_ids(mount),
                   "the mount uses the new key", interval=2)
    box.curvefs("restore", "--from", f"dir:{fs.store}", "--standalone", box / "copy", "--recovery-key-file", save_key(fs))


def test_load_skips_malformed_records(box, cluster):
    fs, alone, again = cluster.create_fs(box), Standalone(box), Standalone(box, "again")
    with fs.mount() as mount:
        for name in "good", "bad1", "bad2":
            (mount / name).write_text(name)
    for source, copy, name in (fs, alone, "bad1"), (alone, again, "bad2"):
        dump = source.curvefs("dump", *source.target).stdout.replace(f'"name":"{name}"', '"name":"../x"')
        box.curvefs("load", "-", copy.dir, input=dump, says="skipped malformed records")
        box.curvefs("fsck", "--repair", copy.dir, code=None)
        copy.fsck()
    mount = again.mount()
    assert set(os.listdir(mount)) - {"lost+found"} == {"good"} and (mount / "good").read_text() == "good"


def test_standalone_mount_that_cannot_delete_leaves_objects_to_gc(box, standalone, s3):
    standalone.mount("--data", "s3://bucket/home", *s3.options).umount()
    with standalone.mount("--s3-endpoint", FaultProxy(box, s3.endpoint, deny=DENIED_BY_POLICY).endpoint) as mount:
        write_synced(mount / "file", os.urandom(MIB))
        (mount / "file").unlink()
    assert "failed" not in mount.log()
    standalone.mount(*s3.options).umount()
    box.curvefs("gc", standalone.dir, "--older-than", "0s", "--delete")
    standalone.assert_no_leaks()


def start_minio_with_policy(box, user):
    """Starts MinIO with a versioned bucket, and a user who has the documented policy."""
    server = third_party_s3.start(box, "minio")
    mc = third_party_s3.minio_client(box, server)
    page = (Path(__file__).parents[2] / "docs/security.md").read_text()
    policy = re.search(r"## Bucket credentials.*?```json(.*?)```", page, re.DOTALL)[1].replace("my-bucket", "bucket")
    mc("version", "enable", "s3/bucket")
    mc("admin", "user", "add", "s3", *user)
    mc("admin", "policy", "create", "s3", "mounts", box.write("policy.json", policy))
    mc("admin", "policy", "attach", "s3", "mounts", "--user", user[0])
    return server, mc


@pytest.mark.long
@pytest.mark.parametrize("kind", ["builtin", full("minio")])
def test_mount_works_without_deleting_or_reading_backups(box, private_cluster, kind):
    user = ("mounts", "secret-of-mounts")
    s3, mc = start_minio_with_policy(box, user) if kind == "minio" else (start_test_server(box), None)
    fs = private_cluster.create_fs(box, "--require-token", *s3.options, data="s3://bucket/home")
    token = ["--token-file", fs.create_token("admin")[1]]
    if mc:
        weak = dict(zip(WITHOUT_KEYS, user))
        fs.curvefs("fs", "keys", "set", fs.name, "--maintenance", env=weak, code=ANY_FAILURE, says="deleting")
        fs.curvefs("fs", "keys", "set", fs.name, env=weak, says="cannot delete")
        mount = fs.mount(*token, "--stage-max", 0, env=WITHOUT_KEYS)
    else:
        proxy = FaultProxy(box, s3.endpoint, deny=DENIED_BY_POLICY)
        mount = fs.mount(*token, "--stage-max", 0, "--s3-endpoint", proxy.endpoint)
    write_synced(mount / "deleted", os.urandom(MIB))
    box.curvefs("backup", "schedule", mount, "--keep", 1)
    box.curvefs("backup", "create", mount)
    (mount / "deleted").unlink()
    write_in_synced_pieces(mount / "file", data := os.urandom(256 * KIB), 16 * KIB)
    box.curvefs("compact", mount / "file")
    newest = box.json("backup", "create", mount)["id"]
    wait_until(lambda: fs.info()["maintenance"]["freed_objects"] > 0, "objects wait for their deletion", interval=0.5)

    fs.curvefs("fs", "keys", "set", fs.name, "--maintenance")
    wait_until(lambda: fs.info()["maintenance"]["freed_objects"] == 0, "the service deletes the freed objects", interval=0.5)
    assert [row["id"] for row in box.json("backup", "list", "s3://bucket/home", *s3.options)] == [newest]
    private_cluster.wait_until_healthy()
    mount.umount()
    assert "failed" not in mount.log()
    assert fs.fsck(*token)["leaked_objects"] == 0
    if mc:
        keys = [json.loads(line)["key"] for line in mc("ls", "-r", "--json", "s3/bucket/").stdout.splitlines()]
        backup = next(key for key in keys if "/objects/8" in key)
        mc("cat", f"s3/bucket/{backup}", user=user, code=ANY_FAILURE)
        for versions in [], ["--versions"]:
            mc("rm", "-r", "--force", *versions, "s3/bucket/home", user=user, code=None, says="Denied")
    copy = Standalone(box)
    box.curvefs("restore", "--from", "s3://bucket/home", *s3.options, "--standalone", copy.dir,
                "--recovery-key-file", save_key(fs))
    assert has_data(copy.mount() / "file", data)
