#!/usr/bin/env bash
# Installs pinned releases of GCC, CMake, Python and Node.js in build/toolchain, each only if the one on PATH is missing or
# too old. Their commands go to build/toolchain/bin, which the Makefile and the scripts put first on PATH.
#
#   scripts/setup_tools.sh gcc|cmake|python|node...
#
# When everything is in place, the script prints nothing and does not use the network.
set -euo pipefail
cd "$(dirname "$0")/.."
top=$PWD/build/toolchain
PATH=$top/bin:$PATH

# is_missing NAME VERSION COMMAND...: succeeds unless the command prints at least that version.
is_missing() {
  local found
  found=$("${@:3}" 2>/dev/null | grep -oE -m 1 '[0-9]+(\.[0-9]+)+') || true
  printf '%s\n' "$2" "${found:-0}" | sort -V -C && return 1
  [ "$(uname -m)" = x86_64 ] || { echo "setup_tools.sh: put $1 $2 or later on PATH; it is installed automatically only on x86-64" >&2 && exit 1; }
  echo "Downloading $1 $2 to build/toolchain"
  mkdir -p "$top/bin"
}

for tool in "$@"; do
  case $tool in
    gcc)
      is_missing GCC 16 c++ -dumpfullversion || continue
      scripts/toolchain/pinned.sh conda x86_64 "$top/x86_64/compiler"
      # This is the compiler of the portable build. Here it uses the system's headers and libraries.
      printf '#!/bin/sh\nexec "%s" --sysroot=/ "$@"\n' "$top/x86_64/compiler/bin/x86_64-conda-linux-gnu-g++" |
        install /dev/stdin "$top/bin/c++"
      ;;
    cmake)
      is_missing CMake 4.4 cmake --version || continue
      scripts/toolchain/pinned.sh conda tools "$top/tools"
      ln -sf ../tools/bin/{cmake,ctest} "$top/bin"
      ;;
    python)
      is_missing Python "$(cat .python-version)" python3 --version || continue
      scripts/toolchain/pinned.sh conda python "$top/python"
      ln -sf ../python/bin/python3 "$top/bin"
      ;;
    node)
      is_missing Node.js 26 node --version || continue
      scripts/toolchain/pinned.sh conda node "$top/node"
      ln -sf ../node/bin/{node,npm} "$top/bin"
      ;;
    *) echo "setup_tools.sh: unknown tool '$tool'; use gcc, cmake, python or node" >&2; exit 2 ;;
  esac
done
