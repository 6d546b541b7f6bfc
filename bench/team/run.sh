#!/bin/sh
# usage: run.sh SYSTEM [TEAMBENCH_OPTION...]
#
# Runs teambench.py on several mounts of one file system. The servers run in one network namespace and the mounts in
# another, with a delayed link between them. All state is on a fresh ext4 image.
#
#   SYSTEM   curvefs         a CurveFS cluster
#            standalone      one standalone CurveFS mount, as an upper bound
#            local           a directory on the same disk, as an upper bound
#            juicefs         JuiceFS, with its metadata in three etcd members
#            cephfs          CephFS with three OSDs, through ceph-fuse
#            moosefs         MooseFS 3, with one master and one chunk server
#
# Environment:
#   MOUNTS          The number of mounts (default: 4).
#   RTT_US          The round-trip time of the link in microseconds (default: 500).
#   CURVEFS         The curvefs program (default: build/release/curvefs).
#   JUICEFS         The juicefs program (default: the one on PATH, or else the one that setup.sh has built).
#   FS_OPTIONS      Options for `curvefs fs create`, such as "--partitions 3".
#   MOUNT_OPTIONS   Options for `curvefs mount` or `juicefs mount`.
#   DISK_SIZE       The size of the image, which is created in TMPDIR (default: 16G).
#   COSTS           If set, the messages, context switches and CPU time of each row are printed before it.
#   RUN             A command to run instead of teambench.py. The mount points are appended to it.
#
# CurveFS and JuiceFS store file data in a directory, so their data does not cross the link, unlike that of CephFS and
# MooseFS. The create, rm_rf and stat rows involve no file data.
#
# Needs root, /dev/fuse, /dev/net/tun, loop devices, and what `scripts/deps.sh bench` installs. Caches its tools in
# ~/.cache/curvefs-bench. Cleans up all mounts and processes on exit.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
case ${1:-} in
curvefs | standalone | local | juicefs | cephfs | moosefs) system=$1; shift ;;
*) sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2 ;;
esac
mounts=${MOUNTS:-4} rtt_us=${RTT_US:-500} DISK_SIZE=${DISK_SIZE:-16G}
curvefs=${CURVEFS:-$here/../../build/release/curvefs}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/curvefs-bench
juicefs=${JUICEFS:-$(command -v juicefs || echo "$cache/juicefs")}
. "$here/environment.sh"
. "$here/systems.sh"

[ "$(id -u)" = 0 ] || die "needs root"
[ -e /dev/fuse ] || die "/dev/fuse does not exist; load the fuse module"
require ip nsenter g++ python3
"check_$system"
mkdir -p "$cache"
build_link
build_archive "$cache/team-tree.tar"

base=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-team.XXXXXX")
disk=$base/disk
cleanup() {
  status=$?
  trap - EXIT
  trap '' INT TERM
  set +e
  for i in $(seq "$mounts"); do detach "$disk/m$i"; done
  for i in $(seq "$mounts"); do stop_process "m$i"; done
  "stop_$system"
  stop_link
  remove_disk
  rm -rf --one-file-system "$base"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

create_disk
start_link
"start_$system"
for i in $(seq "$mounts"); do
  mkdir "$disk/m$i"
  "mount_$system" "m$i"
  [ "$system" = local ] || await 30 is_mounted "$disk/m$i" || die_with_log "m$i" "mount $i did not appear"
  set -- "$@" "$disk/m$i"
done
export CURVEFS="$curvefs" SERVER_NAMESPACE="$servers"
if [ -n "${RUN:-}" ]; then
  $RUN "$@"
else
  python3 "$here/teambench.py" --tar "$cache/team-tree.tar" "$@"
fi
