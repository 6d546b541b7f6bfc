#!/usr/bin/env bash
# Demonstrates a cluster on this machine: mounts one file system twice, shows that the mounts are coherent, and keeps working
# after killing the MDS leader and a metaserver. Removes everything that it has created.
#
#   scripts/demo_cluster.sh [CURVEFS]       DEMO_SOURCE names the tree to copy (default /usr/include/linux).
set -euo pipefail

curvefs=$(readlink -f "${1:-build/release/curvefs}")
source=${DEMO_SOURCE:-/usr/include/linux}
fail() {
  echo "demo: $1" >&2
  exit 1
}
skip() {
  echo "skipping the cluster demo: $1"
  exit 77
}
[ -x "$curvefs" ] || fail "$curvefs does not exist; run 'make' first"
[ -x /usr/bin/etcd ] || skip "etcd is not installed (apt-get install etcd-server)"
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || skip "curvefs-metaserver is not part of a client-only build"
[ -d "$source" ] || fail "$source does not exist; set DEMO_SOURCE to another directory"

work=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-demo-cluster.XXXXXX")
cluster=$work/cluster one=$work/one two=$work/two log=$work/errors
mkdir "$one" "$two"
cleanup() {
  local code=$?
  trap - EXIT INT TERM
  for mnt in "$one" "$two"; do
    ! grep -qF " $mnt fuse" /proc/mounts || "$curvefs" umount "$mnt" 2>/dev/null || umount -l "$mnt" 2>/dev/null || true
  done
  "$curvefs" cluster down --force "$cluster" >/dev/null 2>&1 || true
  if [ $code -ne 0 ]; then
    echo "demo: failed" >&2
    [ ! -s "$log" ] || head -20 "$log" >&2
  fi
  rm -rf --one-file-system "$work"
  exit $code
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# step TEXT COMMAND…: runs the command and prints its duration.
step() {
  local text=$1 start ms
  shift
  printf '  %-58s' "$text"
  start=$(date +%s%N)
  "$@" >"$work/out" 2>"$log" || { echo "failed"; cat "$work/out" >&2; exit 1; }
  ms=$((($(date +%s%N) - start) / 1000000 + 1))
  printf '%6d.%02d s\n' $((ms / 1000)) $((ms % 1000 / 10))
}
write_one() { echo "written on the first mount" >"$one/hello"; }
read_two() { [ "$(cat "$two/hello")" = "written on the first mount" ]; }
same() { diff -r --no-dereference "$source" "$1"; }
more() { for i in $(seq 50); do echo "file $i" >"$1/more/$i"; done; }
compare_more() { for i in $(seq 50); do [ "$(cat "$2/more/$i")" = "file $i" ] && cmp "$1/more/$i" "$2/more/$i"; done; }
wait_until_healthy() { for _ in $(seq 300); do "$curvefs" status && return; sleep 0.1; done; return 1; }

echo
echo "Starting a cluster on this machine: three etcd members, three MDS and three metaservers"
"$curvefs" cluster up "$cluster" >"$work/out" 2>"$log" || { cat "$work/out" >&2; exit 1; }
sed -n '/ready after/p' "$work/out"
CURVEFS_MDS=$(sed -n 's/^ *export CURVEFS_MDS=//p' "$work/out")
export CURVEFS_MDS
source_url=mds://$CURVEFS_MDS/demo
step "create a file system (curvefs fs create demo)" "$curvefs" fs create demo --data "dir:$cluster/objects/demo"
step "mount it (curvefs mount mds://…/demo)" "$curvefs" mount "$source_url" "$one"
step "mount it a second time" "$curvefs" mount "$source_url" "$two"
step "write a file on the first mount" write_one
step "read it on the second" read_two
step "copy a tree in on the first (cp -a $source)" cp -a "$source" "$one/copy"
step "compare every byte on the second (diff -r)" same "$two/copy"
leader=$("$curvefs" cluster status "$cluster" | awk '$NF == "leader" { print $1 }')
step "kill the MDS leader ($leader)" "$curvefs" cluster kill "$cluster" "$leader"
step "kill a metaserver (metaserver1)" "$curvefs" cluster kill "$cluster" metaserver1
mkdir "$one/more"
step "write 50 files on the second mount" more "$two"
step "compare them on both" compare_more "$one" "$two"
step "query the new MDS leader (curvefs fs list)" "$curvefs" fs list
step "restart both" sh -c "'$curvefs' cluster start '$cluster' $leader && '$curvefs' cluster start '$cluster' metaserver1"
step "wait until it is healthy (curvefs status)" wait_until_healthy
step "unmount both" sh -c "'$curvefs' umount '$one' && '$curvefs' umount '$two'"
step "stop the cluster" "$curvefs" cluster down "$cluster"
echo
echo "Nothing was lost. To start a cluster of your own:"
echo
echo "  $curvefs cluster up ~/cluster      # prints the address of its web console, and the next steps"
