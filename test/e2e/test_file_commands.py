"""The commands that reach a file system without a mount. No test here needs /dev/fuse."""
import json
import os
from pathlib import Path

import pytest

from harness.util import OPERATION_FAILED, USAGE_ERROR, wait_until


@pytest.fixture
def tree(box):
    box.mkdir("tree/sub", 0o750)
    box.write("tree/note", "a note").chmod(0o4751)
    (box / "tree/sub/large").write_bytes(os.urandom(2_500_000))
    (box / "tree/link").symlink_to("sub")
    return box / "tree"


@pytest.fixture
def run(box, tree):
    """Runs a command on a standalone file system that has a copy of `tree`."""
    def run_command(*args, **options):
        return box.curvefs(*args, "--standalone", box / "fs", **options)

    run_command("cp", "-r", tree, "curvefs:///")
    return run_command


def test_cp_retains_data_links_and_permissions(box, run, tree):
    run("cp", "-r", "curvefs:///tree", "curvefs:///copy")
    run("cp", "-r", "curvefs:///copy", box / "out")
    box.run("diff", "-r", "--no-dereference", tree, box / "out")
    assert [(box / "out" / name).stat().st_mode & 0o7777 for name in ("note", "sub")] == [0o751, 0o750]
    run("cp", box.write("short", "new"), "curvefs:///copy/note")
    assert run("cat", "curvefs:///copy/note", "curvefs:///tree/note").stdout == "newa note"


def test_failed_cp_leaves_the_target_intact(run, tree):
    run("cp", "curvefs:///tree/note", "curvefs:///tree/sub/..", code=OPERATION_FAILED, says="same file")
    run("cp", "/proc/self/mem", "curvefs:///tree/note", code=OPERATION_FAILED)  # Reading address 0 fails.
    run("cp", "curvefs:///tree/note", tree / "sub/large/x", code=OPERATION_FAILED, says="Not a directory")
    run("cp", "-r", tree, "curvefs:///tree/note", code=OPERATION_FAILED, says="another file type")
    run("cp", "-r", "curvefs:///tree", "curvefs:///tree/sub", code=OPERATION_FAILED, says="is inside")
    assert run("cat", "curvefs:///tree/note").stdout == "a note"
    assert run("ls", "curvefs:///tree").stdout.split() == ["link", "note", "sub"]


@pytest.mark.parametrize("destination", ["local", "url"])
def test_killed_cp_leaves_nothing(box, run, destination):
    with open(box / "huge", "wb") as file:
        file.truncate(1 << 40)
    out = box.mkdir("out")
    target = [out] if destination == "local" else ["curvefs:///tree", "--standalone", box / "fs"]
    command = box.spawn(box.program("curvefs"), "cp", box / "huge", *target)
    wait_until(lambda: any(os.readlink(fd) == str(box / "huge") for fd in Path(f"/proc/{command.pid}/fd").iterdir()),
               "the copy has begun", retry_on=(OSError,))
    command.kill()
    command.wait()
    assert not os.listdir(out) and run("ls", "curvefs:///tree").stdout.split() == ["link", "note", "sub"]


def test_cp_refuses_two_sources_with_one_name(box, run, tree):
    run("cp", tree / "note", box.write("note", "other"), "curvefs:///", code=OPERATION_FAILED, says="two sources")
    assert run("cat", "curvefs:///note").stdout == "a note"


def test_replaced_file_retains_its_protection(box, run):
    private = box.write("private", "old")
    private.chmod(0o600)
    box.run("setfacl", "-m", "u:9:r", private)
    if os.geteuid() == 0:
        os.chown(private, 7, 8)
    protection = box.run("getfacl", private).stdout
    run("cp", "curvefs:///tree/note", private)
    assert (private.read_text(), box.run("getfacl", private).stdout) == ("a note", protection)
    run("cp", private, "curvefs:///tree/note")
    run("ls", "-l", "curvefs:///tree/note", says="-rwxr-x--x")


def test_ls_formats(run):
    assert run("ls", "-R", "curvefs:///tree").stdout.split() == ["link", "note", "sub", "sub/large"]
    run("ls", "-l", "curvefs:///tree", says=["link -> sub", "drwxr-x--- .* sub"])
    [row] = json.loads(run("ls", "--json", "curvefs:///tree/note").stdout)
    assert (row["path"], row["mode"], row["bytes"]) == ("note", "-rwxr-x--x", 6)


def test_rm_removes_only_what_is_named(run):
    run("rm", "curvefs:///tree", code=OPERATION_FAILED, says="add -r")
    for url in ("curvefs:///", "curvefs:///tree/.."):
        run("rm", "-r", url, code=OPERATION_FAILED, says="cannot be removed")
    run("rm", "-r", "curvefs:///tree/link/")
    assert run("ls", "-R", "curvefs:///tree").stdout.split() == ["note", "sub", "sub/large"]
    run("rm", "-r", "curvefs:///tree")
    run("ls", "curvefs:///tree", code=OPERATION_FAILED, says="No such file")


@pytest.mark.parametrize("url, message", [("file", "not a URL"), ("curvefs://host:1", "not a URL"),
                                          ("curvefs://home/file", "CURVEFS_MDS"), ("curvefs:///file", "--standalone")])
def test_incomplete_url_is_a_usage_error(box, url, message):
    box.curvefs("rm", url, code=USAGE_ERROR, says=message)


def test_cp_between_file_systems(box, run, cluster, cluster_fs):
    run("cp", "-r", "curvefs:///tree", f"curvefs://{cluster.mds}/{cluster_fs.name}")
    assert cluster.curvefs("cat", f"curvefs://{cluster_fs.name}/tree/note").stdout == "a note"


def test_commands_accept_a_name_or_a_url(box, cluster, cluster_fs):
    name = cluster_fs.name
    cluster.curvefs("snapshot", "create", name, "first")
    for target in ([name, "--mds", cluster.mds], [cluster_fs.url], [f"curvefs://{cluster.mds}/{name}"]):
        assert box.json("fs", "info", *target)["name"] == name
        assert [row["name"] for row in box.json("snapshot", "list", *target)] == ["first"]
        box.curvefs("fsck", *target, says="clean")
    cluster.curvefs("fsck", f"curvefs://{name}/dir", code=USAGE_ERROR, says="whole file system")


def test_commands_prefer_a_standalone_directory_to_a_name(box, run):
    box.curvefs("snapshot", "create", "fs", "first", cwd=box.path, env={"CURVEFS_MDS": "127.0.0.1:1"})
    run("rm", "curvefs:///tree/note")
    assert run("cat", "curvefs:///.snapshots/first/tree/note").stdout == "a note"
