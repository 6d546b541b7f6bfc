"""Creating, mounting, inspecting, checking and deleting file systems through the MDS."""
import errno
import os
import shutil
import time

import pytest

from harness import disks
from harness.s3 import SECRET_KEY, WITHOUT_KEYS, FaultProxy
from harness.sandbox import ANY_FAILURE
from harness.util import (FSCK_ERRORS_LEFT, KIB, MIB, MOUNT_FAILED, OPERATION_FAILED, USAGE_ERROR,
                          directory_usage, files_below, has_data, mode_of, opened, raises_errno, require_fuse,
                          sample_tree, stats_below, total_space, wait_until, write_in_synced_pieces, write_synced)


@pytest.fixture(scope="module")
def home_name(cluster, module_box):
    return cluster.create_fs(module_box, name="home").name


@pytest.fixture
def home(cluster, home_name, box):
    """A file system that tests share. They may add files, but must not change its settings."""
    return cluster.fs(box, home_name)


def test_fs_create_validates_its_arguments(box, cluster, home):
    def create(*args, code=OPERATION_FAILED, says):
        cluster.curvefs("fs", "create", *args, code=code, says=says)

    (box.mkdir("occupied") / "file").touch()
    create("new", code=USAGE_ERROR, says="--data")
    create("new", "--data", f"dir:{box / 'odd'}", "--block-size", "3M", code=USAGE_ERROR, says="power of two")
    create("new", "--data", f"dir:{box / 'occupied'}", says="not empty")
    create("new", "--data", f"dir:{home.store}", says="another file system")
    cluster.curvefs("fs", "info", "new", code=OPERATION_FAILED, says="no file system 'new'")
    create("home", "--data", f"dir:{box / 'another'}", says="'home' already exists")


def test_listings_describe_the_cluster(cluster, home):
    cluster.curvefs("partition", "list", "home", says="read-write")
    cluster.curvefs("copyset", "list", says="ready")
    cluster.curvefs("topology", "list", says="metaserver 3")


def test_missing_file_system_is_reported(box, cluster):
    missing = cluster.fs(box, "missing")
    missing.assert_mount_fails(says="file system 'missing' does not exist")
    box.curvefs("fsck", missing.url, code=OPERATION_FAILED, says="no file system 'missing'")


@pytest.mark.parametrize("option", [("--capacity", "1G"), ("--trash", "1d")], ids=lambda option: option[0])
def test_mount_rejects_settings_of_the_file_system(home, option):
    home.assert_mount_fails(*option, says="fs update")


def test_mount_ignores_environment_variables_that_do_not_apply(home):
    home.mount(env={"CURVEFS_PASSPHRASE": "unused", "CURVEFS_TRASH": "1d", "CURVEFS_META_ENGINE": "rocksdb"})


def test_mount_rejects_a_missing_data_store(home):
    with disks.moved_away(home.store):
        home.assert_mount_fails(says="curvefs.json")


@pytest.mark.parametrize("name", [os.fsdecode(b"caf\xe9"), "\N{EURO SIGN}" * 85], ids=["invalid-utf8", "long"])
def test_mount_point_may_have_an_unusual_name(box, home, name):
    home.mount(at=box.mkdir(name)).umount()


def test_mounted_file_system_cannot_be_deleted_or_repaired(box, home):
    first, _ = home.mount(), home.mount()
    box.curvefs("mount", home.url, first, code=MOUNT_FAILED, says="mounted")
    home.curvefs("fs", "delete", "home", "--yes", code=OPERATION_FAILED, says="has 2 mounts")
    box.curvefs("fsck", "--repair", home.url, code=OPERATION_FAILED, says="unmount it")


def test_killed_mount_does_not_block_its_mount_point(home):
    killed = home.mount(foreground=True)
    killed.kill()
    home.mount(at=killed.path).umount()
    assert home.info()["mounts"] == [], "the record of the killed mount was not replaced"


@pytest.mark.long
def test_capacity_is_enforced_and_can_be_raised(box, cluster):
    cluster.curvefs("fs", "create", "limited", "--data", f"dir:{box / 'store'}", "--capacity", "16M", says="is ready")
    fs = cluster.fs(box, "limited")
    mount = fs.mount()
    with raises_errno(errno.ENOSPC):
        write_synced(mount / "large", bytes(25 * MIB))
    (mount / "large").unlink()
    fs.update("--capacity", "128M", says="128 ?MiB")
    box.curvefs("quota", "set", mount, "--bytes", "1G", code=OPERATION_FAILED, says="fs update")
    box.unmount_all()
    fs.assert_clean_after_gc()


