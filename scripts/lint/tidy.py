#!/usr/bin/env python3
"""Checks the source rules of CONTRIBUTING.md, and documentation links.

tidy.py ROOT         Prints each violation as "file:line: rule: text", and exits with status 1 if there is any.
tidy.py --self-test  Checks that each rule rejects a bad sample and accepts good ones.
"""
import collections
import graphlib
import os
import pathlib
import re
import sys
import tempfile

# These directories report errors only as Status. Tests are exempt from this rule.
NO_ERRNO = re.compile(r"src/(common/net|store|meta|server|client/(data|cluster|vfs))/")
# meta is pure: it uses no clock, threads or I/O.
META_FORBIDDEN = re.compile(r"#include <(thread|mutex|fstream|iostream|unistd\.h|fcntl\.h|condition_variable|random|shared_mutex)>")
MAX_LINES = 1000
MAX_WORDS = 3500  # For a page outside docs/reference.
MAX_README_WORDS, MAX_TOTAL_WORDS = 900, 65_000  # The total excludes generated pages.
MAX_COLUMNS = 120  # clang-format wraps at 110, but cannot break every line.
# Files that are exempt from one rule.
EXEMPT = {
    "test/e2e/crash_writer.cc": "sleep",  # Writes until it is killed.
    "test/integration/wire/idle_main.cc": "sleep",  # Measures for a fixed time.
    # These convert the errors of system calls and libnbd to Status.
    "src/meta/kv/scratch_memory.cc": "errno",
    "src/common/net/grpc/unary_client.cc": "errno",
    "src/store/cloud/credential_providers.cc": "errno",
    "src/store/volume/block_device.cc": "errno",
    "src/store/volume/nbd_device.cc": "errno",
    "src/store/volume/volume.cc": "errno",
}
TOPS = ("src", "test", "bench", "deploy", "docs", "README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md")
TEST_MAP = "docs/reference/original-design.md"

UNDONE = re.compile(r"\b(TO" r"DO|FIX" r"ME|XX" r"X)\b|not implemented|unimplemented", re.IGNORECASE)
INCLUDED_COMPONENT = re.compile(r'^#include "(\w+/\w+)/', re.MULTILINE)
THROW = re.compile(r"^[^/\"]*\bthrow\b(?! std::bad_alloc)")  # As operator new does.
SLEEP = re.compile(r"\b(sleep_for|sleep_until|usleep|nanosleep)\s*\(|[^a-z_]sleep\([0-9]")
LIBFUSE = re.compile(r"#include <(fuse|fuse3/|fuse_lowlevel)")
ERRNO = re.compile(r"#include <(cerrno|errno\.h)>")
# std::unique_lock is allowed, for Lockable types that are not mutexes (data::FlushLock).
STD_MUTEX = re.compile(r"#include <(mutex|shared_mutex|condition_variable)>|"
                       r"\bstd::((recursive_|shared_|timed_)*mutex|lock_guard|scoped_lock|shared_lock|condition_variable)\b")
# A string literal, with those that the compiler joins to it.
LITERALS = re.compile(r'"(?:[^"\\\n]|\\.)*"(?:\s*"(?:[^"\\\n]|\\.)*")*')
# A number in front of a plural, unless it is a limit, which is never 1.
PLURAL = re.compile(r"(?<!limit of )(?<!at most )(?<!more than )\{\d?\} (?:(?!of |its |the |that |has )[a-z-]+ )?"
                    r"(?:backups|clients|copysets|entries|extents|files|forks|hosts|members|metaservers|mounts|objects|"
                    r"partitions|paths|replicas|sessions|snapshots|systems|times|tokens|voters)\b")
# A Status that becomes part of another text with the name of its code.
CODE_IN_MESSAGE = re.compile(r"\berror\(\)\.ToString\(\)|\+ (?:s|status)\.ToString\(\)|"
                             r'fmt::format\([^;]*?: \{\}",[^;{}]*?(?<=\s)(?:s|status|\w+\.error\(\))\)')


