"""Installs the pinned third-party packages. Run it through scripts/toolchain/pinned.sh.

    conda ENVIRONMENT DIRECTORY     installs one of the conda environments below
    debian ARCHITECTURE DIRECTORY   unpacks Debian's packages into DIRECTORY/binary and DIRECTORY/source/NAME
    update                          pins the current versions in packages.lock

Each line of packages.lock has a group, a name, a version, a location and a SHA-256 checksum. The location is a build
string for conda-forge, and a path in the archive for Debian. Set DEBIAN_MIRROR to use another mirror.
"""
import asyncio
import collections
import email
import email.utils
import hashlib
import lzma
import os
import pathlib
import re
import subprocess
import sys
import urllib.request

import rattler

CONDA = {
    # The version of protoc must be that of Debian's libprotobuf.
    "tools": ["cmake 4.4.*", "ninja", "make", "mold", "ccache", "nasm", "patch", "pkg-config", "libprotobuf 3.21.12.*",
              "libarchive", "etcd"],
    # The compiler must not be older than the one that built Debian's libraries.
    "x86_64": ["gxx_impl_linux-64 16.*", "sysroot_linux-64 2.28.*"],
    "aarch64": ["gxx_impl_linux-aarch64 >=15", "sysroot_linux-aarch64 2.28.*"],
    "kubernetes": ["kubernetes-helm 3.19.*", "kubernetes-server 1.34.*", "kubernetes-node 1.34.*",
                   "kubernetes-client 1.34.*", "coredns"],
    "python": ["python 3.15.* *_cp315", "pip"],
    "node": ["nodejs 26.*"],
    "actionlint": ["actionlint"],
}
SUITE = "trixie"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
# These packages have only headers, or static libraries that can be used as they are.
BINARIES = """libasio-dev libblkid-dev libboost1.83-dev libc-ares-dev libcli11-dev libgrpc++-dev libgrpc-dev libgtest-dev
    libjemalloc-dev libjs-chart.js liblz4-dev libnbd-dev libpugixml-dev libre2-dev librocksdb-dev
    libsnappy-dev libssl-dev libtomlplusplus-dev libxxhash-dev linux-libc-dev nlohmann-json3-dev""".split()
BINARIES += ["base-files", "libre2-11"]  # Only for their license texts.
# Debian's static libraries of these are missing, cannot go into a shared library, or have unwanted dependencies.
SOURCES = "abseil bzip2 cpp-httplib curl fmtlib libisal libzstd nghttp2 prometheus-cpp protobuf spdlog zlib".split()

MIRROR = os.environ.get("DEBIAN_MIRROR", "https://deb.debian.org/debian")
LOCK = pathlib.Path(__file__).with_name("packages.lock")
DOWNLOADS = pathlib.Path(__file__).resolve().parents[2] / "build/toolchain/downloads"
Pin = collections.namedtuple("Pin", "group name version location sha256")


def pins(group):
    return [Pin(*line.split()) for line in LOCK.read_text().splitlines() if line.split()[0] == group]


def fetch(url):
    with urllib.request.urlopen(url, timeout=120) as reply:
        return reply.read()


def download(pin):
    """Returns the path of a verified file of the Debian archive."""
    path = DOWNLOADS / pin.sha256
    if path.exists():
        return path
    errors = []
    # The mirrors delete a version when a point release replaces it.
    for archive in MIRROR, f"https://snapshot.debian.org/archive/debian/{pins('release')[0].location}":
        try:
            data = fetch(f"{archive}/{pin.location}")
            if hashlib.sha256(data).hexdigest() != pin.sha256:
                raise OSError("wrong checksum")
        except OSError as error:
            errors.append(f"{archive}: {error}")
            continue
        DOWNLOADS.mkdir(parents=True, exist_ok=True)
        path.with_suffix(".tmp").write_bytes(data)
        return path.with_suffix(".tmp").rename(path)
    sys.exit(f"failed to download {pin.location} ({'; '.join(errors)}). "
             "If Debian has replaced this version, run: scripts/toolchain/pinned.sh update")


