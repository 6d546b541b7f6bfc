# The file systems that run.sh compares; sourced by it. Each defines build_NAME (called once), start_NAME and stop_NAME.
# start_NAME stores its data under $disk and mounts on $mnt. stop_NAME stops only the processes that start_NAME started.

mounted() { grep -q " $mnt fuse" /proc/mounts; }
await() { # await SECONDS COMMAND...: retries COMMAND until it succeeds.
  limit=$(($(date +%s) + $1)); shift
  until "$@" >/dev/null 2>&1; do [ "$(date +%s)" -lt $limit ] || return 1; sleep 0.05; done
}
detach() { tries=0; while mounted && [ $tries -lt 100 ]; do umount "$mnt" 2>/dev/null || sleep 0.1; tries=$((tries + 1)); done; ! mounted || umount -l "$mnt"; }
end_process() { # end_process PID: sends SIGTERM, and SIGKILL after 15 seconds.
  kill "$1" 2>/dev/null || return 0
  await 15 sh -c "! kill -0 $1" || kill -9 "$1" 2>/dev/null || true
  wait "$1" 2>/dev/null || true
}

# ---- CurveFS, standalone
build_curvefs() { [ -x "$curvefs" ] || { echo "$curvefs does not exist; run make, or pass --curvefs" >&2; return 1; }; }
start_curvefs() {
  # shellcheck disable=SC2086
  "$curvefs" mount -f --standalone "$disk/curvefs" "$mnt" ${CURVEFS_OPTIONS:-} >"$base/curvefs.log" 2>&1 &
  served=$!
  await 30 mounted
}
stop_curvefs() { "$curvefs" umount "$mnt" || detach; wait "$served" 2>/dev/null || true; served=; }

# ---- CurveFS, as a local cluster with three each of etcd, MDS and metaserver. A mutation commits on two disks.
build_cluster() { build_curvefs && { command -v etcd >/dev/null || { echo "cluster: install etcd-server first" >&2; return 1; }; }; }
start_cluster() {
  "$curvefs" cluster up "$disk/cluster" >"$base/cluster.log" 2>&1 || return 1
  CURVEFS_MDS=$("$curvefs" cluster status "$disk/cluster" --json | jq -r .mds); export CURVEFS_MDS
  # shellcheck disable=SC2086
  "$curvefs" fs create bench --data "dir:$disk/cluster/objects/bench" ${CLUSTER_FS_OPTIONS:-} >>"$base/cluster.log" 2>&1 || return 1
  # shellcheck disable=SC2086
  "$curvefs" mount -f "mds://$CURVEFS_MDS/bench" "$mnt" ${CLUSTER_OPTIONS:-} >>"$base/cluster.log" 2>&1 &
  served=$!
  await 30 mounted
}
stop_cluster() { "$curvefs" umount "$mnt" || detach; wait "$served" 2>/dev/null || true; served=; "$curvefs" cluster down "$disk/cluster" >/dev/null 2>&1 || "$curvefs" cluster down --force "$disk/cluster" >/dev/null 2>&1 || true; }

# ---- The same cluster, mounted with --sync-metadata, which disables delegations
build_synchronous() { build_cluster; }
start_synchronous() {
  plain=${CLUSTER_OPTIONS:-}; CLUSTER_OPTIONS="--sync-metadata $plain"; failed=0
  start_cluster || failed=1
  CLUSTER_OPTIONS=$plain; return "$failed"
}
stop_synchronous() { stop_cluster; }

