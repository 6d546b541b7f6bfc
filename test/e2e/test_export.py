"""`curvefs export`. See docs/existing-buckets.md."""
import dataclasses
import os

import pytest

from harness import system, third_party_s3
from harness.bucket import Prefix, paths_with, read_tree
from harness.filesystem import Standalone
from harness.s3 import FaultProxy
from harness.sandbox import ANY_FAILURE
from harness.util import MIB, describe_tree, fill_tree, long, mode_of, require_programs, wait_until

MANIFEST, CHECKPOINT = ".curvefs-export/manifest.jsonl", ".curvefs-export/checkpoint.jsonl"


@pytest.fixture
def target(s3):
    return Prefix(s3, "out")


def run_export(box, path, target, *options, **run_options):
    return box.json("export", path, target.url, *target.server.options, *options, **run_options)


def run_import(box, source, path, *options, **run_options):
    return box.json("import", source.url, path, *source.server.options, *options, **run_options)


def through(proxy, target):
    return Prefix(dataclasses.replace(target.server, endpoint=proxy.endpoint), target.prefix[:-1])


def write_files(root, files):
    root.mkdir(exist_ok=True)
    for name, data in files.items():
        (root / name).write_bytes(data)
    return files


def has_objects(target, files):
    return {key: target[key] for key in target.keys() - {MANIFEST}} == files


def test_import_of_an_export_is_the_same_tree(box, any_s3, standalone):
    target, mount = Prefix(any_s3, box.path.name), standalone.mount()
    top = mount / "top"
    fill_tree(top)
    odd = ["a b+%é", "x%key", "link.rclonelink", "line\nbreak", "back\\slash.", os.fsdecode(b"\xff"), ".curvefs-export", "setuid"]
    files = write_files(top, {"multipart": os.urandom(17 * MIB), "empty": b""} | dict.fromkeys(odd, b"odd"))
    (top / "link").symlink_to("nowhere")
    (top / "setuid").chmod(0o4755)
    assert run_export(box, top, target, "--dry-run")["uploaded"] > 0 and not target.keys()
    run_export(box, top, target)
    assert all(target[key] == files[key] for key in ("multipart", "empty", "a b+%é")) and CHECKPOINT not in target.keys()
    write_files(top, {"multipart": os.urandom(9 * MIB), "d1/small": b"changed"})
    (top / "d2/large").unlink()
    report = run_export(box, top, target)
    assert (report["uploaded"], report["deleted"]) == (2, 1) and run_export(box, top, target)["uploaded"] == 0

    box.curvefs("import", target.url, mount / "copy", *any_s3.options, says="setuid: its set-id bits need")
    assert mode_of(mount / "copy/setuid") == 0o755
    box.curvefs("import", target.url, mount / "copy", "--manifest", "trust")
    assert describe_tree(mount / "copy") == describe_tree(top)
    box.curvefs("import", target.url + "/d1", mount / "part", *any_s3.options, "--manifest", "trust")
    part = describe_tree(top / "d1")
    assert describe_tree(mount / "part") == part | {"hard": (*part["hard"][:3], 1, *part["hard"][4:])}


@pytest.mark.parametrize("kind", ["standalone", long("cluster")])
def test_links_and_attributes_follow_the_export(request, box, target, mount, kind):
    fs = Standalone(box, "other") if kind == "standalone" else request.getfixturevalue("cluster").create_fs(box, "--partitions", 3)
    top, copy = mount / "top", fs.mount() / "copy"

    def transfer(script):
        box.shell(f"mkdir -p {top} && cd {top} && {script}")
        run_export(box, top, target)
        for _ in range(2):
            report = run_import(box, target, copy, "--manifest", "trust")
            assert describe_tree(copy) == describe_tree(top) and not report["events"]
        assert report["unchanged"] == report["objects"]

    transfer("mkdir a b c && echo 1 >a/f && ln a/f b/f && ln a/f c/f && echo 2 >b/plain && echo 3 >b/g && ln b/g b/h && "
             "setfacl -m u:7:rw,g::- a/f && setfacl -m u:8:rx,d:g:9:rwx b && setfattr -n user.x -v 1 a/f c && setfattr -n trusted.t -v 0x00ff b/g")
    assert (copy / "a/f").samefile(copy / "c/f")
    transfer("echo longer >b/f && chmod 640 b/f && setfattr -x user.x a/f && echo 4 >b/new && setfacl -b b/new && setfacl -x u:8 b")
    transfer("mv a z && rm b/h")
    transfer("rm -r c && rm b/f && echo separate >b/f")
    os.setxattr(copy / "b/plain", "user.local", b"1")
    os.setxattr(top / "b/plain", "user.x", b"2")
    run_export(box, top, target)
    assert paths_with(run_import(box, target, copy, "--manifest", "trust"), "warning") == {"./b/plain"}
    assert os.listxattr(copy / "b/plain") == ["user.local"]


