#!/usr/bin/env bash
# Writes the golden files of the current version to test/support/golden/releases/VERSION. Run it as root, and commit the
# result before you tag a release. Never run it again for a version that has been released.
#
#   scripts/make_golden.sh [BUILD_DIR]     BUILD_DIR holds the built programs. The default is build/release.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
build=$(realpath "${1:-$root/build/release}")
cd "$root/test/e2e"
# An empty environment prevents CURVEFS_* variables from changing the samples.
exec env -i PATH="$PATH" LC_ALL=C.UTF-8 unshare --uts "$root/build/venv/bin/python" -B -m harness.golden "$build"
