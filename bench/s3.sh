#!/bin/sh
# usage: s3.sh [--quick] [--rounds N] [--curvefs BIN] [--work DIR] [--out FILE.md] [--keep]
#
# Runs fsbench on CurveFS with its data in S3. Compares it with s3fs, with CurveFS on a directory store, and with the
# raw throughput of the server (s3_limit). The server is a local, in-memory Ceph radosgw (rgw.sh). Each result is the
# median of N rounds (default: 5).
#
#   --quick  Do a small fraction of the work, as a smoke test.
#   --keep   Do not remove the work directory.
#
# Needs root, /dev/fuse, jq, curl, s3fs, and `WITH_TESTS=ON scripts/build.sh release s3_limit fsbench`.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
curvefs=$here/../build/release/curvefs work=${TMPDIR:-/tmp} out= quick= keep= rounds=5
while [ $# -gt 0 ]; do
  case $1 in
  --quick) quick=1 rounds=1 ;;
  --rounds) rounds=$2; shift ;;
  --curvefs) curvefs=$2; shift ;;
  --work) work=$2; shift ;;
  --out) out=$2; shift ;;
  --keep) keep=1 ;;
  *) sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
limit=$(dirname "$curvefs")/bench/s3_limit fsbench=$(dirname "$curvefs")/bench/fsbench
for p in "$curvefs" "$limit" "$fsbench"; do [ -x "$p" ] || { echo "s3.sh: $p does not exist; build it first" >&2; exit 2; }; done
for p in s3fs jq curl; do command -v $p >/dev/null || { echo "s3.sh: $p is not installed" >&2; exit 2; }; done
[ "$(id -u)" = 0 ] || { echo "s3.sh: needs root" >&2; exit 2; }
# large, small and theirs (for s3fs) are values for fsbench --divide.
large=1 small=2 theirs=40 seconds=3 files=10000
[ -z "$quick" ] || { large=8 small=20 theirs=100 seconds=1 files=1000; }
base=$(mktemp -d "$work/curvefs-s3.XXXXXX")
mnt=$base/mnt; mkdir "$mnt"
pid=
detach() {
  ! grep -q " $mnt fuse" /proc/mounts || "$curvefs" umount "$mnt" >/dev/null 2>&1 || umount "$mnt" 2>/dev/null || umount -l "$mnt"
  [ -z "$pid" ] || wait "$pid" 2>/dev/null || true
  pid=
}
cleanup() {
  status=$?
  trap - EXIT INT TERM
  cd /
  detach
  sh "$here/rgw.sh" stop "$base/rgw" || true
  if [ -n "$keep" ]; then echo "the work directory is $base" >&2; else rm -rf "$base"; fi
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

sh "$here/rgw.sh" start "$base/rgw"
. "$base/rgw/s3.env"
export AWS_ACCESS_KEY_ID="$S3_ACCESS_KEY" AWS_SECRET_ACCESS_KEY="$S3_SECRET_KEY"
nothing=$(printf '' | sha256sum | cut -d ' ' -f 1)
for bucket in curvefs s3fs; do
  curl -fsS -X PUT --aws-sigv4 "aws:amz:$S3_REGION:s3" -u "$S3_ACCESS_KEY:$S3_SECRET_KEY" \
    -H "x-amz-content-sha256: $nothing" "$S3_ENDPOINT/$bucket"
done

await() { n=0; until grep -q " $mnt fuse" /proc/mounts; do n=$((n + 1)); [ $n -lt 300 ] || { echo "s3.sh: the mount did not appear; run with --keep and see the logs in $base" >&2; return 1; }; sleep 0.1; done; }
attach() { # attach NAME OPTION...: creates and mounts a file system.
  name=$1; shift
  "$curvefs" mount -f --standalone "$base/$name" "$mnt" "$@" >"$base/$name.log" 2>&1 &
  pid=$!
  await
}
remote() { name=$1; shift; attach "$name" --data "s3://curvefs/$name" --s3-endpoint "$S3_ENDPOINT" --s3-region "$S3_REGION" "$@"; }
measure() { # measure NAME GROUPS DIVISOR
  echo "$1: $2" >&2
  "$fsbench" "$mnt" --json --only "$2" --divide "$3" >"$base/$1.$2.$round.json" || echo "s3.sh: $1: some operations failed" >&2
}
median() { sort -g | awk '{v[NR] = $1} END {printf "%.0f", (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2}'; }
value() { jq -r --arg row "$2" '.[$row].value' "$base/$1".*.json | median; }
errors() { cat "$base"/*.json | jq -s '[.[][] | .errors] | add'; }
counter() { awk -v k="$1" '$1 == k {print $2}' "$mnt/.curvefs.stats"; }
note_peak() { awk '/VmHWM/ {printf "%d\n", $2 / 1024}' "/proc/$pid/status" >>"$base/peak.$1"; }
peak() { sort -n "$base/peak.$1" | tail -n 1; }
ratio() { awk -v a="$1" -v b="$2" 'BEGIN {printf "%.2f", a / b}'; }
sequential() { # sequential NAME: measures sequential I/O, and the raw server before and after it.
  "$limit" "$S3_ENDPOINT" curvefs 8 $seconds >>"$base/limit.$1"
  remote "$1$round"; measure "$1" seq $large; note_peak seq; detach
  "$limit" "$S3_ENDPOINT" curvefs 8 $seconds >>"$base/limit.$1"
}
pin() { # pin SERVER_CPUS CLIENT_CPUS: sets the CPU affinity of the server and of this script.
  for p in $(cat "$base"/rgw/*.pid); do taskset -a -cp "$1" "$p" >/dev/null; done
  taskset -cp "$2" $$ >/dev/null
}
cpus=$(nproc)

echo "$S3_ACCESS_KEY:$S3_SECRET_KEY" >"$base/passwd"; chmod 600 "$base/passwd"
mkdir "$base/tmp"
for round in $(seq "$rounds"); do
  sequential s3
  # Approximate two machines: the client and the server get separate CPUs.
  pin "0-$(((cpus - 1) / 2))" "$((cpus / 2))-$((cpus - 1))"; sequential apart; pin "0-$((cpus - 1))" "0-$((cpus - 1))"
  remote "small$round"; measure s3 small $small; note_peak small; detach
  remote "back$round" --writeback --cache-dir "$base/cache"; measure back small $small; note_peak back; detach
  attach "dir$round"; measure dir small $small; detach
  s3fs s3fs "$mnt" -f -o "passwd_file=$base/passwd,url=$S3_ENDPOINT,use_path_request_style,sigv4,endpoint=$S3_REGION,tmpdir=$base/tmp" >"$base/s3fs.log" 2>&1 &
  pid=$!
  await
  measure s3fs small $theirs; measure s3fs seq $((large * 4)); detach
done
remote puts --inline-max 0
python3 - "$mnt" "$files" <<'P'
import os, sys
mnt, n = sys.argv[1], int(sys.argv[2])
for i in range(n):
    with open(f"{mnt}/{i}", "wb") as f: f.write(os.urandom(4096))
os.sync()
fd = os.open(mnt, os.O_RDONLY); os.fsync(fd)  # Syncs the whole file system; see docs/semantics.md.
P
puts=$(counter data_objects_put); detach

rate() { awk -v w="$2" '$1 == w {print $2}' "$base/limit.$1" | median; }
table() {
  put=$(rate s3 put) get=$(rate s3 get)
  write=$(value s3.seq big.seq_write_fsync) read=$(value s3.seq big.seq_read_cold)
  fwrite=$(value s3fs.seq big.seq_write_fsync) fread=$(value s3fs.seq big.seq_read_cold)
  echo "$(uname -sr), $(nproc) CPUs, medians of $rounds rounds; radosgw with everything in memory, on the same machine."
  echo
  echo "| row | unit | curvefs | raw server (4 MiB objects, 8 in flight) | ratio | s3fs | ratio |"
  echo "|---|---|---:|---:|---:|---:|---:|"
  echo "| sequential write, fsync | MB/s | $write | PUT $put | $(ratio "$write" "$put") | $fwrite | $(ratio "$write" "$fwrite") |"
  echo "| sequential cold read | MB/s | $read | GET $get | $(ratio "$read" "$get") | $fread | $(ratio "$read" "$fread") |"
  read=$(value s3.seq big.seq_read_direct)
  echo "| sequential read, O_DIRECT | MB/s | $read | GET $get | $(ratio "$read" "$get") | | |"
  put=$(rate apart put) get=$(rate apart get)
  write=$(value apart.seq big.seq_write_fsync) read=$(value apart.seq big.seq_read_cold)
  echo "| write, server on separate CPUs | MB/s | $write | PUT $put | $(ratio "$write" "$put") | | |"
  echo "| cold read, server on separate CPUs | MB/s | $read | GET $get | $(ratio "$read" "$get") | | |"
  echo
  echo "| row | unit | directory store | --writeback | ratio | in S3 | s3fs | ratio |"
  echo "|---|---|---:|---:|---:|---:|---:|---:|"
  for row in $(jq -r 'keys_unsorted[]' "$base/s3.small.1.json"); do
    d=$(value dir.small "$row") b=$(value back.small "$row") s=$(value s3.small "$row") f=$(value s3fs.small "$row")
    echo "| $row | files/s | $d | $b | $(ratio "$b" "$d") | $s | $f | $(ratio "$s" "$f") |"
  done
  echo
  echo "- PUT requests for $files files of 4 KiB with --inline-max 0: $puts"
  echo "- peak memory of the mount: $(peak seq) MiB sequential, $(peak small) MiB small files, $(peak back) MiB with --writeback (--memory-cache-size 512 MiB by default)"
  [ "$(errors)" = 0 ] || echo "- rows with errors: $(errors)"
}
table | if [ -n "$out" ]; then tee "$out"; else cat; fi
