"""`curvefs import`. See docs/existing-buckets.md."""
import dataclasses
import errno
import fcntl
import os
import random
import re
import shlex
import urllib.parse

import pytest

from harness import system, third_party_s3
from harness.bucket import Prefix, paths_with, read_tree
from harness.filesystem import Standalone
from harness.s3 import ACCESS_KEY, SECRET_KEY, FaultProxy, Forwarder, start_test_server
from harness.sandbox import ANY_FAILURE
from harness.util import (KIB, MIB, directory_usage, files_below, has_data, long, mode_of, opened, partition_of,
                          raises_errno, wait_until, write_synced)


@pytest.fixture
def source(s3):
    return Prefix(s3, "data")


@pytest.fixture(params=["standalone", long("cluster")])
def fs(request, box):
    return Standalone(box) if request.param == "standalone" else request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)


def run_import(box, source, path, *options, **run_options):
    return box.json("import", source.url, path, *source.server.options, *options, **run_options)


def has_tree(root, objects):
    return read_tree(root) == objects


def sample_objects():
    return {"empty": b"", "a b+c%é": b"tiny", "dir/small": os.urandom(50 * KIB), "dir/sub/large": os.urandom(9 * MIB + 1)}


def test_objects_appear_and_follow_the_bucket(box, any_s3, standalone):
    source = Prefix(any_s3, f"{box.path.name}/é x")
    objects = source.update(sample_objects() | {"stale": b"old", "gone/file": b"gone"})
    with standalone.mount() as mount:
        top = mount / "new/top"
        assert paths_with(run_import(box, source, top, "--dry-run"), "added") == set(objects) and not top.parent.exists()
        assert run_import(box, source, top)["added"] == len(objects) and mode_of(top / "empty") == 0o644
        objects |= source.update({"stale": b"new", "later": b"later"})
        del source["gone/file"], objects["gone/file"]
        for name in "stale", "gone/file":
            with raises_errno(errno.EIO):
                (top / name).read_bytes()
        assert re.search("stale has been changed or deleted.*curvefs import", mount.log()) and not (top / "later").exists()
        for options in ["--dry-run"], []:
            report = box.json("import", source.url, top, *options)
            assert [report[name] for name in ("added", "updated", "removed", "unchanged")] == [1, 1, 1, 4]
        assert has_tree(top, objects) and not (top / "gone").exists()
        box.curvefs("info", top / "dir/small", says=r"imported +dir/small \+ 0")
    assert standalone.fsck()["objects"] == 0


def test_imported_files_are_ordinary_and_the_source_is_only_read(box, source, fs):
    data = os.urandom(5 * MIB)
    source.update(dict.fromkeys(["middle", "append", "truncate", "rename", "hole"], data) | {"tiny": b"0123456789"})
    proxy = FaultProxy(box, source.server.endpoint, deny="^(PUT|POST|DELETE)")
    with fs.mount() as mount:
        top = mount / "top"
        run_import(box, Prefix(dataclasses.replace(source.server, endpoint=proxy.endpoint), "data"), top)
        box.curvefs("snapshot", "create", mount, "before")
        for name in "middle", "tiny":
            with opened(top / name) as fd:
                fcntl.flock(fd, fcntl.LOCK_EX)
                os.pwrite(fd, b"new", 4)
        with open(top / "append", "ab") as file:
            file.write(b"tail")
        os.truncate(top / "truncate", 100)
        os.truncate(top / "truncate", 200)
        box.run("fallocate", "--punch-hole", "--offset", MIB, "--length", MIB, top / "hole")
        (top / "rename").rename(top / "renamed")
        os.link(top / "renamed", top / "link")
        with opened(top / "renamed") as fd, opened(mount / "part") as part:
            assert system.copy_file_range(fd, part, 2 * MIB, 3 * MIB - 5) == 2 * MIB
        box.curvefs("compact", top)
        box.curvefs("clone", top, mount / "clone")
    expected = {"middle": data[:4] + b"new" + data[7:], "tiny": b"0123new789", "append": data + b"tail", "renamed": data, "link": data,
                "truncate": data[:100] + bytes(100), "hole": data[:MIB] + bytes(MIB) + data[2 * MIB:]}
    with fs.mount() as mount:
        assert has_tree(top, expected) and has_tree(mount / "clone", expected)
        assert has_data(mount / "part", data[3 * MIB - 5:-5]) and has_data(mount / ".snapshots/before/top/hole", data)
        assert paths_with(box.json("import", source.url, top, "--copy"), "kept") == set(expected)
        box.run("rm", "-r", mount / "clone")
    fs.fsck()
    assert fs.count_garbage() == 0 and not proxy.injected
    proxy.close()
    assert has_tree(fs.mount() / "top", expected | {"rename": data})


