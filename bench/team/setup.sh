#!/bin/sh
# Installs what publish.py needs and Debian does not have, in ~/.cache/curvefs-bench. `scripts/deps.sh bench` calls it.
#
#   juicefs   built from the Go module proxy, unless JUICEFS is set or the program is on PATH
#   torch/    a virtual environment with PyTorch, unless TORCH_PYTHON names a Python that has torch, numpy and pillow
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/curvefs-bench
mkdir -p "$cache"

if [ -z "${JUICEFS:-}" ] && ! command -v juicefs >/dev/null && [ ! -x "$cache/juicefs" ]; then
  echo "building JuiceFS in $cache"
  "$root/scripts/setup_go.sh"
  export PATH="$root/build/go/bin:$PATH" GOWORK=off
  # `go install` refuses this module, because it has replace directives.
  source=$(go -C "$cache" mod download -json github.com/juicedata/juicefs@v1.4.1 | sed -n 's/.*"Dir": "\(.*\)",/\1/p')
  [ -n "$source" ] || { echo "setup.sh: cannot download JuiceFS; install it, and set JUICEFS" >&2; exit 1; }
  # These are the tags of its juicefs.lite target, except for noetcd. They leave out other databases and object stores.
  tags=nogateway,nowebdav,nocos,nobos,nohdfs,noibmcos,noobs,nooss,noqingstor,nosftp,noswift,noazure,nogs,noufile,nob2
  tags=$tags,nonfs,nodragonfly,nosqlite,nomysql,nopg,notikv,nobadger,nocifs,nostorj,noqiniu,notos,noks3
  go -C "$source" build -buildvcs=false -tags "$tags" -ldflags '-s -w' -o "$cache/juicefs" .
fi

if [ -z "${TORCH_PYTHON:-}" ] && ! "$cache/torch/bin/python" -c 'import torch, PIL' 2>/dev/null; then
  echo "installing PyTorch in $cache/torch"
  "$root/scripts/setup_venv.sh" "$cache/torch" torch==2.16.0 numpy==2.6.0 pillow==13.1.0
fi
