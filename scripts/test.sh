#!/usr/bin/env bash
# Builds and runs the tests, and ends with one line: "N passed, N failed".
#   scripts/test.sh fast   the fast tests, release build
#   scripts/test.sh full   those, the slow ones (ctest label "full"), and the fast ones under the sanitizers and built
#                          with clang, which checks the lock annotations; and each fuzzer for a while
#   scripts/test.sh asan | tsan | clang | slow | fuzz   one part of full
#   scripts/test.sh libraries   the tests of the libraries that take input from others, under the address sanitizer
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

jobs=${JOBS:-$(nproc)}
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
broken=0

export TSAN_OPTIONS="suppressions=$PWD/test/tsan.supp${TSAN_OPTIONS:+ $TSAN_OPTIONS}"

targets=(all)
# run PRESET CTEST-ARGUMENTS…
run() {
  local preset=$1 out=$results/$1-$RANDOM
  shift
  mkdir -p "$out"
  echo "== $preset: build"
  if ! cmake --preset "$preset" >"$out/configure.log" 2>&1; then
    cat "$out/configure.log"
    broken=$((broken + 1))
    return
  fi
  if ! cmake --build --preset "$preset" -j "$jobs" --target "${targets[@]}"; then
    broken=$((broken + 1))
    return
  fi
  echo "== $preset: test $*"
  ctest --test-dir "build/$preset" --show-only=json-v1 "$@" >"$out/tests.json"
  GTEST_OUTPUT="xml:$out/gtest/" ctest --test-dir "build/$preset" -j "$jobs" --output-on-failure \
    --output-junit "$out/ctest.xml" "$@"
}

fuzz() {
  targets=(fuzzers)
  run fuzz -R "^fuzz_"
}

case ${1:-fast} in
  fast) run release -LE full ;;
  libraries)
    libraries=(base kv net http proto meta object data fuse client)
    targets=("${libraries[@]/%/_test}")
    run asan -R "^($(IFS='|' && echo "${libraries[*]}"))\$"
    ;;
  asan) run asan -LE "full|real" ;;
  tsan) run tsan -LE "full|real" ;;
  clang) run clang -LE "full|real" ;;
  slow) run release -L full ;;
  fuzz) fuzz ;;
  full)
    run release -LE full
    run asan -LE "full|real"
    run tsan -LE "full|real"
    run clang -LE "full|real"
    run release -L full
    fuzz
    ;;
  *)
    echo "test.sh: there are fast, full, libraries, asan, tsan, clang, slow and fuzz" >&2
    exit 2
    ;;
esac

python3 scripts/count_tests.py "$broken" "$results"/*/