async def solve(specs):
    system = [rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0"))
              for name, version in (("__glibc", "2.28"), ("__linux", "4.18"), ("__unix", "0"))]
    return await rattler.solve(["conda-forge"], specs, platforms=["linux-64", "noarch"], virtual_packages=system)


async def conda(environment, directory):
    wanted = pins(f"conda/{environment}")
    if all(os.path.exists(f"{directory}/conda-meta/{pin.name}-{pin.version}-{pin.location}.json") for pin in wanted):
        return
    records = await solve([f"{pin.name} =={pin.version} {pin.location}[sha256={pin.sha256}]" for pin in wanted])
    await rattler.install(records, os.path.abspath(directory), show_progress=False)
    # conda's compiler would add its own directory to the run path of every program. The file is a hard link into a cache.
    for specs in pathlib.Path(directory).glob("lib/gcc/*/*/specs"):
        text = re.sub(r"%\{!static:-rpath [^}]*\}", "", specs.read_text())
        specs.unlink()
        specs.write_text(text)


async def debian(architecture, directory):
    def shell(command, target, *arguments):
        os.makedirs(target, exist_ok=True)
        subprocess.run(["bash", "-euo", "pipefail", "-c", command, "bash", *arguments], cwd=target, check=True)

    for pin in pins(f"binary/{architecture}"):
        shell('bsdtar -xOf "$1" "data.tar*" | bsdtar -xof -', f"{directory}/binary", download(pin))
    for pin in pins("source"):
        shell('bsdtar -xof "$1" --strip-components 1', f"{directory}/source/{pin.name}", download(pin))
    for pin in pins("patches"):
        shell('''rm -rf debian && bsdtar -xof "$1"
                 [ ! -e debian/patches/series ] || for name in $(sed 's/#.*//' debian/patches/series); do
                   patch --silent --batch -p1 <debian/patches/$name
                 done''', f"{directory}/source/{pin.name}", download(pin))


def debian_index(name):
    paragraphs = lzma.decompress(fetch(f"{MIRROR}/dists/{SUITE}/main/{name}.xz")).decode().strip().split("\n\n")
    entries = [email.message_from_string(text) for text in paragraphs if text.split(None, 2)[1] in BINARIES + SOURCES]
    return {entry["Package"]: entry for entry in entries if not entry["Extra-Source-Only"]}


async def update():
    text = fetch(f"{MIRROR}/dists/{SUITE}/Release")
    release = email.message_from_bytes(text)
    snapshot = email.utils.parsedate_to_datetime(release["Date"]).strftime("%Y%m%dT235959Z")
    lock = [Pin("release", SUITE, release["Version"], snapshot, hashlib.sha256(text).hexdigest())]
    for architecture, debian_name in ARCHITECTURES.items():
        index = debian_index(f"binary-{debian_name}/Packages")
        lock += [Pin(f"binary/{architecture}", name, *map(index[name].get, ("Version", "Filename", "SHA256")))
                 for name in BINARIES]
    index = debian_index("source/Sources")
    for name in SOURCES:
        for sha256, _, file in map(str.split, index[name]["Checksums-Sha256"].strip().splitlines()):
            if ".tar." in file and not file.endswith(".asc"):
                lock.append(Pin("patches" if ".debian." in file else "source", name, index[name]["Version"],
                                f"{index[name]['Directory']}/{file}", sha256))
    for environment, specs in CONDA.items():
        lock += [Pin(f"conda/{environment}", record.name.normalized, str(record.version), str(record.build),
                     record.sha256.hex())
                 for record in await solve(specs)]
    LOCK.write_text("".join(" ".join(pin) + "\n" for pin in sorted(lock)))


if __name__ == "__main__":
    commands = {"conda": conda, "debian": debian, "update": update}
    if len(sys.argv) < 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    asyncio.run(commands[sys.argv[1]](*sys.argv[2:]))
    os._exit(0)  # The threads of rattler can abort the interpreter during a normal exit.