def test_copies_outlive_the_objects(box, source, fs):
    objects = source.update({f"d{size % 3}/{size}": os.urandom(size) for size in (KIB, 20 * KIB, 100 * KIB + 2, 5 * MIB + 1)})
    with fs.mount() as mount:
        run_import(box, source, mount / "top")
        os.link(mount / "top/d1/1024", mount / "second-name")
        box.curvefs("snapshot", "create", mount, "old")
        for origin, to in (mount / "top", mount / "live"), (mount / ".snapshots/old/top", mount / "restored"):
            to.mkdir()
            box.run("cp", "-r", origin, to / "cp")
            box.curvefs("cp", "-r", origin, to / "curvefs-cp")
            box.curvefs("clone", origin, to / "clone")
            for key, data in objects.items():
                (to / "range" / key).parent.mkdir(parents=True, exist_ok=True)
                with opened(origin / key, os.O_RDONLY) as fd, opened(to / "range" / key) as copy:
                    while system.copy_file_range(fd, copy, len(data)):
                        pass
        for key in objects:
            del source[key]
        box.curvefs("snapshot", "delete", mount, "old")
    with fs.mount() as mount:
        copies = [*(mount / "live").iterdir(), *(mount / "restored").iterdir()]
        assert len(copies) == 8 and [copy for copy in copies if not has_tree(copy, objects)] == []
        box.curvefs("clone", mount / "top", mount / "late", code=ANY_FAILURE, says="changed or deleted")
        assert not list(mount.path.glob("*late*")) and not list(mount.path.glob(".curvefs-clone*"))
        box.run("rm", "-r", mount / "top", mount / "second-name")
    fs.fsck()


def test_fsck_finds_missing_and_unreadable_objects(box, source, fs):
    source.update(dict.fromkeys(["changed", "deleted", "intact", "snapshot"], b"old"))

    def findings(*options, **run_options):
        report = fs.json("fsck", *fs.target, *options, code=ANY_FAILURE, **run_options)
        assert report["errors_left"] == len(report["findings"])
        return [f"{row['level']}: {row['what']}" for row in report["findings"]]

    with fs.mount() as mount:
        run_import(box, source, mount)
        box.curvefs("snapshot", "create", mount, "old")
        (mount / "snapshot").write_bytes(b"mine")
    fs.fsck()
    [unchecked] = findings(env={"AWS_ACCESS_KEY_ID": "WRONG"})
    assert re.match("unchecked: .*s3://bucket/data cannot be read.*/intact", unchecked)
    source["changed"] = b"new"
    del source["deleted"], source["snapshot"]
    for options in [], ["--deep"], ["--repair"]:
        assert [re.sub(r".*data/(\w+) has been changed or deleted; this affects (inode \d+ )?", r"\1 ", text) for text in findings(*options)] == [
            "changed (/changed)", "deleted (/deleted)", "snapshot a snapshot or backup"]


def test_backup_needs_its_imported_objects(box, s3, source, standalone):
    source.update(dict.fromkeys(["replaced", "deleted", "intact"], b"old"))
    store = ["s3://bucket/store", *s3.options]
    with standalone.mount("--data", *store, "--trash", "1h") as mount:
        run_import(box, source, mount)
        source["replaced"] = b"new"
        run_import(box, source, mount)  # The old file, whose object is gone, is now in the trash.
        box.curvefs("backup", "create", mount)
        box.curvefs("backup", "verify", mount, says="verified")
        del source["deleted"]
        for where in [mount], store:
            box.curvefs("backup", "verify", *where, code=ANY_FAILURE, says="data/deleted has been changed or deleted")
    restored = Standalone(box, "restored")
    box.curvefs("restore", "--from", *store, "--standalone", restored.dir, code=ANY_FAILURE, says="data/deleted.*--allow-missing-objects")
    box.curvefs("restore", "--from", *store, "--standalone", restored.dir, "--allow-missing-objects", says="data/deleted")
    assert restored.json("fsck", restored.dir, code=ANY_FAILURE)["counts"] == {"missing-import": 1, "deleted-import": 1}


