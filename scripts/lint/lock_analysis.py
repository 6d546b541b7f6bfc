#!/usr/bin/env python3
"""Runs clang's thread safety analysis on all production code, without generating object files.

Usage: lock_analysis.py BUILD_DIR

The compiler arguments come from BUILD_DIR/compile_commands.json, so the programs must have been built there, with any
compiler. Exits with status 1 if a lock annotation (src/common/base/thread_annotations.h) is violated.
"""
import concurrent.futures
import json
import os
import re
import shlex
import subprocess
import sys

CLANG = os.environ.get("CLANG", "clang++-19")
OPTIONS = ["-fsyntax-only", "-Wno-everything", "-Werror=thread-safety", "-Werror=thread-safety-beta"]
PRODUCTION_OBJECT = re.compile(r"^src/.*/CMakeFiles/curvefs[^/]*\.dir/")


def analyze(entry):
    """Returns clang's diagnostics for one translation unit, or "" if it has no errors."""
    words = shlex.split(entry["command"])
    arguments = [word for word in words if word.startswith(("-D", "-I", "-std="))]
    for word, value in zip(words, words[1:]):
        if word == "-isystem":
            arguments += [word, value]
    result = subprocess.run([CLANG, *OPTIONS, *arguments, entry["file"]], cwd=entry["directory"], text=True,
                            capture_output=True, check=False)
    return "" if result.returncode == 0 else result.stderr or f"{entry['file']}: clang failed\n"


def is_production_code(entry):
    words = shlex.split(entry["command"])
    return PRODUCTION_OBJECT.match(words[words.index("-o") + 1]) and not entry["file"].endswith(".pb.cc")


def main():
    with open(os.path.join(sys.argv[1], "compile_commands.json"), encoding="utf-8") as f:
        entries = [entry for entry in json.load(f) if is_production_code(entry)]
    with concurrent.futures.ThreadPoolExecutor(int(os.environ.get("JOBS") or os.cpu_count())) as pool:
        failures = [output for output in pool.map(analyze, entries) if output]
    print("".join(failures), end="")
    print(f"analyzed {len(entries)} translation units; {len(failures)} have errors")
    return 1 if failures or not entries else 0


if __name__ == "__main__":
    sys.exit(main())
