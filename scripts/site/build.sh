#!/usr/bin/env bash
# Builds the documentation with MkDocs in build/site, and fails if a link is broken. `make site` runs it.
set -euo pipefail
cd "$(dirname "$0")/../.."

scripts/setup_venv.sh build/site-tools -r scripts/site/requirements.txt
# The pages and the files that they link to retain their paths, so that a link works here and in the repository.
rm -rf build/site-source && mkdir build/site-source
cp -r --parents ./*.md LICENSE docs examples include deploy/{helm,monitoring,systemd} src/CMakeLists.txt src/*/README.md \
  bench/team/*.{py,json} build/site-source
build/site-tools/bin/mkdocs build --strict --config-file scripts/site/mkdocs.yml
echo "to view the site, run: python3 -m http.server --bind 127.0.0.1 --directory build/site"
