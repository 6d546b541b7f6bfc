#!/usr/bin/env bash
# Runs pinned.py, which describes the arguments, with the conda library py-rattler.
# It installs our Python, so it must work with that of the system, 3.10 or later.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
venv=$here/../../build/toolchain/venv
[ -x "$venv/bin/pip" ] || "${PYTHON:-/usr/bin/python3}" -m venv "$venv"
version=0.30.2
compgen -G "$venv/lib/*/site-packages/py_rattler-$version.dist-info" >/dev/null ||
  "$venv/bin/pip" install --quiet "py-rattler==$version"
exec "$venv/bin/python" "$here/pinned.py" "$@"
