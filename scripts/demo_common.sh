# The parts that demo.sh and demo_cluster.sh share. DEMO_SOURCE names the tree that they copy.
# shellcheck shell=bash

fail() {
  echo "demo: $1" >&2
  exit 1
}
curvefs=$(readlink -f "${1:-build/release/curvefs}")
[ -x "$curvefs" ] || fail "$curvefs does not exist; run 'make' first"
source=${DEMO_SOURCE:-/usr/include/linux}
# The portable build installs no system headers, so the demo may have to copy its own sources.
[ "${DEMO_SOURCE:-}" ] || [ -d /usr/include/linux ] || source=$(realpath "$(dirname "$0")/../src")
[ -d "$source" ] || fail "$source does not exist; set DEMO_SOURCE to another directory"
files=$(find "$source" -type f | wc -l)

can_mount() {
  [ -c /dev/fuse ] && (: <>/dev/fuse) 2>/dev/null && { [ "$(id -u)" -eq 0 ] || command -v fusermount3 >/dev/null; }
}

work=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-demo.XXXXXX")
dir=$work/fs cluster=$work/cluster one=$work/one two=$work/two three=$work/three log=$work/errors
mkdir "$one" "$two" "$three"
cleanup() {
  local code=$?
  # A second interrupt must not end the cleanup. The commands below inherit this setting.
  trap '' INT TERM HUP PIPE
  trap - EXIT
  [ $code -le 128 ] || printf '\ndemo: interrupted; cleaning up\n' >&2 || true
  # /proc/mounts has no symbolic links and escapes spaces, so match only the unique end of the path.
  for mnt in "$one" "$two" "$three"; do
    ! grep -qF "/${work##*/}/${mnt##*/} fuse" /proc/mounts || "$curvefs" umount "$mnt" 2>/dev/null ||
      "$curvefs" umount --lazy "$mnt" 2>/dev/null || umount -l "$mnt" 2>/dev/null || true
  done
  [ ! -d "$cluster" ] || "$curvefs" cluster down --force "$cluster" >/dev/null 2>&1 || true
  if [ $code -ne 0 ] && [ $code -ne 77 ] && [ $code -le 128 ]; then
    echo "demo: failed" >&2
    [ ! -s "$log" ] || head -20 "$log" >&2
    [ ! -s "$dir/curvefs.log" ] || tail -20 "$dir/curvefs.log" >&2
  fi
  rm -rf --one-file-system "$work"
  exit $code
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# step TEXT COMMAND...: runs the command, and prints its duration. The command must report each failure in its status.
step() {
  local text=$1 start ms
  shift
  printf '  %-84s' "$text"
  start=$(date +%s%N)
  "$@" >"$work/out" 2>"$log" || { echo "failed"; head -20 "$work/out" >&2; exit 1; }
  ms=$((($(date +%s%N) - start) / 1000000 + 1))
  printf '%3d.%02d s\n' $((ms / 1000)) $((ms % 1000 / 10))
}
same() { diff -r --no-dereference "$source" "$1"; }
# same_url [OPTION...] URL: compares a tree in CurveFS with the source, without a mount.
same_url() { "$curvefs" cp -r "$@" "$work/back" && same "$work/back" && rm -rf "$work/back"; }