def test_bucket_with_data_is_refused_as_a_store(box, source, fs):
    objects = source.update({"objects/cat.jpg": b"cat", "notes": b"notes"})
    at, is_standalone = box.mkdir("new"), isinstance(fs, Standalone)
    command = ["mount", "--standalone", fs.dir, at] if is_standalone else ["fs", "create", box.path.name[-20:].strip("_-.")]
    output = fs.curvefs(*command, "--data", source.url, *source.server.options, code=ANY_FAILURE, says="already has other objects").output
    assert source.keys() == set(objects)
    create, then = re.findall(r"^  curvefs (.*)", output, re.MULTILINE)
    for suggestion in create, then:
        box.curvefs(*shlex.split(suggestion))
    assert box.curvefs("cat", shlex.split(then)[-1] + "/objects/cat.jpg").stdout == "cat"


@pytest.mark.parametrize("data_in_s3", [False, True])
def test_counters_include_imported_reads(box, s3, source, standalone, data_in_s3):
    objects = source.update({"file": os.urandom(MIB)})
    mount = standalone.mount(*["--data", "s3://bucket/store", *s3.options] * data_in_s3)
    run_import(box, source, mount)
    before = mount.stats()
    assert has_tree(mount.path, objects)
    growth = {name: value - before[name] for name, value in mount.stats().items()}
    assert growth["s3_requests_get"] > 0 and growth["s3_received_bytes"] >= MIB and growth["store_get_bytes"] >= MIB


@pytest.mark.long
def test_open_succeeds_while_imports_replace_the_file(box, source, fs):
    mount = fs.mount()
    other = mount if isinstance(fs, Standalone) else fs.mount()
    source["file"] = b"0"
    run_import(box, source, mount)
    # A descriptor for reading pins the first inode, so that its claim fails for certain.
    with opened(other / "file", os.O_RDONLY) as old:
        source["file"] = b"1"
        run_import(box, source, mount)
        with pytest.raises(OSError):
            os.open(f"/proc/self/fd/{old}", os.O_WRONLY)
    # This is the lookup of the kernel's only retry. No import may come between it and the open.
    with opened(other / "file", os.O_PATH) as found:
        source["file"] = b"2"
        assert paths_with(run_import(box, source, mount), "kept") == {"file"}
        os.close(os.open(f"/proc/self/fd/{found}", os.O_WRONLY))


def test_refresh_preserves_local_changes(box, source, fs):
    names = ["written", "open", "private", "read", "becomes-dir", "becomes-file/x", "gone/imported"]
    source.update(dict.fromkeys(names, b"old"))
    mount = fs.mount()
    other = mount if isinstance(fs, Standalone) else fs.mount()
    run_import(box, source, mount)
    assert has_tree(other.path, dict.fromkeys(names, b"old")) and not (other / "added").exists()
    (other / "private").chmod(0o600)
    os.setxattr(other / "private", "user.label", b"x")
    for name in names[4:]:
        del source[name]
    new = source.update(dict.fromkeys([*names[:4], "becomes-dir/x", "becomes-file", "added", "local"], b"newer"))
    local = dict.fromkeys(["written", "local", "gone/local"], b"mine")
    for name, data in local.items():
        (other / name).write_bytes(data)
    with opened(other / "open") as writer, opened(other / "read", os.O_RDONLY) as reader:
        assert paths_with(run_import(box, source, mount), "kept") == {"written", "open", "local"}
        os.write(writer, b"late")
        assert os.read(reader, 9) == b"old"
    for view in mount, other:
        assert read_tree(view.path) == new | local | {"open": b"late"}
        assert mode_of(view / "private") == 0o600 and os.getxattr(view / "private", "user.label") == b"x"


@pytest.mark.long
def test_writers_race_with_a_refresh(box, source, fs):
    mount = fs.mount()
    other = mount if isinstance(fs, Standalone) else fs.mount()
    names = [f"{i % 10}/{i}" for i in range(100)]
    for top in map(str, range(5)):
        source.update(dict.fromkeys(names, b"old"))
        run_import(box, source, mount / top)
        source.update(dict.fromkeys(names, b"new"))
        command = box.spawn(box.program("curvefs"), "import", source.url, mount / top)
        for name in names:
            (other / top / name).write_bytes(b"mine")
        assert command.wait() == 0 and has_tree(mount / top, dict.fromkeys(names, b"mine"))


