#!/usr/bin/env python3
"""Checks the source rules of CONTRIBUTING.md, the dependency table of docs/architecture.md, and documentation links.

tidy.py ROOT         Prints each violation as "file:line: rule: text", and exits with status 1 if there is any.
tidy.py --self-test  Checks that each rule rejects a bad sample and accepts good ones.
"""
import os
import pathlib
import re
import sys
import tempfile

# The table in docs/architecture.md. A folder may include itself, these folders, and whatever they may include.
DEPENDS_ON = {
    "base": [],
    "net": ["base"],
    "kv": ["base"],
    "raft": ["kv", "net"],
    "meta": ["kv"],
    "proto": ["meta"],
    "object": ["base"],
    "data": ["meta", "object"],
    "metaserver": ["object", "proto", "raft"],
    "mds": ["net", "proto"],
    "client": ["data", "net", "proto"],
    "vfs": ["client"],
    "fuse": ["vfs"],
    "config": ["net"],
    "fs": ["metaserver", "vfs"],
    "tools": ["fs"],
    "setup": ["config", "fs"],
    "library": ["setup"],
    "mount": ["fuse", "setup"],
    "admin": ["config", "fs"],
    "devcluster": ["admin"],
    "maintenance": ["admin"],
    "console": ["admin"],
    "cli": ["console", "devcluster", "maintenance", "mount", "tools"],
    "cmd": ["cli", "mds"],
}


def reachable(folder):
    return {other for direct in DEPENDS_ON[folder] for other in {direct, *reachable(direct)}}


MAY_INCLUDE = {folder: reachable(folder) for folder in DEPENDS_ON}
# These libraries report errors only as Status. Tests are exempt from this rule and from the table.
NO_ERRNO_FOLDERS = {"net", "kv", "raft", "meta", "proto", "object", "data", "metaserver", "mds", "client", "vfs"}
# meta is pure: it uses no clock, threads or I/O.
META_FORBIDDEN = re.compile(r"#include <(thread|mutex|fstream|iostream|unistd\.h|fcntl\.h|condition_variable|random|shared_mutex)>")
MAX_LINES = 1000
MAX_COLUMNS = 120  # clang-format wraps at 110, but cannot break every line.
# Files that are exempt from one rule.
EXEMPT = {
    "test/e2e/crash_writer.cc": "sleep",  # Writes until it is killed.
    "test/integration/wire/idle_main.cc": "sleep",  # Measures for a fixed time.
    # These convert the errors of system calls and libnbd to Status.
    "src/kv/scratch_memory.cc": "errno",
    "src/net/grpc/unary_client.cc": "errno",
    "src/object/s3/credential_providers.cc": "errno",
    "src/object/volume/block_device.cc": "errno",
    "src/object/volume/nbd_device.cc": "errno",
    "src/object/volume/volume.cc": "errno",
}
TEST_MAP = "docs/reference/guarantees.md"

UNDONE = re.compile(r"\b(TO" r"DO|FIX" r"ME|XX" r"X)\b|not implemented|unimplemented", re.IGNORECASE)
INCLUDE = re.compile(r'^\s*#include "([^"]+)"')
THROW = re.compile(r"^[^/\"]*\bthrow\b(?! std::bad_alloc)")  # As operator new does.
SLEEP = re.compile(r"\b(sleep_for|sleep_until|usleep|nanosleep)\s*\(|[^a-z_]sleep\([0-9]")
LIBFUSE = re.compile(r"#include <(fuse|fuse3/|fuse_lowlevel)")
ERRNO = re.compile(r"#include <(cerrno|errno\.h)>")
# std::unique_lock is allowed, for Lockable types that are not mutexes (data::FlushLock).
STD_MUTEX = re.compile(r"#include <(mutex|shared_mutex|condition_variable)>|"
                       r"\bstd::((recursive_|shared_|timed_)*mutex|lock_guard|scoped_lock|shared_lock|condition_variable)\b")


def is_test(path):
    name = os.path.basename(path)
    return path.startswith("test/") or "_test" in name or name.endswith("_fuzz.cc") or name.startswith("fake_")