def test_untrusted_manifest_grants_nothing(box, target, mount):
    top, copy = mount / "top", Standalone(box, "other").mount() / "copy"
    box.shell(f"mkdir -p {top}/dir && cd {top} && touch open private acl becomes-file && mkfifo -m 666 fifo && ln -sf x becomes-file && "
              "chown -hR 7:8 . && chmod 3777 . dir && chmod 4777 open && chmod 600 private acl && setfacl -m u:9:r acl && "
              "setfacl -m d:u:9:rwx dir && setfattr -n trusted.t -v 1 open && setfattr -n user.u -v 1 open")
    for _ in range(2):
        run_export(box, top, target)
        box.curvefs("import", target.url, copy, *target.server.options, says="need '--manifest trust'")
        tree = describe_tree(copy)
        assert {facts[1:3] for facts in tree.values()} == {(copy.stat().st_uid, copy.stat().st_gid)} == {(0, 0)}
        assert [mode_of(copy / name) for name in (".", "dir", "open", "private", "acl", "fifo")] == [0o1755, 0o1755, 0o755, 0o600, 0o600, 0o644]
        assert {path: facts[-1] for path, facts in tree.items() if facts[-1]} == {"open": {"user.u": b"1"}}
        box.shell(f"cd {top} && rm becomes-file && install -o 7 -m 666 /dev/null becomes-file")
    assert mode_of(copy / "becomes-file") == 0o644


@pytest.mark.parametrize("files", [3, long(1100)])
def test_import_reports_objects_that_only_the_manifest_has(box, target, mount, files):
    """With many files, each directory gets a listing of its own."""
    top, copy = mount / "top", mount / "copy"
    write_files(top, {"gone": b"1", "short": b"12"})
    write_files(top / "dir", {str(i): b"" for i in range(files)})
    write_files(top / "lost", {"file": b"1"})
    run_export(box, top, target)
    missing = {"gone", "dir/1", "lost/file"}
    for key in missing:
        del target[key]
    target["short"] = b"1"
    report = run_import(box, target, copy, code=ANY_FAILURE)
    assert paths_with(report, "failed") == missing and report["failed"] == 3 and paths_with(report, "warning") == {"short"}
    run_import(box, target, copy, *(f"--exclude=/{key}" for key in missing))


def test_manifest_does_not_override_local_attributes(box, target, mount):
    top, copy = mount / "top", Standalone(box, "other").mount() / "copy"
    for directory in top / "imported", top / "local", copy / "local":
        directory.mkdir(0o700, parents=True)
    names = [*write_files(top, {"private": b"1", "follows": b"1"}), "imported", "local"]

    def modes_after_transfer(*options):
        run_export(box, top, target)
        box.curvefs("import", target.url, copy, *target.server.options, *options)
        return [mode_of(copy / name) for name in names]

    assert modes_after_transfer("--copy") == [0o644, 0o644, 0o700, 0o700]
    (copy / "private").chmod(0o600)
    write_files(top, {"private": b"2"})
    box.run("chmod", "-R", "777", top)
    assert modes_after_transfer() == [0o600, 0o644, 0o700, 0o700]
    assert modes_after_transfer("--manifest", "trust") == [0o600, 0o777, 0o777, 0o700] and mode_of(copy) == 0o755
    del target["follows"]
    assert read_tree(copy) == read_tree(top)
    box.shell(f"rm {top}/follows && mkfifo {top}/follows")
    run_export(box, top, target)
    box.curvefs("import", target.url, copy, code=ANY_FAILURE, says="see --delete")
    assert (copy / "follows").is_file()
    box.curvefs("import", "s3://bucket", copy / "all", *target.server.options, says="an import of its own prefix")


