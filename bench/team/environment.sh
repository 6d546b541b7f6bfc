# The disk, the network and the process handling of the scripts here, which source it. Logs and pid files are in $disk.

die() { echo "${0##*/}: $*" >&2; exit 1; }
die_with_log() { die "$2: $(tail -n 3 "$disk/$1.log" 2>/dev/null)"; } # die_with_log NAME MESSAGE
require() { for program in "$@"; do command -v "$program" >/dev/null || die "$program is not installed"; done; }

await() { # await SECONDS COMMAND...: retries COMMAND until it succeeds.
  limit=$(($(date +%s) + $1)); shift
  until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -le "$limit" ] || return 1; sleep 0.1; done
}

# ---- Processes and mounts

start_process() { # start_process NAME NAMESPACE COMMAND...: runs COMMAND in the background.
  name=$1 namespace=$2; shift 2
  nsenter --net="/run/netns/$namespace" "$@" >"$disk/$name.log" 2>&1 &
  echo $! >"$disk/$name.pid"
}
has_exited() { ! kill -0 "$1" || grep -q '^State:.Z' "/proc/$1/status"; }
stop_process() { # stop_process NAME: sends SIGTERM, and SIGKILL after 20 seconds.
  [ -f "$disk/$1.pid" ] || return 0
  pid=$(cat "$disk/$1.pid"); rm "$disk/$1.pid"
  kill "$pid" 2>/dev/null || return 0
  await 20 has_exited "$pid" || kill -9 "$pid"
}
kill_processes() { # kill_processes NAME...: for servers that are slow to stop, and whose state is discarded.
  for name in "$@"; do
    [ ! -f "$disk/$name.pid" ] || kill -9 "$(cat "$disk/$name.pid")" 2>/dev/null
    stop_process "$name"
  done
}

is_mounted() { grep -q " $1 fuse" /proc/mounts; }
detach() { ! is_mounted "$1" || await 10 umount "$1" || umount -l "$1"; }

# ---- The disk

# On a fragmented ext4, allocating a file can take a millisecond of CPU time, which would distort the results.
create_disk() {
  mkdir "$disk"
  fallocate -l "${DISK_SIZE:-30G}" "$base/image"
  mkfs.ext4 -q -F -E lazy_itable_init=0,lazy_journal_init=0,nodiscard "$base/image"
  loop=$(losetup --direct-io=on -f --show "$base/image")
  mount -o noatime,nodiscard "$loop" "$disk"
}
remove_disk() {
  ! grep -q " $disk ext4" /proc/mounts || await 10 umount "$disk" || umount -l "$disk"
  [ -z "${loop:-}" ] || losetup -d "$loop"
}

# build_archive FILE: archives the directories and small files of /usr/include. The same input gives the same bytes.
build_archive() {
  [ ! -s "$1" ] || return 0
  find /usr/include -xdev \( -type d -o -type f -size -64k \) | LC_ALL=C sort |
    tar --format=ustar --owner=0 --group=0 --numeric-owner --mtime=@1700000000 --mode=u+rw,go+r \
      --transform='s,^/*,,' -P --no-recursion -cf "$1.new" -T -
  mv "$1.new" "$1"
}

# ---- The network

servers=curvefs-team-servers-$$ clients=curvefs-team-clients-$$ # The names of the namespaces.
server_address=10.211.56.1 client_address=10.211.56.2
on_server() { nsenter --net="/run/netns/$servers" "$@"; }
on_client() { nsenter --net="/run/netns/$clients" "$@"; }

build_link() {
  [ "$cache/delaylink" -nt "$here/delaylink.cc" ] || g++ -std=c++17 -O2 -o "$cache/delaylink" "$here/delaylink.cc"
}

# The clients' loopback device stays down, so they reach every address through the link, including 127.0.0.1.
start_link() {
  ip netns add "$servers"
  ip netns add "$clients"
  start_process link "$servers" "$cache/delaylink" "$servers" "$clients" $((rtt_us / 2)) "${LINK_MB:-0}"
  await 5 on_client ip link show wan0 || die_with_log link "the link did not appear"
  on_server ip link set lo up
  on_server ip address add "$server_address" peer "$client_address" dev wan0
  on_client ip address add "$client_address" peer "$server_address" dev wan0
  for side in on_server on_client; do
    $side ip link set wan0 mtu 65000 txqueuelen 5000 up
    $side sh -c 'echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet'
  done
  on_client ip route add default dev wan0
}
stop_link() {
  stop_process link
  for namespace in "$clients" "$servers"; do
    [ -e "/run/netns/$namespace" ] || continue
    ip netns pids "$namespace" | xargs -r kill -9 # An interrupted JuiceFS mount leaves a child process behind.
    ip netns delete "$namespace"
  done
}

# ---- The object store

start_minio() { # start_minio HOST:PORT: starts MinIO on the servers' side, and creates the bucket "bench".
  export AWS_ACCESS_KEY_ID=benchaccess AWS_SECRET_ACCESS_KEY=benchsecret
  endpoint=http://$1
  mkdir "$disk/s3" "$disk/certs"
  if [ -n "${HTTPS:-}" ]; then
    endpoint=https://$1
    export SSL_CERT_FILE="$disk/certs/public.crt" CURVEFS_S3_CA="$disk/certs/public.crt"
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=minio -addext "subjectAltName=IP:${1%:*}" \
      -keyout "$disk/certs/private.key" -out "$SSL_CERT_FILE" 2>/dev/null
    export CURL_CA_BUNDLE="$SSL_CERT_FILE"
  fi
  start_process minio "$servers" env MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \
    MINIO_UPDATE=off MINIO_BROWSER=off "$minio" server "$disk/s3" --address "$1" --certs-dir "$disk/certs"
  await 30 on_server curl -sf -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$endpoint/bench" || die_with_log minio "MinIO did not start"
}
