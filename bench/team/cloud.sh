#!/bin/sh
# usage: cloud.sh curvefs|juicefs [write|read|shuffle|random]...
#
# Runs cloudbench.py on one mount with local metadata and no disk cache, whose data is in MinIO behind a delayed link.
# Each step starts with a fresh mount. The default is all steps; the others read what `write` has written.
#
# Environment:
#   RTT_US          The round-trip time in microseconds (default: 20000, the latency of a cloud object store).
#   CURVEFS         The curvefs program (default: build/release/curvefs).
#   JUICEFS, MINIO  The juicefs and minio programs (default: those on PATH). conda-forge has the package minio-server.
#   MOUNT_OPTIONS   Options for `curvefs mount` or `juicefs mount`.
#   DISK_SIZE       The size of the image, which is created in TMPDIR (default: 8G).
#
# Needs root, /dev/fuse, /dev/net/tun, loop devices, g++, iproute2, curl and Python 3.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
case ${1:-} in
curvefs | juicefs) system=$1; shift ;;
*) sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2 ;;
esac
[ $# -gt 0 ] || set -- write read shuffle random
rtt_us=${RTT_US:-20000} DISK_SIZE=${DISK_SIZE:-8G}
curvefs=${CURVEFS:-$here/../../build/release/curvefs} juicefs=${JUICEFS:-juicefs} minio=${MINIO:-minio}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/curvefs-bench
. "$here/environment.sh"

mount_curvefs() {
  start_process mount "$clients" "$curvefs" mount -f --standalone "$disk/meta" "$disk/mnt" --data s3://bench/fs \
    --s3-endpoint $endpoint ${MOUNT_OPTIONS:-}
}
mount_juicefs() {
  [ -e "$disk/meta.db" ] || on_client "$juicefs" format --storage minio --bucket $endpoint/bench --trash-days 0 \
    --access-key $AWS_ACCESS_KEY_ID --secret-key $AWS_SECRET_ACCESS_KEY "sqlite3://$disk/meta.db" bench >"$disk/format.log" 2>&1
  start_process mount "$clients" "$juicefs" mount --no-usage-report --no-agent --backup-meta 0 --cache-size 0 \
    ${MOUNT_OPTIONS:-} "sqlite3://$disk/meta.db" "$disk/mnt"
}

[ "$(id -u)" = 0 ] || die "needs root"
require ip nsenter g++ curl python3 "$minio"
mkdir -p "$cache"
build_link

base=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-cloud.XXXXXX")
disk=$base/disk
cleanup() {
  status=$?
  trap - EXIT INT TERM
  set +e
  detach "$disk/mnt"
  stop_process mount
  stop_process minio
  stop_link
  remove_disk
  rm -rf --one-file-system "$base"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

create_disk
mkdir "$disk/mnt"
start_link
start_minio 127.0.0.1:9000
for step in "$@"; do
  "mount_$system"
  await 30 is_mounted "$disk/mnt" || die_with_log mount "the mount did not appear"
  python3 "$here/cloudbench.py" "$step" "$disk/mnt"
  detach "$disk/mnt"
  stop_process mount
done