def test_info_compact_and_warmup_work_on_a_cluster_mount(box, home):
    a, b, data = home.mount(), home.mount(), os.urandom(200 * 8 * KIB)
    write_in_synced_pieces(a / "pieces", data, 8 * KIB)
    box.curvefs("info", a / "pieces", says="length +1638400")
    box.curvefs("info", a, says=home.url)
    box.curvefs("compact", a / "pieces", says="compact|file")
    assert has_data(b / "pieces", data)
    box.curvefs("warmup", a / "pieces", code=OPERATION_FAILED, says="no disk cache")

    box.run("cp", "-r", sample_tree(), a / "tree")
    caching = home.mount("--cache-dir", box.mkdir("cache"))
    box.curvefs("warmup", caching / "tree", caching / "pieces")
    assert any(info.st_size > 100 * KIB for info in stats_below(box / "cache").values())
    box.unmount_all()
    home.assert_clean_after_gc()


def test_fs_update_parses_the_trash_retention(cluster_fs):
    cluster_fs.update(code=USAGE_ERROR, says="trash")
    cluster_fs.update("--trash", "1500ms", code=USAGE_ERROR, says="whole seconds")
    cluster_fs.update("--trash", 30, code=USAGE_ERROR, says="unit")
    cluster_fs.update("--trash", "2w", says="14d")
    assert cluster_fs.info()["trash_seconds"] == 14 * 86400
    cluster_fs.update("--trash", 0)


@pytest.mark.long
def test_running_mounts_start_to_use_the_trash(box, cluster_fs):
    a, b = cluster_fs.mount(), cluster_fs.mount()
    (a / "f").touch()
    (a / "f").unlink()
    assert os.listdir(a / ".trash") == []
    cluster_fs.update("--trash", "7d", says="7d")

    def retains(mount, name):
        (mount / name).write_text(name)
        (mount / name).unlink()
        return list(a.path.glob(f".trash/*/*-{name}"))

    wait_until(lambda: retains(a, "a"), "the first mount uses the trash", interval=0.2)
    wait_until(lambda: retains(b, "b"), "the second mount uses the trash", interval=0.2)
    assert len(os.listdir(a / ".trash")) <= 2  # one directory per hour
    assert (mode_of(b / ".trash"), (b / ".trash").stat().st_uid) == (0o700, 0)

    shutil.copy(next(b.path.glob(".trash/*/*-a")), b / "restored")
    assert (a / "restored").read_text() == "a"
    (b / "restored").unlink()
    assert not (a / "restored").exists()
    with pytest.raises(OSError):
        (a / ".trash").rmdir()
    with pytest.raises(OSError):
        (b / ".trash").rename(b / "t")
    box.unmount_all()
    cluster_fs.assert_clean_after_gc()


def test_directory_quota_applies_to_all_mounts(box, cluster_fs):
    a, b = cluster_fs.mount(), cluster_fs.mount()
    (a / "q/sub").mkdir(parents=True)
    box.curvefs("quota", "set", a / "q", "--bytes", "1M", "--inodes", 3, says="1 ?MiB")
    box.curvefs("quota", "list", b, says="/q")
    (b / "q/sub/a").write_bytes(bytes(600_000))
    assert directory_usage(a / "q", "rbytes") == 600_000
    assert total_space(b / "q/sub") == MIB

    with opened(b / "q/b") as fd, raises_errno(errno.EDQUOT):
        written = os.write(fd, bytes(600_000))
        os.write(fd, bytes(600_000 - written))  # An old kernel splits the write, and its first part fits.
    with raises_errno(errno.EDQUOT):
        (a / "q/c").mkdir()
    box.curvefs("quota", "check", a, says="counters are correct")
    box.curvefs("quota", "remove", b / "q")
    (a / "q/c").mkdir()
    shutil.rmtree(a / "q")
    box.unmount_all()
    cluster_fs.assert_clean_after_gc()


@pytest.mark.long
def test_new_leader_recomputes_directory_usage(box, private_cluster):
    fs = private_cluster.create_fs(box)
    a, b, entries = fs.mount(), fs.mount(), list(sample_tree().rglob("*"))
    box.run("cp", "-r", sample_tree(), a / "tree")
    files = sum(not path.is_dir() for path in entries)
    assert directory_usage(b / "tree", "rfiles") == files
    assert directory_usage(a / "tree", "rsubdirs") == len(entries) - files
    leader = fs.leader_process(fs.copysets()[0])
    private_cluster.kill(leader)
    assert directory_usage(b / "tree", "rfiles") == files
    private_cluster.start(leader)


