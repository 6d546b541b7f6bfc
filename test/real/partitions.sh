#!/bin/sh
# partitions.sh [--curvefs BIN] [--work DIR] [--keep] [topology|storm|trash|grow|four|lost|retire|posix]...: a file system with three partitions on three copysets (`curvefs cluster up`), mounted
# twice; topology: its parts are made and deleted; storm: renames, links and removes between its partitions from both, while one mount and a leader are killed; trash: what is deleted, by partition;
# grow: one partition becomes several, and more as they fill up; four: real programs on four mounts at once;
# lost: three of six metaservers are lost for good, one after the other, under load; retire: three of six are emptied at once, under load, and deleted;
# posix: the conformance suite, with its directories spread over the partitions. All but the last three by default; lost and retire each alone. Leaves nothing mounted or running.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
curvefs=${CURVEFS:-$root/build/release/curvefs}
base= keep= parts=
while [ $# -gt 0 ]; do
  case $1 in
  --curvefs) curvefs=$2; shift ;;
  --work) base=$2; shift ;;
  --keep) keep=1 ;;
  topology | storm | trash | grow | four | lost | retire | posix) parts="$parts $1" ;;
  *) sed -n '2,6s/^# //p' "$0" >&2; exit 2 ;;
  esac
  shift
done
[ -e /dev/fuse ] || { echo "partitions: no /dev/fuse here" >&2; exit 77; }
[ -x /usr/bin/etcd ] || { echo "partitions: no etcd here" >&2; exit 77; }
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || { echo "partitions: no curvefs-metaserver here" >&2; exit 77; }
base=$(mktemp -d "${base:-${TMPDIR:-/tmp}}/curvefs-partitions.XXXXXX")
mkdir "$base/1" "$base/2" "$base/3" "$base/4"
dir=$base/cluster mnt=$base/1 other=$base/2 fresh=$base/3
. "$root/test/support/mount.sh"
pids=
cleanup() {
  status=$?
  trap - EXIT INT TERM
  cd /
  for p in $pids; do kill -9 "$p" 2>/dev/null || true; done
  for m in "$base"/[1-4]; do ! grep -q " $m fuse" /proc/mounts || "$curvefs" umount "$m" || umount -l "$m" || true; done
  "$curvefs" cluster down --force "$dir" >/dev/null 2>&1 || true
  if [ -n "$keep" ] && [ $status != 0 ]; then echo "kept: $base"; else rm -rf "$base"; fi
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

json() { python3 -c "import json, sys; d = json.load(sys.stdin); print($1)"; }
stat_of() { awk -v n="$2" '$1 == n { print $2 }' "$1/.stats"; }
attach() { "$curvefs" mount "$place" "$1" -o suid,dev --log-file "$base/mount.log" || { fail "$1 is not mounted"; exit 1; }; }
# A mount that can be killed.
attach_in_front() {
  "$curvefs" mount -f "$place" "$1" --log-file "$base/killed.log" & victim=$!
  pids="$pids $victim"
  wait_for 30 grep -q " $1 fuse" /proc/mounts || { fail "$1 is not mounted"; exit 1; }
}
# The metaserver whose replica leads the copyset of partition $1.
leader_of() {
  copyset=$("$curvefs" partition list home --json | json "[p['copyset'] for p in d if p['partition'] == $1][0]")
  for address in $("$curvefs" topology list metaserver --json | json "' '.join(m['address'] for m in d)"); do
    id=$("$curvefs" copyset status "$copyset" --server "$address" --json 2>/dev/null | json "(d[0] if isinstance(d, list) else d)['leader']") || continue
    [ "$id" = 0 ] || { echo "metaserver$id"; return; }
  done
}
storm="python3 $here/partitions_storm.py"

part=up
case $parts in *lost* | *retire*) metaservers=6 ;; *) metaservers=3 ;; esac
"$curvefs" cluster up --etcd 1 --mds 1 --metaservers $metaservers "$dir" >"$base/up" || { cat "$base/up"; exit 1; }
mds=$("$curvefs" cluster status --json "$dir" | json "d['mds']")
CURVEFS_MDS=$mds; export CURVEFS_MDS
"$curvefs" fs create home --partitions 3 --trash 1d --data "dir:$dir/objects/home" >"$base/out" || fail "fs create: $(cat "$base/out")"
[ "$("$curvefs" partition list home --json | json "len({p['copyset'] for p in d})")" = 3 ] || fail "not on three copysets: $("$curvefs" partition list home)"

