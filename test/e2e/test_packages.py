"""Installs the results of `make dist` in root directories of other distributions."""
import json
import re
import shutil
import socket

import pytest

from harness import system
from harness.containers import DIST, ROOT, Machine, artifact, debian_root
from harness.s3 import ACCESS_KEY, SECRET_KEY
from harness.util import retry

pytestmark = [pytest.mark.package, pytest.mark.timeout(1800)]

TOOLCHAIN = ROOT / "build/toolchain"
PROGRAMS = "bin/curvefs", "bin/curvefs-mds", "bin/curvefs-metaserver", "lib/libcurvefs.so.0"


def new_machine(box, suite):
    return Machine(box, "machine", debian_root(box, suite, "etcd-server", "fuse3", "procps", "passwd", "rpm")).boot()


def check_mount(machine, curvefs):
    machine.shell(f"""'{curvefs}' mount --standalone /srv/rocks /mnt --meta-engine rocksdb; '{curvefs}' umount /mnt
                      '{curvefs}' mount --standalone /srv/fs /mnt
                      echo hello >/mnt/greeting; '{curvefs}' umount /mnt
                      '{curvefs}' mount --standalone /srv/fs /mnt
                      grep hello /mnt/greeting; '{curvefs}' umount /mnt""")


def check_library(machine, prefix):
    top = f"{machine.root}{prefix}"
    machine.box.run(TOOLCHAIN / "x86_64/compiler/bin/x86_64-conda-linux-gnu-gcc", "-o", machine.root / "hello",
                    f"{top}/share/doc/curvefs/examples/library/hello.c", "-idirafter", f"{top}/include",
                    f"{top}/lib/libcurvefs.so", f"-Wl,-rpath,{prefix}/lib")
    machine.shell("/hello /srv/fs", says="hello, world")
    machine.shell("! /hello /srv/rocks", says="lacks the rocksdb engine")


def unpack_tarball(box, directory, arch="x86_64"):
    directory.mkdir()
    box.run("tar", "-C", directory, "--strip-components=1", "-xf", artifact(f"*-{arch}.tar.gz"))
    return directory


@pytest.fixture(scope="module")
def next_revision(module_box):
    with system.host_network():
        module_box.run(ROOT / "scripts/package.sh", "x86_64", module_box / "next", "deb", "rpm", env={"REVISION": 2},
                       timeout=600)
    return module_box / "next"


def test_checksums_and_bill_of_materials_are_complete(box):
    assert len(box.run("sha256sum", "-c", "SHA256SUMS", cwd=DIST).stdout.splitlines()) == len(list(DIST.iterdir())) - 1
    names = {item["name"] for item in json.loads(artifact("*-x86_64.cdx.json").read_text())["components"]}
    assert {"curl", "libssl-dev", "librocksdb-dev", "go.etcd.io/raft/v3"} <= names
    assert names <= set(re.findall(r"^==== (\S+) ", artifact("*-x86_64.licenses.txt").read_text(errors="replace"), re.M))


@pytest.mark.parametrize("arch", ["x86_64", "aarch64"])
def test_programs_need_only_glibc_2_28(box, arch):
    top = unpack_tarball(box, box / "top", arch)
    assert (top / "bin/curvefs").stat().st_size <= 40_000_000
    symbols = box.run("tar", "-tf", artifact(f"*-{arch}.symbols.tgz")).stdout
    for program in PROGRAMS:
        text = box.run("readelf", "--dynamic", "--notes", top / program).stdout
        for library in re.findall(r"NEEDED.*\[(.*)\]", text):
            assert re.match(r"lib(c|m|dl|rt|pthread)\.so|ld-linux", library)
        assert "PATH)" not in text
        assert re.search(r"Build ID: ..(\w+)", text)[1] in symbols
    exported = box.run("nm", "-Dj", "--defined-only", top / PROGRAMS[3]).stdout.lower().split()
    assert exported and all(name.startswith("curvefs") for name in exported)
    sysroot = TOOLCHAIN / f"{arch}/compiler/{arch}-conda-linux-gnu/sysroot"  # It has glibc 2.28.
    loader, = sysroot.glob("lib64/ld-linux-*")
    for program in PROGRAMS[:3]:
        box.run(*["qemu-aarch64-static"] * (arch == "aarch64"), loader, "--library-path", loader.parent, top / program,
                "--version")