def test_objects_of_other_programs_survive(box, any_s3, standalone):
    target, top = Prefix(any_s3, box.path.name), standalone.mount() / "top"
    write_files(top, dict.fromkeys(["changed", "deleted", "obsolete"], b"first"))
    run_export(box, top, target)
    theirs = target.update(dict.fromkeys(["deleted", "new", "unrelated"], b"their"))
    metadata = {name: value for name, value in target.request("GET", "changed")[0].items() if "-meta-" in name}
    target.request("PUT", "changed", body=b"their", headers=metadata)
    ours = write_files(top, dict.fromkeys(["changed", "new"], b"second"))
    box.run("rm", top / "deleted", top / "obsolete")
    for _ in range(2):
        assert paths_with(run_export(box, top, target, code=ANY_FAILURE), "failed") == set(ours)
    assert target["changed"] == target["new"] == b"their" and target["obsolete"] == b"first"
    assert paths_with(run_export(box, top, target, "--overwrite"), "kept") == {"deleted"}
    assert has_objects(target, theirs | ours)


@pytest.mark.parametrize("request_line", ["PUT .*/small", "PUT .*partNumber=2", "POST .*uploadId", "DELETE .*/obsolete", "PUT .*manifest"])
def test_export_continues_after_a_crash(box, target, mount, request_line):
    write_files(mount.path, {"obsolete": b"x"})
    run_export(box, mount, target)
    (mount / "obsolete").unlink()
    write_files(mount.path, {"small": b"small", "passing": b"x", "large": os.urandom(9 * MIB)})
    proxy = FaultProxy(box, target.server.endpoint, hold=request_line)
    command = box.spawn(box.program("curvefs"), "export", mount, target.url, *through(proxy, target).server.options)
    wait_until(lambda: proxy.injected and "passing" in target.keys(), "the request has taken effect")
    mount.crash()
    assert command.wait() != 0
    keys = target.keys()
    assert CHECKPOINT in keys and keys & {"obsolete", "large"}
    (mount / "passing").unlink()
    assert run_export(box, mount, target)["uploaded"] == ("large" not in keys)
    assert has_objects(target, read_tree(mount.path))


@pytest.mark.long
def test_export_is_one_instant_despite_faults(box, target, cluster):
    fs = cluster.create_fs(box, "--partitions", 3)
    mount, writer = fs.mount(), fs.mount()
    files = write_files(writer.path, {str(i): os.urandom(9 * MIB if i < 2 else 9000) for i in range(40)})
    proxy = FaultProxy(box, target.server.endpoint, every=4)
    proxy.throttle = r"/out/\d"
    command = box.spawn(box.program("curvefs"), "export", mount, target.url, *through(proxy, target).server.options)
    wait_until(target.keys, "the export has taken its snapshot")
    write_files(writer.path, dict.fromkeys(files, b"later"))
    proxy.throttle = None
    assert command.wait() == 0 and has_objects(target, files)
    wait_until(lambda: fs.object_count() == 0, "the snapshot no longer retains data")


def test_later_export_displaces_an_earlier_one(box, target, mount):
    write_files(mount.path, {"file": b"old"})
    proxy = FaultProxy(box, target.server.endpoint)
    proxy.throttle = "/out/file"
    earlier = box.spawn(box.program("curvefs"), "export", mount, target.url, *through(proxy, target).server.options)
    wait_until(lambda: proxy.injected, "the first export has begun")
    files = write_files(mount.path, {"file": b"new"})
    run_export(box, mount, target)
    proxy.throttle = None
    assert earlier.wait() != 0 and has_objects(target, files)


def test_snapshot_and_filter_select_what_is_exported(box, target, mount):
    files = write_files(mount / "top", {"a": b"old", "b.log": b"old"})
    box.curvefs("snapshot", "create", mount, "old")
    write_files(mount / "top", {"a": b"new", "b.log": b"new"})
    run_export(box, mount / ".snapshots/old/top", target)
    assert has_objects(target, files)
    run_export(box, mount / "top", target, "--exclude", "*.log")
    assert has_objects(target, files | {"a": b"new"})
    (mount / "top/secret").mkdir()
    run_export(box, mount / "top", target, "--include", "*.log")
    assert target["b.log"] == b"new" and b"secret" not in target[MANIFEST]