def is_test(path):
    name = os.path.basename(path)
    return path.startswith("test/") or "_test" in name or name.endswith("_fuzz.cc") or name.startswith("fake_")


def check_messages(text):
    """Yields (line, rule, text) for the messages that lack the functions of src/common/base/wording.h."""
    for literal in LITERALS.finditer(text):
        if found := PLURAL.search(re.sub(r'"\s+"', "", literal[0])):
            yield text.count("\n", 0, literal.start()) + 1, "plural", f"'{found[0]}' is wrong for 1; use CountOf"
    for found in CODE_IN_MESSAGE.finditer(text):
        yield text.count("\n", 0, found.end()) + 1, "error-text", "quote a Status in a message with ErrorText"


def check_file(path, text):
    """Yields (line, rule, text)."""
    lines = text.split("\n")
    if len(lines) > MAX_LINES:
        yield len(lines), "length", f"the file has more than {MAX_LINES} lines"
    if path.endswith(".h") and "#pragma once" not in text:
        yield 1, "pragma-once", "a header without #pragma once"
    if path.endswith(".h") and not text.startswith("//"):
        yield 1, "header-comment", "a header must start with a comment that states its purpose"
    if text and not text.endswith("\n"):
        yield len(lines), "last-line", "the file must end with a newline"
    if not is_test(path):
        yield from check_messages(text)
    for number, line in enumerate(lines, 1):
        if len(line) > MAX_COLUMNS and "http" not in line and "R\"" not in line:
            yield number, "columns", f"{len(line)} columns, at most {MAX_COLUMNS}"
        if UNDONE.search(line):
            yield number, "undone", line.strip()
        if LIBFUSE.search(line):
            yield number, "libfuse", "use src/client/fuse instead of libfuse"
        if is_test(path) and SLEEP.search(line):
            yield number, "sleep", "tests must wait for a condition instead of sleeping"
        if is_test(path):
            continue
        if ERRNO.search(line) and NO_ERRNO.match(path):
            yield number, "errno", "this directory must use Status instead of errno"
        if path != "src/common/base/mutex.h" and STD_MUTEX.search(line):
            yield number, "mutex", "use the annotated locks of common/base/mutex.h"
        if path.startswith("src/meta/model/") and META_FORBIDDEN.search(line):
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
    return errors + check_words(root) + check_cycles(root) + check_test_map(root) + check_links(root)


def check_words(root):
    """Checks the length of each page, and of all Markdown files together."""
    counts = {path: len(text.split()) for path, text in read_files(root, TOPS, (".md",)) if "<!-- Generated by" not in text[:200]}
    limits = {path: MAX_WORDS for path in counts if not path.startswith("docs/reference/")} | {"README.md": MAX_README_WORDS}
    counts["docs"], limits["docs"] = sum(counts.values()), MAX_TOTAL_WORDS
    return [f"{path}:1: words: {counts[path]} words, at most {limit}" for path, limit in limits.items() if counts.get(path, 0) > limit]


def check_cycles(root):
    """Checks that the directories src/*/* do not include each other in a cycle. The build checks src/* itself."""
    includes = collections.defaultdict(set)
    for path, text in read_files(root, ["src"], (".h", ".cc")):
        component = "/".join(path.split("/")[1:3])
        if not is_test(path):
            includes[component] |= set(INCLUDED_COMPONENT.findall(text)) - {component}
    try:
        graphlib.TopologicalSorter(includes).prepare()
    except graphlib.CycleError as error:
        return [f"src:1: cycle: {' includes '.join(reversed(error.args[1]))}"]
    return []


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
    for path, text in read_files(root, TOPS, (".md", ".h", ".cc", ".proto", ".go", ".py", ".sh", ".txt", ".toml", ".service")):
        for page in set(re.findall(r"(?<![\w/.])docs/[\w/-]+\.md", text)):
            if not pathlib.Path(root, page).exists():
                errors.append(f"{path}:1: link: {page} does not exist")
        for link in re.findall(r"\]\((?!\w+:)([^) ]+)\)", text) if path.endswith(".md") else ():
            name, _, anchor = link.partition("#")
            target = pathlib.Path(root, path).parent / name if name else pathlib.Path(root, path)
            if not target.exists() or (anchor and anchor not in anchors(target.read_text(encoding="utf-8"))):
                errors.append(f"{path}:1: link: {link} does not exist")
    return errors


