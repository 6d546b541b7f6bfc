#!/bin/sh
# mds_data.sh [--curvefs BIN] [--work DIR] [--keep]: what a mount of a cluster's file system makes of its data: compressed and encrypted,
# and with write-back, at two mounts. Leaves nothing mounted or running.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
curvefs=${CURVEFS:-$root/build/release/curvefs}
base= keep=
while [ $# -gt 0 ]; do
  case $1 in
  --curvefs) curvefs=$2; shift ;;
  --work) base=$2; shift ;;
  --keep) keep=1 ;;
  *) sed -n '2,3s/^# //p' "$0" >&2; exit 2 ;;
  esac
  shift
done
[ -e /dev/fuse ] || { echo "mds_data: no /dev/fuse here" >&2; exit 77; }
[ -x /usr/bin/etcd ] || { echo "mds_data: no etcd here" >&2; exit 77; }
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || { echo "mds_data: no curvefs-metaserver here" >&2; exit 77; }
base=$(mktemp -d "${base:-${TMPDIR:-/tmp}}/curvefs-mds-data.XXXXXX")
mkdir "$base/1" "$base/2"
dir=$base/cluster mnt=$base/1 other=$base/2
. "$root/test/support/mount.sh"
cleanup() {
  status=$?
  trap - EXIT INT TERM
  cd /
  for m in "$mnt" "$other"; do ! grep -q " $m fuse" /proc/mounts || "$curvefs" umount --no-wait "$m" || umount -l "$m" || true; done
  end_process "$daemon" KILL
  "$curvefs" cluster down --force "$dir" >/dev/null 2>&1 || true
  if [ -n "$keep" ] && [ $status != 0 ]; then echo "kept: $base"; else rm -rf "$base"; fi
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM
json() { python3 -c "import json, sys; d = json.load(sys.stdin); print($1)"; }
expect() { # expect CODE TEXT command...: its exit code, and what it says
  want=$1 text=$2; shift 2
  set +e; "$@" >"$base/out" 2>&1; got=$?; set -e
  [ "$got" = "$want" ] || fail "'$*' returned $got, not $want: $(cat "$base/out")"
  grep -q "$text" "$base/out" || fail "'$*' does not say '$text': $(cat "$base/out")"
}
attach() { at=$1; shift; "$curvefs" mount "$place" "$at" --log-file "$base/mount.log" "$@" || { fail "$at is not mounted"; exit 1; }; }

"$curvefs" cluster up --etcd 1 --mds 1 "$dir" >"$base/up" || { cat "$base/up"; exit 1; }
CURVEFS_MDS=$("$curvefs" cluster status --json "$dir" | json "d['mds']")
export CURVEFS_MDS

part=codes
place=mds://$CURVEFS_MDS/sealed
echo "correct horse" >"$base/pass"; echo battery >"$base/wrong"
expect 0 "is ready" "$curvefs" fs create sealed --data "dir:$dir/objects/sealed" --compress zstd --encrypt-passphrase-file "$base/pass"
expect 0 "compression zstd" "$curvefs" fs info sealed
expect 0 "opened by its passphrase" "$curvefs" fs info sealed
! "$curvefs" fs list --json | grep -q scrypt || fail "'fs list' shows the wrapped key"
expect 32 "is encrypted; give its passphrase" "$curvefs" mount "$place" "$mnt"
expect 32 "passphrase" "$curvefs" mount "$place" "$mnt" --encrypt-passphrase-file "$base/wrong"
expect 32 "leave --compress out" "$curvefs" mount "$place" "$mnt" --encrypt-passphrase-file "$base/pass" --compress lz4
attach "$mnt" --encrypt-passphrase-file "$base/pass" --cache-dir "$base/cache"
CURVEFS_PASSPHRASE="correct horse" "$curvefs" mount "$place" "$other" --log-file "$base/mount.log" || fail "not mounted with a passphrase in the environment"
yes "a line that everybody would know" | head -c 9000001 >"$base/large"
cp "$base/large" "$mnt/large"
cmp "$base/large" "$other/large" || fail "the other mount reads something else"
for bytes in 100 50000; do
  head -c $bytes "$base/large" | dd of="$mnt/synced$bytes" conv=fsync status=none
  cmp -n $bytes "$base/large" "$other/synced$bytes" || fail "the other mount reads something else of a small file"
done
! grep -rl -D skip "everybody would know" "$dir" "$base/cache" || fail "it can be read in the objects, or the metadata"
[ "$(du -sk "$dir/objects/sealed" | cut -f 1)" -lt 2000 ] || fail "it is not compressed: $(du -sk "$dir/objects/sealed")"
grep -qx 'fs.compress = "zstd"' "$mnt/.config" && grep -qx 'fs.encrypted = true' "$mnt/.config" || fail ".config: $(cat "$mnt/.config")"
dd if=/dev/urandom of="$other/pieces" bs=200k count=20 oflag=sync status=none
before=$(md5sum <"$other/pieces")
expect 0 "" "$curvefs" compact "$other/pieces"
expect 0 "" "$curvefs" warmup "$mnt/pieces"
[ "$(md5sum <"$mnt/pieces")" = "$before" ] || fail "after 'compact' the other mount reads something else"
rm "$mnt/pieces" "$mnt/large" "$mnt"/synced*
no_objects() { [ -z "$(find "$dir/objects/$1/objects" -type f)" ]; }
wait_for 30 no_objects sealed || fail "objects of deleted files stay: $(find "$dir/objects/sealed" -type f | head -n 3)"
cp "$base/large" "$mnt/large"
"$curvefs" umount "$mnt" && "$curvefs" umount "$other" || fail "umount"
expect 8 "deep needs its key" "$curvefs" fsck --deep "$place"
expect 8 "passphrase" "$curvefs" fsck --deep "$place" --encrypt-passphrase-file "$base/wrong"
expect 0 "([1-9][0-9]* read and verified)" "$curvefs" fsck --deep "$place" --encrypt-passphrase-file "$base/pass"
expect 0 "([1-9][0-9]* read and verified)" env CURVEFS_PASSPHRASE="correct horse" "$curvefs" fsck --deep "$place"
# Past the MDS nobody knows how they are coded.
past=meta://$("$curvefs" topology list metaserver --json | json "','.join(m['address'] for m in d)")/$("$curvefs" partition list sealed --json | json "d[0]['copyset']")
name=$(json "d['name']" <"$dir/cluster.json")
expect 32 "only the MDS knows how" "$curvefs" mount "$past" "$mnt" --data "dir:$dir/objects/sealed/objects" --cluster "$name"
stuck=$(find "$dir/objects/sealed/objects" -type f | head -n 1)
if chattr +i "$stuck" 2>/dev/null; then
  expect 8 "the same command goes on" "$curvefs" fs delete sealed --yes --data
  chattr -i "$stuck"
  expect 0 "sealed  *data left" "$curvefs" fs list
  expect 8 "are being deleted" "$curvefs" fs create sealed --data "dir:$dir/objects/another"
fi
expect 0 "its [1-9][0-9]* objects" "$curvefs" fs delete sealed --yes --data
expect 0 "is ready" "$curvefs" fs create plain --data "dir:$dir/objects/plain"
place=mds://$CURVEFS_MDS/plain
expect 32 "without encryption" "$curvefs" mount "$place" "$mnt" --encrypt-passphrase-file "$base/pass"
env CURVEFS_PASSPHRASE=unused CURVEFS_TRASH=1d CURVEFS_META_ENGINE=rocksdb "$curvefs" mount "$place" "$mnt" --log-file "$base/mount.log" ||
  fail "environment variables that do not apply prevent the mount"
"$curvefs" umount "$mnt" || fail "umount"
expect 16 "has no unit" "$curvefs" fs update plain --trash 30
expect 0 "14d" "$curvefs" fs update plain --trash 2w
expect 0 "" "$curvefs" fs update plain --trash 0
echo "  codes: $([ $bad = 0 ] && echo ok || echo FAILED)"

part=layout
expect 16 "power of two" "$curvefs" fs create odd --data "dir:$dir/objects/odd" --block-size 3M
expect 0 "is ready" "$curvefs" fs create fine --data "dir:$dir/objects/fine" --block-size 256K --chunk-size 1M
place=mds://$CURVEFS_MDS/fine
attach "$mnt" --write-lease
for i in 1 2 3 4 5 6; do touch "$mnt/$i"; done
for at in "$base" "$mnt"; do
  cp "$base/large" "$at/cut"
  dd if="$base/large" of="$at/cut" bs=70001 seek=14 count=30 conv=notrunc oflag=sync status=none
  fallocate --punch-hole --offset 4000000 --length 1500000 "$at/cut"
  truncate -s 8000001 "$at/cut"
done
attach "$other"
cmp "$base/cut" "$other/cut" || fail "the other mount reads something else"
expect 0 "" "$curvefs" compact "$other/cut"
expect 0 "^  7 " "$curvefs" info "$other/cut"
expect 1 "too large" truncate -s 5P "$other/cut"
cp "$other/cut" "$other/copy"
cmp "$base/cut" "$mnt/copy" || fail "after 'compact' a copy is something else"
[ -z "$(find "$dir/objects/fine" -size +260k)" ] || fail "objects are larger than blocks"
"$curvefs" umount "$mnt" && "$curvefs" umount "$other" || fail "umount"
expect 0 "" "$curvefs" fsck --deep "$place"
echo "  layout: $([ $bad = 0 ] && echo ok || echo FAILED)"

part=writeback
place=mds://$CURVEFS_MDS/plain
store=$dir/objects/plain/objects
stats() { awk -v name="$1" '$1 == name { print $2 }' "$mnt/.stats"; }
waits() { [ "$(stats cache_waiting_objects)" -gt 0 ]; }
waits_nowhere() { ! "$curvefs" fs info plain | grep -q "uploads wait"; }
write_back() { # with the process in front, so that it can be killed
  "$curvefs" mount -f "$place" "$mnt" --cache-dir "$base/cache" --writeback --log-file "$base/mount.log" & daemon=$!
  wait_for 30 test -e "$mnt/.stats" || { fail "$mnt is not mounted"; exit 1; }
}
put() { head -c 3000001 /dev/urandom >"$base/$1"; dd if="$base/$1" of="$mnt/$1" bs=1M conv=fsync status=none || fail "writing $1"; }
expect 32 "needs a disk" "$curvefs" mount "$place" "$mnt" --writeback
write_back
attach "$other" --upload-wait 3s
put first
cmp "$base/first" "$other/first" || fail "the other mount does not wait for an upload"
# The store is away: what is fsynced waits on the cache disk.
mv "$store" "$store.away"
put second; put gone
inode=$(stat -c %i "$mnt/gone")
waits || fail ".stats does not show what waits: $(grep cache_ "$mnt/.stats")"
cmp "$base/second" "$mnt/second" || fail "the writer does not read what waits"
expect 0 "uploads wait in $base/cache" "$curvefs" fs info plain
! cat "$other/second" >/dev/null 2>&1 || fail "the other mount reads what is not there"
grep -q "may be waiting for its upload on the cache disk $base/cache" "$base/mount.log" || fail "the log does not say where it is: $(tail -n 3 "$base/mount.log")"
# Deleted elsewhere before it is uploaded.
rm "$other/gone"
kill_daemon
expect 0 "uploads wait in $base/cache" "$curvefs" fs info plain
mv "$store.away" "$store"
write_back
same() { cmp -s "$base/second" "$other/second"; }
wait_for 30 same || fail "after a crash of the writer the other mount does not get the data"
wait_for 30 waits_nowhere || fail "it is not said that all is uploaded: $("$curvefs" fs info plain)"
gone() { [ -z "$(find "$store" -name "*_$inode")" ]; }
wait_for 30 gone || fail "an object that was deleted before its upload came back: $(find "$store" -type f)"
# Left for the next mount.
mv "$store" "$store.away"
put third
"$curvefs" umount --no-wait "$mnt" || fail "umount --no-wait"
wait "$daemon" || fail "the writer's process returned $?"
daemon=
mv "$store.away" "$store"
attach "$mnt" --cache-dir "$base/cache"
"$curvefs" umount "$mnt" || fail "umount"
cmp "$base/third" "$other/third" || fail "umount does not wait for the upload"
wait_for 10 waits_nowhere || fail "a mount without --writeback does not finish what waits"
"$curvefs" umount "$other" || fail "umount"
echo "  writeback: $([ $bad = 0 ] && echo ok || echo FAILED)"

"$curvefs" cluster down "$dir" >/dev/null || fail "down"
[ $bad = 0 ] && echo "1 passed, 0 failed"
[ $bad = 0 ]