def test_mount_accepts_a_name_and_commands_accept_its_mount_point(box, cluster_fs):
    require_fuse()
    path = box.mkdir("by-name")
    cluster_fs.curvefs("mount", cluster_fs.name, path)
    assert box.json("fs", "info", path)["name"] == cluster_fs.name
    box.curvefs("fsck", path, says="clean")
    box.curvefs("mount", path, box.mkdir("again"), code=USAGE_ERROR, says="is a mount point")
    box.curvefs("umount", path)


def test_fsck_rejects_cluster_option_for_a_directory(box):
    box.curvefs("fsck", "--cluster", "x", box.path, code=USAGE_ERROR, says="cluster")


def test_fsck_reports_an_open_deleted_file(box, home):
    mount = home.mount()
    with opened(mount / "orphan"):
        (mount / "orphan").unlink()
        assert home.fsck()["orphans"] > 0
        box.curvefs("fsck", home.url, says="still open or being purged")


@pytest.fixture
def only_object(cluster_fs):
    """The path of the only object of `cluster_fs`, which belongs to the file /whole."""
    with cluster_fs.mount() as mount:
        write_synced(mount / "whole", os.urandom(300_000))
    (path,) = files_below(cluster_fs.store / "objects")
    return path


@pytest.mark.long
def test_fsck_detects_missing_truncated_and_corrupt_objects(box, cluster_fs, only_object):
    def assert_reports(kind, *options):
        findings = box.json("fsck", cluster_fs.url, *options, code=FSCK_ERRORS_LEFT)["findings"]
        assert [(row["level"], row["kind"]) for row in findings if "/whole" in row["what"]] == [("lost", kind)]

    cluster_fs.assert_clean_after_gc()
    box.curvefs("fsck", "--repair", cluster_fs.url, says="^clean$")
    data = only_object.read_bytes()
    only_object.unlink()
    assert_reports("missing-object")
    only_object.write_bytes(data[:1000])
    assert_reports("damaged-object")
    only_object.write_bytes(bytes([data[0] ^ 1]) + data[1:])
    assert_reports("damaged-object", "--deep")
    only_object.write_bytes(data)
    cluster_fs.assert_clean_after_gc()


@pytest.mark.long
def test_gc_deletes_only_old_unreferenced_objects(box, cluster_fs, only_object):
    # Each directory of the store holds 4096 consecutive object ids. The last one is unused.
    unused_id = int(only_object.parent.name, 16) * 4096 + 4095
    stray = only_object.with_name(f"{unused_id}_{only_object.name.partition('_')[2]}")
    shutil.copy(only_object, stray)
    assert box.json("gc", cluster_fs.url, "--delete")["kept_young"] == 1
    os.utime(stray, (time.time() - 7200,) * 2)
    assert box.json("gc", cluster_fs.url)["found"] == 1
    assert box.json("gc", cluster_fs.url, "--delete")["deleted"] == 1
    assert not stray.exists() and only_object.exists()
    cluster_fs.assert_clean_after_gc()


def test_fs_delete_removes_the_data(cluster_fs, only_object):
    cluster_fs.curvefs("fs", "delete", cluster_fs.name, code=USAGE_ERROR, says="--yes")
    cluster_fs.curvefs("fs", "delete", cluster_fs.name, "--yes", "--data", says="1 object")
    assert os.listdir(cluster_fs.store) == []
    cluster_fs.assert_mount_fails(says="was deleted|does not exist")  # The MDS forgets it when the replicas are gone.


@pytest.mark.long
def test_interrupted_fs_delete_can_be_repeated(box, cluster, cluster_fs, only_object):
    delete = ["fs", "delete", cluster_fs.name, "--yes", "--data"]
    with disks.immutable(box, only_object):
        cluster.curvefs(*delete, code=OPERATION_FAILED, says="Repeat the command")
    cluster.curvefs("fs", "list", says=f"{cluster_fs.name} +data left")
    cluster.curvefs("fs", "create", cluster_fs.name, "--data", f"dir:{box / 'another'}", code=OPERATION_FAILED,
                    says="being deleted")
    cluster.curvefs(*delete, says="1 object")