def check_file(path, text):
    """Yields (line, rule, text)."""
    lines = text.split("\n")
    folder = path.split("/")[1] if path.startswith("src/") else None
    if len(lines) > MAX_LINES:
        yield len(lines), "length", f"the file has more than {MAX_LINES} lines"
    if path.endswith(".h") and "#pragma once" not in text:
        yield 1, "pragma-once", "a header without #pragma once"
    if path.endswith(".h") and not text.startswith("//"):
        yield 1, "header-comment", "a header must start with a comment that states its purpose"
    if text and not text.endswith("\n"):
        yield len(lines), "last-line", "the file must end with a newline"
    for number, line in enumerate(lines, 1):
        if len(line) > MAX_COLUMNS and "http" not in line and "R\"" not in line:
            yield number, "columns", f"{len(line)} columns, at most {MAX_COLUMNS}"
        if UNDONE.search(line):
            yield number, "undone", line.strip()
        if LIBFUSE.search(line):
            yield number, "libfuse", "use src/fuse instead of libfuse"
        if is_test(path) and SLEEP.search(line):
            yield number, "sleep", "tests must wait for a condition instead of sleeping"
        if folder is None:
            continue
        include = INCLUDE.match(line)
        if include and not is_test(path):
            other = include.group(1).split("/")[0]
            if other in MAY_INCLUDE and other != folder and other not in MAY_INCLUDE.get(folder, ()):
                yield number, "include", f"{folder} may not include {other}"
            elif other == "test":
                yield number, "include", "only tests include test/"
        if is_test(path):
            continue
        if ERRNO.search(line) and folder in NO_ERRNO_FOLDERS:
            yield number, "errno", f"{folder} must use Status instead of errno"
        if path != "src/base/mutex.h" and STD_MUTEX.search(line):
            yield number, "mutex", "use the annotated locks of base/mutex.h"
        if folder == "meta" and META_FORBIDDEN.search(line):
            yield number, "meta-pure", "meta has no I/O, no clock and no threads"
        if THROW.search(line):
            yield number, "throw", "return a Status instead of throwing"


def read_files(root, tops, suffixes):
    """Yields (path relative to root, text) for the files below `tops`, which may also name files."""
    for top in tops:
        start = pathlib.Path(root, top)
        for file in sorted(start.rglob("*")) if start.is_dir() else [start]:
            if file.suffix in suffixes and file.is_file():
                yield str(file.relative_to(root)), file.read_text(encoding="utf-8", errors="replace")


def check_tree(root):
    errors = []
    for path, text in read_files(root, ("src", "test"), (".h", ".cc")):
        errors += [f"{path}:{n}: {rule}: {what}" for n, rule, what in check_file(path, text) if EXEMPT.get(path) != rule]
    for folder in sorted(pathlib.Path(root, "src").iterdir()):
        if folder.is_dir() and folder.name not in DEPENDS_ON:
            errors.append(f"src/{folder.name}:1: include: the folder is missing from the dependency table")
    return errors + check_architecture(root) + check_test_map(root) + check_links(root)


def check_architecture(root):
    """Checks that the table in docs/architecture.md equals DEPENDS_ON."""
    documented = {}
    for _, text in read_files(root, ["docs/architecture.md"], (".md",)):
        for folder, dependencies in re.findall(r"^\| `src/(\w+)` \|.*\|([^|]*)\|$", text, re.MULTILINE):
            documented[folder] = sorted(re.findall(r"`(\w+)`", dependencies))
    return [f"docs/architecture.md:1: include: the row of {folder} must list {dependencies}"
            for folder, dependencies in DEPENDS_ON.items() if documented.get(folder) != sorted(dependencies)]


def check_test_map(root):
    """Checks that every test that TEST_MAP names exists, as `Suite.Case` or `test_file.py::test_name`."""
    known = set()
    for path, text in read_files(root, ("src", "test"), (".cc", ".py")):
        known |= {f"{a}.{b}" for a, b in re.findall(r"^\w*TEST\w*\(\s*(\w+),\s*(\w+)", text, re.MULTILINE)}
        known |= {f"{os.path.basename(path)}::{name}" for name in re.findall(r"def (test_\w+)", text)}
    return [f"{path}:1: test-map: the test {name} does not exist"
            for path, text in read_files(root, [TEST_MAP], (".md",))
            for name in re.findall(r"`([A-Z]\w+\.[A-Z]\w+|\w+\.py::\w+)`", text) if name not in known]