@pytest.mark.parametrize("source", ["snapshot", "backup", "copy"])
def test_older_tree_does_not_replace_a_newer_export(box, s3, target, standalone, source):
    other = Standalone(box, "other")
    with standalone.mount(*["--data", "s3://bucket/store", *s3.options] * (source == "backup")) as mount:
        old = write_files(mount / "top", {"a": b"old"})
        run_export(box, mount / "top", target)
        assert not os.listxattr(mount / "top")
        box.curvefs(*["backup", "create", mount] if source == "backup" else ["snapshot", "create", mount, "old"])
    if source == "copy":
        box.run("cp", "-aT", standalone.dir, other.dir)
    with standalone.mount() as mount:
        new = write_files(mount / "top", {"a": b"new", "b": b"new"})
        run_export(box, mount / "top", target)
    if source == "backup":
        box.curvefs("restore", "--from", "s3://bucket/store", *s3.options, "--standalone", other.dir, "--takeover")
    top = standalone.mount() / ".snapshots/old/top" if source == "snapshot" else other.mount() / "top"
    for _ in range(4):  # Each attempt uses a higher snapshot id.
        box.curvefs("export", top, target.url, *s3.options, "--overwrite", code=ANY_FAILURE, says="may have newer data")
    box.curvefs("export", top, target.url, *s3.options, "--allow-older", "--include", "a", code=ANY_FAILURE, says="all of it")
    assert has_objects(target, new)
    run_export(box, top, target, "--allow-older")
    assert has_objects(target, old)


def test_export_continues_after_the_restore_of_a_later_backup(box, s3, target, standalone):
    with standalone.mount("--data", "s3://bucket/store", *s3.options) as mount:
        for i in range(4):
            write_files(mount / "top", {"a": bytes([i])})
            run_export(box, mount / "top", target)
        box.curvefs("backup", "create", mount)
    restored = Standalone(box, "restored")
    box.curvefs("restore", "--from", "s3://bucket/store", *s3.options, "--standalone", restored.dir, "--takeover")
    top = restored.mount() / "top"
    write_files(top, {"b": b"new"})
    assert run_export(box, top, target)["uploaded"] == 1


def test_unsafe_targets_are_refused(box, s3, target, standalone):
    mount = standalone.mount("--data", "s3://bucket/store", *s3.options)

    def assert_refused(path, url, message):
        box.curvefs("export", path, url, code=ANY_FAILURE, says=message)

    write_files(mount / "top", {"file": b"data"})
    run_export(box, mount / "top", target)
    assert_refused(mount, target.url, "another directory, /top")
    for url in "s3://bucket", "s3://bucket/store/inside":
        assert_refused(mount, url, "overlaps the data store")
    box.curvefs("import", target.url, mount / "copy")
    assert_refused(mount / "top", target.url, "source of an import")
    box.curvefs("snapshot", "create", mount, "old")
    box.curvefs("import", target.url, mount / "copy", "--copy")
    assert_refused(mount / "top", target.url, "a file in a snapshot")
    box.curvefs("snapshot", "delete", mount, "old")
    run_export(box, mount / "top", target)
    box.shell(f"mv {mount}/top {mount}/moved && mkdir -p {mount}/top/logs")
    assert_refused(mount / "top", target.url, "another directory")


@pytest.mark.full
def test_rclone_and_s3fs_read_an_export(box, mount):
    require_programs("rclone", "s3fs")
    server = third_party_s3.start(box, "minio")
    fill_tree(mount.path)
    write_files(mount.path, {"multipart": os.urandom(17 * MIB)})
    (mount / "d1/small").chmod(0o640)
    run_export(box, mount, Prefix(server, "out"))
    remote = f":s3,provider=Minio,env_auth=true,endpoint='{server.endpoint}':bucket/out"
    rclone = ["env", "-u", "AWS_CA_BUNDLE", "rclone", "--links", "--exclude", "/.curvefs-export/**"]
    assert "could not be checked" not in box.run(*rclone, "check", mount, remote, says=" 0 differences").output
    box.run(*rclone, "copy", "--metadata", "--exclude", "*.rclonelink", remote, box / "rclone")
    box.run("s3fs", "bucket", box.mkdir("s3fs"), "-o", f"url={server.endpoint},use_path_request_style")
    box.defer(system.detach, box / "s3fs")
    for name in "d1/small", "d1/large":
        stats = [(root / name).stat() for root in (mount, box / "rclone", box / "s3fs/out")]
        assert len({(st.st_mode, st.st_uid, st.st_gid, int(st.st_mtime)) for st in stats}) == 1, stats
