#!/bin/sh
# skip_reporting.sh CURVEFS: checks that run.sh reports a script whose program is missing as skipped, not as passed.
set -u
output=$(POSIX_CONFORMANCE=/nonexistent sh "$(dirname "$0")/run.sh" --curvefs "$1" posix 2>&1)
status=$?
[ "$status" = 77 ] && [ "$(echo "$output" | tail -n 1)" = "0 passed, 0 failed, 1 skipped" ] && exit 0
echo "FAIL: expected exit code 77 and one skipped script, got exit code $status:"
echo "$output"
exit 1