# ---- libfuse's passthrough_hp example, built from Debian's source package. It shows the overhead of FUSE itself.
build_passthrough() {
  passthrough=$cache/passthrough_hp
  [ ! -x "$passthrough" ] || return 0
  for p in libfuse3-dev pkg-config g++ dpkg-dev; do
    dpkg-query -W -f '${Status}' $p 2>/dev/null | grep -q 'install ok' || apt-get install -y -qq --no-install-recommends $p >"$base/apt.log" 2>&1 ||
      { echo "cannot install $p, see $base/apt.log" >&2; return 1; }
  done
  # Use a private sources.list, so that the system's apt configuration does not change.
  lists=$cache/source; mkdir -p "$lists/state/partial"
  release=$(. /etc/os-release && echo "$VERSION_CODENAME")
  mirror=$(apt-get indextargets --format '$(REPO_URI)|$(RELEASE)' | awk -F '|' -v r="$release" '$2 == r {print $1; exit}')
  echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $release main" >"$lists/sources.list"
  apt="apt-get -qq -o Dir::Etc::SourceList=$lists/sources.list -o Dir::Etc::SourceParts=- -o Dir::State::Lists=$lists/state"
  (cd "$lists" && $apt update && $apt source --download-only fuse3 && tar -xf fuse3_*.orig.tar.*[!c]) >"$base/source.log" 2>&1 ||
    { echo "cannot fetch the source of fuse3, see $base/source.log" >&2; return 1; }
  example=$(dirname "$(find "$lists" -name passthrough_hp.cc | head -n 1)")
  # shellcheck disable=SC2046
  g++ -std=c++17 -O2 -w -DHAVE_UTIMENSAT -DHAVE_FALLOCATE -DHAVE_POSIX_FALLOCATE -DHAVE_SETXATTR -DHAVE_COPY_FILE_RANGE -I "$example" \
    "$example/passthrough_hp.cc" -o "$passthrough" $(pkg-config --cflags --libs fuse3) -lpthread
}
start_passthrough() {
  mkdir -p "$disk/passthrough"
  (ulimit -n 1000000 2>/dev/null || ulimit -n "$(ulimit -Hn)"; exec "$passthrough" --foreground "$disk/passthrough" "$mnt") >"$base/passthrough.log" 2>&1 &
  served=$!
  await 30 mounted
}
stop_passthrough() { detach; end_process "$served"; served=; }

