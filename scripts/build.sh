#!/usr/bin/env bash
# Configures and builds targets of a CMake preset in build/PRESET.
#
#   scripts/build.sh PRESET TARGET...
#
# JOBS sets the number of parallel jobs. CLIENT_ONLY=1 leaves out the metaserver, which needs Go. WITH_TESTS=ON
# also defines the test targets, which need the "test" packages of scripts/deps.sh. The presets x86_64 and
# aarch64 are the portable builds, which install their own compiler and libraries.
set -euo pipefail
cd "$(dirname "$0")/.."

preset=$1
shift
# Two builds in one directory would damage it.
mkdir -p build && exec 9>"build/$preset.lock" && flock 9
PATH=$PWD/build/toolchain/bin:$PATH
case $preset in
  x86_64 | aarch64)
    scripts/toolchain/setup.sh "$preset"
    PATH=$PWD/build/toolchain/tools/bin:$PATH
    ;;
esac
client_only=OFF
[ "${CLIENT_ONLY:-0}" = 0 ] || client_only=ON
if ! output=$(cmake --preset "$preset" "-DCURVEFS_CLIENT_ONLY=$client_only" "-DCURVEFS_TESTS=${WITH_TESTS:-OFF}" 2>&1); then
  echo "$output" >&2
  exit 1
fi
# A package's files keep their old modification times, so ninja does not notice an upgrade. Clang then rejects its
# precompiled header.
for header in build/"$preset"/CMakeFiles/*/cmake_pch.hxx.pch; do
  [ -e "$header" ] || continue
  upgraded=$(ninja -C "build/$preset" -t deps "${header#build/"$preset"/}" | sed -n 's|^ *\(/usr/.*\)|\1|p' |
    xargs -r sh -c 'find "$@" -cnewer "$0"' "$header" 2>&1) || true
  [ -z "$upgraded" ] || rm "$header"
done
cmake --build --preset "$preset" -j "${JOBS:-$(nproc)}" --target "$@"
