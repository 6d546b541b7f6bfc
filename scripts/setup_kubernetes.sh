#!/usr/bin/env bash
# Installs Kubernetes, its schemas, Helm and the upstream CSI sidecars in build/kubernetes, for the tests.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=$PWD/build/kubernetes
scripts/toolchain/pinned.sh conda kubernetes "$dir/conda"
scripts/setup_venv.sh "$dir/venv" kubernetes-validate==1.37.0
scripts/setup_go_tools.sh test/kubernetes "$dir/sidecars"
unset GOROOT
client=$(PATH=$PWD/build/go/bin:$PATH go -C test/kubernetes list -m -f '{{.Dir}}' github.com/kubernetes-csi/external-snapshotter/client/v8)
install -D -m 644 -t "$dir/snapshot-resources" "$client"/config/crd/snapshot.*.yaml
