#!/usr/bin/env bash
# Demonstrates a cluster on this machine: mounts one file system twice, shows that the mounts are coherent, and keeps working
# after killing the MDS leader and a metaserver. Removes everything that it has created.
#
#   scripts/demo_cluster.sh [CURVEFS]       DEMO_SOURCE names the tree to copy (default /usr/include/linux).
set -euo pipefail

source=${DEMO_SOURCE:-/usr/include/linux}
. "$(dirname "$0")/demo_common.sh"

skip() {
  echo "skipping the cluster demo: $1"
  exit 77
}
command -v etcd >/dev/null || skip "etcd is not installed (apt-get install etcd-server)"
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || skip "curvefs-metaserver is not part of a client-only build"

write_one() { echo "written on the first mount" >"$one/hello"; }
read_two() { [ "$(cat "$two/hello")" = "written on the first mount" ]; }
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
if can_mount; then
  step "mount it (curvefs mount mds://…/demo)" "$curvefs" mount "$source_url" "$one"
  step "mount it a second time" "$curvefs" mount "$source_url" "$two"
  step "write a file on the first mount" write_one
  step "read it on the second" read_two
  step "copy a tree in on the first (cp -a $source)" cp -a "$source" "$one/copy"
  step "compare every byte on the second (diff -r)" same "$two/copy"
else
  step "copy a tree in (curvefs cp -r $source)" "$curvefs" cp -r "$source" curvefs://demo/copy
  step "compare every byte with another client" same_url curvefs://demo/copy
fi
leader=$("$curvefs" cluster status "$cluster" | awk '$NF == "leader" { print $1 }')
step "kill the MDS leader ($leader)" "$curvefs" cluster kill "$cluster" "$leader"
step "kill a metaserver (metaserver1)" "$curvefs" cluster kill "$cluster" metaserver1
if can_mount; then
  mkdir "$one/more"
  step "write 50 files on the second mount" more "$two"
  step "compare them on both" compare_more "$one" "$two"
else
  step "copy the tree within the file system" "$curvefs" cp -r curvefs://demo/copy curvefs://demo/more
  step "compare every byte with another client" same_url curvefs://demo/more
fi
step "query the new MDS leader (curvefs fs list)" "$curvefs" fs list
step "restart both" sh -c "'$curvefs' cluster start '$cluster' $leader && '$curvefs' cluster start '$cluster' metaserver1"
step "wait until it is healthy (curvefs status)" wait_until_healthy
! can_mount || step "unmount both" sh -c "'$curvefs' umount '$one' && '$curvefs' umount '$two'"
step "stop the cluster" "$curvefs" cluster down "$cluster"
echo
echo "Nothing was lost. To start a cluster of your own:"
echo
echo "  $curvefs cluster up ~/cluster      # prints the address of its web console, and the next steps"