def anchors(markdown):
    """Returns the anchors that GitHub generates for the headings of a page."""
    headings = re.findall(r"^#+ (.*)$", markdown, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def check_links(root):
    """Checks relative Markdown links, and mentions of docs/*.md pages in any source file."""
    errors = []
    tops = ("src", "test", "bench", "dist", "docs", "README.md", "CONTRIBUTING.md", "CHANGELOG.md")
    for path, text in read_files(root, tops, (".md", ".h", ".cc", ".proto", ".go", ".py", ".sh", ".txt", ".toml", ".service")):
        for page in set(re.findall(r"(?<![\w/.])docs/[\w/-]+\.md", text)):
            if not pathlib.Path(root, page).exists():
                errors.append(f"{path}:1: link: {page} does not exist")
        for link in re.findall(r"\]\((?!\w+:)([^) ]+)\)", text) if path.endswith(".md") else ():
            name, _, anchor = link.partition("#")
            target = pathlib.Path(root, path).parent / name if name else pathlib.Path(root, path)
            if not target.exists() or (anchor and anchor not in anchors(target.read_text(encoding="utf-8"))):
                errors.append(f"{path}:1: link: {link} does not exist")
    return errors


GOOD_HEADER = '// What it is for.\n#pragma once\n\n#include "base/status.h"\n'
BAD_SAMPLES = [
    ("include", "src/kv/bad.cc", '#include "meta/keys.h"\n'),
    ("include", "src/client/bad.h", '// Bad.\n#pragma once\n#include "metaserver/local/copyset.h"\n'),
    ("include", "src/base/bad.cc", '#include "test/support/sim_disk.h"\n'),
    ("libfuse", "src/fuse/bad.cc", "#include <fuse_lowlevel.h>\n"),
    ("errno", "src/meta/bad.cc", "#include <cerrno>\n"),
    ("meta-pure", "src/meta/bad.cc", "#include <thread>\n"),
    ("mutex", "src/kv/bad.cc", "#include <mutex>\n"),
    ("mutex", "src/kv/bad.cc", "  std::shared_mutex mu_;\n"),
    ("mutex", "src/kv/bad.cc", "  std::lock_guard lock(mu_);\n"),
    ("undone", "src/kv/bad.cc", "int x;  // TO" "DO: finish\n"),
    ("throw", "src/kv/bad.cc", '  throw std::runtime_error("x");\n'),
    ("sleep", "src/kv/bad_test.cc", "std::this_thread::sleep_for(1s);\n"),
    ("columns", "src/kv/bad.cc", "int " + "x" * 120 + ";\n"),
    ("pragma-once", "src/kv/bad.h", "// Bad.\nint x;\n"),
    ("header-comment", "src/kv/bad.h", "#pragma once\n"),
    ("last-line", "src/kv/bad.cc", "int x;"),
    ("length", "src/kv/bad.cc", "int x;\n" * 1001),
    ("include", "src/unknown/bad.cc", "int x;\n"),
    ("test-map", TEST_MAP, "Never lost: `NoSuchTest.NeverLost`.\n"),
    ("test-map", TEST_MAP, "Never lost: `test_crash.py::test_nothing`.\n"),
    ("link", "README.md", "See [this](docs/missing.md).\n"),
    ("link", "README.md", "See [this](docs/architecture.md#missing).\n"),
    ("link", "src/kv/bad.cc", "// See docs/missing.md.\n"),
]


def errors_of(path, text):
    with tempfile.TemporaryDirectory() as root:
        for directory in (os.path.dirname(path), "src", "test", "docs"):
            os.makedirs(os.path.join(root, directory), exist_ok=True)
        with open(os.path.join(root, "docs", "architecture.md"), "w", encoding="utf-8") as f:
            for folder, may in DEPENDS_ON.items():
                f.write(f"| `src/{folder}` | what | {', '.join(f'`{m}`' for m in may)} |\n")
        with open(os.path.join(root, path), "w", encoding="utf-8") as f:
            f.write(text)
        return check_tree(root)


def self_test():
    failed = []
    for rule, path, text in BAD_SAMPLES:
        errors = errors_of(path, text)
        if not any(f": {rule}: " in e for e in errors):
            failed.append(f"rule {rule} accepted {path}: {errors}")
    for path, text in [("src/meta/good.h", GOOD_HEADER), ("src/kv/good_test.cc", '#include "meta/keys.h"\n#include "test/support/sim_disk.h"\n')]:
        errors = errors_of(path, text)
        if errors:
            failed.append(f"{path} is valid but was rejected: {errors}")
    print("\n".join(failed) if failed else f"{len(BAD_SAMPLES)} bad samples caught")
    return 1 if failed else 0


def main():
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    errors = check_tree(sys.argv[1])
    for line in errors:
        print(line)
    print(f"{len(errors)} errors")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
