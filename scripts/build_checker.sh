#!/usr/bin/env bash
# Builds and checks the consistency checker in test/checker. It installs Go if necessary.
#
#   scripts/build_checker.sh [check]
#
# The result is build/checker/checker. With "check", the script instead checks the format, and runs go vet and the unit tests.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/setup_go.sh test/checker
unset GOROOT
# These are the flags of build_csi.sh, so that both builds share the compiled standard library.
export PATH=$PWD/build/go/bin:$PATH GOTOOLCHAIN=local GOWORK=off CGO_ENABLED=0 GOFLAGS="-mod=readonly -trimpath -buildvcs=false"
cd test/checker

[ "${1:-}" = check ] || exec go build -o ../../build/checker/checker .
unformatted=$("$(go env GOROOT)/bin/gofmt" -l .)
[ -z "$unformatted" ] || { echo "build_checker.sh: run gofmt -w on these files: $unformatted" >&2; exit 1; }
go vet .
go test .
