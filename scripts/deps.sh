#!/usr/bin/env bash
# Installs missing Debian packages and other tools. scripts/toolchain/pinned.py lists the dependencies of the portable build.
#
#   scripts/deps.sh GROUP...
#   scripts/deps.sh --preset [NAME]    prints $PRESET, or else the CMake preset that stands for NAME (default: release)
#                                      on this distribution
#
#   build   to build the programs
#   quick   for the quick build of `make demo` and `make test`, in addition to build
#   demo    to run the demo's cluster
#   test    to build and run the tests of `make test`
#   long    for the long tests and the benchmarks, in addition to build and test
#   lint    for the format check and the test of the lock analysis
#   site    for `make site`
#   asan    for the sanitizers and the fuzzers; tsan and asan-ci are the same
#   dist    for `make dist`; portable is the same
#   package for the tests of its results, in addition to build and test; kernels is the same
#   kubernetes for the tests of the CSI driver and the Helm charts, in addition to build and test
#   gateways for the tests of the S3, NFS and SMB servers, in addition to build and test
#   bench   for bench/team/publish.py: the other file systems, and PyTorch
#   full    for the remaining tests of `make test-full`
#
# With NO_PROMPT=1, the script fails instead of letting sudo ask for a password.
set -euo pipefail

is_supported() {
  grep -qx VERSION_CODENAME=bookworm /etc/os-release
}
# Other distributions use the portable build, which brings its own compiler and libraries.
if [ "${1:-}" = --preset ]; then echo "${PRESET:-$(is_supported && echo "${2:-release}" || uname -m)}"; exit; fi

bootstrap=(ca-certificates curl unzip python3-venv)
build=("${bootstrap[@]}" g++ ninja-build ccache pkg-config libabsl-dev librocksdb-dev libxxhash-dev libisal-dev libcli11-dev libspdlog-dev
       libfmt-dev nlohmann-json3-dev libtomlplusplus-dev protobuf-compiler libprotobuf-dev
       libcurl4-openssl-dev libssl-dev libpugixml-dev liblz4-dev libzstd-dev libasio-dev libgrpc++-dev mold
       libnbd-dev libblkid-dev prometheus-cpp-dev libboost-dev libjs-chart.js libjemalloc-dev libnghttp2-dev)
run=(fuse3)
quick=(clang-22)
demo=(etcd-server)
test=(libgtest-dev libcpp-httplib-dev attr acl rsync git
      util-linux curl etcd-server iproute2 gcc make binutils e2fsprogs procps openssl groff-base xz-utils)
long=(etcd-client sqlite3 fio dbench stress-ng postgresql nbdkit prometheus chromium chromium-driver
      fonts-liberation zsh fish)
lint=(clang-22 clang-format-22)
sanitizers=(clang-22 libclang-rt-22-dev llvm-22)
dist=("${bootstrap[@]}" debian-archive-keyring mmdebstrap umoci qemu-user-static)
package=("${dist[@]}" qemu-system-x86 cpio socat)
kubernetes=("${dist[@]}" containerd runc containernetworking-plugins iptables socat)
gateways=(nfs-ganesha nfs-ganesha-vfs libnfs-utils samba samba-vfs-modules smbclient rclone)
full=(ceph-mon ceph-osd ceph-common radosgw rclone s3fs)
bench=("${bootstrap[@]}" ceph-mon ceph-osd ceph-mds ceph-fuse ceph-common moosefs-master moosefs-chunkserver moosefs-client
       etcd-server g++ git iproute2 e2fsprogs jq util-linux python3-pip)
is_supported || build=("${bootstrap[@]}") quick=() demo=()

wanted=("${run[@]}")
for group in "$@"; do
  case $group in
    build) wanted+=("${build[@]}") ;;
    quick) wanted+=("${quick[@]}") ;;
    demo) wanted+=("${demo[@]}") ;;
    test) wanted+=("${test[@]}") ;;
    long) wanted+=("${long[@]}") ;;
    site) wanted+=("${bootstrap[@]}") ;;
    lint) wanted+=("${lint[@]}") ;;
    asan | tsan | asan-ci) wanted+=("${sanitizers[@]}") ;;
    dist | portable) wanted+=("${dist[@]}") ;;
    package | kernels) wanted+=("${package[@]}") ;;
    kubernetes) wanted+=("${kubernetes[@]}") ;;
    gateways) wanted+=("${gateways[@]}") ;;
    bench) wanted+=("${bench[@]}") ;;
    full) wanted+=("${full[@]}") ;;
    *) echo "deps.sh: unknown group '$group'; use build, quick, demo, test, long, lint, site, asan, dist, package, kubernetes, gateways, bench or full" >&2; exit 2 ;;
  esac