@pytest.mark.parametrize("suite, kind", [("bullseye", "deb"), ("trixie", "deb"), ("trixie", "rpm")])
def test_packages_install_upgrade_a_running_mount_and_uninstall(box, next_revision, suite, kind):
    install, remove = {"deb": ("apt-get install -y {}/*_amd64.deb", "apt-get purge -y"),
                       # Debian's rpm does not know the packages of the system.
                       "rpm": ("rpm -U --nodeps {}/*.x86_64.rpm", "rpm -e")}[kind]
    machine = new_machine(box, suite)
    shutil.copytree(next_revision, machine.root / "next")
    machine.shell(install.format("/dist"))
    machine.shell("id curvefs; curvefs mds --version; ls /usr/share/man/man1/curvefs-fs-create.1.gz")
    check_mount(machine, "curvefs")
    check_library(machine, "/usr")
    machine.shell(f"""mount -t curvefs /srv/fs /mnt
                      exec 3>/mnt/file; echo before >&3
                      {install.format("/next")}
                      [ -z "$(find -L /proc/[0-9]*/exe -samefile /usr/bin/curvefs)" ]
                      curvefs mount --upgrade /mnt
                      [ -n "$(find -L /proc/[0-9]*/exe -samefile /usr/bin/curvefs)" ]
                      echo after >&3; exec 3>&-; umount -c /mnt""")
    assert machine.shell("mount -t curvefs /srv/fs /mnt; cat /mnt/file; umount -c /mnt").stdout == "before\nafter\n"
    machine.shell(f"mkdir /var/lib/curvefs; {remove} curvefs curvefs-server libcurvefs; ls /var/lib/curvefs")
    assert machine.shell("find /usr /etc /sbin/ -name '*curvefs*'").stdout == ""


def test_tarball_runs_from_any_directory(box):
    machine = new_machine(box, "bullseye")
    unpack_tarball(box, machine.root / "opt/any where")
    check_mount(machine, "/opt/any where/bin/curvefs")
    check_library(machine, "/opt/any where")
    machine.shell("'/opt/any where/bin/curvefs' metaserver --version")


def test_missing_optional_library_is_named(box):
    new_machine(box, "bullseye").shell("! /dist/curvefs-*-x86_64 mount --standalone /srv/fs /mnt --data nbd://127.0.0.1/x",
                                       says=r"libnbd\.so\.0.*install")


@pytest.mark.parametrize("bundle", ["etc/ssl/certs/ca-certificates.crt", "etc/pki/tls/certs/ca-bundle.crt",
                                    "etc/ssl/ca-bundle.pem"])
def test_client_finds_the_certificates_of_the_distribution(box, s3, bundle):
    box.shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 "
              "-keyout s3.key -out s3.pem")
    machine = Machine(box, "machine", debian_root(box, "bullseye", "etcd-server", "fuse3", "procps", "passwd", "rpm"))
    machine.network = "/proc/self/ns/net"
    machine.boot().shell("rm -rf /etc/ssl/certs")
    port, = system.free_ports(1)
    box.spawn("socat", f"OPENSSL-LISTEN:{port},bind=127.0.0.1,fork,cert=s3.pem,key=s3.key,verify=0",
              s3.endpoint.replace("http://", "TCP:"))
    retry(lambda: socket.create_connection(("127.0.0.1", port)).close(), "the TLS proxy listens")
    mount = (f"AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY} /dist/curvefs-*-x86_64 mount --standalone "
             f"/srv/fs /mnt --data s3://bucket/fs --s3-endpoint https://127.0.0.1:{port} --s3-region {s3.region}")
    machine.shell("! " + mount, says="certificate")
    box.run("install", "-D", box / "s3.pem", machine.root / bundle)
    machine.shell(mount)


def test_wheel_has_the_command_and_the_library(box):
    machine = new_machine(box, "bullseye")
    prefix = box / "python"
    with system.host_network():
        box.run(ROOT / "scripts/toolchain/pinned.sh", "conda", "python", prefix, timeout=600)
        box.run(prefix / "bin/python", "-m", "venv", prefix / "venv")
        box.run(prefix / "venv/bin/pip", "install", "--only-binary=:all:", artifact("*-abi3-manylinux_2_28_x86_64.whl"))
    box.run("cp", "-al", "--parents", prefix, machine.root, cwd="/")
    machine.shell(f"""install -d -o 65534 /home/user /home/user/mnt; cd /home/user
        setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=$PWD PATH={prefix}/venv/bin:$PATH sh -ec '
          curvefs mount --standalone fs mnt; echo hello >mnt/greeting; curvefs umount mnt; python -'""", input="""
import curvefs
client = curvefs.Client("/home/user/fs")
with client.open("/greeting", "r+b") as file:
    assert file.read(100) == b"hello\\n" and file.write(bytearray(b"more")) == 4
try:
    client.stat("/missing")
except FileNotFoundError:
    print("exceptions work")
""", says="exceptions work")


def test_workflows_pass_actionlint(box):
    with system.host_network():
        box.run(ROOT / "scripts/toolchain/pinned.sh", "conda", "actionlint", TOOLCHAIN / "actionlint")
    workflows = list(ROOT.glob(".github/workflows/*.yml"))
    assert workflows
    box.run(TOOLCHAIN / "actionlint/bin/actionlint", *workflows)
