#!/usr/bin/env bash
# Installs the emulators of Google Cloud Storage and Azure Blob Storage in build/clouds. Needs npm.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/setup_go_tools.sh test/clouds build/clouds
# The latest Azurite needs Node.js 22. The date fixes the versions of the dependencies.
[ -x build/clouds/node_modules/.bin/azurite-blob ] ||
  npm install --loglevel error --ignore-scripts --prefix build/clouds --before 2025-08-15 azurite@3.35.0