# ---- MooseFS 3 from Debian's packages, with one local master and one chunk server
build_moosefs() {
  for p in moosefs-master moosefs-chunkserver moosefs-client; do
    dpkg-query -W -f '${Status}' $p 2>/dev/null | grep -q 'install ok' || { echo "moosefs: install $p first" >&2; return 1; }
  done
}
# The chunk server rejects 127.0.0.0/8, so use a documentation address (RFC 5737) in a private network namespace.
moose() { nsenter --net="/run/netns/moosefs-$$" "$@"; }
start_moosefs() {
  ip netns add "moosefs-$$" && moose ip link set lo up && moose ip address add 192.0.2.1/32 dev lo || return 1
  m=$disk/moosefs; mkdir -p "$m/master" "$m/chunks" "$m/cs"
  chmod 777 "$m" "$m"/*
  printf '*\t/\trw,alldirs,admin,maproot=0:0\n' >"$m/exports.cfg"; printf '%s\n' "$m/chunks" >"$m/hdd.cfg"; : >"$m/topology.cfg"
  cp /usr/share/moosefs/metadata.mfs* "$m/master/metadata.mfs" 2>/dev/null || cp /var/lib/mfs/metadata.mfs.empty "$m/master/metadata.mfs" || return 1
  printf 'WORKING_USER=root\nWORKING_GROUP=root\nDATA_PATH=%s\nEXPORTS_FILENAME=%s\nTOPOLOGY_FILENAME=%s\nMATOML_LISTEN_PORT=29419\nMATOCS_LISTEN_PORT=29420\nMATOCL_LISTEN_PORT=29421\n' "$m/master" "$m/exports.cfg" "$m/topology.cfg" >"$m/master.cfg"
  printf 'WORKING_USER=root\nWORKING_GROUP=root\nDATA_PATH=%s\nHDD_CONF_FILENAME=%s\nMASTER_HOST=192.0.2.1\nMASTER_PORT=29420\nCSSERV_LISTEN_PORT=29422\n' "$m/cs" "$m/hdd.cfg" >"$m/cs.cfg"
  moose mfsmaster -c "$m/master.cfg" start >"$base/moosefs.log" 2>&1 && moose mfschunkserver -c "$m/cs.cfg" start >>"$base/moosefs.log" 2>&1 || return 1
  await 30 moose mfsmount "$mnt" -H 192.0.2.1 -P 29421 && await 30 mounted && sleep 3
}
stop_moosefs() { detach; mfschunkserver -c "$disk/moosefs/cs.cfg" stop >/dev/null 2>&1 || true; mfsmaster -c "$disk/moosefs/master.cfg" stop >/dev/null 2>&1 || true; ip netns delete "moosefs-$$" 2>/dev/null || true; served=; }

# ---- CephFS 16 through ceph-fuse: one monitor, one manager, one MDS, and three file-backed BlueStore OSDs with three copies
build_ceph() {
  for p in ceph-mon ceph-mgr ceph-osd ceph-mds ceph-fuse ceph-common; do
    dpkg-query -W -f '${Status}' $p 2>/dev/null | grep -q 'install ok' || { echo "ceph: install $p first" >&2; return 1; }
  done
}
ceph_do() { timeout 30 ceph -c "$disk/ceph/ceph.conf" "$@" >>"$base/ceph.log" 2>&1; }
ceph_daemon() { "$@" -c "$disk/ceph/ceph.conf" -f >>"$base/ceph.log" 2>&1 & ceph_pids="$! $ceph_pids"; }
start_ceph() {
  c=$disk/ceph ceph_pids= id=$(cat /proc/sys/kernel/random/uuid); mkdir -p "$c/mon" "$c/mgr" "$c/mds"
  cat >"$c/ceph.conf" <<X
[global]
fsid = $id
mon host = [v1:127.0.0.1:36789]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind ipv6 = false
ms bind msgr2 = false
auth cluster required = none
auth service required = none
auth client required = none
auth allow insecure global id reclaim = false
run dir = $c
log file = $c/\$name.log
pid file =
osd pool default size = 3
osd pool default min size = 2
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
mon data = $c/mon
mgr data = $c/mgr
mgr initial modules =
mds data = $c/mds
osd data = $c/osd\$id
bluestore block create = true
bluestore block size = 8589934592
osd class update on start = false
osd crush update on start = false
osd memory target = 1073741824
mon data avail crit = 1
X
  monmaptool --create --clobber --fsid "$id" --addv a '[v1:127.0.0.1:36789]' "$c/monmap" >"$base/ceph.log" 2>&1 &&
    ceph-mon -c "$c/ceph.conf" -i a --mkfs --monmap "$c/monmap" >>"$base/ceph.log" 2>&1 || return 1
  ceph_daemon ceph-mon -i a; await 30 ceph_do mon stat || return 1
  ceph_daemon ceph-mgr -i x
  for i in 0 1 2; do
    u=$(cat /proc/sys/kernel/random/uuid); mkdir -p "$c/osd$i"
    ceph_do osd new "$u" && ceph_do osd crush add "osd.$i" 1.0 host=local root=default || return 1
    ceph-osd -c "$c/ceph.conf" -i $i --mkfs --osd-uuid "$u" >>"$base/ceph.log" 2>&1 || return 1
    ceph_daemon ceph-osd -i $i
  done
  await 60 sh -c "timeout 20 ceph -c $c/ceph.conf osd stat -f json 2>/dev/null | tr -d ' ' | grep -q '\"num_up_osds\":3,'" || return 1
  ceph_do osd pool create meta 8 && ceph_do osd pool create data 16 && ceph_do fs new fs meta data || return 1
  ceph_daemon ceph-mds -i a
  await 60 sh -c "timeout 20 ceph -c $c/ceph.conf mds stat 2>/dev/null | grep -q up:active" || return 1
  ceph-fuse -c "$c/ceph.conf" -n client.admin -f "$mnt" >>"$base/ceph.log" 2>&1 &
  served=$!
  await 30 mounted
}
stop_ceph() { detach; for p in ${served:-} $ceph_pids; do end_process "$p"; done; served= ceph_pids=; }
