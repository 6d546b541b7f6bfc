"""File data in a cluster: compression, encryption, custom block sizes, and the write-back cache."""
import json
import os
import time

import pytest

from harness import disks, system
from harness.cluster import Cluster
from harness.filesystem import acquire_delegation
from harness.messages import expect_message
from harness.s3 import WITHOUT_KEYS, FaultProxy
from harness.util import (KIB, MIB, OPERATION_FAILED, disk_usage, files_below, has_data, stats_below, wait_until,
                          write_in_synced_pieces, write_synced)

PASSPHRASE = "correct horse"
TEXT = (b"a recognizable line of text\n" * 400_000)[:9_000_001]


@pytest.fixture
def key_option(box):
    return ["--encrypt-passphrase-file", box.write("passphrase", PASSPHRASE + "\n")]


@pytest.fixture
def wrong_key_option(box):
    return ["--encrypt-passphrase-file", box.write("wrong", "battery\n")]


@pytest.fixture
def encrypted_fs(box, cluster, key_option):
    return cluster.create_fs(box, "--compress", "zstd", *key_option)


@pytest.mark.long
def test_encrypted_file_system_requires_its_passphrase(cluster, encrypted_fs, key_option, wrong_key_option):
    fs = encrypted_fs
    cluster.curvefs("fs", "info", fs.name, says=["compression +zstd", "passphrase"])
    assert "scrypt" not in cluster.curvefs("fs", "list", "--json").stdout, "the wrapped key is exposed"
    fs.assert_mount_fails(says="is encrypted")
    fs.assert_mount_fails(*wrong_key_option, says="passphrase")
    fs.assert_mount_fails(*key_option, "--compress", "lz4", says="--compress")


def test_unencrypted_file_system_rejects_a_passphrase(cluster_fs, key_option):
    cluster_fs.assert_mount_fails(*key_option, says="without encryption")


@pytest.mark.long
def test_data_is_compressed_and_encrypted_everywhere(box, cluster, encrypted_fs, key_option):
    a = encrypted_fs.mount(*key_option, "--cache-dir", box / "cache")
    b = encrypted_fs.mount(env={"CURVEFS_PASSPHRASE": PASSPHRASE})
    (a / "large").write_bytes(TEXT)
    assert has_data(b / "large", TEXT)
    for size in (100, 50_000):
        write_synced(a / str(size), TEXT[:size])
        assert has_data(b / str(size), TEXT[:size])
    assert box.run("grep", "-rls", "-D", "skip", "recognizable", cluster.dir, box / "cache", code=(1, 2)).stdout == ""
    assert disk_usage(encrypted_fs.store) < 2000 * KIB
    assert {'fs.compress = "zstd"', "fs.encrypted = true"} <= set(a.config())

    data = os.urandom(20 * 200 * KIB)
    write_in_synced_pieces(b / "pieces", data, 200 * KIB)
    box.curvefs("compact", b / "pieces")
    box.curvefs("warmup", a / "pieces")
    assert has_data(a / "pieces", data)
    for name in os.listdir(a):
        (a / name).unlink()
    wait_until(lambda: not files_below(encrypted_fs.store / "objects"), "the objects of deleted files are freed")
    box.unmount_all()
    encrypted_fs.fsck(*key_option)


@pytest.mark.long
def test_deep_fsck_requires_the_passphrase(box, encrypted_fs, key_option, wrong_key_option):
    fs = encrypted_fs
    with fs.mount(*key_option) as mount:
        (mount / "large").write_bytes(TEXT)
    box.curvefs("fsck", "--deep", fs.url, code=OPERATION_FAILED, says="key")
    box.curvefs("fsck", "--deep", fs.url, *wrong_key_option, code=OPERATION_FAILED, says="passphrase")
    assert fs.fsck(*key_option)["verified_objects"] > 0
    assert box.json("fsck", "--deep", fs.url, env={"CURVEFS_PASSPHRASE": PASSPHRASE})["verified_objects"] > 0
    fs.curvefs("fs", "delete", fs.name, "--yes", "--data", says=r"[1-9]\d* objects")


def test_small_blocks_and_chunks(box, cluster, standalone):
    fs = cluster.create_fs(box, "--block-size", "256K", "--chunk-size", "1M")
    with fs.mount() as a:
        acquire_delegation(a)
        (box / "text").write_bytes(TEXT)
        for directory in (box.path, a):
            box.shell(f"""
                cp {box / 'text'} f
                dd if={box / 'text'} of=f bs=70001 seek=14 count=30 conv=notrunc oflag=sync
                fallocate --punch-hole --offset 4000000 --length 1500000 f
                truncate -s 8000001 f
            """, cwd=directory)
        expected = (box / "f").read_bytes()
        with fs.mount() as b:
            assert has_data(b / "f", expected)
            box.curvefs("compact", b / "f")
            assert max(record["chunk"] for record in box.json("info", b / "f")[0]["records"]) == 8_000_001 // MIB
            box.run("truncate", "-s", "5P", b / "f", code=1, says="too large")
            box.run("cp", b / "f", b / "copy")
            assert has_data(a / "copy", expected)
        box.curvefs("backup", "create", a)
    box.curvefs("restore", "--from", f"dir:{fs.store}", "--standalone", standalone.dir)
    with standalone.mount() as restored:
        with open(restored / "f", "ab") as file:
            file.write(TEXT)
    with standalone.mount() as restored:
        assert has_data(restored / "f", expected + TEXT)
    standalone.fsck()
    assert max(info.st_size for info in stats_below(fs.store).values()) <= 260 * KIB
    fs.fsck()


