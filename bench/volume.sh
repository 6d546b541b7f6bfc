#!/bin/sh
# usage: volume.sh [--rounds N] [--size MIB] [--work DIR]
#
# Measures a standalone file system on a block volume. One loop device with direct I/O serves in turn as the raw
# device for fio, as the volume, and as the ext4 of a directory store. The metadata is always in DIR. Prints the
# medians and their ratios. Needs root, /dev/fuse, fio, python3 and the programs curvefs and fsbench.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
build=$here/../build/release work=${TMPDIR:-/tmp} rounds=3 size=1024
while [ $# -gt 0 ]; do
  case $1 in
  --rounds) rounds=$2; shift ;;
  --size) size=$2; shift ;;
  --work) work=$2; shift ;;
  *) sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
base=$(mktemp -d "$work/curvefs-volume.XXXXXX")
mnt=$base/mnt device=
mkdir "$mnt"
cleanup() {
  status=$?
  trap - EXIT INT TERM
  ! mountpoint -q "$mnt" || umount -l "$mnt"
  ! mountpoint -q "$base/fs/objects" || umount -l "$base/fs/objects"
  [ -z "$device" ] || losetup --detach "$device"
  rm -rf "$base"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

# Every system starts on a sparse image, because the volume discards the space that it frees.
new_device() {
  [ -z "$device" ] || losetup --detach "$device"
  rm -rf "$base/image" "$base/fs"
  truncate -s $((4 * size + 2048))M "$base/image"
  device=$(losetup --find --show --direct-io=on "$base/image")
  sync
}

# sequential SYSTEM FILE [FIO OPTION...] writes the file, and reads it with empty caches.
sequential() {
  system=$1 file=$2
  shift 2
  for direction in write read; do
    sync && echo 3 >/proc/sys/vm/drop_caches
    fio --name=sequential --filename="$file" --rw=$direction --bs=4m --size="${size}m" --end_fsync=1 \
      --fallocate=none --output-format=json "$@" |
      python3 -c "import json, sys
print('$system sequential_$direction', json.load(sys.stdin)['jobs'][0]['$direction']['bw_bytes'] / 1e6)"
  done >>"$base/rows"
}

measure_mount() {
  system=$1
  shift
  "$build/curvefs" mount --standalone "$base/fs" "$mnt" "$@"
  sequential "$system" "$mnt/file"
  "$build/bench/fsbench" "$mnt" --quick --only small,big | awk -v s="$system" '/^(small|big.rand_read)/ {print s, $1, $2}' \
    >>"$base/rows"
  "$build/curvefs" umount "$mnt"
}

for _ in $(seq "$rounds"); do
  new_device
  sequential fio "$device" --direct=1 --ioengine=libaio --iodepth=4
  new_device
  measure_mount volume --data "volume:$device"
  new_device
  mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$device"
  "$build/curvefs" mount --standalone "$base/fs" "$mnt"
  "$build/curvefs" umount "$mnt"
  mv "$base/fs/objects" "$base/objects"
  mkdir "$base/fs/objects"
  mount "$device" "$base/fs/objects"
  rmdir "$base/fs/objects/lost+found"
  cp -a "$base/objects/." "$base/fs/objects"
  rm -r "$base/objects"
  measure_mount directory
  umount "$base/fs/objects"
done

python3 - "$base/rows" <<'P'
import collections, statistics, sys
rows = collections.defaultdict(lambda: collections.defaultdict(list))
for system, name, value in map(str.split, open(sys.argv[1])):
    rows[name][system].append(float(value))
print("| Row | Volume | `fio` | Directory store | Volume / `fio` | Volume / directory |")
print("| --- | ---: | ---: | ---: | ---: | ---: |")
for name, values in rows.items():
    volume, *others = (statistics.median(values[s]) if values[s] else None for s in ("volume", "fio", "directory"))
    cells = [f"{v:,.0f}" if v else "" for v in (volume, *others)] + [f"{volume / v:.2f}" if v else "" for v in others]
    print(f"| {name} | {' | '.join(cells)} |")
P