done

# Installs what Debian does not have: recent compilers and Python packages, Kubernetes, versitygw, the emulators of other
# clouds, JuiceFS and PyTorch.
setup_other_tools() {
  local root tier=none
  root=$(dirname "$0")/..
  case " $* " in
    *" build "*) "$root/scripts/setup_tools.sh" cmake $(! is_supported || echo gcc) ;;
  esac
  case " $* " in
    *" full "* | *" kubernetes "* | *" gateways "*) tier=-full ;;
    *" long "*) tier=-long ;;
    *" test "*) tier= ;;
  esac
  [ "$tier" = none ] || "$root/scripts/setup_venv.sh" "$root/build/venv" -r "$root/test/e2e/requirements$tier.txt"
  case " $* " in
    *" build "* | *" dist "*) [ "${CLIENT_ONLY:-}" = 1 ] || "$root/scripts/setup_go.sh" ;;
  esac
  case " $* " in
    *" kubernetes "*) "$root/scripts/setup_kubernetes.sh" ;;
  esac
  case " $* " in
    *" gateways "*) "$root/scripts/setup_go_tools.sh" test/gateways build/gateways ;;
  esac
  case " $* " in
    *" full "*) "$root/scripts/setup_clouds.sh" ;;
  esac
  case " $* " in
    *" bench "*) "$root/bench/team/setup.sh" ;;
  esac
}

if ! command -v dpkg-query >/dev/null || ! command -v apt-get >/dev/null; then
  echo "deps.sh: this is not a Debian system, so install the equivalents of these packages yourself: ${wanted[*]}" >&2
  setup_other_tools "$@"
  exit 0
fi

installed=$(dpkg-query -W -f '${db:Status-Abbrev}${Package}\n' 2>/dev/null | sed -n 's/^ii *//p')
missing=()
for package in "${wanted[@]}"; do
  grep -qxF "$package" <<<"$installed" || missing+=("$package")
done

if [ ${#missing[@]} -eq 0 ]; then
  setup_other_tools "$@"
  exit 0
fi

sudo=()
if [ "$(id -u)" -ne 0 ]; then
  if ! command -v sudo >/dev/null; then
    echo "deps.sh: Debian packages are missing, and installing them needs root or sudo." >&2
    echo "As root:  apt-get install -y --no-install-recommends ${missing[*]}" >&2
    exit 1
  fi
  sudo=(sudo ${NO_PROMPT:+--non-interactive})
fi
echo "Installing ${#missing[@]} Debian packages and their dependencies; scripts/deps.sh lists them."
# Shows one line of progress on a terminal. apt prints three lines for each package: when it downloads, unpacks and sets it up.
show_progress() {
  local line steps=0 total=0 start=$SECONDS
  [ -t 1 ] || exec cat >/dev/null
  while read -r line; do
    [[ ! $line =~ ^([0-9]+)\ upgraded,\ ([0-9]+)\ newly ]] || total=$((3 * (BASH_REMATCH[1] + BASH_REMATCH[2])))
    [[ $line =~ ^(Get:|Unpacking|Setting\ up) ]] && [ $((++steps)) -le $total ] || continue
    printf '\r\033[KInstalling: %d%%, about %d s left' $((100 * steps / total)) $(((SECONDS - start + 1) * (total - steps) / steps))
  done
  printf '\r\033[K'
}
# The output of apt is shown only after a failure.
install() {
  "${sudo[@]}" env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}" 2>&1 |
    tee "$log" | show_progress
}
log=$(mktemp)
trap 'rm -f "$log"' EXIT
if ! install; then
  { "${sudo[@]}" apt-get update -q >"$log" 2>&1 && install; } || {
    cat "$log" >&2
    echo "deps.sh: apt-get failed; see above" >&2
    exit 1
  }
fi
setup_other_tools "$@"