def test_directory_does_not_replace_the_last_copy_of_a_file(box, source, mount):
    source["d%key/file"] = b"precious"
    assert run_import(box, source, mount, "--copy", "--include", "/d%key")["copied_bytes"] == 8
    del source["d%key/file"]
    source["d%key/file/below"] = b"new"
    run_import(box, source, mount, code=ANY_FAILURE, says="--delete")
    assert list(read_tree(mount.path).values()) == [b"precious"]


def key_of(path):
    """Reverses the escaping as the guide describes it."""
    def decode(name):
        stem, _, suffix = name.rpartition("%")
        return urllib.parse.unquote(stem) + "/" * (suffix != "more") if "%" in name and suffix in ("key", "dup", "more") else name + "/"
    return "".join(map(decode, path.split("/")))[:-1]


def test_keys_that_are_not_paths_are_escaped_reversibly(box, source, mount):
    odd = ["a", "/lead", "two//slashes", "./dot", "up/../x", "nul\0", "é" * 300, "é" * 300 + "/x", "%" * 300, "x%key", "a%dup",
           "slash/", ".snapshots/x", ".curvefs.stats", "y" * 255]
    objects = source.update({key: key.encode() for key in [*odd, "a/b", "100%", "line\nbreak", "y" * 255 + "/z", " "]})
    source["marker/"] = b""
    assert run_import(box, source, mount)["escaped"] == len(odd)
    assert {key_of(path): data for path, data in read_tree(mount.path).items()} == objects and (mount / "marker").is_dir()
    assert run_import(box, source, mount)["unchanged"] == len(objects)


def test_filters_leave_other_files_alone(box, source, mount):
    source.update(dict.fromkeys(["a.jpg", "a.txt", "d/b.jpg", "d/tmp/c.jpg", "text/only.txt"], b"x"))
    run_import(box, source, mount, "--include", "*.jpg", "--exclude", "tmp")
    assert {str(path.relative_to(mount)) for path in mount.path.rglob("*")} == {"a.jpg", "d", "d/b.jpg"}
    del source["a.jpg"], source["d/b.jpg"]
    run_import(box, source, mount, "--exclude", "/d")
    assert {str(path.relative_to(mount)) for path in files_below(mount)} == {"a.txt", "d/b.jpg", "text/only.txt"}


def test_archived_objects_are_reported(box, source, mount):
    source.request("PUT", "cold", body=b"x", headers={"x-amz-storage-class": "GLACIER"})
    report = run_import(box, source, mount, "--copy", code=ANY_FAILURE, says="only in the bucket")
    assert paths_with(report, "archived") == paths_with(report, "failed") == {"cold"} and "restore it" in mount.log()


def test_copy_packs_the_data_and_outlives_the_bucket(box, source, standalone):
    objects = source.update(sample_objects() | {f"many/{i}": os.urandom(10 * KIB) for i in range(200)})
    with standalone.mount("--trash", "1h") as mount:
        run_import(box, source, mount.path.name, "--copy", "--background", cwd=box.path)
        wait_until(lambda: "finished copying" in mount.log(), "the copy has finished")
        for key in objects:
            del source[key]
        box.curvefs("import", source.url, mount, code=ANY_FAILURE, says="no objects")
        objects |= source.update({"only": b"x"})
        assert run_import(box, source, mount)["removed"] == 0
    assert standalone.fsck()["objects"] == 4
    with standalone.mount("--trash", "1h") as mount:
        assert has_tree(mount.path, objects)
        run_import(box, source, mount, "--delete")
        assert os.listdir(mount) == ["only"]
        box.curvefs("trash", "restore", mount)
        assert has_tree(mount.path, objects)
        write_synced(mount / "dir/small", b"writable")


@pytest.mark.long
@pytest.mark.parametrize("interruption", ["command", "mount"])
def test_interrupted_import_continues(box, fs, interruption):
    keys = [f"{d:02}/{i}" for d in range(12) for i in range(1100)] + [f"tiny/{d}/file" for d in range(1100)]
    server = start_test_server(box, "--keys", box.write("keys", "".join(f"data/{key}\n" for key in keys)))
    proxy = FaultProxy(box, server.endpoint, hold="prefix=data/05/")
    source = Prefix(dataclasses.replace(server, endpoint=proxy.endpoint), "data")
    with fs.mount() as mount:
        command = box.spawn(box.program("curvefs"), "import", source.url, mount, *source.server.options)
        wait_until(lambda: proxy.injected and (mount / "00/1").exists(), "the import has begun")
        command.kill() if interruption == "command" else mount.crash()
        assert command.wait() != 0
        assert run_import(box, source, mount)["added"] >= 1100
        assert {str(path.relative_to(mount)) for path in files_below(mount)} == set(keys)
        assert (mount / "tiny/7/file").read_text() == "data/tiny/7/file"
        assert isinstance(fs, Standalone) or len({partition_of(path) for path in mount.path.iterdir()}) > 1
    fs.fsck()


