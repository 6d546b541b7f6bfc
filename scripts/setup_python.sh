#!/usr/bin/env bash
# Builds the Python package with pip, and installs it in build/venv with the packages that its tests need.
# With the argument "long" or "full", it also installs the libraries for that tier of tests (docs/testing.md).
set -euo pipefail
cd "$(dirname "$0")/.."

# The environment also sees Debian's packages, which provide pytest.
[ -x build/venv/bin/pip ] || "${PYTHON:-/usr/bin/python3}" -m venv --system-site-packages build/venv
build/venv/bin/pip install --quiet -r "test/e2e/python/requirements${1:+-$1}.txt"
preset=$(scripts/deps.sh --preset)
if [ "$preset" = quick ]; then
  WITH_TESTS=ON scripts/build.sh "$preset" curvefs-programs
  CXX=clang++-19 CMAKE_BUILD_PARALLEL_LEVEL=${JOBS:-$(nproc)} build/venv/bin/pip install --quiet --no-build-isolation . \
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
