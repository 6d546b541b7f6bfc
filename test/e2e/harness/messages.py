"""Matches human-readable output and log lines.

Tests prefer exit codes, errno values, JSON output and counters. Every check of a message goes through
this module. A pattern is a short regular expression, and `^` and `$` match at line boundaries.
"""
import re

_mismatches = []


def mentions(text, pattern):
    return re.search(pattern, text, re.MULTILINE) is not None


def expect_message(text, pattern, source="the output"):
    """Fails the current test when it ends if `text` does not match, so one run shows every mismatch."""
    if not mentions(text, pattern):
        _mismatches.append(f"{source} does not match {pattern!r}:\n{text[-2000:]}")


def take_mismatches():
    """Returns and clears the mismatches that expect_message() has recorded."""
    mismatches = list(_mismatches)
    _mismatches.clear()
    return mismatches