def test_writeback_requires_a_disk_cache(cluster_fs):
    cluster_fs.assert_mount_fails("--writeback", says="needs a disk")


def mount_with_writeback(fs):
    return fs.mount("--cache-dir", fs.box / "cache", "--writeback", foreground=True)


def pending_caches(fs):
    """Returns the cache directories that have pending uploads according to the MDS."""
    return [cache["dir"] for cache in fs.info()["waiting_caches"]]


def test_reader_waits_for_a_pending_upload(cluster_fs):
    writer, reader, data = mount_with_writeback(cluster_fs), cluster_fs.mount(), os.urandom(3_000_001)
    write_synced(writer / "f", data)
    assert has_data(reader / "f", data)


@pytest.mark.long
def test_pending_uploads_survive_a_crash_of_the_writer(box, cluster_fs):
    fs, store, data = cluster_fs, cluster_fs.store / "objects", os.urandom(3_000_001)
    writer, reader = mount_with_writeback(fs), fs.mount("--upload-wait", "1s")
    write_synced(writer / "first", data)
    wait_until(lambda: writer.counter("cache_waiting_objects") == 0, "the first file is uploaded")
    with disks.moved_away(store):
        write_synced(writer / "pending", data)
        write_synced(writer / "deleted", data)
        deleted_inode = (writer / "deleted").stat().st_ino
        assert writer.counter("cache_waiting_objects") > 0
        assert has_data(writer / "pending", data)
        fs.curvefs("fs", "info", fs.name, says=f"uploads.*{box / 'cache'}")
        with pytest.raises(OSError):
            (reader / "pending").read_bytes()
        expect_message(reader.log(), f"upload.*{box / 'cache'}")
        (reader / "deleted").unlink()
        writer.kill()
        assert [path.startswith(str(box / "cache")) for path in pending_caches(fs)] == [True]
    mount_with_writeback(fs)
    wait_until(lambda: has_data(reader / "pending", data), "the reader gets the data", retry_on=OSError)
    wait_until(lambda: not pending_caches(fs), "the MDS learns that the uploads have finished")
    wait_until(lambda: not [path for path in files_below(store) if path.name.endswith(f"_{deleted_inode}")],
               "the object of the deleted file is freed")


@pytest.mark.full
def test_registration_that_arrives_after_a_partition_is_removed(box, network):
    fs = Cluster(box).up_small("--tls").create_fs(box)
    writer = fs.mount("--allow-other", "--cache-dir", box / "cache", "--writeback", foreground=True,
                      wrapper=system.with_network_uid(60001))
    write_synced(writer / "first", os.urandom(MIB))
    wait_until(lambda: not pending_caches(fs), "the MDS learns that the uploads have finished")
    rule = f"pref 1 uidrange 60001-60001 ipproto tcp dport {fs.cluster.mds.rpartition(':')[2]} blackhole".split()
    box.run("ip", "rule", "add", *rule)
    write_synced(writer / "second", os.urandom(MIB))
    expect_message(writer.log(), "failed to enable write-back")
    time.sleep(4)
    box.run("ip", "rule", "del", *rule)
    time.sleep(8)  # The kernel retransmits the registration about 13 seconds after it was sent.
    wait_until(lambda: not pending_caches(fs), "the mount removes the registration")


def test_fsck_notices_uploads_that_begin_after_it(box, cluster, s3):
    proxy = FaultProxy(box, s3.endpoint, deny="^PUT .*/objects/")
    fs = cluster.create_fs(box, "--s3-endpoint", proxy.endpoint, "--s3-region", s3.region, data="s3://bucket/fs")
    writer = mount_with_writeback(fs)
    os.mkfifo(box / "keys")
    config = box.write("config", f"[default]\ncredential_process = cat '{box / 'keys'}'\n")
    fsck = box.fork(lambda: fs.curvefs("fsck", fs.url, env={**WITHOUT_KEYS, "AWS_CONFIG_FILE": config},
                                       code=OPERATION_FAILED, says="run fsck after the uploads have finished"))
    keys = json.dumps({"Version": 1, "AccessKeyId": s3.access_key, "SecretAccessKey": s3.secret_key})
    with open(box / "keys", "w") as pipe:  # fsck has queried the MDS, and now waits for its credentials
        write_synced(writer / "f", os.urandom(MIB))
        box.write("later_keys", keys).rename(box / "keys")
        pipe.write(keys)
    fsck.join()
    writer.umount("--no-wait")


def test_next_mount_finishes_uploads_after_umount_no_wait(box, cluster_fs):
    fs, data = cluster_fs, os.urandom(3_000_001)
    writer, reader = mount_with_writeback(fs), fs.mount("--upload-wait", "1s")
    with disks.moved_away(fs.store / "objects"):
        write_synced(writer / "f", data)
        writer.umount("--no-wait")
    fs.mount("--cache-dir", box / "cache").umount()
    assert has_data(reader / "f", data)
    wait_until(lambda: not pending_caches(fs), "the MDS learns that the uploads have finished")
