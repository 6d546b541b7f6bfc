#!/usr/bin/env bash
# Installs Python packages in a virtual environment. It creates the environment if it is missing or has another Python.
#
#   scripts/setup_venv.sh DIRECTORY PIP-INSTALL-ARGUMENT...
set -euo pipefail
root=$(realpath "$(dirname "$0")/..") venv=$1
shift

"$root/scripts/setup_tools.sh" python
PATH=$root/build/toolchain/bin:$PATH
[ -x "$venv/bin/pip" ] && [ "$("$venv/bin/python" --version)" = "$(python3 --version)" ] || python3 -m venv --clear "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check "$@"
