#!/usr/bin/env bash
# Builds and runs groups of tests, and ends with the line "N passed, N failed".
#
#   scripts/test.sh [GROUP...]     The default is "unit e2e python", which is what `make test` runs.
#
#   unit       C++ unit and integration tests
#   e2e        end-to-end tests on real mounts (pytest)
#   python     builds the Python package, and tests it on real clusters
#   long       the long tests of those three kinds; the groups above run only the quick ones
#   lint       formatting, source rules and documentation links
#   site       `make site`, which fails if a link is broken
#   nemesis    one minute of random faults in a cluster
#   checker    40 seconds of random, colliding calls on three mounts, which must agree with the documented semantics
#   soak       two minutes of the simulator, with seeds that depend on the commit
#   asan, tsan the unit tests, the simulator and some end-to-end tests under a sanitizer
#   asan-ci    clang's lock analysis, and a part of asan: the simulator and the client's quick tests
#   debug      all unit tests, with each file compiled separately, which detects missing includes
#   slow       the C++ tests of the tier "full", and the Python package with Zarr, Dask and other libraries
#   slow-e2e   the end-to-end tests of that tier, except for those of the next six groups
#   slow-sharing   the tests of that tier for coherence, locks and delegations
#   slow-programs  the tests of that tier in test_programs.py and test_s3.py
#   hostile    millions of requests from a hostile tenant
#   nemesis-long  the longer runs of the nemesis, except for the next one
#   nemesis-hour  an hour of random faults in a cluster with all features
#   checker-hour  an hour of the checker
#   upgrade    builds the previous release, upgrades a cluster of it under load, rolls it back and enables the new formats
#   package    runs `make dist` for both architectures, and tests the results on other distributions and under systemd
#   portable   the quick end-to-end tests with the portable programs, and the client's unit tests for aarch64
#   kernels    the quick end-to-end tests with only the features of Linux 4.18, and of 5.15; some also on real kernels
#   kubernetes the CSI driver and the Helm charts, also on a real cluster
#   gateways   the recipes for S3, NFS and SMB servers on a mount
#   fuzz       each fuzzer for FUZZ_SECONDS seconds (default: 15)
#   full       all of the above, which is what `make test-full` runs; `scripts/test.sh --list` prints these groups
#
# The first three groups use the preset `quick`, and the others use optimized programs. PRESET selects one preset for all.
# With PRESET=x86_64, the end-to-end tests use the tarball and the wheel in build/dist, and the unit tests the same objects.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

all_groups=(lint site unit e2e python long nemesis checker soak upgrade package kubernetes gateways slow slow-e2e
            slow-sharing slow-programs hostile fuzz asan tsan debug portable kernels nemesis-long nemesis-hour
            checker-hour)
if [ "${1:-}" = --list ]; then echo "${all_groups[*]}"; exit; fi

jobs=${JOBS:-$(nproc)}
python=$PWD/build/venv/bin/python
default=$(scripts/deps.sh --preset)
quick=$(scripts/deps.sh --preset quick)
PATH=$PWD/build/toolchain/bin:$PATH:$PWD/build/toolchain/tools/bin
results=$(mktemp -d)
unpacked=unpacked-$$
trap 'jobs -p | xargs -r kill; rm -rf "$results" "build/$unpacked"' EXIT

# The sanitizers write their reports to files, because a test may not notice that a daemon has failed.
mkdir -m 1777 "$results/reports" && chmod a+x "$results"
export ASAN_OPTIONS="log_path=$results/reports/report ${ASAN_OPTIONS:-}"
export UBSAN_OPTIONS="log_path=$results/reports/report print_stacktrace=1 ${UBSAN_OPTIONS:-}"
export TSAN_OPTIONS="log_path=$results/reports/report suppressions=$PWD/test/tsan.supp ${TSAN_OPTIONS:-}"
client_tests=(data client vfs fuse fs library setup mount)