def test_fs_delete_interrupted_at_the_marker_can_be_repeated(box, cluster, cluster_fs):
    delete, marker = ["fs", "delete", cluster_fs.name, "--yes", "--data"], cluster_fs.store / "curvefs.json"
    with disks.immutable(box, marker):
        cluster.curvefs(*delete, code=ANY_FAILURE, says="Repeat the command")
    assert [fs["state"] for fs in cluster.json("fs", "list") if fs["name"] == cluster_fs.name] == ["data left"]
    marker.unlink()  # as if the command had been killed right after this step
    cluster.curvefs(*delete)
    assert os.listdir(cluster_fs.store) == []


@pytest.fixture
def s3_fs(box, cluster, s3):
    return cluster.create_fs(box, *s3.options, data="s3://bucket/fs")


def test_s3_location_is_validated(cluster, s3, s3_fs):
    create = ["fs", "create", "rejected", *s3.options, "--data"]
    cluster.curvefs(*create, "s3://bucket/other", env={"AWS_SECRET_ACCESS_KEY": "wrong"}, code=OPERATION_FAILED,
                    says="SignatureDoesNotMatch")
    cluster.curvefs(*create, "s3://bucket/fs", code=OPERATION_FAILED, says="another file system")
    s3_fs.assert_mount_fails("--data", "s3://bucket/fs", says="--data")


def test_mds_distributes_s3_keys_without_exposing_them(box, cluster, home, s3_fs):
    without_keys = {**WITHOUT_KEYS, "HOME": box.path}
    s3_fs.assert_mount_fails(env=without_keys, says="no S3 credentials")
    cluster.curvefs("fs", "keys", "set", s3_fs.name, env={"AWS_SECRET_ACCESS_KEY": "wrong"}, code=OPERATION_FAILED,
                    says="SignatureDoesNotMatch")
    cluster.curvefs("fs", "keys", "set", home.name, code=USAGE_ERROR, says="does not store its data in S3")
    cluster.curvefs("fs", "keys", "set", s3_fs.name, says="from the MDS")
    with s3_fs.mount(env=without_keys) as mount:
        write_synced(mount / "f", os.urandom(MIB))
        assert SECRET_KEY not in f"{s3_fs.info()} {mount.log()} {mount.config()}"
        assert box.run("grep", "-rls", "-D", "skip", SECRET_KEY, cluster.dir, code=(1, 2)).stdout == ""
    cluster.curvefs("fs", "keys", "remove", s3_fs.name, says="their own S3 credentials")
    s3_fs.assert_mount_fails(env=without_keys, says=f"fs keys set {s3_fs.name}")


@pytest.mark.long
def test_gc_keeps_a_recent_object_of_compaction_with_and_without_delete(box, s3, s3_fs):
    proxy = FaultProxy(box, s3.endpoint, hold=r"^PUT .*/objects/.*/\d+_\d+_1_")
    mount = s3_fs.mount("--s3-endpoint", proxy.endpoint)
    write_in_synced_pieces(mount / "pieces", os.urandom(8 * 256 * KIB), 256 * KIB)
    box.spawn(box.program("curvefs"), "compact", mount)
    wait_until(lambda: proxy.injected, "the compaction uploads an object")
    mount.kill()
    for options in ([], ["--delete", "--idle"]):  # The first uses the local clock, and the second that of the store.
        report = s3_fs.json("gc", s3_fs.url, "--older-than", "0s", *options)
        assert report["found"] == 0 and report["kept_young"] >= 1


def test_data_in_s3_is_shared_and_deleted_with_the_file_system(box, cluster, s3, s3_fs):
    require_fuse()
    helper, path, data = box / "mount.curvefs", box.mkdir("fstab"), os.urandom(9_000_001)
    helper.symlink_to(box.program("curvefs"))
    box.run(helper, s3_fs.url, path, "-o", f"rw,noatime,_netdev,cache-dir={box / 'cache'},log-file={box / 'fstab.log'}")
    with s3_fs.mount() as other:
        (path / "large").write_bytes(data)
        assert has_data(other / "large", data)
    box.curvefs("umount", path)
    with s3_fs.mount("--read-only", "--cache-dir", box / "cache") as mount:
        assert has_data(mount / "large", data)
        with raises_errno(errno.EROFS):
            (mount / "new").touch()
    cluster.curvefs("fs", "delete", s3_fs.name, "--yes", "--data", says=r"[1-9]\d* objects")
    cluster.create_fs(box, *s3.options, data="s3://bucket/fs")
