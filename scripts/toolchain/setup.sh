#!/usr/bin/env bash
# Installs the pinned toolchain and static libraries of the portable build in build/toolchain. See docs/architecture.md.
#
#   scripts/toolchain/setup.sh x86_64|aarch64
#
# The argument is the target. The build machine must be x86-64 Linux with glibc 2.28 or later. Root is not needed.
# When everything is in place, the script prints nothing and does not use the network.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
arch=$1
case "$(uname -m) $arch" in
  "x86_64 x86_64" | "x86_64 aarch64") ;;
  *) echo "setup.sh: cannot build for '$arch' on $(uname -m); the toolchain runs on x86_64, and builds for x86_64 and aarch64" >&2; exit 2 ;;
esac
top=$(realpath -m "$here/../../build/toolchain")
work=$top/$arch/work prefix=$top/$arch/libraries
tool=$top/$arch/compiler/bin/$arch-conda-linux-gnu
stamp=$(echo "$top" | cat - "$here"/{packages.lock,setup.sh,toolchain.cmake,glibc_compat.c} | sha256sum)
[ "$(cat "$prefix/stamp" 2>/dev/null)" != "$stamp" ] || exit 0

export PATH=$top/tools/bin:$PATH PKG_CONFIG_LIBDIR=$prefix/lib/pkgconfig
jobs=${JOBS:-$(nproc)}

# build NAME COMMAND...: runs a command in the sources of a library, and shows its output only if it fails.
build() {
  echo "building $1"
  (cd "$work/source/$1" && "${@:2}") >"$work/log" 2>&1 || { tail -n 50 "$work/log" >&2; exit 1; }
}

with_cmake() {
  cmake -S . -B out -G Ninja --toolchain "$here/toolchain.cmake" "-DCURVEFS_ARCH=$arch" --install-prefix "$prefix" \
    -DCMAKE_INSTALL_LIBDIR=lib -DCMAKE_BUILD_TYPE=Release -DCMAKE_{C,CXX}_COMPILER_LAUNCHER=ccache \
    "-DCMAKE_"{C,CXX}"_FLAGS_RELEASE=-O2 -DNDEBUG -ffile-prefix-map=$top/$arch/=" -DCMAKE_CXX_STANDARD=17 \
    -DCMAKE_POLICY_VERSION_MINIMUM=3.5 -DBUILD_SHARED_LIBS=OFF -DBUILD_TESTING=OFF "$@" && ninja -C out -j "$jobs" install
}

# archive NAME ARGUMENT...: compiles C files into libNAME.a.
archive() {
  "$tool-gcc" -O2 -fPIC -fvisibility=hidden -c "${@:2}" && "$tool-ar" rcs "$prefix/lib/lib$1.a" ./*.o
}

echo "installing the toolchain for $arch in build/toolchain"
rm -rf "$work" "$prefix"
"$here/pinned.sh" conda tools "$top/tools"
"$here/pinned.sh" conda "$arch" "$top/$arch/compiler"
"$here/pinned.sh" debian "$arch" "$work"

usr=$work/binary/usr
mkdir -p "$prefix"/{lib,licenses,share}
# The kernel headers of the sysroot are those of the oldest supported kernel. Only the FUSE protocol must be newer.
find "$usr/include/linux" ! -type d ! -name fuse.h -delete
rm -r "$usr/include/asm-generic"
cp "$usr/include/$arch-linux-gnu"/openssl/* "$usr/include/openssl"
mv "$usr/include" "$prefix"
mv "$usr/share/javascript" "$prefix/share"
cp -L "$usr/lib/$arch-linux-gnu"/*.a "$prefix/lib"
cp -rL "$usr/share/common-licenses" "$prefix/licenses"
for package in "$usr"/share/doc/* "$work"/source/*; do
  for file in "$package"/{,debian/}copyright; do [ ! -e "$file" ] || cp "$file" "$prefix/licenses/${package##*/}"; done
done

(cd "$work" && archive glibc_compat "$here/glibc_compat.c")
echo "GROUP(-lglibc_compat)" >"$prefix/lib/libindirect.a"
build bzip2 archive bz2 {blocksort,bzlib,compress,crctable,decompress,huffman,randtable}.c
build zlib archive z {adler32,compress,crc32,deflate,inffast,inflate,inftrees,trees,uncompr,zutil}.c
build libzstd with_cmake -S build/cmake -DZSTD_{BUILD_{SHARED,PROGRAMS,TESTS},LEGACY_SUPPORT}=OFF
build libisal make -f Makefile.unx -j "$jobs" lib units=crc "host_cpu=$arch" "CC=$tool-gcc -fPIC" "AR=$tool-ar"
cp "$work/source/libisal/bin/isa-l.a" "$prefix/lib/libisal.a"
cp -r "$work/source/libisal/include" "$prefix/include/isa-l"
cp "$work/source/cpp-httplib/httplib.h" "$prefix/include"
build abseil with_cmake -DABSL_ENABLE_INSTALL=ON
build protobuf with_cmake -Dprotobuf_{BUILD_TESTS,BUILD_PROTOC_BINARIES,WITH_ZLIB}=OFF
echo "GROUP(-lgrpc -lgpr -lupb -laddress_sorting -lre2 -lcares -lprotobuf -lssl -lcrypto -lsnappy -llz4 -lzstd -lbz2 -lz" \
  "$prefix"/lib/libabsl_*.a "-lglibc_compat)" >"$prefix/lib/libindirect.a"
build fmtlib with_cmake -DFMT_{DOC,TEST}=OFF
build spdlog with_cmake -DSPDLOG_FMT_EXTERNAL=ON -DSPDLOG_BUILD_EXAMPLE=OFF
build prometheus-cpp with_cmake -D{ENABLE_{PULL,PUSH,COMPRESSION,TESTING},USE_THIRDPARTY_LIBRARIES}=OFF
build nghttp2 with_cmake -DENABLE_LIB_ONLY=ON -DBUILD_STATIC_LIBS=ON -DENABLE_DOC=OFF
# The programs look for the CA certificates at run time.
build curl with_cmake -D{HTTP_ONLY,CURL_USE_OPENSSL,CMAKE_UNITY_BUILD}=ON -DCURL_CA_{BUNDLE,PATH}=none \
  -D{BUILD_{CURL_EXE,EXAMPLES,LIBCURL_DOCS,MISC_DOCS},CURL_{ZLIB,ZSTD,BROTLI,USE_LIBPSL,USE_LIBSSH2},USE_{NGHTTP2,LIBIDN2}}=OFF
rm -rf "$work"
echo "$stamp" >"$prefix/stamp"
