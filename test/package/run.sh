#!/usr/bin/env bash
# Tests the results of scripts/package.sh. Needs root, /dev/fuse and a Debian mirror.
#
#   test/package/run.sh DIRECTORY lintian|deb|tarball|image|csi
set -euo pipefail
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --mount --pid --fork --kill-child --mount-proc "$0" "$@"

packages=$(realpath "$1")
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
root=$work/root
trap 'umount -Rl "$root" 2>/dev/null || true; rm -rf --one-file-system "$work"' EXIT
trap 'echo "run.sh: line $LINENO failed: $BASH_COMMAND" >&2' ERR
set -E
chmod 755 "$work"
export DEBIAN_FRONTEND=noninteractive

inside() { chroot "$root" env TMPDIR=/tmp "$@"; }
quietly() { "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; return 1; }; }

new_root() {
  quietly mmdebstrap --variant=apt --skip=cleanup/apt/lists --setup-hook="$PWD/scripts/copy_apt_settings.sh" \
    "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$root"
}

mount_system_directories() {
  mount --bind "$root" "$root"
  mount -t proc proc "$root/proc"
  mount --rbind /dev "$root/dev"
}

# check_mount CURVEFS: data survives a remount.
check_mount() {
  inside "$1" mount --standalone /srv/fs /mnt
  echo hello >"$root/mnt/greeting"
  inside "$1" umount /mnt
  inside "$1" mount --standalone /srv/fs /mnt
  [ "$(cat "$root/mnt/greeting")" = hello ]
  inside "$1" umount /mnt
}

# check_library PREFIX: the installed example compiles, and runs inside the root.
check_library() {
  cc "$root$1/share/doc/curvefs/examples/library/hello.c" -o "$root/hello" -idirafter "$root$1/include" \
    "$root$1/lib/libcurvefs.so" "-Wl,-rpath,$1/lib"
  [[ $(inside /hello /srv/fs) == "hello, world"* ]]
}

test_lintian() {
  lintian --allow-root --fail-on error "$packages"/*.deb
}

test_deb() {
  new_root
  mount_system_directories
  mkdir "$root/old"
  cp "$packages"/{curvefs,curvefs-server,libcurvefs0,libcurvefs-dev}_*.deb "$root/old"
  quietly inside sh -c 'apt-get install -y --no-install-recommends /old/*.deb etcd-server systemd man-db'
  check_mount curvefs
  check_library /usr
  inside man -w curvefs-fs-create curvefs-metaserver >/dev/null
  for program in curvefs curvefs-mds curvefs-metaserver; do
    id=$(readelf -n "$root/usr/bin/$program" | awk '/Build ID: [0-9a-f]+$/ { print $3 }')
    sections=$(readelf -S "$root/usr/bin/$program")
    [[ $sections != *.symtab* ]]
    for symbols in "$packages"/*-dbgsym_*.deb; do dpkg-deb -c "$symbols"; done | grep "${id:2}.debug" >/dev/null
  done
  inside sh -c 'systemd-analyze verify /lib/systemd/system/curvefs-*.service'
  quietly inside sh -c 'systemd-analyze security --offline=true --threshold=20 /lib/systemd/system/curvefs-*.service'

  # A cluster that runs as the servers' user, and a mount of it, continue during an upgrade.
  local as_server=(setpriv --reuid curvefs --regid curvefs --clear-groups) mds
  inside install -d -m 700 -o curvefs -g curvefs /var/lib/curvefs
  mds=$(inside "${as_server[@]}" curvefs cluster up --etcd 1 --mds 1 --json /var/lib/curvefs/cluster |
    /usr/bin/python3 -c 'import json, sys; print(json.load(sys.stdin)["mds"])')
  quietly inside curvefs fs create home --data dir:/srv/objects --mds "$mds"
  inside mount -t curvefs "mds://$mds/home" /mnt
  echo before >"$root/mnt/file"
  REVISION=2 quietly scripts/package.sh "${BUILD:-build/release}" "$root/new" deb
  quietly inside sh -c 'apt-get install -y /new/curvefs_*.deb /new/curvefs-server_*.deb'
  inside dpkg-query -W curvefs-server | grep -q -- '-2$'
  echo after >>"$root/mnt/file"
  inside umount /mnt
  quietly inside "${as_server[@]}" curvefs cluster down /var/lib/curvefs/cluster
  quietly inside "${as_server[@]}" curvefs cluster up /var/lib/curvefs/cluster
  inside mount -t curvefs "mds://$mds/home" /mnt
  [ "$(cat "$root/mnt/file")" = $'before\nafter' ]
  inside umount /mnt
  quietly inside "${as_server[@]}" curvefs cluster down /var/lib/curvefs/cluster

  quietly inside apt-get purge -y curvefs curvefs-server libcurvefs0 libcurvefs-dev
  [ -z "$(find "$root/usr" "$root/etc" -name '*curvefs*')" ]
  [ -d "$root/var/lib/curvefs/cluster" ]
}

test_tarball() {
  new_root
  mount_system_directories
  mkdir "$root/opt/any where"
  tar -C "$root/opt/any where" --strip-components 1 -xf "$packages"/curvefs-*.tar.gz
  check_mount "/opt/any where/bin/curvefs"
  check_library "/opt/any where"
  for server in mds metaserver; do inside "/opt/any where/bin/curvefs" $server --version; done
}

unpack_image() {
  mkdir "$work/image"
  tar -C "$work/image" -xf "$1"
  umoci unpack --image "$work/image:$(umoci list --layout "$work/image")" "$work/bundle"
  root=$work/bundle/rootfs
  mount_system_directories
  entry_point=$(/usr/bin/python3 -c 'import json, sys; print(json.load(sys.stdin)["process"]["args"][0])' <"$work/bundle/config.json")
}

test_image() {
  unpack_image "$packages"/curvefs-[0-9]*.oci.tar
  check_mount "$entry_point"
  for server in mds metaserver; do inside curvefs $server --version; done
}

test_csi() {
  unpack_image "$packages"/curvefs-csi-*.oci.tar
  [ "$(inside "$entry_point" version)" = "curvefs-csi $(inside curvefs --version | cut -d ' ' -f 2)" ]
  check_mount curvefs
}

"test_$2"
