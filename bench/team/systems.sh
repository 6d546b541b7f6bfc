# The file systems that run.sh measures; sourced by it. Each defines four functions:
#   check_NAME         fails unless the programs are installed
#   start_NAME         starts the servers, with their state under $disk
#   mount_NAME MOUNT   starts to mount on $disk/MOUNT, as the process MOUNT
#   stop_NAME          stops what start_NAME has started, even if that has failed halfway
#
# FS_OPTIONS and MOUNT_OPTIONS are split into words on purpose.
# shellcheck disable=SC2086

# ---- A CurveFS cluster with three each of etcd, MDS and metaserver. A mutation commits on two of three logs.
check_curvefs() { check_standalone; require etcd; }
start_curvefs() {
  on_server "$curvefs" cluster up "$disk/cluster" >"$disk/up.log" 2>&1 || die_with_log up "the cluster did not start"
  mds=$(grep -o 'mds://[0-9.:,]*' "$disk/up.log" | head -n 1); mds=${mds#mds://}
  on_server "$curvefs" fs create team --data "dir:$disk/objects" --mds "$mds" ${FS_OPTIONS:-} >/dev/null
}
mount_curvefs() { start_process "$1" "$clients" "$curvefs" mount "mds://$mds/team" "$disk/$1" -f ${MOUNT_OPTIONS:-}; }
stop_curvefs() { on_server "$curvefs" cluster down "$disk/cluster" --force >/dev/null 2>&1; }

# ---- One standalone CurveFS mount, bound to every mount point. Nothing crosses the link.
check_standalone() { command -v "$curvefs" >/dev/null || die "$curvefs does not exist; run make, or set CURVEFS"; }
start_standalone() {
  mkdir "$disk/mnt"
  start_process standalone "$clients" "$curvefs" mount --standalone "$disk/store" "$disk/mnt" -f ${MOUNT_OPTIONS:-}
  await 30 is_mounted "$disk/mnt" || die_with_log standalone "the mount did not appear"
}
mount_standalone() { mount --bind "$disk/mnt" "$disk/$1"; }
stop_standalone() { detach "$disk/mnt"; stop_process standalone; }

# ---- A directory on the same disk, without FUSE or a network.
check_local() { :; }
start_local() { mkdir "$disk/files"; }
mount_local() { rmdir "$disk/$1" && ln -s files "$disk/$1"; }
stop_local() { :; }

# ---- JuiceFS without a trash, on three etcd members. A transaction commits on two of three logs.
etcd_url=etcd://127.0.0.1:23791,127.0.0.1:23792,127.0.0.1:23793/team
check_juicefs() { require "$juicefs" etcd; }
format_juicefs() {
  on_server "$juicefs" format --storage file --bucket "$disk/objects/" --trash-days 0 "$etcd_url" team \
    >"$disk/format.log" 2>&1
}
start_juicefs() {
  for i in 1 2 3; do
    start_process "etcd$i" "$servers" etcd --name "e$i" --data-dir "$disk/etcd$i" \
      --listen-client-urls "http://127.0.0.1:2379$i" --advertise-client-urls "http://127.0.0.1:2379$i" \
      --listen-peer-urls "http://127.0.0.1:2380$i" --initial-advertise-peer-urls "http://127.0.0.1:2380$i" \
      --initial-cluster e1=http://127.0.0.1:23801,e2=http://127.0.0.1:23802,e3=http://127.0.0.1:23803
  done
  await 30 format_juicefs || die_with_log format "cannot create the file system"
}
mount_juicefs() {
  start_process "$1" "$clients" "$juicefs" mount --no-usage-report --no-agent --backup-meta 0 \
    --cache-dir "$disk/cache-$1" ${MOUNT_OPTIONS:-} "$etcd_url" "$disk/$1"
}
stop_juicefs() { kill_processes etcd1 etcd2 etcd3; }

# ---- CephFS through ceph-fuse: one monitor, one MDS, and three BlueStore OSDs with three copies. It runs without
# authentication and without a manager, both of which would only cost it CPU time.
check_cephfs() { require ceph ceph-mon ceph-osd ceph-mds ceph-fuse monmaptool; }
configure_cephfs() {
  mkdir -p "$ceph/mon" "$ceph/mds" "$ceph/osd0" "$ceph/osd1" "$ceph/osd2"
  cat >"$CEPH_CONF" <<X
[global]
fsid = $fsid
mon host = [v2:$server_address:3300]
auth cluster required = none
auth service required = none
auth client required = none
run dir = $ceph
crash dir = $ceph
log file = $ceph/\$name.log
mon cluster log file = $ceph/cluster.log
osd pool default size = 3
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
[mon]
mon data = $ceph/mon
[mds]
public addr = $server_address
mds data = $ceph/mds
[osd]
public addr = $server_address
cluster addr = $server_address
osd data = $ceph/osd\$id
bluestore block create = true
bluestore block size = 4G
# Without authentication, an OSD that registers itself may do so before it has the map of the monitors, and then fails.
osd class update on start = false
osd crush update on start = false
X
}
ceph_admin() { on_server timeout 30 ceph "$@" 2>>"$disk/admin.log"; }
ceph_reports() { ceph_admin "$1" stat | grep -q "$2"; }
start_osd() {
  uuid=$(cat /proc/sys/kernel/random/uuid)
  ceph_admin osd new "$uuid" "$1" && ceph_admin osd crush add "osd.$1" 1.0 host=local root=default &&
    on_server ceph-osd -i "$1" --mkfs --osd-uuid "$uuid" && start_process "osd$1" "$servers" ceph-osd -i "$1" -f
}
start_cephfs() {
  ceph=$disk/ceph fsid=$(cat /proc/sys/kernel/random/uuid) starting=
  export CEPH_CONF="$ceph/ceph.conf"
  configure_cephfs
  monmaptool --create --fsid "$fsid" --addv a "[v2:$server_address:3300]" "$ceph/monmap" >/dev/null
  on_server ceph-mon -i a --mkfs --monmap "$ceph/monmap"
  start_process mon "$servers" ceph-mon -i a -f
  await 30 ceph_admin mon stat || die_with_log mon "the monitor did not start"
  for i in 0 1 2; do start_osd "$i" >>"$disk/admin.log" 2>&1 & starting="$starting $!"; done
  for pid in $starting; do wait "$pid" || die_with_log admin "cannot create an OSD"; done
  start_process mds "$servers" ceph-mds -i a -f
  await 60 ceph_reports osd ' 3 up' || die_with_log osd0 "the OSDs did not start"
  ceph_admin osd pool create meta 8 && ceph_admin osd pool create data 16 && ceph_admin fs new team meta data ||
    die_with_log admin "cannot create the file system"
  await 60 ceph_reports mds up:active || die_with_log mds "the MDS did not start"
}
mount_cephfs() { start_process "$1" "$clients" ceph-fuse -f "$disk/$1"; }
stop_cephfs() { kill_processes mds osd0 osd1 osd2 mon; }

# ---- MooseFS 3 with one master, one chunk server and no trash. As packaged, it syncs neither metadata nor data.
# MooseFS rejects chunk servers in 127.0.0.0/8, so the servers get other addresses on the loopback device.
master_address=10.211.55.1 chunk_server_address=10.211.55.2
check_moosefs() { require mfsmaster mfschunkserver mfsmount; }
configure_moosefs() {
  mkdir -p "$moose/master" "$moose/chunkserver" "$moose/chunks" "$moose/mnt"
  printf 'MFSM NEW' >"$moose/master/metadata.mfs"
  printf '* / rw,alldirs,admin,maproot=0:0\n* . rw\n' >"$moose/exports.cfg"
  echo "$moose/chunks" >"$moose/hdd.cfg"
  cat >"$moose/master.cfg" <<X
WORKING_USER = root
WORKING_GROUP = root
DATA_PATH = $moose/master
EXPORTS_FILENAME = $moose/exports.cfg
LOCK_MEMORY = 0
MATOML_LISTEN_HOST = $master_address
MATOCS_LISTEN_HOST = $master_address
MATOCL_LISTEN_HOST = $master_address
X
  cat >"$moose/chunkserver.cfg" <<X
WORKING_USER = root
WORKING_GROUP = root
DATA_PATH = $moose/chunkserver
HDD_CONF_FILENAME = $moose/hdd.cfg
HDD_LEAVE_SPACE_DEFAULT = 1GiB
LOCK_MEMORY = 0
MASTER_HOST = $master_address
MASTER_PORT = 9420
BIND_HOST = $chunk_server_address
CSSERV_LISTEN_HOST = $chunk_server_address
CSSERV_LISTEN_PORT = 9422
X
}
master_is_listening() { on_server ss -ltnH 'sport = :9421' | grep -q .; }
moosefs_stores_data() {
  on_server mfssetgoal 1 "$moose/mnt" && echo x >"$moose/mnt/.probe" &&
    on_server mfscheckfile "$moose/mnt/.probe" | grep -q with
}
start_moosefs() {
  moose=$disk/moosefs
  configure_moosefs
  for address in "$master_address" "$chunk_server_address"; do on_server ip address add "$address/32" dev lo; done
  start_process master "$servers" mfsmaster -f -c "$moose/master.cfg" start
  await 20 master_is_listening || die_with_log master "the master did not start"
  start_process chunkserver "$servers" mfschunkserver -f -c "$moose/chunkserver.cfg" start
  # This mount only configures the file system.
  start_process admin "$servers" mfsmount "$moose/mnt" -f -o nosuid -H "$master_address"
  await 20 is_mounted "$moose/mnt" || die_with_log admin "the mount did not appear"
  await 30 moosefs_stores_data || die_with_log chunkserver "the chunk server did not register"
  sleep 3
  rm "$moose/mnt/.probe"
  on_server mfssetgoal -r 1 "$moose/mnt" >/dev/null
  on_server mfssettrashtime -r 0 "$moose/mnt" >/dev/null
}
mount_moosefs() {
  start_process "$1" "$clients" mfsmount "$disk/$1" -f -o nosuid -H "$master_address" -L "$client_address"
}
stop_moosefs() {
  detach "$disk/moosefs/mnt"
  for process in admin chunkserver master; do stop_process "$process"; done
}
