#!/bin/sh
# mds_mount.sh [--curvefs BIN] [--work DIR] [--keep]: a whole cluster on this machine (`curvefs cluster up`), a file system by name, mounted twice; the
# leading MDS and a metaserver are killed; down, and up again with what was there. Leaves nothing mounted or running.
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
[ -e /dev/fuse ] || { echo "mds_mount: no /dev/fuse here" >&2; exit 77; }
[ -x /usr/bin/etcd ] || { echo "mds_mount: no etcd here" >&2; exit 77; }
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || { echo "mds_mount: no curvefs-metaserver here" >&2; exit 77; }
base=$(mktemp -d "${base:-${TMPDIR:-/tmp}}/curvefs-mds-mount.XXXXXX")
mkdir "$base/1" "$base/2"
dir=$base/cluster mnt=$base/1 other=$base/2
. "$root/test/support/mount.sh"
killed=
cleanup() {
  status=$?
  trap - EXIT INT TERM
  cd /
  for m in "$mnt" "$other" "$base/far" "$base/taken"; do ! grep -q " $m fuse" /proc/mounts || "$curvefs" umount "$m" || umount -l "$m" || true; done
  "$curvefs" cluster down --force "$dir" >/dev/null 2>&1 || true
  end_process "$helper" KILL
  [ -z "$killed" ] || kill -9 "$killed" 2>/dev/null || true
  if [ -n "$keep" ] && [ $status != 0 ]; then echo "kept: $base"; else rm -rf "$base"; fi
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

json() { python3 -c "import json, sys; d = json.load(sys.stdin); print($1)"; }
processes() { "$curvefs" cluster status --json "$dir" || [ $? = 1 ]; }
leader() { processes | json "[p['name'] for p in d['processes'] if p['leads']][0]"; }
code() { set +e; "$@" >"$base/out" 2>&1; got=$?; set -e; }
expect() { # expect CODE TEXT command...: its exit code, and what it says
  want=$1 text=$2; shift 2
  code "$@"
  [ "$got" = "$want" ] || fail "'$*' returned $got, not $want: $(cat "$base/out")"
  grep -q "$text" "$base/out" || fail "'$*' does not say '$text': $(cat "$base/out")"
}
attach() { "$curvefs" mount "$place" "$1" --log-file "$base/mount.log" || { fail "$1 is not mounted"; exit 1; }; }

part=up
expect 8 "no cluster" "$curvefs" cluster status "$dir"
"$curvefs" cluster up "$dir" >"$base/up" || { cat "$base/up"; exit 1; }
grep -q "metaserver3 .*ready after" "$base/up" || fail "it does not say what is ready: $(cat "$base/up")"
mds=$(processes | json "d['mds']")
CURVEFS_MDS=$mds; export CURVEFS_MDS
expect 0 healthy "$curvefs" status
expect 0 "is up already" "$curvefs" cluster up "$dir"
expect 16 "keeps them" "$curvefs" cluster up "$dir" --metaservers 5

part=fs
expect 8 "no file system 'home'" "$curvefs" fs info home
expect 16 "data is needed" "$curvefs" fs create home
mkdir "$base/taken"; echo mine >"$base/taken/file"
expect 8 "not empty" "$curvefs" fs create home --data "dir:$base/taken"
expect 8 "no file system 'home'" "$curvefs" fs info home
expect 0 "is ready" "$curvefs" fs create home --data "dir:$dir/objects/home" --capacity 64M
expect 8 "there is a file system" "$curvefs" fs create home --data "dir:$base/another"
expect 8 "another file system" "$curvefs" fs create second --data "dir:$dir/objects/home"
expect 0 "read-write" "$curvefs" partition list home
expect 0 "ready" "$curvefs" copyset list
expect 0 "metaserver 3" "$curvefs" topology list
online() { "$curvefs" status --operators | grep -q "metaserver $1 is online"; }
for i in 1 2 3; do wait_for 60 online $i || fail "metaserver $i is not online: $("$curvefs" status --operators)"; done
expect 0 "zone2 *online" "$curvefs" topology list metaserver
[ "$("$curvefs" topology list metaserver --json | json "[m['health'] for m in d]")" = "['online', 'online', 'online']" ] || fail "not all are online: $("$curvefs" topology list metaserver)"
[ "$("$curvefs" status --operators --json | json "len(d['operators']), len(d['events']) >= 3")" = "0 True" ] || fail "operators: $("$curvefs" status --operators --json)"
expect 8 "has metaservers" "$curvefs" topology delete server host1

part=mounts
place=mds://$mds/home
expect 32 "no file system 'nothing'" "$curvefs" mount "mds://$mds/nothing" "$mnt"
expect 32 "fs update" "$curvefs" mount "$place" "$mnt" --capacity 1G
mv "$dir/objects/home" "$dir/objects/away"
expect 32 "curvefs.json is missing" "$curvefs" mount "$place" "$mnt"
mv "$dir/objects/away" "$dir/objects/home"
for name in "$(printf 'caf\351')" "$(printf '\342\202\254%.0s' $(seq 85))"; do  # no UTF-8; long
  mkdir "$base/$name"; attach "$base/$name"
  "$curvefs" umount "$base/$name" || fail "umount of an odd mount point"
done
attach "$mnt"
attach "$other"
expect 32 "mounted" "$curvefs" mount "$place" "$mnt"
expect 8 "is mounted 2 times" "$curvefs" fs delete home --yes
expect 8 "would hang" "$curvefs" cluster down "$dir"
echo one >"$mnt/f"; [ "$(cat "$other/f")" = one ] || fail "the other mount reads '$(cat "$other/f")'"
cp -r /usr/include/linux "$mnt/tree"; diff -r /usr/include/linux "$other/tree" || fail "the other has another tree"
! head -c 100000000 /dev/zero >"$mnt/large" 2>/dev/null || ! sync "$mnt/large" 2>/dev/null || fail "more than the capacity fits"
rm -f "$mnt/large"
expect 0 "128MiB" "$curvefs" fs update home --capacity 128M

part=caches
calls() { awk '$1 == "meta_calls" { print $2 }' "$1/.stats"; }
"$curvefs" mount "$place" "$base/taken" --attr-cache 10m --entry-cache 10m --log-file "$base/mount.log" || fail "not mounted with caches"
asked() { # asked MOUNT: requests of 1,000 stats
  stat "$1/tree/fuse.h" >/dev/null
  before=$(calls "$1")
  python3 -c 'import os, sys
for i in range(1000): os.stat(sys.argv[1])' "$1/tree/fuse.h"
  echo $(($(calls "$1") - before))
}
# By its lease a mount knows what others have done as soon as they know it themselves, and asks when that has run out: more often where the machine is so
# busy that the leader's own lease runs out, but not always. Without a lease it is 1,000 at least, always.
few() { now=$(asked "$mnt"); echo "$now" >>"$base/asked"; [ "$now" -le 100 ]; }
wait_for 30 few || fail "1,000 stats of a/b ask $(tr '\n' ' ' <"$base/asked")times in spite of the lease"
now=$(asked "$base/taken")
[ "$now" -le 5 ] || fail "with --attr-cache 1,000 stats ask $now times"
for i in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do
  chmod 6$((i % 8))0 "$other/f"; [ "$(stat -c %a "$mnt/f")" = 6$((i % 8))0 ] || fail "the other mount sees an old mode"
  mv "$other/f" "$other/f$i"; [ ! -e "$mnt/f" ] && [ -e "$mnt/f$i" ] || fail "the other mount sees an old name"
  mv "$mnt/f$i" "$mnt/f"; [ ! -e "$other/f$i" ] && [ -e "$other/f" ] || fail "the first mount sees an old name"
done
python3 - "$mnt" "$other" <<'EOF' || fail "times of what is written"
import os, sys, time
here, there = sys.argv[1] + "/times", sys.argv[2] + "/times"
def fresh():
    fd = os.open(here, os.O_CREAT | os.O_RDWR); os.utime(fd, (1000, 1000)); return fd
def expect(what, *values):
    assert len(set(values)) == 1, f"{what}: {values}"
fd = fresh(); os.write(fd, b"x"); at = os.fstat(fd).st_mtime_ns
assert abs(at / 1e9 - time.time()) < 60, "a write does not show in the time of its file"
os.close(fd); expect("closed", at, os.stat(here).st_mtime_ns, os.stat(there).st_mtime_ns)
fd = fresh(); os.write(fd, b"yy"); os.utime(fd, (2000, 2000)); os.close(fd)
expect("set before it is closed", 2000, os.stat(here).st_mtime, os.stat(there).st_mtime)
fd = fresh(); os.write(fd, b"z"); os.fchmod(fd, 0o600); os.close(fd)
assert os.stat(there).st_mtime > 2000, "a change of the mode takes the time of a write away"
fd = fresh(); os.write(fd, b"z" * 5000); os.utime(fd, (3000, 3000)); os.write(fd, b"w"); os.close(fd)
assert os.stat(there).st_mtime > 3000 and os.stat(there).st_size == os.stat(here).st_size, "written again"
expect("after all", os.stat(here).st_mtime_ns, os.stat(there).st_mtime_ns)
os.unlink(here)
EOF
mkdir "$mnt/many"
(cd "$mnt/many" && seq 1 2000 | xargs touch)
before=$(calls "$other")
[ "$(ls -l "$other/many" | wc -l)" = 2001 ] || fail "ls -l of 2,000 files"
# 20 at most where nothing else runs; a lease that runs out meanwhile costs one more.
[ $(($(calls "$other") - before)) -le 60 ] || fail "ls -l of 2,000 files asks $(($(calls "$other") - before)) times"
rm -rf "$mnt/many"
chmod 640 "$base/taken/f"; [ "$(stat -c %a "$mnt/f")" = 640 ] || fail "the mount without caches sees an old mode"
"$curvefs" umount "$base/taken" || fail "umount"

part=tools
dd if=/dev/urandom of="$mnt/pieces" bs=8k count=200 oflag=sync status=none
before=$(md5sum <"$mnt/pieces")
expect 0 "length *1638400" "$curvefs" info "$mnt/pieces"
expect 0 "fs.place\|place" "$curvefs" info "$mnt"
expect 0 "compact\|file" "$curvefs" compact "$mnt/pieces"
[ "$(md5sum <"$other/pieces")" = "$before" ] || fail "after 'compact' the other mount reads something else"
expect 8 "no disk cache" "$curvefs" warmup "$mnt/pieces"
expect 8 "fs update" "$curvefs" quota set "$mnt" --bytes 1G
mkdir "$base/warm"
"$curvefs" mount "$place" "$base/taken" --cache-dir "$base/warm" --log-file "$base/mount.log" || fail "not mounted with a disk cache"
expect 0 "" "$curvefs" warmup "$base/taken/tree" "$base/taken/pieces"
[ -n "$(find "$base/warm" -type f -size +100k)" ] || fail "warmup brings nothing: $(cat "$base/out")"
"$curvefs" umount "$base/taken" || fail "umount"
rm "$mnt/pieces"
# A mount that is killed leaves a record, and does not stand in the way of the next one at its place.
"$curvefs" mount -f "$place" "$base/taken" --log-file "$base/mount.log" & killed=$!
wait_for 30 grep -q " $base/taken fuse" /proc/mounts || fail "not mounted in front"
kill -9 $killed; wait $killed 2>/dev/null || true; killed=
umount -l "$base/taken" 2>/dev/null || true
"$curvefs" mount "$place" "$base/taken" --log-file "$base/mount.log" || fail "who was killed stands in the way"
"$curvefs" umount "$base/taken" || fail "umount"

part=trash
expect 16 "whole seconds" "$curvefs" fs update home --trash 1500ms
expect 32 "fs update" "$curvefs" mount "$place" "$base/taken" --trash 1d
rm "$mnt/taken" 2>/dev/null || true; [ ! -e "$mnt/.trash" ] || fail "there is a trash that nobody asked for"
expect 0 "kept for 7d" "$curvefs" fs update home --trash 7d
expect 16 "no trash" "$curvefs" fs update home
keeps() { echo "$2" >"$1/$2" && rm "$1/$2" && [ -n "$(find "$mnt"/.trash/*/ -name "*-$2")" ]; }
for m in "$mnt" "$other"; do wait_for 30 keeps "$m" "by$(basename "$m")" || fail "$m does not keep what it deletes"; done
[ "$(ls "$mnt/.trash" | wc -l)" -le 2 ] && [ "$(stat -c '%a %u' "$other/.trash")" = "700 0" ] || fail "the trash: $(ls -lR "$mnt/.trash")"
kept=$(find "$other"/.trash/*/ -name "*-by1" | head -n 1)
mv "$kept" "$other/back" && [ "$(cat "$mnt/back")" = by1 ] || fail "what one mount deleted another does not bring back"
rm "$other/back"; [ ! -e "$mnt/back" ] || fail "the other mount still sees a name that went to the trash"
! rmdir "$mnt/.trash" 2>/dev/null && ! mv "$other/.trash" "$other/t" 2>/dev/null || fail "the trash can be taken away"
# Two mounts that delete at the same time do not wait for one another, though both put it into the same directory.
mkdir "$mnt/a" "$mnt/b"; (cd "$mnt/a" && seq 0 20 | xargs touch); (cd "$other/b" && seq 0 20 | xargs touch)
news() { awk '$1 == "meta_lease_news" { print $2 }' "$1/.stats"; }
rm "$mnt/a/0" "$other/b/0"
before=$(news "$mnt")
for i in $(seq 1 20); do rm "$mnt/a/$i" "$other/b/$i"; done
[ $(($(news "$mnt") - before)) -le 30 ] || fail "20 deletions by each of two mounts are $(($(news "$mnt") - before)) news to one"
rmdir "$mnt/a" "$other/b"
# What is too old goes when somebody looks, as a new mount does at once.
mkdir -p "$mnt/.trash/2020-01-01-00/d/e"; echo old >"$mnt/.trash/2020-01-01-00/d/e/f"; mkdir "$mnt/.trash/mine"
attach "$base/taken"
emptied() { [ ! -e "$mnt/.trash/2020-01-01-00" ]; }
wait_for 20 emptied || fail "the trash is not emptied: $(ls -R "$mnt/.trash")"
[ -d "$mnt/.trash/mine" ] && [ -n "$(find "$mnt"/.trash/*/ -name "*-back")" ] || fail "more than what was too old is gone"
"$curvefs" umount "$base/taken" || fail "umount"

part=unprivileged
chmod 711 "$base"
python3 "$here/unprivileged.py" "$mnt" "$other" >"$base/out" 2>&1 || fail "$(tail -n 3 "$base/out")"

part=quotas
below() { getfattr --absolute-names --only-values -n "curvefs.dir.$1" "$2"; }
[ "$(below rfiles "$other/tree") $(below rsubdirs "$mnt/tree")" = "$(find /usr/include/linux ! -type d | wc -l) $(find /usr/include/linux -mindepth 1 -type d | wc -l)" ] ||
  fail "below the tree: $(below rfiles "$other/tree") files, $(below rsubdirs "$mnt/tree") directories"
mkdir -p "$mnt/ann/sub"
expect 0 "1MiB" "$curvefs" quota set "$mnt/ann" --bytes 1M --inodes 3
expect 0 "/ann" "$curvefs" quota list "$other"
head -c 600000 /dev/zero >"$other/ann/sub/a"; [ "$(below rbytes "$mnt/ann")" = 600000 ] || fail "rbytes is $(below rbytes "$mnt/ann")"
[ "$(stat -f -c '%b %S' "$other/ann/sub" | awk '{ print $1 * $2 }')" = 1048576 ] || fail "statfs below a quota: $(stat -f "$other/ann/sub")"
python3 - "$other/ann/b" <<'EOF' || fail "more than the quota fits"
import errno, os, sys
fd = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
os.write(fd, b"x" * 600000)
if os.fork() == 0: os._exit(0)  # whose close is told first, and not the only one
os.wait()
try: os.fsync(fd)
except OSError as e: os._exit(e.errno != errno.EDQUOT)
os._exit(1)
EOF
! mkdir "$mnt/ann/c" 2>"$base/out" && grep -q "quota" "$base/out" || fail "more inodes than the quota fit: $(cat "$base/out")"
expect 0 "are right" "$curvefs" quota check "$mnt"
# Whoever leads next counts anew, and has whoever asks wait.
copyset=$("$curvefs" partition list home --json | json "d[0]['copyset']")
for address in $("$curvefs" topology list metaserver --json | json "' '.join(m['address'] for m in d)"); do
  leads=metaserver$("$curvefs" copyset status "$copyset" --server "$address" --json | json "(d[0] if isinstance(d, list) else d)['leader']")
done
"$curvefs" cluster kill "$dir" "$leads" >/dev/null
[ "$(below rfiles "$other/tree")" = "$(find /usr/include/linux ! -type d | wc -l)" ] || fail "a new leader counts $(below rfiles "$other/tree") files"
"$curvefs" cluster start "$dir" "$leads" >/dev/null || fail "$leads does not start"
"$curvefs" quota remove "$other/ann" || fail "quota remove"
mkdir "$mnt/ann/c" || fail "a quota holds that is taken away"
rm -r "$mnt/ann"

part=s3
test_server=$(dirname "$curvefs")/test/support/s3_test_server
if [ -x "$test_server" ]; then
  AWS_ACCESS_KEY_ID=TESTACCESSKEY AWS_SECRET_ACCESS_KEY=test-secret-key
  export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
  "$test_server" --secret-key test-secret-key >"$base/endpoint" & helper=$!
  wait_for 10 test -s "$base/endpoint" || fail "the S3 server does not start"
  expect 8 "SignatureDoesNotMatch" env AWS_SECRET_ACCESS_KEY=wrong "$curvefs" fs create far --data s3://bucket/far --s3-endpoint "$(cat "$base/endpoint")" --s3-region test-region-1
  expect 0 "is ready" "$curvefs" fs create far --data s3://bucket/far --s3-endpoint "$(cat "$base/endpoint")" --s3-region test-region-1
  expect 8 "another file system" "$curvefs" fs create far2 --data s3://bucket/far --s3-endpoint "$(cat "$base/endpoint")" --s3-region test-region-1
  expect 32 "no S3 keys" env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY HOME="$base" "$curvefs" mount "mds://$mds/far" "$base/taken"
  expect 32 "leave --data out" "$curvefs" mount "mds://$mds/far" "$base/taken" --data s3://bucket/far
  # Keys by way of the MDS.
  keyless() { env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY HOME="$base" "$curvefs" mount "mds://$mds/far" "$base/taken" --log-file "$base/mount.log"; }
  expect 8 "SignatureDoesNotMatch" env AWS_SECRET_ACCESS_KEY=wrong "$curvefs" fs keys set far
  expect 16 "not in S3" "$curvefs" fs keys set home
  expect 0 "from the MDS" "$curvefs" fs keys set far
  keyless && dd if=/dev/urandom of="$base/taken/f" bs=1M count=1 conv=fsync status=none || fail "no mount with keys of the MDS"
  "$curvefs" fs info far --json >"$base/info"
  ! grep -rl -D skip test-secret-key "$dir" "$base/info" "$base/mount.log" "$base/taken/.config" || fail "the key to S3 can be read"
  rm "$base/taken/f"; "$curvefs" umount "$base/taken"
  expect 0 "keys of their own" "$curvefs" fs keys remove far
  expect 32 "fs keys set far" keyless
  mkdir "$base/far" "$base/cache"
  # As mount(8) calls it for a line of fstab.
  ln -s "$(readlink -f "$curvefs")" "$base/mount.curvefs"
  "$base/mount.curvefs" "mds://$mds/far" "$base/far" -o "rw,noatime,_netdev,cache-dir=$base/cache,log-file=$base/mount.log" || fail "not mounted as by fstab"
  "$curvefs" mount "mds://$mds/far" "$base/taken" --log-file "$base/mount.log" || fail "not mounted"
  head -c 9000001 /dev/urandom >"$base/large"; cp "$base/large" "$base/far/large"
  cmp "$base/large" "$base/taken/large" || fail "a large file in S3 differs at the other mount"
  "$curvefs" umount "$base/far" && "$curvefs" umount "$base/taken" || fail "umount"
  "$curvefs" mount "mds://$mds/far" "$base/far" --read-only --cache-dir "$base/cache" --log-file "$base/mount.log" || fail "not mounted read-only"
  cmp "$base/large" "$base/far/large" || fail "a large file in S3 differs after a new mount"
  ! touch "$base/far/x" 2>/dev/null || fail "read-only is written to"
  "$curvefs" umount "$base/far" || fail "umount"
  expect 0 "its [1-9][0-9]* objects" "$curvefs" fs delete far --yes --data
  expect 0 "is ready" "$curvefs" fs create far2 --data s3://bucket/far --s3-endpoint "$(cat "$base/endpoint")" --s3-region test-region-1
  stop_helper
fi

part=failover
mkdir "$mnt/load"
python3 - "$mnt/load" >"$base/load" 2>&1 <<'P' & load=$!
import os, sys, time
end, n = time.time() + 8, 0
while time.time() < end:
    with open(f"{sys.argv[1]}/{n}", "w") as f: f.write(f"file {n}\n"); f.flush(); os.fsync(f.fileno())
    n += 1
print(n)
P
gone=$(leader)
"$curvefs" cluster kill "$dir" "$gone" >/dev/null
"$curvefs" cluster kill "$dir" metaserver2 >/dev/null
expect 1 "degraded" "$curvefs" status
expect 0 "home" "$curvefs" fs list
# While it is written to, and two are gone.
for i in 1 2 3; do fsck "$place"; done
expect 1 "killed" "$curvefs" cluster status "$dir"
attach "$base/taken"; [ "$(cat "$base/taken/f")" = one ] || fail "mounted while they are down, it reads something else"
"$curvefs" umount "$base/taken" || fail "umount while they are down"
wait $load || fail "the load was told an error: $(tail -n 2 "$base/load")"
n=$(cat "$base/load")
[ "$(ls "$other/load" | wc -l)" = "$n" ] || fail "$(ls "$other/load" | wc -l) files, of $n"
"$curvefs" cluster start "$dir" "$gone" >/dev/null || fail "$gone does not start"
"$curvefs" cluster start "$dir" metaserver2 >/dev/null || fail "metaserver2 does not start"
well() { "$curvefs" status >/dev/null; }
wait_for 30 well || fail "it does not get well: $("$curvefs" status)"
echo "  $n files while $gone and metaserver2 were killed"

# After a power cut without any MDS the metaservers know from before where the others are.
for p in mds1 mds2 mds3 metaserver1 metaserver2 metaserver3; do "$curvefs" cluster kill "$dir" $p >/dev/null; done
for p in metaserver1 metaserver2 metaserver3; do "$curvefs" cluster start "$dir" $p >/dev/null || fail "$p does not start without an MDS"; done
works() { [ -d "$mnt/alone" ] || timeout 10 mkdir "$mnt/alone" 2>/dev/null; }
wait_for 60 works || fail "without an MDS metaservers do not find each other after a restart"
for p in mds1 mds2 mds3; do "$curvefs" cluster start "$dir" $p >/dev/null || fail "$p does not start"; done

part=fsck
exec 8>"$mnt/orphan"; rm "$mnt/orphan"; rm "$mnt"/.trash/*/*-orphan
fsck "$place"
grep -q "files without a name" "$base/fsck" || fail "an open file without a name is not told: $(cat "$base/fsck")"
exec 8>&-
touch "$base/mark"; head -c 300000 /dev/urandom >"$mnt/whole"; sync "$mnt/whole"
expect 8 "unmount it there first" "$curvefs" fsck --repair "$place"
expect 16 "about a cluster" "$curvefs" fsck --cluster x "$base"
expect 8 "no file system 'nothing'" "$curvefs" fsck "mds://$mds/nothing"
"$curvefs" umount "$mnt" && "$curvefs" umount "$other" || fail "umount"
sound "$place"
expect 0 clean "$curvefs" fsck --repair "$place"
# It sees damage: an object that is gone, one that is cut short, one whose bytes are others; and one that nobody knows.
victim=$(find "$dir/objects/home/objects" -type f -size +290k -newer "$base/mark" | head -n 1)
cp "$victim" "$base/victim"; rm "$victim"
expect 4 "lost: missing-object: .*/whole" "$curvefs" fsck "$place"
head -c 1000 "$base/victim" >"$victim"
expect 4 "lost: damaged-object: .*/whole" "$curvefs" fsck "$place"
{ printf X; tail -c +2 "$base/victim"; } >"$victim"
expect 4 "lost: damaged-object: .*/whole" "$curvefs" fsck --deep "$place"
cp "$base/victim" "$victim"
in=$(dirname "$victim"); stray=$in/$((0x$(basename "$in") * 4096 + 4095))_$(basename "$victim" | cut -d _ -f 2-)
cp "$base/victim" "$stray"
expect 0 "^1 more are younger" "$curvefs" gc "$place" --delete
touch -d "2 hours ago" "$stray"
expect 0 "^1 objects that nothing names" "$curvefs" gc "$place"
expect 0 "deleted" "$curvefs" gc "$place" --delete
[ ! -e "$stray" ] && [ -e "$victim" ] || fail "gc deletes the wrong object"
sound "$place"

part=again
expect 0 "mounts      0" "$curvefs" fs info home
expect 0 "is down" "$curvefs" cluster down "$dir"
expect 8 "no MDS answers" "$curvefs" fs list --timeout 2s
"$curvefs" cluster up "$dir" >"$base/up" || { cat "$base/up"; exit 1; }
attach "$mnt"
diff -r /usr/include/linux "$mnt/tree" || fail "the tree is not what it was"
i=0; while [ $i -lt "$n" ]; do [ "$(cat "$mnt/load/$i")" = "file $i" ] || { fail "file $i is wrong"; break; }; i=$((i + 1)); done
# Power off: all at once, with no chance to tell anybody.
supervisor=$(pgrep -f "cluster up $dir\$" | head -n 1)
[ -n "$supervisor" ] && kill -9 "$supervisor" || fail "no supervisor"
there() { [ -S "$dir/control" ] && "$curvefs" cluster status "$dir" >/dev/null 2>&1; }
! there || fail "it is still up"
again() { "$curvefs" cluster up "$dir" >"$base/up" 2>&1; }
wait_for 60 again || fail "not up after a power cut: $(cat "$base/up")"
[ "$(cat "$mnt/f")" = one ] || fail "the mount does not go on after a power cut"
echo two >"$mnt/f"
"$curvefs" umount "$mnt" || fail "umount"
sound "$place"
expect 16 "add --yes" "$curvefs" fs delete home
expect 0 "its [0-9]* objects" "$curvefs" fs delete home --yes --data
[ -z "$(ls -A "$dir/objects/home")" ] || fail "fs delete --data leaves $(find "$dir/objects/home" | head -n 5)"
expect 32 "was deleted" "$curvefs" mount "$place" "$mnt"
"$curvefs" cluster down "$dir" >/dev/null || fail "down"

part=tls
expect 16 "without --tls" "$curvefs" cluster up --tls "$dir"
rm -rf "$dir"
"$curvefs" cluster up --tls --etcd 1 --mds 2 "$dir" >"$base/up" || { cat "$base/up"; exit 1; }
CURVEFS_MDS=$(processes | json "d['mds']")
place=mds://$CURVEFS_MDS/home
expect 8 "give --tls-ca, --tls-cert and --tls-key" "$curvefs" fs list --timeout 2s
expect 32 "give --tls-ca, --tls-cert and --tls-key" "$curvefs" mount "$place" "$mnt"
expect 16 "go together" "$curvefs" fs list --tls-ca "$dir/tls/cluster-ca.pem"
expect 16 "no-such.pem" "$curvefs" fs list --tls-ca "$dir/tls/no-such.pem" --tls-cert "$dir/tls/client.pem" --tls-key "$dir/tls/client.key"
# An authority that has not issued anybody's certificate.
expect 8 "not by the authority of our --tls-ca" "$curvefs" fs list --timeout 2s --tls-ca "$dir/tls/client.pem" --tls-cert "$dir/tls/client.pem" --tls-key "$dir/tls/client.key"
[ "$(stat -c %a "$dir/tls/client.key" "$dir/tls/cluster-ca.key" | sort -u)" = 600 ] || fail "keys can be read by others: $(ls -l "$dir/tls")"
CURVEFS_TLS_CA=$dir/tls/cluster-ca.pem CURVEFS_TLS_CERT=$dir/tls/client.pem CURVEFS_TLS_KEY=$dir/tls/client.key
export CURVEFS_TLS_CA CURVEFS_TLS_CERT CURVEFS_TLS_KEY
expect 0 healthy "$curvefs" status
expect 0 "is ready" "$curvefs" fs create home --data "dir:$dir/objects/home" --capacity 64M
# A mount's certificate mounts, and administers nothing.
as_mount() { env CURVEFS_TLS_CERT="$dir/tls/mount.pem" CURVEFS_TLS_KEY="$dir/tls/mount.key" "$@"; }
expect 8 "for mounts alone" as_mount "$curvefs" fs delete home --yes
expect 8 "for mounts alone" as_mount "$curvefs" fs token create home
expect 0 home as_mount "$curvefs" fs list
as_mount "$curvefs" mount "$place" "$mnt" --log-file "$base/mount.log" || fail "a mount's certificate does not mount"
attach "$other"
echo sealed >"$mnt/f"; [ "$(cat "$other/f")" = sealed ] || fail "over TLS the other mount reads '$(cat "$other/f")'"
expect 0 ready "$curvefs" cluster status "$dir"
expect 0 online "$curvefs" topology list metaserver
expect 0 replicas "$curvefs" copyset list

part=tokens
name=$(json "d['name']" <"$dir/cluster.json")
expect 8 "is mounted 2 times" "$curvefs" fs token create home
"$curvefs" umount "$mnt" && "$curvefs" umount "$other" || fail "umount before the first token"
expect 0 "read-write, for ever" "$curvefs" fs token create home --out "$base/writer" --comment "the tests"
expect 8 "File exists" "$curvefs" fs token create home --out "$base/writer"
[ "$(stat -c %a "$base/writer")" = 600 ] || fail "a token can be read by others"
"$curvefs" fs token create home --read-only --expires 30d --json | json "d['token']" >"$base/reader"
expect 0 "the tests" "$curvefs" fs token list home
expect 0 "needed" "$curvefs" fs info home
expect 32 "with a token only" "$curvefs" mount "$place" "$mnt"
expect 32 "is none of 'home'" env CURVEFS_TOKEN=cfs_$(printf '%064d' 0) "$curvefs" mount "$place" "$mnt"
expect 32 "that is no token" env CURVEFS_TOKEN=secret "$curvefs" mount "$place" "$mnt"
! grep -q secret "$base/out" || fail "a wrong token is repeated"
"$curvefs" mount "$place" "$mnt" --token-file "$base/writer" --log-file "$base/mount.log" || fail "not mounted with a token"
CURVEFS_TOKEN=$(cat "$base/reader") "$curvefs" mount "$place" "$other" --log-file "$base/mount.log" || fail "not mounted with a token to read"
echo more >>"$mnt/f" && sync "$mnt/f" || fail "cannot write with a token to write"
[ "$(tail -n 1 "$other/f")" = more ] || fail "the reader reads '$(cat "$other/f")'"
! touch "$other/new" 2>/dev/null || fail "a token to read lets write"
fsck "$place" --token-file "$base/writer"
! cat "$base/mount.log" "$dir"/log/* | grep -q -F -e "$(cat "$base/writer")" -e "$(cat "$base/reader")" || fail "a token is in a log"
! ps -eo args | grep -q "[c]fs_[0-9a-f]\{64\}" || fail "a token is on a command line"
for at in $("$curvefs" cluster status "$dir" --json | json "d['mds'].split(',')[0]"):1 $("$curvefs" topology list metaserver --json | json "d[0]['address']"):2; do
  metrics=$(echo "$at" | awk -F : '{ print $1 ":" $2 + $3 "/metrics" }')
  expect 0 curvefs_uptime curl -sS --noproxy '*' --cacert "$CURVEFS_TLS_CA" --cert "$dir/tls/mount.pem" --key "$dir/tls/mount.key" "https://$metrics"
  ! curl -sk --noproxy '*' "https://$metrics" "http://$metrics" | grep -q curvefs_ || fail "$metrics is shown without a certificate"
done
# A token for a directory: it is the root, and nothing else can be named.
mkdir -p "$mnt/team/docs"; echo inside >"$mnt/team/docs/f"; ln -s /f "$mnt/team/docs/link"; sync "$mnt/team/docs/f"
expect 16 "no directory from the root" "$curvefs" fs token create home --subdir team/docs
"$curvefs" fs token create home --subdir /team/docs --out "$base/part" >/dev/null || fail "no token for a directory"
"$curvefs" mount "$place" "$base/taken" --token-file "$base/part" --log-file "$base/mount.log" || fail "not mounted with a token for a directory"
[ "$(ls "$base/taken" | tr '\n' ' ')" = "f link " ] || fail "a token for a directory shows $(ls "$base/taken")"
[ "$(cat "$base/taken/f")" = inside ] || fail "below a directory it reads '$(cat "$base/taken/f")'"
mkdir "$base/taken/d" && echo new >"$base/taken/d/g" && mv "$base/taken/d/g" "$base/taken/h" && ln "$base/taken/h" "$base/taken/i" && rmdir "$base/taken/d" || fail "changes below a directory"
[ "$(cat "$mnt/team/docs/h")" = new ] || fail "what was made below a directory is not there from the root"
# It has the trash of the whole file system, which only its root shows.
expect 0 "kept for" "$curvefs" fs update home --trash 1d
trashed() { echo x >"$base/taken/gone" && rm "$base/taken/gone" && [ -n "$(find "$mnt"/.trash/*/ -name "*-gone" 2>/dev/null)" ]; }
wait_for 60 trashed || fail "what is deleted below a directory is not kept"
[ ! -e "$base/taken/.trash" ] || fail "a directory shows the trash"
(exec 3<>"$base/taken/open" && rm "$base/taken/open" && head -c 300000 /dev/urandom >&3 && sync /proc/self/fd/3) || fail "a file in the trash is not open any more"
(exec 3>"$base/taken/leaves" && mv "$mnt/team/docs/leaves" "$mnt/left" && echo still >&3 && sync /proc/self/fd/3) || fail "a file that was moved out is not open any more"
expect 0 still cat "$mnt/left"
mkdir "$base/taken/q"
expect 0 "1MiB" "$curvefs" quota set "$base/taken/q" --bytes 1M
expect 0 "/q" "$curvefs" quota list "$base/taken"
"$curvefs" umount "$base/taken" || fail "umount of a directory"
expect 32 "the token is for a directory" "$curvefs" mount "$place" "$base/taken" --token-file "$base/part" --write-lease
expect 8 "the token is for a directory" "$curvefs" fsck "$place" --token-file "$base/part"
"$curvefs" fs token create home --subdir /not/there --out "$base/nowhere" >/dev/null
expect 32 "/not/there" "$curvefs" mount "$place" "$base/taken" --token-file "$base/nowhere"
# Past the MDS, as a client would that keeps no rules: metaservers have the last word.
past=meta://$("$curvefs" topology list metaserver --json | json "','.join(m['address'] for m in d)")/$("$curvefs" partition list home --json | json "d[0]['copyset']")
closed() { # each learns it with its next heartbeat, the one that leads perhaps last
  for server in $("$curvefs" topology list metaserver --json | json "' '.join(m['address'] for m in d)"); do
    "$curvefs" mount "meta://$server/${past##*/}" "$base/taken" --data "dir:$dir/objects/home" --cluster "$name" --log-file "$base/mount.log" >"$base/out" 2>&1 || continue
    "$curvefs" umount "$base/taken"
    return 1
  done
}
wait_for 60 closed || fail "metaservers let in who has no token"
grep -q "needs a token" "$base/out" || fail "without a token it says: $(cat "$base/out")"
expect 8 "needs a token" "$curvefs" fsck "$place"
CURVEFS_TOKEN=$(cat "$base/reader") "$curvefs" mount "$past" "$base/taken" --data "dir:$dir/objects/home" --cluster "$name" --log-file "$base/mount.log" || fail "not mounted past the MDS"
[ "$(tail -n 1 "$base/taken/f")" = more ] || fail "past the MDS it reads '$(cat "$base/taken/f")'"
! mkdir "$base/taken/new" 2>/dev/null || fail "a metaserver lets a token to read write"
"$curvefs" umount "$base/taken" || fail "umount past the MDS"
"$curvefs" mount "$past" "$base/taken" --token-file "$base/part" --data "dir:$dir/objects/home" --cluster "$name" --log-file "$base/mount.log" || fail "not mounted past the MDS"
expect 0 inside cat "$base/taken/team/docs/f"
expect 1 "Permission denied" cat "$base/taken/f"
expect 2 "Permission denied" ls "$base/taken/team"
expect 1 "Permission denied" chmod 777 "$base/taken"
"$curvefs" umount "$base/taken" || fail "umount past the MDS"
id=$("$curvefs" fs token list home --json | json "[t['id'] for t in d if t['comment']][0]")
expect 0 "is revoked" "$curvefs" fs token revoke home "$id"
shut() { ! ls "$mnt" >/dev/null 2>&1; }
wait_for 60 shut || fail "a mount goes on though its token is revoked"
ls "$other" >/dev/null || fail "the other token ended, too"
expect 32 "was revoked" "$curvefs" mount "$place" "$base/taken" --token-file "$base/writer"
"$curvefs" umount "$mnt" >/dev/null 2>&1 || umount -l "$mnt" || fail "umount of who has no token any more"
"$curvefs" umount "$other" || fail "umount over TLS"
"$curvefs" cluster down "$dir" >/dev/null || fail "down with TLS"
unset CURVEFS_TLS_CA CURVEFS_TLS_CERT CURVEFS_TLS_KEY
ended() { ! pgrep -f "$dir" >/dev/null; }  # the supervisor is the last, a moment after it has answered
wait_for 20 ended || fail "left running: $(pgrep -af "$dir")"
[ $bad = 0 ] && echo "1 passed, 0 failed"
[ $bad = 0 ]
