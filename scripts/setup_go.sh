#!/usr/bin/env bash
# Prepares the build of the Raft engine (src/server/raft/shim), which is written in Go. See docs/design/metadata.md.
#
#   scripts/setup_go.sh [MODULE [PACKAGES]]
#
# MODULE is the directory of another Go module to prepare, such as deploy/csi. PACKAGES is the pattern of the packages that
# will be built; the default is the module's top directory.
#
# If the Go on PATH is missing or older than go.mod requires, this script installs a pinned Go release in build/go, where
# CMake finds it. It then downloads the modules that go.mod pins. Both come from the Go module proxy; set GOPROXY to use
# a mirror. When everything is in place, the script prints nothing and does not use the network.
set -euo pipefail
cd "$(dirname "$0")/.."

# To upgrade, run `go mod download -json golang.org/toolchain@v0.0.1-goVERSION.linux-ARCH`, which verifies the archive
# against the Go checksum database, and copy the sha256sum of the reported zip file.
version=1.27.5
declare -A sha256=(
  [amd64]=4759eb3a2fe575e774414e1d470f4ba6306dabcd41721064d788ef09836a1476
  [arm64]=925e6c32e83fc4081e5728484cfb43feefb530e39d38ee355a9753dba7d0993e
)
module=${1:-src/server/raft/shim}
destination=$PWD/build/go
required=$(sed -n 's/^go //p' "$module/go.mod")

unset GOROOT
export GOTOOLCHAIN=local GOWORK=off GO111MODULE=on GOFLAGS=-mod=readonly

fail() {
  echo "setup_go.sh: $1." >&2
  echo "$module needs Go $required or newer. Fix the problem above, or put a suitable Go on PATH. The client" \
       "builds without Go: make CLIENT_ONLY=1" >&2
  exit 1
}

is_new_enough() {
  local found
  found=$("$1" version 2>/dev/null | sed -n 's/^go version go\([0-9][0-9.]*\).*/\1/p') || return 1
  [ -n "$found" ] && printf '%s\n' "$required" "$found" | sort -V -C
}

install_go() {
  local arch
  case $(uname -sm) in
    "Linux x86_64") arch=amd64 ;;
    "Linux aarch64") arch=arm64 ;;
    *) fail "cannot install Go automatically on $(uname -sm)" ;;
  esac
  local tool
  for tool in curl unzip; do
    command -v "$tool" >/dev/null || fail "cannot install Go because $tool is not installed"
  done

  mkdir -p build
  work=$(mktemp -d build/go.XXXXXX)
  trap 'rm -rf "$work"' EXIT
  local name=v0.0.1-go$version.linux-$arch
  local setting=${GOPROXY:-$(go env GOPROXY 2>/dev/null || true)}
  setting=${setting:-https://proxy.golang.org}
  local proxies proxy downloaded=false
  IFS=',|' read -ra proxies <<<"$setting"
  for proxy in "${proxies[@]}"; do
    case $proxy in off) break ;; direct | "") continue ;; esac
    echo "Downloading Go $version (about 70 MB) to build/go"
    if curl --fail --silent --show-error --location --retry 3 --output "$work/go.zip" \
        "${proxy%/}/golang.org/toolchain/@v/$name.zip"; then
      downloaded=true
      break
    fi
  done
  $downloaded || fail "failed to download Go $version from any proxy in GOPROXY"
  sha256sum --check --status <<<"${sha256[$arch]}  $work/go.zip" ||
    fail "the downloaded Go $version archive does not have the expected SHA-256 checksum"

  unzip -q "$work/go.zip" -d "$work"
  local root=$work/golang.org/toolchain@$name file
  # A module archive has no execute permissions and cannot contain nested go.mod files. The go command makes the same
  # two repairs when it downloads a toolchain.
  chmod -R u+w "$root"
  chmod -R a+x "$root/bin" "$root/pkg/tool"
  find "$root" -name _go.mod | while read -r file; do cp "$file" "${file%_go.mod}go.mod"; done
  rm -rf "$destination"
  mv "$root" "$destination"
}

# CMakeLists.txt searches in the same order.
if is_new_enough "$destination/bin/go"; then
  go=$destination/bin/go
elif is_new_enough go; then
  go=go
else
  install_go
  go=$destination/bin/go
fi

# Listing the dependencies downloads exactly the modules that the build needs and verifies them against go.sum.
(cd "$module" && CGO_ENABLED=1 "$go" list -buildvcs=false -deps "${2:-.}" >/dev/null) ||
  fail "failed to download the Go modules listed in $module/go.mod"
