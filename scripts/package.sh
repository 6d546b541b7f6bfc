#!/usr/bin/env bash
# Packages the portable programs in build/ARCH. `make dist` runs it, and docs/install.md lists the results.
#
#   scripts/package.sh x86_64|aarch64 OUTPUT [tarball|symbols|deb|rpm|wheel|images]...
#
# The default is all kinds. The images need a Debian mirror, and root or user namespaces.
# MAINTAINER and REVISION set those fields of the .deb and .rpm files.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

mkdir -p "$2"
arch=$1 output=$(realpath "$2")
shift 2
[ $# -gt 0 ] || set -- tarball symbols deb rpm wheel images
declare -A debian_name=([x86_64]=amd64 [aarch64]=arm64)
VERSION=$(scripts/version.sh)
export VERSION ARCHITECTURE=${debian_name[$arch]} REVISION=${REVISION:-1}
export MAINTAINER=${MAINTAINER:-CurveFS developers <packages@curvefs.invalid>}
toolchain=$PWD/build/toolchain
export PATH=$toolchain/tools/bin:$toolchain/nfpm:$PWD/build/go/bin:$PATH
unset GOROOT
tool=$toolchain/$arch/compiler/bin/$arch-conda-linux-gnu python=$toolchain/python/bin/python
name=curvefs-$VERSION-linux-$arch
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
stage=$work/stage doc=$work/stage/usr/share/doc/curvefs
programs=(curvefs curvefs-mds curvefs-metaserver libcurvefs.so.0)

# Shows the output of a command only if it fails.
quietly() {
  "$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; return 1; }
}

make_stage() {
  scripts/toolchain/pinned.sh conda python "$toolchain/python"
  grep -E '^(nanobind|scikit-build-core)==' test/e2e/requirements.txt |
    quietly xargs "$python" -m pip install auditwheel==6.8.2 wheel==0.48.0
  scripts/setup_go.sh deploy/csi
  [ "$arch" = "$(uname -m)" ] || export EMULATOR=qemu-$arch-static QEMU_LD_PREFIX=${tool/\/compiler\/bin//compiler}/sysroot
  quietly scripts/install.sh "build/$arch" "$stage" /usr /usr/lib/systemd/system
  "$tool-strip" "$stage"/usr/bin/* "$stage/usr/lib/libcurvefs.so.0"
  gzip -9n "$stage"/usr/share/man/man1/*
  install -m 644 LICENSE CHANGELOG.md "$doc"
  install -m 644 LICENSE "$doc/copyright"
  "$python" deploy/package/third_party.py "$arch" "$VERSION" "$doc"
  cp -r deploy/package "$stage/scripts"
}

make_tarball() {
  tar -C "$stage" --owner 0 --group 0 --transform "s#^usr#$name#" -czf "$output/$name.tar.gz" usr
  cp "$stage/usr/bin/curvefs" "$output/$name"
  cp "$doc/sbom.cdx.json" "$output/$name.cdx.json"
  cp "$doc/THIRD-PARTY-LICENSES.txt" "$output/$name.licenses.txt"
}

make_symbols() {
  local program id
  for program in "${programs[@]}"; do
    id=$("$tool-readelf" -n "build/$arch/$program" | awk '/Build ID: [0-9a-f]+$/ { print $NF }')
    mkdir -p "$work/.build-id/${id:0:2}"
    "$tool-objcopy" --only-keep-debug "build/$arch/$program" "$work/.build-id/${id:0:2}/${id:2}.debug"
  done
  tar -C "$work" --owner 0 --group 0 -czf "$output/$name.symbols.tgz" .build-id
}

run_nfpm() {
  local package
  scripts/setup_go_tools.sh deploy/package "$toolchain/nfpm"
  for package in curvefs curvefs-server libcurvefs; do
    cat deploy/package/{common,"$package"}.yaml >"$stage/nfpm.yaml"
    (cd "$stage" && quietly nfpm package --packager "$1" --target "$output")
  done
}
make_deb() { run_nfpm deb; }
make_rpm() { run_nfpm rpm; }

# ccache provides the objects of build/ARCH. The stable ABI has the same headers on both architectures.
make_wheel() {
  CXX=$tool-g++ CMAKE_BUILD_PARALLEL_LEVEL=${JOBS:-$(nproc)} _PYTHON_HOST_PLATFORM=linux-$arch \
    quietly "$python" -m pip wheel --no-deps --no-build-isolation --wheel-dir "$work/wheel" . \
    -C "build-dir=build/wheel-$arch" -C "cmake.define.CMAKE_TOOLCHAIN_FILE=$PWD/scripts/toolchain/toolchain.cmake" \
    -C "cmake.define.CURVEFS_ARCH=$arch" -C "cmake.define.CURVEFS_LICENSES=$doc/THIRD-PARTY-LICENSES.txt"
  "$python" -m auditwheel show "$work"/wheel/*.whl >"$work/audit"
  tr '\n' ' ' <"$work/audit" | grep -q "following platform tag: \"manylinux_2_28_$arch\"" || { cat "$work/audit" >&2; return 1; }
  quietly "$python" -m wheel tags --remove --platform-tag "manylinux_2_28_$arch" "$work"/wheel/*.whl
  mv "$work"/wheel/*.whl "$output"
}

# export_image PROGRAM DIRECTORY: adds DIRECTORY/usr to the image, and saves the image with that entry point.
export_image() {
  tar -C "$2" --owner 0 --group 0 --exclude 'libcurvefs.so*' -cf "$work/layer.tar" usr
  umoci raw add-layer --image "$image" "$work/layer.tar"
  umoci config --image "$image" --architecture "$ARCHITECTURE" --config.entrypoint "/usr/bin/$1" --config.cmd help \
    --config.env PATH=/usr/sbin:/usr/bin --config.label=org.opencontainers.image.{"title=$1","version=$VERSION"}
  umoci gc --layout "$work/image"
  tar -C "$work/image" --owner 0 --group 0 -cf "$output/$1-$VERSION-linux-$arch.oci.tar" .
}

make_images() {
  local image=$work/image:$VERSION
  quietly mmdebstrap --variant=extract "--architectures=$ARCHITECTURE" --skip=check/qemu \
    --include=base-files,bash,ca-certificates,coreutils,dash,etcd-server,fuse3,grep,gzip,libblkid1,libnbd0,mount,tar \
    --setup-hook="$PWD/scripts/copy_apt_settings.sh" --extract-hook="$PWD/deploy/package/finish_image.sh" \
    trixie "$work/root.tar"
  umoci init --layout "$work/image"
  umoci new --image "$image"
  umoci raw add-layer --image "$image" "$work/root.tar"
  export_image curvefs "$stage"
  GOARCH=$ARCHITECTURE scripts/build_csi.sh "$work/csi/usr/bin" driver
  export_image curvefs-csi "$work/csi"
}

make_stage
for kind in "$@"; do
  case $kind in
    tarball | symbols | deb | rpm | wheel | images) echo "building: $kind" && "make_$kind" ;;
    *) echo "package.sh: unknown kind '$kind'; use tarball, symbols, deb, rpm, wheel or images" >&2; exit 2 ;;
  esac
done
(cd "$output" && sha256sum -- *curvefs* >SHA256SUMS && ls -sh1)