@pytest.mark.full
def test_object_with_more_extents_than_one_mutation_holds(box, source, cluster):
    fs = cluster.create_fs(box, "--block-size", "256KiB", "--chunk-size", "256KiB")
    mount = fs.mount()
    for _ in range(2):
        source["huge"] = data = os.urandom(1025 * 256 * KIB + 1)
        run_import(box, source, mount)
        assert has_data(mount / "huge", data)
    fs.fsck()


@pytest.mark.long
@pytest.mark.parametrize("object_exists", [True, False])
def test_scattered_writes_are_compacted(box, source, standalone, object_exists):
    source["file"] = data = bytearray(os.urandom(5 * MIB))
    original = bytes(data)
    with standalone.mount() as mount:
        run_import(box, source, mount)
        if not object_exists:
            del source["file"]
        with opened(mount / "file", os.O_WRONLY | os.O_SYNC) as fd:
            for at in random.sample(range(0, len(data), 8 * KIB), 300):
                os.pwrite(fd, b"x" * 4096, at)
                data[at:at + 4096] = b"x" * 4096
        # One write fits into --inline-max, and stays if it is the last.
        wait_until(lambda: os.getxattr(mount / "file", "curvefs.inode").count(b"inline") <= 1, "the staged data has moved")
    source["file"] = original
    assert has_data(standalone.mount() / "file", data)


def test_directory_with_local_settings_outlives_its_objects(box, source, mount):
    (mount / "top").mkdir()
    (mount / "top").chmod(0o2755)
    objects = source.update({f"{name}/file": b"1" for name in ("mode", "quota", "xattr", "plain")})
    run_import(box, source, mount / "top")
    (mount / "top/mode").chmod(0o700)
    box.curvefs("quota", "set", mount / "top/quota", "--inodes", 5)
    os.setxattr(mount / "top/xattr", "user.note", b"1")
    for key in objects:
        del source[key]
    assert run_import(box, source, mount / "top", "--delete")["kept"] == 3
    assert sorted(os.listdir(mount / "top")) == ["mode", "quota", "xattr"]


def test_disk_cache_holds_each_version_separately(box, source, standalone):
    objects = source.update(sample_objects())
    standalone.mount_options = ["--cache-dir", box / "cache", "--compress", "lz4"]
    with standalone.mount() as mount:
        for _ in range(2):
            objects |= source.update({"dir/small": os.urandom(50 * KIB)})
            run_import(box, source, mount)
            box.curvefs("warmup", mount)
    for key in objects:
        del source[key]
    assert has_tree(standalone.mount().path, objects)


def test_cache_file_under_another_name_is_not_used(box, source, standalone):
    objects = source.update({name: os.urandom(50 * KIB) for name in "ab"})
    standalone.mount_options = ["--cache-dir", box / "cache"]
    with standalone.mount() as mount:
        run_import(box, source, mount)
        box.curvefs("warmup", mount)
    first, second = (box / "cache").glob("*/read/*/*")
    second.write_bytes(first.read_bytes())
    with standalone.mount() as mount:
        assert has_tree(mount.path, objects) and mount.counter("cache_damaged") == 1


def test_encrypted_file_system_stores_no_plaintext(box, source, standalone):
    objects = source.update({"file": b"plaintext" * 9000})
    with standalone.mount("--cache-dir", box / "cache", env={"CURVEFS_PASSPHRASE": "secret"}) as mount:
        run_import(box, source, mount)
        assert has_tree(mount.path, objects)
        box.curvefs("warmup", mount, code=ANY_FAILURE, says="import --copy")
        run_import(box, source, mount, "--copy")
    box.run("grep", "-r", "plaintext", box / "cache", standalone.dir, code=1)


def test_quota_limits_an_import(box, source, fs):
    objects, top = source.update(sample_objects()), fs.mount() / "top"
    top.mkdir()
    box.curvefs("quota", "set", top, "--bytes", "1MiB")
    box.curvefs("import", source.url, top, *source.server.options, code=ANY_FAILURE, says="(?i)quota")
    box.curvefs("quota", "set", top, "--bytes", "1GiB")
    run_import(box, source, top)
    wait_until(lambda: directory_usage(top, "rbytes") == sum(map(len, objects.values())), "the usage is counted")


