#!/usr/bin/env python3
"""Writes the bill of materials (CycloneDX 1.5) and the license texts of the code that the portable programs contain.

Usage: third_party.py ARCH VERSION OUTPUT, in the top directory of the repository, with Go on PATH.
"""
import json
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

NOT_LINKED = {"base-files", "cpp-httplib", "libgtest-dev", "libre2-11"}


def native_components(arch):
    """Yields the name, version, package URL and license files of each C and C++ library."""
    toolchain = Path("build/toolchain") / arch
    for group, name, version, *_ in map(str.split, Path("scripts/toolchain/packages.lock").read_text().splitlines()):
        if group in (f"binary/{arch}", "source") and name not in NOT_LINKED:
            yield (name, version, f"pkg:deb/debian/{quote(name)}@{quote(version)}?distro=debian-13",
                   [toolchain / "libraries/licenses" / name])
        elif group == f"conda/{arch}" and name.startswith(("libstdcxx-devel", "libgcc-devel")):
            yield name, version, f"pkg:conda/{name}@{version}", sorted(toolchain.glob("compiler/share/licenses/*/RUNTIME*"))[:1]


def go_components():
    def go(*arguments):
        return subprocess.check_output(["go", *arguments], text=True).splitlines()

    template = "{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}"
    modules = {tuple(line.split(" ", 2)) for module in ("src/server/raft/shim", "deploy/csi")
               for line in go("-C", module, "list", "-buildvcs=false", "-deps", "-f", template, ".")}
    for name, version, directory in sorted(modules) + [("stdlib", *go("env", "GOVERSION", "GOROOT"))]:
        files = [file for prefix in ("LICENSE", "NOTICE", "COPYING") for file in sorted(Path(directory).glob(prefix + "*"))]
        yield name, version, f"pkg:golang/{name}@{quote(version)}", files


def main(arch, version, output):
    nanobind = next(Path("build/toolchain/python/lib").glob("python*/site-packages/nanobind-*.dist-info"))
    nanobind_version = nanobind.stem.split("-")[1]
    components = [*native_components(arch), *go_components(),
                  ("nanobind", nanobind_version, f"pkg:pypi/nanobind@{nanobind_version}", list(nanobind.rglob("LICENSE")))]
    sections = [(f"{name} {version}", files) for name, version, _, files in components]
    # Debian's copyright files refer to these texts.
    sections += [(f"/usr/share/common-licenses/{file.name}", [file])
                 for file in sorted(Path("build/toolchain", arch, "libraries/licenses/common-licenses").iterdir())]
    with open(f"{output}/THIRD-PARTY-LICENSES.txt", "wb") as out:
        for title, files in sections:
            if not files:
                sys.exit(f"third_party.py: found no license of {title}")
            out.write(f"==== {title} ====\n\n".encode() + b"".join(file.read_bytes() + b"\n" for file in files))
    Path(output, "sbom.cdx.json").write_text(json.dumps({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
        "metadata": {"component": {"type": "application", "name": "curvefs", "version": version}},
        "components": [{"type": "library", "name": name, "version": version, "purl": purl}
                       for name, version, purl, _ in components]}, indent=1) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
