#!/usr/bin/env bash
# Times what a new user waits for: `make demo` and then `make test` in a fresh clone, with empty compiler and Go caches.
# It also times the rebuild of curvefs after a change of one line in src/client/vfs.
#
#   bench/first_run.sh [COMMIT]      The default is HEAD. Compare commits on the same idle machine.
#
# The times include the installation of Debian packages only if those are missing. The output of the commands goes to
# build/first_run.log.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=$(git rev-parse --verify "${1:-HEAD}^{commit}")
mkdir -p build
log=$PWD/build/first_run.log
work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT # Go's module cache is read-only.
chmod a+rx "$work"                               # Some tests run the programs as other users.
git clone --quiet --no-checkout . "$work/curvefs"
cd "$work/curvefs"
git checkout --quiet "$commit"
export CCACHE_DIR=$work/ccache GOCACHE=$work/go-build GOMODCACHE=$work/go-modules PIP_NO_CACHE_DIR=1
: >"$log"

report() { printf '%-40s %5d s\n' "$1" "$2"; }

# Runs a command, logs each line with the seconds since its start, and sets `elapsed`.
timed() {
  local start=$SECONDS line
  if ! "$@" 2>&1 | while IFS= read -r line; do echo "$((SECONDS - start)) $line"; done >>"$log"; then
    echo "first_run.sh: '$*' failed after $((SECONDS - start)) s; see $log" >&2
    exit 1
  fi
  elapsed=$((SECONDS - start))
}

echo "commit ${commit:0:8}, $(nproc) cores"
timed make demo
# Each step of the demo is an indented line that shows its duration.
report "make demo, until its first result" "$(awk '/^[0-9]+   .* [0-9]+\.[0-9][0-9] s/ { print $1; exit }' "$log")"
report "make demo, until its end" $elapsed
timed make test
report "make test after it" $elapsed
echo 'static_assert(true);' >>src/client/vfs/open_files.cc
timed ninja -C "$(dirname build/*/curvefs-metaserver)" curvefs
report "a change in the vfs, until it is linked" $elapsed
