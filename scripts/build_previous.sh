#!/usr/bin/env bash
# Runs `make dist` for the previous release in build/previous, for the tests that upgrade it. It needs the Git history.
#
#   scripts/build_previous.sh [KIND...]     The kinds are those of scripts/package.sh. The default is all of them.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=4d330780 # Version 0.1.0.
checkout=build/previous

if [ "$(cat $checkout/.commit 2>/dev/null)" != $commit ]; then
  git cat-file -e $commit 2>/dev/null || { echo "build_previous.sh: commit $commit is missing; use a full clone" >&2; exit 1; }
  rm -rf $checkout && mkdir -p $checkout
  git archive $commit | tar -x -C $checkout
  echo $commit >$checkout/.commit
fi
# The settings of the calling make must not reach the other release.
exec env -u MAKEFLAGS -u PRESET make -C $checkout dist ARCH=x86_64 KINDS="$*"