part_storm() {
  attach "$mnt"
  attach_in_front "$other"
  for i in 0 1 2 3 4 5; do mkdir "$mnt/d$i"; mkdir "$mnt/d$i/s$i"; done
  spread=$(stat -c %i "$mnt"/d* | python3 -c "import sys; print(len({int(n) >> 40 for n in sys.stdin}))")
  [ "$spread" = 3 ] || fail "directories below the root are in $spread partitions"
  [ "$(stat_of "$mnt" meta_transactions)" -ge 3 ] || fail "making them took no transaction: $(cat "$mnt/.stats")"
  storms= models=
  for i in 1 2 3; do
    $storm run "$mnt" 14 "a$i" "$base/a$i.json" >"$base/a$i" 2>&1 & storms="$storms $!" models="$models $base/a$i.json"
  done
  for i in 1 2; do
    $storm run "$other" 14 "b$i" "$base/b$i.json" >"$base/b$i" 2>&1 & storms="$storms $!" models="$models $base/b$i.json"
  done
  pids="$pids $storms"
  for i in 1 2 3; do fsck "$place"; sleep 1; done # while all is being changed
  kill -9 "$victim"
  sleep 2
  leader=$(leader_of 1)
  "$curvefs" cluster kill "$dir" "$leader" >/dev/null
  sleep 3
  "$curvefs" cluster start "$dir" "$leader" >/dev/null || fail "$leader does not start"
  echo "killed: a mount, and $leader, which led a partition"
  for p in $storms; do wait "$p" || true; done
  cat "$base"/a? "$base"/b?
  for i in 1 2 3; do
    [ "$(json "d['error']" <"$base/a$i.json")" = None ] || fail "a$i was told an error: $(cat "$base/a$i")"
    [ "$(json "d['done'] > 50" <"$base/a$i.json")" = True ] || fail "a$i did hardly anything"
  done
  [ "$(stat_of "$mnt" meta_transactions)" -ge 100 ] || fail "hardly any transaction: $(cat "$mnt/.stats")"
  umount -l "$other" 2>/dev/null || true
  "$curvefs" umount "$mnt" || fail "umount"
  attach "$fresh"
  $storm check "$fresh" $models || fail "the tree is not what was acknowledged"
  grep -h -E "^meta_(calls|copysets|transactions|lock_waits|transactions_settled)" "$fresh/.stats" | tr '\n' ' '; echo
  # The checker sees what is wrong.
  lost=$(find "$fresh" -name 'a1.*' -type f | head -n 1)
  rm "$lost"
  ! $storm check "$fresh" $models >"$base/out" || fail "the check does not see that a name is gone"
  "$curvefs" umount "$fresh" || fail "umount"
  sound "$place"
  tail -n 3 "$base/fsck"
  alone() { "$curvefs" fs info home --json | json "d['mounts']" | grep -qxF '[]'; }  # the killed one's record goes after its session time
  wait_for 60 alone || fail "still mounted: $("$curvefs" fs info home)"
  "$curvefs" fsck --repair "$place" >"$base/fsck" 2>&1 && grep -qx clean "$base/fsck" || fail "fsck --repair: $(tail -n 5 "$base/fsck")"
}

