#!/usr/bin/env python3
"""Adds up the results of scripts/test.sh. Each GoogleTest case, pytest test and other check counts as one test.

Usage: count_tests.py RESULTS_DIR

RESULTS_DIR contains one ctest.* or pytest.* directory for each run, and the files "passed" and "failed", which list
other checks by name. Prints the failed and skipped tests, then "N passed, N failed". Exits with status 1 if a test
failed or none ran.
"""
import glob
import json
import os
import re
import sys
import textwrap
import xml.etree.ElementTree as xml


def gtest_cases(path):
    """Returns (number passed, failed names, skipped names) for a GoogleTest report, or None if it is truncated."""
    try:
        root = xml.parse(path).getroot()
    except xml.ParseError:
        return None
    passed, failed, skipped = 0, [], []
    for case in root.iter("testcase"):
        if case.get("status") == "notrun":
            continue
        if case.find("failure") is not None or case.find("error") is not None:
            failed.append(f"{case.get('classname')}.{case.get('name')}")
        elif case.get("result") == "skipped":
            skipped.append(f"{case.get('classname')}.{case.get('name')}")
        else:
            passed += 1
    return passed, failed, skipped


def count_ctest(directory):
    """Returns (number passed, failed names, skipped names) for one ctest run."""
    if not os.path.exists(os.path.join(directory, "ctest.xml")):
        return 0, ["ctest (no report)"], []
    commands = {}
    with open(os.path.join(directory, "tests.json"), encoding="utf-8") as f:
        for test in json.load(f)["tests"]:
            words = [os.path.basename(word) for word in test.get("command", ["not built"])]
            # An emulator may precede the program.
            commands[test["name"]] = next((word for word in words if word.endswith("_test")), words[0])
    by_program = {}
    for path in glob.glob(os.path.join(directory, "gtest", "*.xml")):
        cases = gtest_cases(path)
        # A program that is run twice writes NAME.xml and NAME_1.xml.
        program = os.path.basename(path)[: -len(".xml")]
        if program not in commands.values():
            program = program.rstrip("0123456789").rstrip("_")
        if cases:
            by_program.setdefault(program, []).append(cases)
    passed, failed, skipped = 0, [], []
    for runs in by_program.values():
        for p, f, s in runs:
            passed, failed, skipped = passed + p, failed + f, skipped + s
    for case in xml.parse(os.path.join(directory, "ctest.xml")).getroot().iter("testcase"):
        name, status = case.get("name"), case.get("status")
        runs = by_program.get(commands.get(name, ""), [])
        if case.find("skipped") is not None or status in ("notrun", "disabled"):
            if commands.get(name) == "not built":
                failed.append(f"{name} (not built)")
            else:
                skipped.append(name)
        elif status == "fail":
            if not any(f for _, f, _ in runs):
                failed.append(f"{name} (the test program crashed or timed out)")
        elif not runs:
            passed += 1
    return passed, failed, skipped


def count_pytest(directory):
    """Returns (number passed, failed names, skipped names) for one pytest run."""
    report = os.path.join(directory, "pytest.xml")
    if not os.path.exists(report):
        return 0, ["pytest (no report)"], []
    passed, failed, skipped = 0, [], []
    for case in xml.parse(report).getroot().iter("testcase"):
        name = f"{case.get('classname')}::{case.get('name')}"
        if problems := case.findall("failure") + case.findall("error"):
            # The end of a long log is often all that a reader gets.
            # pytest puts only the first line into the attribute, and marks all lines in the text with "E".
            message = " ".join(re.findall(r"(?m)^E (.*)", problems[0].text or "")) or problems[0].get("message", "")
            failed.append(f"{name}\n    {textwrap.shorten(message, 1500)}")
        elif case.find("skipped") is not None:
            skipped.append(f"{name} ({case.find('skipped').get('message')})")
        else:
            passed += 1
    if not failed and read_lines(directory, "exit_code") != ["0"]:
        failed.append("pytest (it exited with an error)")
    return passed, failed, skipped


def read_lines(directory, name):
    try:
        with open(os.path.join(directory, name), encoding="utf-8") as f:
            return f.read().splitlines()
    except FileNotFoundError:
        return []


def main():
    results = sys.argv[1]
    passed, failed, skipped = len(read_lines(results, "passed")), read_lines(results, "failed"), []
    for pattern, count in (("ctest.*", count_ctest), ("pytest.*", count_pytest)):
        for directory in glob.glob(os.path.join(results, pattern)):
            p, f, s = count(directory)
            passed, failed, skipped = passed + p, failed + f, skipped + s
    for name in failed:
        print(f"FAILED: {name}")
    for name in skipped:
        print(f"SKIPPED: {name}")
    if skipped:
        print(f"{len(skipped)} skipped")
    print(f"{passed} passed, {len(failed)} failed")
    return 1 if failed or passed == 0 else 0


if __name__ == "__main__":
    sys.exit(main())
