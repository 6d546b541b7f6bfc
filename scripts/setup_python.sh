#!/usr/bin/env bash
# Builds the Python package with pip, and installs it in build/venv, which `scripts/deps.sh test` creates.
set -euo pipefail
cd "$(dirname "$0")/.."

PATH=$PWD/build/toolchain/bin:$PATH
preset=$(scripts/deps.sh --preset)
if [ "$preset" = quick ]; then
  WITH_TESTS=ON scripts/build.sh "$preset" curvefs-programs
  CXX=clang++-22 CMAKE_BUILD_PARALLEL_LEVEL=${JOBS:-$(nproc)} build/venv/bin/pip install --quiet --no-build-isolation . \
    --config-settings=build-dir=build/wheel-quick --config-settings=build.targets=_native \
    --config-settings=cmake.source-dir=python --config-settings=cmake.build-type=Quick \
    "--config-settings=cmake.define.CURVEFS_BUILD=$PWD/build/$preset"
elif [ "$preset" != x86_64 ]; then
  # Without isolation, the build uses the pinned tools, and is incremental.
  CMAKE_BUILD_PARALLEL_LEVEL=${JOBS:-$(nproc)} build/venv/bin/pip install --quiet --no-build-isolation .
else
  WITH_TESTS=ON scripts/build.sh "$preset" curvefs-programs
  scripts/package.sh "$preset" build/dist wheel
  build/venv/bin/pip uninstall --quiet --quiet --yes curvefs
  build/venv/bin/pip install --quiet build/dist/curvefs-"$(scripts/version.sh)"-*x86_64.whl
fi