part_trash() {
  attach "$fresh"
  ! "$curvefs" quota set "$fresh" --bytes 1G >"$base/out" 2>&1 && grep -q "this one has 3" "$base/out" || fail "a quota with three partitions: $(cat "$base/out")"
  "$curvefs" umount "$fresh" || fail "umount"
  attach "$mnt"; attach "$other"
  for i in 0 1 2; do mkdir -p "$mnt/t$i/s"; touch "$mnt/t$i/s/a" "$mnt/t$i/s/b" "$mnt/t$i/s/c"; done
  mv "$mnt/t0/s" "$mnt/t1/moved"  # its files stay in their partition
  rm "$mnt/t1/moved/a" "$mnt/t1/s/a" "$mnt/t2/s/a" || fail "rm"  # makes the directories of the hour
  before=$(stat_of "$mnt" meta_transactions)
  rm "$mnt/t1/moved/b" "$mnt/t1/s/b" "$mnt/t2/s/b" || fail "rm"
  [ "$(stat_of "$mnt" meta_transactions)" = "$before" ] || fail "deleting files takes transactions"
  rm "$other/t1/moved/c" "$other/t1/s/c" "$other/t2/s/c" || fail "rm by the other mount"
  [ "$(ls "$mnt"/.trash/*/ | grep -c -e '-[abc]$')" = 9 ] || fail "the trash holds $(ls "$mnt"/.trash/*)"
  [ ! -e "$mnt/t2/s/c" ] || fail "a name that another mount deleted is still there"
  rmdir "$mnt/t2/s" "$mnt/t2" || fail "rmdir"
  kept=$(find "$mnt"/.trash/*/ -maxdepth 1 -name '*-t2')
  mv "$kept" "$mnt/t2" && [ -d "$other/t2" ] || fail "a directory does not come back"
  # A tree below the trash, of whichever partition: what is deleted there is gone.
  mv "$mnt/t1" "$mnt/.trash/t1"; touch "$mnt/.trash/t1/moved/d"
  rm -r "$mnt/.trash/t1" || fail "rm -r in the trash"
  [ -z "$(find "$mnt/.trash" -name '*-moved' -o -name '*-d')" ] || fail "what is deleted in the trash goes there again"
  mkdir "$mnt/.trash/2020-01-01-00" "$mnt/.trash/2020-01-01-00.2"; touch "$mnt/.trash/2020-01-01-00.2/f"
  attach "$fresh"
  emptied() { [ "$(ls "$mnt/.trash" | grep -c 2020)" = 0 ]; }
  wait_for 20 emptied || fail "not emptied: $(ls -R "$mnt/.trash")"
  python3 "$here/moved_directories.py" "$mnt" "$other" >"$base/moved.out" 2>&1 || fail "$(tail -n 1 "$base/moved.out")"
  for m in "$fresh" "$mnt" "$other"; do "$curvefs" umount "$m" || fail "umount"; done
}

make_fs() { # make_fs NAME OPTION...: and it is the one that is mounted from now on
  place=mds://$mds/$1
  "$curvefs" fs create "$@" --data "dir:$dir/objects/$1" >"$base/out" || fail "fs create: $(cat "$base/out")"
}
other_mds() { # other_mds OPTION...: in the place of the cluster's; once
  pid=$("$curvefs" cluster status --json "$dir" | json "[p['pid'] for p in d['processes'] if p['name'] == 'mds1'][0]")
  command=$(tr '\0' ' ' <"/proc/$pid/cmdline")
  "$curvefs" cluster kill "$dir" mds1 >/dev/null
  $command --heartbeat-interval 300ms "$@" >"$base/mds.log" 2>&1 & mds_pid=$! pids="$pids $!"
}
refused() { # refused TEXT ARGUMENT...
  text=$1; shift
  ! "$curvefs" "$@" >"$base/out" 2>&1 && grep -q "$text" "$base/out" || fail "curvefs $*: $(cat "$base/out")"
}

part_four() {
  make_fs four --partitions 3
  refused "of one partition" mount "$place" "$mnt" --write-lease
  for m in "$base"/[1-4]; do attach "$m"; done
  mkdir "$mnt/a" "$mnt/b"
  python3 "$here/locks.py" "$base"/[1-4]/a || fail "locks.py"
  git init -q "$mnt/b"
  for round in 1 2; do
    for m in "$base"/[1-4]; do
      [ -z "$(git -C "$m/b" status --porcelain)" ] || fail "git on $m does not find what was committed before"
      echo "$round" >>"$m/b/all"; echo "$round" >"$m/b/of$(basename "$m")"
      git -C "$m/b" add -A && git -C "$m/b" -c user.name=n -c user.email=n@example.org commit -qm "$round" || fail "git commit on $m"
    done
    git -C "$base/$round/b" gc -q || fail "git gc"
  done
  git -C "$mnt/b" fsck --strict && [ "$(git -C "$fresh/b" rev-list --count HEAD)" = 8 ] || fail "the repository is not whole"
  for m in "$base"/[1-4]; do "$curvefs" umount "$m" || fail "umount"; done
  sound "$place"
}

part_grow() {
  other_mds --copyset-records 600
  make_fs grow --inodes 900
  attach "$mnt"; attach "$other"
  fill() { (cd "$1" && seq 300 | xargs touch) || fail "no files in $1"; }
  partition_of() { echo $(($(stat -c %i "$1") >> 40)); }
  copysets() { [ "$("$curvefs" partition list grow --json | json "len({p['copyset'] for p in d})")" = "$1" ]; }
  mkdir -p "$mnt/a/b"; fill "$mnt/a"
  warned() { "$curvefs" status --operators | grep -q "fs update grow --partitions"; }
  wait_for 30 warned && copysets 1 || fail "one that is large is not left alone, with advice: $("$curvefs" status --operators)"
  "$curvefs" quota set "$mnt/a" --bytes 1G >/dev/null
  refused "have quotas" fs update grow --partitions 3
  "$curvefs" quota set "$mnt/a" --bytes 0 >/dev/null
  "$curvefs" fs update grow --partitions 3 >"$base/out" || fail "fs update: $(cat "$base/out")"
  wait_for 30 copysets 4 || fail "no copyset follows the first: $("$curvefs" partition list grow)"
  refused "this one has" quota set "$other/a" --inodes 3
  kill -STOP "$mds_pid"; timeout -s KILL 10 cat "$mnt/.stats" >/dev/null || fail ".stats waits for an MDS"; kill -CONT "$mds_pid"
  attach "$fresh"
  mkdir -p "$fresh/a/b/c/d"; echo new >"$fresh/a/b/c/d/f"; echo old >"$fresh/a/b/f"
  [ "$(partition_of "$fresh/a/b/c")" != 0 ] || fail "a directory is made in a partition that is full"
  [ "$(partition_of "$fresh/a/b/c/d")" = "$(partition_of "$fresh/a/b/c")" ] || fail "a directory leaves a partition that has room"
  # Those that were mounted before find what they have never heard of.
  [ "$(cat "$mnt/a/b/c/d/f" "$mnt/a/b/f" | xargs)" = "new old" ] || fail "an older mount does not read it"
  mv "$other/a/b/f" "$other/a/b/c/g" && [ -f "$mnt/a/b/c/g" ] || fail "an older mount does not move it"
  fill "$mnt/a/b/c"
  wait_for 30 copysets 5 || fail "no copyset follows the second: $("$curvefs" partition list grow)"
  ! (cd "$mnt/a/b" && seq 400 | xargs touch) 2>"$base/out" && grep -q "No space" "$base/out" || fail "the limit is not of all partitions together"
  fsck "$place"
  rm -r "$other/a" && [ ! -e "$fresh/a" ] || fail "rm -r"
  for m in "$fresh" "$mnt" "$other"; do "$curvefs" umount "$m" || fail "umount"; done
  sound "$place"
}

begin_load() { # begin_load NAME: on a new file system
  make_fs "$1" --partitions 3
  attach "$mnt"
  for i in 0 1 2 3 4 5; do mkdir -p "$mnt/d$i/s$i"; done
  $storm run "$mnt" inf a "$base/load.json" & load=$! pids="$pids $!"
}
end_load() {
  kill "$load"; wait "$load"
  [ "$(json "d['error']" <"$base/load.json")" = None ] || fail "the load was told an error"
  attach "$fresh"
  $storm check "$fresh" "$base/load.json" || fail "the tree is not what was acknowledged"
  for m in "$fresh" "$mnt"; do "$curvefs" umount "$m" || fail "umount"; done
  sound "$place"
}

# In the end no replica of the root is where the mount has first found one.
part_lost() {
  other_mds --unstable-after 6s --offline-after 8s
  begin_load lost
  first=$("$curvefs" partition list lost --json | json "d[0]['copyset']")
  replaced() { "$curvefs" copyset list --json | json "all(len(c['peers']) == 3 and '$1' not in [p['address'] for p in c['peers']] for c in d)" | grep -q True; }
  for address in $("$curvefs" copyset list --json | json "*[p['address'] for c in d if c['copyset'] == $first for p in c['peers']]"); do
    name=$("$curvefs" cluster status --json "$dir" | json "[p['name'] for p in d['processes'] if p['address'] == '$address'][0]")
    "$curvefs" cluster kill "$dir" "$name" >/dev/null; rm -r "${dir:?}/${name:?}"
    wait_for 120 replaced "$address" || { fail "$name is not replaced: $("$curvefs" status --operators)"; return; }
  done
  end_load
}

# As when machines are replaced: all that the root is on.
part_retire() {
  other_mds --unstable-after 6s
  begin_load retire
  first=$("$curvefs" partition list retire --json | json "d[0]['copyset']")
  old=$("$curvefs" copyset list --json | json "*[p['address'] for c in d if c['copyset'] == $first for p in c['peers']]")
  for address in $old; do
    refused "replica" topology delete metaserver "$address"
    "$curvefs" topology retire "$address" >/dev/null || fail "retire $address"
  done
  emptied() { [ "$("$curvefs" topology list metaserver --json | json "[m['replicas'] for m in d if m['address'] == '$1'][0]")" = 0 ]; }
  deleted() { "$curvefs" topology delete metaserver "$1" >"$base/out" 2>&1; }
  for address in $old; do
    wait_for 180 emptied "$address" || { fail "$address is not emptied: $("$curvefs" status --operators)"; return; }
    name=$("$curvefs" cluster status --json "$dir" | json "[p['name'] for p in d['processes'] if p['address'] == '$address'][0]")
    "$curvefs" cluster kill "$dir" "$name" >/dev/null; rm -r "${dir:?}/${name:?}"
  done
  for address in $old; do wait_for 60 deleted "$address" || fail "$address is not deleted: $(cat "$base/out")"; done
  healthy() { "$curvefs" status >"$base/out" 2>&1; }
  wait_for 30 healthy || fail "$(cat "$base/out")"
  end_load
}

# What is made by hand can be taken away again, from the leaves.
part_topology() {
  before=$("$curvefs" topology list)
  "$curvefs" topology retire 1 2>&1 | grep -q "its replicas stay" || fail "nobody is told that there is no other place"
  "$curvefs" topology retire 1 --undo >/dev/null
  topology() { "$curvefs" topology "$@" >"$base/out" 2>&1 || fail "topology $*: $(cat "$base/out")"; }
  for again in no yes; do
    topology create pool spare
    topology create zone rack --in spare
    topology create server host --in rack
    topology create metaserver 127.0.0.1:1 --in host --grpc-address 127.0.0.1:2 --uuid by-hand
  done
  [ "$("$curvefs" topology list | grep -c -e 'pool spare' -e 'zone rack' -e 'server host ' -e 'at 127.0.0.1:1$')" = 4 ] || fail "not there once each: $("$curvefs" topology list)"
  refused "zone" topology delete pool spare
  refused "server" topology delete zone rack
  refused "metaserver" topology delete server host
  topology delete metaserver 127.0.0.1:1
  topology delete server host
  topology delete zone rack
  topology delete pool spare
  [ "$("$curvefs" topology list)" = "$before" ] || fail "something is left: $("$curvefs" topology list)"
}

part_posix() {
  "$curvefs" fs update home --trash 0 >"$base/out" || fail "fs update: $(cat "$base/out")"  # there, unlinked files keep a link
  attach "$fresh"
  "$(dirname "$curvefs")/test/posix/posix_conformance" --here "$fresh" >"$base/posix" || { fail "checks failed"; grep FAIL "$base/posix" | head -n 20; }
  tail -n 1 "$base/posix"
  grep -h -E "^meta_(calls|transactions|lock_waits)" "$fresh/.stats" | tr '\n' ' '; echo
  "$curvefs" umount "$fresh" || fail "umount"
}

for part in ${parts:-topology trash storm four grow}; do place=mds://$mds/home; part_"$part"; done
"$curvefs" cluster down "$dir" >/dev/null || fail "down"
[ $bad = 0 ] && echo "1 passed, 0 failed"
[ $bad = 0 ]
