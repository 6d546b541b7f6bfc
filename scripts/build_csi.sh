#!/usr/bin/env bash
# Builds and checks the CSI driver in deploy/csi/. It installs Go if necessary.
#
#   scripts/build_csi.sh OUTPUT STEP...
#
#   driver      builds OUTPUT/curvefs-csi
#   test-tools  builds OUTPUT/csi-sanity, and the Python module of the CSI messages
#   check       checks the format, and runs go vet and the unit tests
set -euo pipefail
mkdir -p "$1"
output=$(realpath "$1")
shift
cd "$(dirname "$0")/.."

scripts/setup_go.sh deploy/csi
unset GOROOT
# All steps use the same flags, so that they share compiled packages.
export PATH=$PWD/build/go/bin:$PATH GOTOOLCHAIN=local GOWORK=off CGO_ENABLED=0 GOFLAGS="-mod=readonly -trimpath -buildvcs=false"
version=$(scripts/version.sh)
cd deploy/csi

for step in "$@"; do
  case $step in
    driver) go build -ldflags "-s -X main.version=$version" -o "$output/curvefs-csi" . ;;
    test-tools)
      go build -o "$output/" tool
      protoc --python_out "$output" -I "$(go list -m -f '{{.Dir}}' github.com/container-storage-interface/spec)" csi.proto
      ;;
    check)
      unformatted=$("$(go env GOROOT)/bin/gofmt" -l .)
      [ -z "$unformatted" ] || { echo "build_csi.sh: run gofmt -w on these files: $unformatted" >&2; exit 1; }
      go vet ./...
      go test ./...
      ;;
    *) echo "build_csi.sh: unknown step '$step'; use driver, test-tools or check" >&2; exit 2 ;;
  esac
done
