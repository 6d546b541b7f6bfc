"""Executes the commands of the README and of the guides for new users."""
import os
import re
import shlex
import shutil

import pytest

from harness import system
from harness.bucket import Prefix
from harness.containers import ROOT
from harness.hosts import Host, Site
from harness.s3 import ACCESS_KEY, SECRET_KEY, start_test_server
from harness.util import DEADLINE, GUEST, describe_tree, fill_tree, require_fuse, require_programs, wait_until, write_synced

# The test installs the programs itself, and test_demo.py runs the demo. These commands only have to be valid.
DRY_RUNS = {"make": f"make --dry-run -C {ROOT}", "apt-get": "apt-get --simulate"}
DATA = os.urandom(1 << 20)


def commands_of(page):
    """Yields each command of a page, along with a pattern for the beginning of its output."""
    for kind, block in re.findall(r"^```(sh|console)\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S):
        block = block.replace("\\\n", "")
        for step in filter(None, block.splitlines()) if kind == "sh" else re.split(r"^\$ ", block, flags=re.M)[1:]:
            command, _, output = step.partition("\n")
            yield command, ".*".join(map(re.escape, output.split("...")))


@pytest.fixture
def guest(box):
    """Installs CurveFS, and returns the environment of an ordinary user who may use FUSE."""
    require_fuse()
    require_programs("etcd", "fusermount3", "apt-get")
    system.require_private_mounts()
    box.program("curvefs-metaserver")
    box.run("make", "-C", ROOT, "--assume-old=build", "install", f"BUILD={box.build_dir}", f"DESTDIR={box.path}")
    shutil.chown(box.mkdir("home"), GUEST, GUEST)
    box.shell("mount --mkdir -t tmpfs tmpfs dev; cp -a /dev/fuse dev; chmod 666 dev/fuse; mount --bind dev/fuse /dev/fuse")
    box.defer(system.detach, "/dev/fuse")
    return {"HOME": box / "home", "PATH": f"{box / 'usr/local/bin'}:{os.environ['PATH']}"}


@pytest.mark.long
def test_getting_started_works_for_an_ordinary_user(box, s3, guest):
    examples = {"sudo ": "", "my-bucket": "bucket", "https://s3.example.org": s3.endpoint, "eu-1": s3.region}
    values = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    guest.update(dict.fromkeys(values))
    commands = list(commands_of("docs/getting-started.md"))
    assert len(commands) > 15
    for command, expected in commands:
        for example, actual in examples.items():
            command = command.replace(example, actual)
        program = command.split()[0]
        if program == "export":
            guest.update({name: values[name] for name in re.findall(r"(\w+)=\.\.\.", command)})
        elif program in DRY_RUNS:
            box.shell(command.replace(program, DRY_RUNS[program]))
        else:
            output = box.run(*system.as_user(GUEST), "bash", "-ec", command, env=guest, code=int("exits with 1" in command)).stdout
            assert re.match(expected, output), command
            assert all(text in output for text in re.findall(r'# (?:prints|reports) "(.*?)"', command)), command
            values.update(re.findall(r"export (\w+)=(\S+)", output))
    assert not [path for path, _, _ in system.mount_table() if path.is_relative_to(box / "home")]


@pytest.mark.long
def test_readme_shares_a_file_system_and_recovers_it_from_the_replica(box):
    require_fuse()
    require_programs("etcd")
    with system.new_network():
        s3, mnt, hosts = start_test_server(box), box.mkdir("mnt"), [Host(box, number) for number in (1, 2, 3)]
        host, printed = hosts[0], ""
        box.env.update(CURVEFS_STATE_DIR=box / "state", PATH=f"{box.build_dir}:{os.environ['PATH']}")
        for command, _ in commands_of("README.md"):
            command, env = command.split("#")[0].replace("/mnt", str(mnt)), host.env
            command = re.sub(r"s3://(\S+)/home", rf"s3://bucket/\1 {shlex.join(s3.options)}", command)
            if "curvefs://..." in command:  # An earlier command has printed the whole line.
                command = command.replace("://...", re.search(command.split("://")[0] + r"(://\S+)", printed)[1])
            if "server init" in command:
                command += f" --address {host.name}"
            elif "server join" in command:
                command, env = f"{command} --address {hosts[1].name}", hosts[1].env
            elif "replica add" in command:
                write_synced(mnt / "project/file", DATA)
            elif "restore" in command:
                wait_until(lambda: host.json("replica", "status", "home")["lag_seconds"] == 0, "the replica has caught up",
                           2 * DEADLINE, interval=0.5)
                box.write("recovery.key", host.curvefs("fs", "recovery-key", "show", "home").stdout)
                box.curvefs("umount", mnt)
                hosts[0].wipe()
                hosts[1].wipe()
                bucket = Prefix(s3, "my-bucket")
                for key in bucket.keys():
                    del bucket[key]
                hosts[2].init()
                printed, env = "", hosts[2].env
            printed += box.shell(command, env=env).output
        box.curvefs("mount", re.search(r"curvefs mount (curvefs://\S+)", printed)[1], mnt)
        assert (mnt / "project/file").read_bytes() == DATA
        box.curvefs("umount", mnt)


def test_command_reference_is_current(box):
    box.program("curvefs-metaserver")
    page = box.run(ROOT / "scripts/command_reference.py", box.program("curvefs")).stdout
    assert page.count("\n## ") > 40 and "\n#### curvefs fs token create\n" in page
    assert page == (ROOT / "docs/reference/commands.md").read_text(), "run make docs"


def test_migration_preserves_the_tree(box, mount):
    require_programs("rsync")
    fill_tree(box / "old")
    box.run("setfacl", "-m", "u:1234:r", box / "old/d0/small")
    box.shell("\n".join(command for command, _ in commands_of("docs/migrating.md")),
              env={"PATH": f"{box.build_dir}:{os.environ['PATH']}", "OLD": box / "old", "NEW": mount})
    # The size of a directory depends on the file system.
    old, new = ({path: entry[:4] + entry[5:] for path, entry in describe_tree(top).items()} for top in (box / "old", mount.path))
    assert old == new


@pytest.mark.long
def test_each_job_gets_a_fork(box):
    require_programs("make")
    with system.new_network():
        site = Site(box)
        mount = site.client(site.create_fs("home")).mount()
        (mount / "project/out").mkdir(parents=True)
        (mount / "project/Makefile").write_text("all:\n\techo $(JOB) >> out/log\n")
        script = re.search(r"^```sh\n(.*?)^```", (ROOT / "docs/forks.md").read_text(), re.M | re.S)[1]
        box.run("bash", "-ec", f"cd {box.path}; {script}", timeout=300,
                env={"PATH": f"{box.build_dir}:{os.environ['PATH']}", "MNT": mount, "CURVEFS_STATE_DIR": box / "jobs"})
        assert [(mount / f"results/{job}/log").read_text() for job in range(1, 21)] == [f"{job}\n" for job in range(1, 21)]
        assert not os.listdir(mount / "project/out") and site.first.json("fork", "list") == []
        mount.umount()
