#!/usr/bin/env bash
# Installs the emulators of Google Cloud Storage and Azure Blob Storage in build/clouds.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/setup_go_tools.sh test/clouds build/clouds
scripts/setup_tools.sh node
PATH=$PWD/build/toolchain/bin:$PATH
# The date fixes the versions of the dependencies.
[ -x build/clouds/node_modules/.bin/azurite-blob ] ||
  npm install --loglevel error --ignore-scripts --prefix build/clouds --before 2027-01-07 azurite@3.38.0
