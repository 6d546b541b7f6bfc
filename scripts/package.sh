#!/usr/bin/env bash
# Packages the programs of a build directory. `make package` runs it.
#
#   scripts/package.sh BUILD OUTPUT [deb|tarball|image|csi]...
#
# The default is all four. The image contains the Debian packages, and needs root and a Debian mirror. "csi" adds
# the Kubernetes driver to that image, which must exist in OUTPUT.
# Set DEBFULLNAME and DEBEMAIL to name the maintainer of the packages, and REVISION for a Debian revision other than 1.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

mkdir -p "$2"
build=$(realpath "$1") output=$(realpath "$2")
shift 2
[ $# -gt 0 ] || set -- deb tarball image csi
for server in mds metaserver; do
  [ -x "$build/curvefs-$server" ] || { echo "package.sh: $build/curvefs-$server has not been built" >&2; exit 1; }
done
version=$("$build/curvefs" --version | cut -d ' ' -f 2)
debian_version=$version-${REVISION:-1}
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"  # apt reads the packages as an unprivileged user.

# Shows the output of a command only if it fails.
quietly() {
  "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; return 1; }
}

make_deb() {
  local source=$work/deb/curvefs maintainer="${DEBFULLNAME:-CurveFS developers} <${DEBEMAIL:-packages@curvefs.invalid}>"
  mkdir -p "$source"
  cp -r --no-preserve=mode deploy/debian "$source"
  chmod +x "$source/debian/rules"
  quietly scripts/install.sh "$build" "$source/stage" /usr /lib/systemd/system
  cp CHANGELOG.md "$source"
  sed -i "s#@MAINTAINER@#$maintainer#" "$source/debian/control"
  printf 'curvefs (%s) unstable; urgency=medium\n\n  * Package version %s. See changelog.gz for the changes.\n\n -- %s  %s\n' \
    "$debian_version" "$version" "$maintainer" "$(date -R -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")" >"$source/debian/changelog"
  (cd "$source" && quietly dpkg-buildpackage --build=binary --no-sign)
  mv "$work"/deb/*.deb "$output"
}

# Bundles all shared libraries except those of glibc, which must match the machine's dynamic loader.
make_tarball() {
  local name=curvefs-$version-linux-$architecture library package
  local top=$work/$name/usr
  quietly scripts/install.sh "$build" "$work/$name" /usr /usr/lib/systemd/system
  cp LICENSE "$top/share/doc/curvefs"
  for library in $(ldd "$top"/bin/* | awk '$2 == "=>" { print $3 }' | sort -u); do
    package=$(dpkg-query -S "*/$(basename "$(realpath "$library")")" | head -n 1 | cut -d : -f 1)
    [ "$package" != libc6 ] || continue
    cp -L "$library" "$top/lib"
    patchelf --set-rpath '$ORIGIN' "$top/lib/$(basename "$library")"
    [ ! -e "/usr/share/doc/$package/copyright" ] ||
      install -D -m 644 "/usr/share/doc/$package/copyright" "$top/share/doc/curvefs/licenses/$package"
  done
  strip "$top"/bin/* "$top/lib/libcurvefs.so.0"
  patchelf --set-rpath '$ORIGIN/../lib' "$top"/bin/* "$top/lib/libcurvefs.so.0"
  tar -C "$work/$name" --owner 0 --group 0 --transform "s#^usr#$name#" -czf "$output/$name.tar.gz" usr
}

make_image() {
  local image=$work/image:$version
  cp "$output"/curvefs{,-server}_"$debian_version"_"$architecture".deb "$work"
  quietly mmdebstrap --variant=apt --include="ca-certificates $(echo "$work"/*.deb)" \
    --hook-dir=/usr/share/mmdebstrap/hooks/file-mirror-automount --setup-hook="$PWD/scripts/copy_apt_settings.sh" \
    --customize-hook='rm -f "$1"/etc/apt/apt.conf.d/99host "$1"/etc/hostname "$1"/etc/resolv.conf' \
    "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$work/root.tar"
  umoci init --layout "$work/image"
  umoci new --image "$image"
  umoci raw add-layer --image "$image" "$work/root.tar"
  umoci config --image "$image" --config.entrypoint /usr/bin/curvefs --config.cmd help \
    --config.env PATH=/usr/sbin:/usr/bin --config.label "org.opencontainers.image.title=CurveFS" \
    --config.label "org.opencontainers.image.version=$version"
  umoci gc --layout "$work/image"
  tar -C "$work/image" --owner 0 --group 0 -cf "$output/curvefs-$version-$architecture.oci.tar" .
}

make_csi() {
  local image=$work/csi:$version
  scripts/build_csi.sh "$work/csi-build" driver
  mkdir "$work/csi"
  tar -C "$work/csi" -xf "$output/curvefs-$version-$architecture.oci.tar"
  install -D "$work/csi-build/curvefs-csi" "$work/csi-root/usr/bin/curvefs-csi"
  tar -C "$work/csi-root" --owner 0 --group 0 -cf "$work/csi-layer.tar" usr
  umoci raw add-layer --image "$image" "$work/csi-layer.tar"
  umoci config --image "$image" --config.entrypoint /usr/bin/curvefs-csi \
    --config.label "org.opencontainers.image.title=CurveFS CSI driver"
  umoci gc --layout "$work/csi"
  tar -C "$work/csi" --owner 0 --group 0 -cf "$output/curvefs-csi-$version-$architecture.oci.tar" .
}

for kind in "$@"; do
  case $kind in
    deb | tarball | image | csi) echo "building: $kind" && "make_$kind" ;;
    *) echo "package.sh: unknown kind '$kind'; use deb, tarball, image or csi" >&2; exit 2 ;;
  esac
done
ls -sh1 "$output"