GOOD_HEADER = '// What it is for.\n#pragma once\n\n#include "common/base/status.h"\n'
BAD_SAMPLES = [
    ("cycle", "src/meta/kv/bad.cc", '#include "meta/model/keys.h"\n'),
    ("words", "docs/long.md", "word " * 3501),
    ("words", "README.md", "word " * 901),
    ("words", "docs/reference/long.md", "word " * 65_001),
    ("libfuse", "src/client/fuse/bad.cc", "#include <fuse_lowlevel.h>\n"),
    ("errno", "src/meta/model/bad.cc", "#include <cerrno>\n"),
    ("meta-pure", "src/meta/model/bad.cc", "#include <thread>\n"),
    ("mutex", "src/meta/kv/bad.cc", "#include <mutex>\n"),
    ("mutex", "src/meta/kv/bad.cc", "  std::shared_mutex mu_;\n"),
    ("mutex", "src/meta/kv/bad.cc", "  std::lock_guard lock(mu_);\n"),
    ("undone", "src/meta/kv/bad.cc", "int x;  // TO" "DO: finish\n"),
    ("plural", "src/meta/kv/bad.cc", 'fmt::format("{} damaged "\n  "copysets", n);\n'),
    ("error-text", "src/meta/kv/bad.cc", 'fmt::format("cannot open {}: {}", path, file.error());\n'),
    ("error-text", "src/meta/kv/bad.cc", '"cannot open: " + file.error().ToString();\n'),
    ("throw", "src/meta/kv/bad.cc", '  throw std::runtime_error("x");\n'),
    ("sleep", "src/meta/kv/bad_test.cc", "std::this_thread::sleep_for(1s);\n"),
    ("columns", "src/meta/kv/bad.cc", "int " + "x" * 120 + ";\n"),
    ("pragma-once", "src/meta/kv/bad.h", "// Bad.\nint x;\n"),
    ("header-comment", "src/meta/kv/bad.h", "#pragma once\n"),
    ("last-line", "src/meta/kv/bad.cc", "int x;"),
    ("length", "src/meta/kv/bad.cc", "int x;\n" * 1001),
    ("test-map", TEST_MAP, "Never lost: `NoSuchTest.NeverLost`.\n"),
    ("test-map", TEST_MAP, "Never lost: `test_crash.py::test_nothing`.\n"),
    ("link", "README.md", "See [this](docs/missing.md).\n"),
    ("link", "README.md", "See [this](docs/architecture.md#missing).\n"),
    ("link", "src/meta/kv/bad.cc", "// See docs/missing.md.\n"),
]


def errors_of(path, text):
    with tempfile.TemporaryDirectory() as root:
        for directory in (os.path.dirname(path), "src/meta/model", "test", "docs"):
            os.makedirs(os.path.join(root, directory), exist_ok=True)
        pathlib.Path(root, "docs/architecture.md").touch()
        pathlib.Path(root, "src/meta/model/keys.cc").write_text('#include "meta/kv/view.h"\n', encoding="utf-8")
        with open(os.path.join(root, path), "w", encoding="utf-8") as f:
            f.write(text)
        return check_tree(root)


def self_test():
    failed = []
    for rule, path, text in BAD_SAMPLES:
        errors = errors_of(path, text)
        if not any(f": {rule}: " in e for e in errors):
            failed.append(f"rule {rule} accepted {path}: {errors}")
    for path, text in [("src/meta/model/good.h", GOOD_HEADER), ("src/meta/kv/good_test.cc", '#include "meta/model/keys.h"\n#include "test/support/sim_disk.h"\n')]:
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