[ $# -gt 0 ] || set -- unit e2e python
markers="not (full or nemesis or checker or kubernetes or gateways or package or upgrade)"
sharing_tests="test_coherence.py or test_kernel_caches.py or test_locks.py or test_delegations.py or test_shared_files.py"
program_tests="test_programs.py or test_s3.py"

# check NAME COMMAND...: runs a command that counts as one test.
check() {
  local name=$1
  shift
  echo "== $name"
  if "$@"; then echo "$name" >>"$results/passed"; else echo "$name" >>"$results/failed"; fi
}

# build PRESET TARGET...: a failed build counts as a failed test.
build() {
  local preset=$1
  shift
  echo "== $preset: build"
  WITH_TESTS=ON scripts/build.sh "$preset" "$@" && return
  echo "build of $preset" >>"$results/failed"
  return 1
}

# run_ctest PRESET CTEST-ARGUMENT...
run_ctest() {
  local preset=$1 out
  shift
  out=$(mktemp -d "$results/ctest.XXXXXX")
  echo "== $preset: ctest $*"
  ctest --test-dir "build/$preset" --show-only=json-v1 "$@" >"$out/tests.json"
  GTEST_OUTPUT="xml:$out/gtest/" ctest --test-dir "build/$preset" -j "$jobs" --output-on-failure \
    --output-junit "$out/ctest.xml" "$@"
}

# Makes build/$unpacked a view of build/x86_64 in which the programs and the library come from the tarball.
unpack_tarball() {
  local tarball
  tarball=build/dist/curvefs-$(scripts/version.sh)-linux-x86_64.tar.gz
  if [ ! -e "$tarball" ] || [ "$(find build/x86_64/{curvefs*,libcurvefs.so.0} -newer "$tarball")" ]; then
    scripts/package.sh x86_64 build/dist tarball || return
  fi
  rm -rf "build/$unpacked" && mkdir "build/$unpacked" && ln -s "$PWD"/build/x86_64/* "build/$unpacked" &&
    tar -C "build/$unpacked" --strip-components 2 --wildcards -xf "$tarball" '*/bin/curvefs*' '*/lib/libcurvefs.so*'
}

# [preset=PRESET] [tests=DIRECTORY] run_pytest PYTEST-ARGUMENT...
run_pytest() {
  local out preset=${preset:-$default}
  build "$preset" curvefs-programs e2e-tools || return
  if [ "$preset" = x86_64 ]; then
    unpack_tarball || { echo "unpacking the tarball" >>"$results/failed" && return; }
    preset=$unpacked
  fi
  out=$(mktemp -d "$results/pytest.XXXXXX")
  echo "== pytest $*"
  "$python" -m pytest "${tests:-test/e2e}" --build-dir="build/$preset" --junitxml "$out/pytest.xml" "$@"
  echo $? >"$out/exit_code"
}

check_format() {
  find src include python examples test bench -name '*.[ch]' -o -name '*.cc' | xargs -P "$jobs" -n 100 clang-format-22 --dry-run --Werror
}

# Prints and removes the reports of the sanitizers, and fails if there are any. Ignores the warning about swapcontext.
no_reports() {
  ! find "$results/reports" -type f -exec cat {} \; -delete | grep -v "doesn't fully support makecontext"
}

finish_asan_ci() {
  local start=$SECONDS
  wait "$asan_build"
  build asan "${asan_targets[@]}" || return
  run_ctest asan -R "^($(IFS='|' && echo "${client_tests[*]}")|simulation_seed_.*)\$"
  check "asan: no reports" no_reports
  echo "== the rest of asan-ci took $((SECONDS - start)) s"
}

run_group() {
  case $1 in
    # These tests often wait for timers, so one more job keeps the cores busy.
    unit) build "$quick" curvefs-programs quick-tests && jobs=$((jobs + 1)) run_ctest "$quick" -LE "long|real|full" ;;
    e2e) preset=$quick run_pytest -m "$markers and not long" ;;
    python)
      check "install the Python package" env PRESET="$quick" scripts/setup_python.sh
      preset=$quick tests=test/e2e/python run_pytest -m "$markers and not long"
      ;;
    long)
      build "$default" all || return
      run_ctest "$default" -L long -LE "full|real"
      # These tests mostly wait for real election timeouts. They can share the CPU with each other, but not with the rest.
      run_ctest "$default" -L real -LE full -j 3
      run_pytest -m "$markers and long"
      check "install the optimized Python package" scripts/setup_python.sh
      check "type hints of the Python package" build/venv/bin/mypy python/curvefs
      tests=test/e2e/python run_pytest -m "$markers and long"
      ;;
    nemesis) run_pytest -m "nemesis and not full" -n 0 ;;
    checker)
      check "build the checker" scripts/build_checker.sh
      check "format, vet and unit tests of the checker" scripts/build_checker.sh check
      run_pytest -m "checker and not full" -n 0
      ;;
    lint)
      check "format" check_format
      check "source rules" "$python" scripts/lint/tidy.py .
      check "source rules detect bad samples" "$python" scripts/lint/tidy.py --self-test
      check "lock analysis detects bad samples" sh scripts/lint/lock_analysis_self_test.sh .
      ;;
    soak)
      local commit preset=${default/x86_64/release} # The portable build has no simulator.
      commit=$(git rev-parse HEAD) || commit=1
      build "$preset" simulate &&
        check "soak" scripts/soak.py "build/$preset/simulate" --brief --first-seed $((16#${commit:0:10})) --seconds 120
      ;;
    asan-ci)
      # The build uses the CPU time during which the tests of the following groups wait. finish_asan_ci shows its errors.
      asan_targets=(curvefs-programs simulate "${client_tests[@]/%/_test}")
      WITH_TESTS=ON chrt --idle 0 scripts/build.sh asan "${asan_targets[@]}" >/dev/null 2>&1 &
      asan_build=$!
      ;;
    asan | tsan)
      build "$1" all || return
      run_ctest "$1" -LE "full|real"
      preset=$1 run_pytest -m "sanitized and not full" -n 0
      check "$1: no reports" no_reports
      ;;
    debug) build debug all && run_ctest debug -LE "full|real" ;;
    slow)
      build "$default" all && run_ctest "$default" -L full
      check "install the Python package" scripts/setup_python.sh
      tests=test/e2e/python run_pytest -m full -n 0
      ;;
    slow-e2e)
      build "$default" object_test &&
        run_pytest -m "full and not nemesis and not checker" -k "not (hostile_tenant or $sharing_tests or $program_tests)" -n 0
      ;;
    slow-sharing) run_pytest -m full -k "$sharing_tests" -n 0 ;;
    slow-programs) build "$default" object_test && run_pytest -m full -k "$program_tests" -n 0 ;;
    hostile) build "$default" hostile_tenant && run_pytest -m full -k hostile_tenant -n 0 ;;
    nemesis-long) run_pytest -m "nemesis and full" -k "not one-hour" -n 0 ;;
    nemesis-hour) run_pytest -m "nemesis and full" -k one-hour -n 0 -rP ;;
    checker-hour)
      check "build the checker" scripts/build_checker.sh
      run_pytest -m "checker and full" -n 0 -rP
      ;;
    upgrade)
      check "build the previous release" scripts/build_previous.sh tarball
      run_pytest -m upgrade -n 0
      ;;
    package)
      check "build the previous release" scripts/build_previous.sh
      for arch in x86_64 aarch64; do check "make dist for $arch" make dist ARCH=$arch; done
      preset=x86_64 run_pytest -m package -n 0
      ;;
    portable)
      local tests_on_arm=(base net config object kv meta proto copyset "${client_tests[@]}")
      [ "$default" = x86_64 ] || preset=x86_64 run_pytest -m "$markers and not long"
      build aarch64 "${tests_on_arm[@]/%/_test}" && run_ctest aarch64 -R "^($(IFS='|' && echo "${tests_on_arm[*]}"))\$"
      ;;
    kernels)
      for kernel in 4.18 5.15; do run_pytest -m "$markers and not long" --kernel $kernel; done
      for suite in bullseye bookworm; do
        check "the kernel of $suite" scripts/on_kernel.sh $suite "$python" -m pytest -n 0 --timeout 1800 \
          --build-dir="build/$default" -m "sanitized and not long and not full" \
          test/e2e/test_{cli,restart}.py
      done
      ;;
    kubernetes)
      check "build the CSI driver and its test tools" scripts/build_csi.sh build/kubernetes driver test-tools
      check "format, vet and unit tests of the CSI driver" scripts/build_csi.sh build/kubernetes check
      check "build the images" make dist KINDS=images
      check "build the previous release" scripts/build_previous.sh
      run_pytest -m kubernetes -n 0
      ;;
    site) check "make site" make site ;;
    gateways) run_pytest -m gateways -n 0 ;;
    fuzz) build fuzz fuzzers && run_ctest fuzz -R "^fuzz_" ;;
    full)
      [ "$quick" = "$default" ] || for group in unit e2e python; do quick=$default run_group "$group"; done
      for group in "${all_groups[@]}"; do run_group "$group"; done
      ;;
    *)
      echo "test.sh: unknown test group '$1'; the comment at the top of $0 lists the groups" >&2
      exit 2
      ;;
  esac
}

for group in "$@"; do
  start=$SECONDS
  run_group "$group"
  echo "== $group took $((SECONDS - start)) s"
done
[ ! "${asan_build:-}" ] || finish_asan_ci
"$python" scripts/count_tests.py "$results"
