#!/usr/bin/env bash
# Builds the third-party programs that the "tool" lines of MODULE/go.mod pin.
#
#   scripts/setup_go_tools.sh MODULE OUTPUT
#
# The script installs Go if necessary. When the programs are up to date, it prints nothing and does not use the network.
set -euo pipefail
cd "$(dirname "$0")/.."

module=$1 dir=$(realpath -m "$2")
cmp -s "$module/go.mod" "$dir/go.mod.stamp" && exit 0

echo "building the tools of $module in $2"
scripts/setup_go.sh "$module" tool
unset GOROOT
# These are the flags of build_csi.sh, so that both builds share the compiled standard library.
export PATH=$PWD/build/go/bin:$PATH GOTOOLCHAIN=local GOWORK=off CGO_ENABLED=0 GOFLAGS="-mod=readonly -trimpath -buildvcs=false"
# The tools need not be fast, and the SDKs that they include are slow to optimize.
go -C "$module" build -gcflags={github.com,k8s.io}"/...=-N -l -dwarf=false" -ldflags -s -o "$dir/" tool
cp "$module/go.mod" "$dir/go.mod.stamp"
