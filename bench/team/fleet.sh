#!/bin/sh
# usage: fleet.sh curvefs|juicefs|local [STEP]...
#
# Runs fleetbench.py on several mounts with disk caches, next to their metadata servers. The data is in MinIO behind a
# delayed link. Each step starts with fresh mounts and empty caches. `local` uses a directory on the same disk instead.
# The default steps are checkpoint, write, model_one, model_all, epochs and columns; fleetbench.py lists the others.
#
# Environment, besides that of cloud.sh:
#   MOUNTS          The number of mounts (default: 4).
#   MOUNT_OPTIONS   For example "--cache-group bench".
#   LINK_MB         The bandwidth of the link in MB/s (default: no limit).
#   HTTPS           If set, MinIO uses TLS.
#   PYTHON          The interpreter (default: python3).
#
# Needs what cloud.sh needs, and etcd or redis-server.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
case ${1:-} in
curvefs | juicefs | local) system=$1; shift ;;
*) sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2 ;;
esac
[ $# -gt 0 ] || set -- checkpoint write model_one model_all epochs columns
rtt_us=${RTT_US:-20000} DISK_SIZE=${DISK_SIZE:-20G} names=$(seq -f m%g "${MOUNTS:-4}")
curvefs=${CURVEFS:-$here/../../build/release/curvefs} juicefs=${JUICEFS:-juicefs} minio=${MINIO:-minio}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/curvefs-bench
. "$here/environment.sh"

start_curvefs() {
  on_client "$curvefs" cluster up "$disk/cluster" >"$disk/up.log" 2>&1 || die_with_log up "the cluster did not start"
  mds=$(grep -o -m 1 'mds://[0-9.:,]*' "$disk/up.log")
  on_client "$curvefs" fs create fleet --data s3://bench/fs --s3-endpoint "$endpoint" --mds "${mds#mds://}" >/dev/null
  export FLEET_SOURCE="$mds/fleet" CURVEFS="$curvefs"
}
mount_curvefs() {
  start_process "$1" "$clients" "$curvefs" mount -f "$FLEET_SOURCE" "$disk/$1" --cache-dir "$disk/$1.cache" ${MOUNT_OPTIONS:-}
}
stop_curvefs() { on_client "$curvefs" cluster down "$disk/cluster" --force >/dev/null 2>&1; }

start_juicefs() {
  start_process redis "$clients" redis-server --bind 127.0.0.1 --dir "$disk" --appendonly yes --save ''
  await 30 on_client "$juicefs" format --storage minio --bucket "$endpoint/bench" --trash-days 0 \
    --access-key "$AWS_ACCESS_KEY_ID" --secret-key "$AWS_SECRET_ACCESS_KEY" redis://127.0.0.1/1 fleet || die "juicefs format failed"
}
mount_juicefs() {
  start_process "$1" "$clients" "$juicefs" mount --no-usage-report --no-agent --backup-meta 0 --cache-dir "$disk/$1.cache" \
    ${MOUNT_OPTIONS:-} redis://127.0.0.1/1 "$disk/$1"
}
stop_juicefs() { stop_process redis; }

start_local() { mkdir "$disk/files"; }
mount_local() {
  rmdir "$disk/$1"
  umount "$disk" && mount -o noatime,nodiscard "$loop" "$disk" # This empties the page cache.
  ln -s files "$disk/$1"
}
stop_local() { :; }

unmount_all() {
  for point in $names; do
    detach "$disk/$point"
    stop_process "$point"
    rm -rf "$disk/$point.cache"
    rm -df "$disk/$point"
  done
}

[ "$(id -u)" = 0 ] || die "needs root"
require ip nsenter g++ curl python3 "$minio"
mkdir -p "$cache"
build_link

base=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-fleet.XXXXXX")
disk=$base/disk
cleanup() {
  status=$?
  trap - EXIT INT TERM
  set +e
  unmount_all
  "stop_$system"
  stop_process minio
  stop_link
  remove_disk
  rm -rf --one-file-system "$base"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

create_disk
if [ "$system" = local ]; then
  ip netns add "$clients"
else
  start_link
  start_minio "$server_address:9000"
fi
on_client ip link set lo up
"start_$system"
for step in "$@"; do
  for point in $names; do
    mkdir "$disk/$point"
    "mount_$system" "$point"
    [ "$system" = local ] || await 30 is_mounted "$disk/$point" || die_with_log "$point" "the mount did not appear"
  done
  (cd "$disk" && on_client "${PYTHON:-python3}" "$here/fleetbench.py" "$step" $names)
  unmount_all
done
