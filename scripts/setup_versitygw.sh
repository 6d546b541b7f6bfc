#!/usr/bin/env bash
# Builds the S3 server versitygw in build/gateways, for the tests of docs/gateways.md. Debian 12 does not have it.
#
# test/gateways/go.mod pins the version. The script installs Go if necessary. When the program is up to date, the
# script prints nothing and does not use the network.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=$PWD/build/gateways
[ -x "$dir/versitygw" ] && cmp -s test/gateways/go.mod "$dir/go.mod.stamp" && exit 0

echo "building versitygw in build/gateways"
scripts/setup_go.sh test/gateways tool
unset GOROOT
# These are the flags of build_csi.sh, so that both builds share the compiled standard library.
export PATH=$PWD/build/go/bin:$PATH GOTOOLCHAIN=local GOWORK=off CGO_ENABLED=0 GOFLAGS="-mod=readonly -trimpath -buildvcs=false"
# The tests do not need an optimized server, and the cloud SDKs that it includes are slow to optimize.
go -C test/gateways build -gcflags "github.com/...=-N -l -dwarf=false" -ldflags -s -o "$dir/" tool
cp test/gateways/go.mod "$dir/go.mod.stamp"
