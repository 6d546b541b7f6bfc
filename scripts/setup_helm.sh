#!/usr/bin/env bash
# Installs Helm and the Kubernetes schemas in build/kubernetes, for the tests of the charts. Debian 12 has neither.
#
# kubernetes-validate comes from PyPI. Helm comes from conda-forge, through the conda library py-rattler. When both are
# in place, the script prints nothing and does not use the network.
set -euo pipefail
cd "$(dirname "$0")/.."

python_packages=(kubernetes-validate==1.37.0 py-rattler==0.30.0)
helm=kubernetes-helm==3.19.0
dir=$PWD/build/kubernetes
stamp="$dir ${python_packages[*]} $helm"
[ "$(cat "$dir/tools" 2>/dev/null)" != "$stamp" ] || exit 0

echo "installing ${python_packages[*]} $helm in build/kubernetes"
rm -rf "$dir/tools" "$dir/venv" "$dir/helm"
"${PYTHON:-/usr/bin/python3}" -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet "${python_packages[@]}"
"$dir/venv/bin/python" - "$helm" "$dir/helm" <<'END'
import asyncio, os, sys
import rattler

async def install(package, prefix):
    records = await rattler.solve(["conda-forge"], [package], virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, show_progress=False)

asyncio.run(install(*sys.argv[1:]))
os._exit(0)  # The library's threads can abort the interpreter during a normal exit.
END
echo "$stamp" >"$dir/tools"
