"""Every command accepts a name, a URL, a mount point or a standalone directory."""
import os

import pytest

from harness.util import OPERATION_FAILED, USAGE_ERROR

# Each command, and what it prints. FS is the file system, and ROOT is the prefix of the paths in it.
COMMANDS = [
    ("ls FS", "^tree$"),
    ("info FS", "uuid|mds://"),
    ("info ROOT/tree/note", "length +6 "),
    ("quota set ROOT/tree --inodes 77", " 77 "),
    ("quota list FS", " 77 .*/tree"),
    ("quota check FS", "are correct"),
    ("snapshot create FS first", "first"),
    ("snapshot list FS", "^first"),
    ("clone ROOT/.snapshots/first/tree ROOT/copy", "2 inodes"),
    ("compact FS", "2 files"),
    ("warmup FS", "^2 files"),
    ("locks ROOT/tree/note", "no locks"),
    ("rm ROOT/copy/note", ()),
    ("trash list FS", "/copy/note"),
    ("trash restore ROOT/copy/note", "1 entry"),
    ("cat ROOT/copy/note", "a note"),
    ("backup create FS", "created backup"),
    ("backup verify FS", "verified"),
]


@pytest.mark.parametrize("form", ["name", "url", "directory", "mount point", "mounted directory"])
def test_commands_accept_every_form(request, box, standalone, form):
    options = ["-o", f"cache-dir={box / 'cache'}"]
    if form in ("name", "url"):
        cluster = request.getfixturevalue("cluster")
        created = cluster.create_fs(box, "--trash", "1d")
        if form == "name":
            fs, root = created.name, f"curvefs://{created.name}"
            options += ["--mds", cluster.mds]
        else:
            fs, root = created.url, f"curvefs://{cluster.mds}/{created.name}"
    elif form == "directory":
        fs, root = standalone.dir, "curvefs://"
        options += ["--standalone", fs, "-o", "trash=1d"]
    else:
        root = standalone.mount("--trash", "1d", *options)
        fs, options = root if form == "mount point" else standalone.dir, []
    (box.mkdir("tree") / "note").write_text("a note")
    box.curvefs("cp", "-r", box / "tree", f"{root}/tree", *options)
    for line, output in COMMANDS:
        words = [fs if word == "FS" else word.replace("ROOT", str(root)) for word in line.split()]
        box.curvefs(*words, *options, says=output)


@pytest.mark.parametrize("option, message", [("read-only", "read-only"), ("root-squash", "squashes root"),
                                             ("subdir=tree", "only a directory")])
def test_command_without_a_mount_has_the_restrictions_of_one(box, standalone, option, message):
    box.curvefs("cp", "-r", box.mkdir("tree"), "curvefs:///", "--standalone", standalone.dir)
    box.curvefs("quota", "set", standalone.dir, "--inodes", 9, "-o", option, code=OPERATION_FAILED, says=message)


def test_partial_mount_does_not_stand_for_its_file_system(box, standalone):
    with standalone.mount() as mount:
        (mount / "tree").mkdir()
        box.curvefs("snapshot", "create", mount, "first")
    for options in ("--subdir", "tree"), ("--snapshot", "first"):
        with standalone.mount(*options):
            box.curvefs("ls", standalone.dir, code=OPERATION_FAILED, says="in use")


def test_commands_on_a_mount_need_exactly_one(box, cluster, cluster_fs):
    cluster.curvefs("stats", cluster_fs.name, code=OPERATION_FAILED, says="not mounted on this machine")
    cluster_fs.mount()
    cluster.curvefs("stats", cluster_fs.name, "--count", 1, "--interval", "100ms", says="ops/s")
    cluster_fs.mount()
    box.curvefs("umount", cluster_fs.url, code=USAGE_ERROR, says="several mounts")


def test_offline_commands_refuse_a_mounted_standalone_file_system(box, standalone, mount):
    for command in "fsck", "gc", "dump":
        box.curvefs(command, mount, code=OPERATION_FAILED, says="unmount it first")
    box.curvefs("fs", "token", "list", mount, code=USAGE_ERROR, says="needs a cluster")
    box.curvefs("umount", standalone.dir)
    standalone.fsck()


def test_rm_and_trash_affect_only_the_named_path(box, standalone):
    mount = standalone.mount("--trash", "1d")
    box.shell("mkdir tree; touch tree/note; ln -s tree link", cwd=mount)
    box.curvefs("rm", "-r", mount, code=OPERATION_FAILED, says="mount point")
    box.curvefs("rm", "-r", standalone.dir, code=USAGE_ERROR, says="not a URL")
    box.curvefs("rm", "-r", f"{mount}/link/")
    assert os.listdir(mount / "tree") == ["note"]
    box.curvefs("trash", "restore", "link", "--mds", "127.0.0.1:1", cwd=mount, says="1 entry")
    for path in "link", "missing/..":
        box.curvefs("trash", "empty", f"{mount}/{path}", code=USAGE_ERROR, says="symbolic link")
    box.curvefs("trash", "empty", "link", "--mds", "127.0.0.1:1", cwd=box.mkdir("outside"), code=OPERATION_FAILED,
                says="not in a mounted CurveFS")


def test_directory_does_not_hide_the_name_of_a_file_system(box, cluster, cluster_fs, mount):
    name = cluster_fs.name
    cluster.curvefs("snapshot", "create", name, "daily", cwd=box.mkdir(f"work/{name}").parent)
    box.curvefs("snapshot", "create", mount, "daily")
    (mount / name).mkdir()
    cluster.curvefs("snapshot", "delete", name, "daily", cwd=mount, code=USAGE_ERROR, says="ambiguous")
    for fs in name, mount:
        cluster.curvefs("snapshot", "list", fs, says="daily")


@pytest.mark.parametrize("line", ["snapshot delete FS daily", "fs delete FS --yes --data", "takeover FS",
                                  "fsck FS --repair", "gc FS --delete"])
def test_destructive_commands_refuse_an_ambiguous_word(box, standalone, mount, line):
    for parent, word in os.path.split(mount), os.path.split(standalone.dir):
        box.curvefs(*line.replace("FS", word).split(), "--mds", "127.0.0.1:1", cwd=parent, code=USAGE_ERROR,
                    says="ambiguous")


def test_unused_standalone_option_is_an_error(box):
    for command in ["rm"], ["cp", box.write("note", "a note")]:
        box.curvefs(*command, "curvefs://tree/note", "--standalone", box / "fs", "--mds", "127.0.0.1:1",
                    code=USAGE_ERROR, says="curvefs:///PATH")