def test_backups_and_dumps_include_imports(box, s3, source, standalone):
    objects = {f"data/{key}": data for key, data in source.update(sample_objects()).items()}
    with standalone.mount("--data", "s3://bucket/store", *s3.options) as mount:
        assert "format = 2" in (standalone.dir / "curvefs.toml").read_text()
        box.curvefs("import", "s3://bucket/store", mount, code=ANY_FAILURE, says="data store")
        box.curvefs("import", "s3://bucket", mount)
        box.curvefs("backup", "create", mount)
    restored, loaded = Standalone(box, "restored"), Standalone(box, "loaded")
    box.curvefs("restore", "--from", "s3://bucket/store", *s3.options, "--standalone", restored.dir)
    dump = box.curvefs("dump", standalone.dir, says='"curvefs_dump":2').stdout
    box.curvefs("load", box.write("dump", dump), loaded.dir)
    for fs in standalone, restored, loaded:
        assert "format = 3" in (fs.dir / "curvefs.toml").read_text()
        with fs.mount("--read-only") as mount:
            assert has_tree(mount.path, objects)


def test_profile_selects_another_account(box, standalone):
    source = Prefix(dataclasses.replace(start_test_server(box, "--access-key", "OTHER"), access_key="OTHER"), "data")
    source["file"] = b"data"
    standalone.env["AWS_SHARED_CREDENTIALS_FILE"] = box / "credentials"
    with standalone.mount() as mount:
        for options, message in ([], "InvalidAccessKeyId"), (["--profile", "other"], "profile 'other'"), (["--profile", "anonymous"], "no signature"):
            box.curvefs("import", source.url, mount, *source.server.options, *options, code=ANY_FAILURE, says=message)
        box.write("credentials", f"[other]\naws_access_key_id = OTHER\naws_secret_access_key = {SECRET_KEY}\n")
        run_import(box, source, mount, "--profile", "other")
        box.curvefs("import", "gs://bucket", mount, "--s3-endpoint", source.server.endpoint, code=ANY_FAILURE, says="credentials are not for")
    standalone.curvefs("cat", "--standalone", standalone.dir, "curvefs:///file", says="^data$")
    box.run("grep", "-r", "-e", SECRET_KEY, "-e", ACCESS_KEY, standalone.dir, code=1)


@pytest.mark.long
def test_tenant_reads_imports_and_follows_a_new_endpoint(box, source, cluster):
    objects, fs = source.update(sample_objects()), cluster.create_fs(box, "--require-token")
    mount, first = fs.mount("--token-file", fs.create_token("all")[1]), Forwarder(box, source.server.endpoint)
    run_import(box, Prefix(dataclasses.replace(source.server, endpoint=first.endpoint), "data"), mount / "tenant")
    tenant = fs.mount("--token-file", fs.create_token("tenant", "--subdir", "/tenant")[1], "--s3-timeout", "1s")
    assert has_data(tenant / "dir/small", objects["dir/small"])
    box.curvefs("import", source.url, tenant, code=ANY_FAILURE, says="whole file system")
    first.close()
    assert run_import(box, source, mount / "tenant")["unchanged"] == len(objects)
    assert has_tree(tenant.path, objects)
    box.curvefs("clone", tenant / "dir", tenant / "clone")
    box.run("cp", tenant / "dir/sub/large", tenant / "copy")
    assert all(b"imported" not in os.getxattr(tenant / name, "curvefs.inode") for name in ("clone/small", "clone/sub/large", "copy"))


@pytest.mark.full
def test_versioned_bucket_preserves_snapshots(box, standalone):
    source = Prefix(third_party_s3.start(box, "minio"), "data")
    source.request("PUT", None, "versioning=", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
    objects, mount = source.update(sample_objects()), standalone.mount()
    run_import(box, source, mount)
    box.curvefs("snapshot", "create", mount, "old")
    for _ in range(1001):  # The imported version is then on the second page.
        source["dir/sub/large"] = b"shorter"
    del source["a b+c%é"]
    run_import(box, source, mount)
    assert has_tree(mount / ".snapshots/old", objects) and has_data(mount / "dir/sub/large", b"shorter")
    mount.umount()
    standalone.fsck()
