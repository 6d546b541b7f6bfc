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
