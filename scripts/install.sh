#!/usr/bin/env bash
# Installs the programs of a build directory, with their documentation and system files. `make install` and
# scripts/package.sh run it.
#
#   scripts/install.sh BUILD DESTDIR PREFIX SYSTEMD_DIRECTORY
#
# For a build of another architecture, EMULATOR names the program that runs it.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022

build=$1 root=$2 prefix=$3 units=$2$4
share=$root$prefix/share
doc=$share/doc/curvefs

install -D "$build/curvefs" "$root$prefix/bin/curvefs"
mkdir -p "$root/etc/curvefs" "$root/sbin" "$units" "$doc/examples" "$share/man/man1"
for helper in mount.curvefs mount.fuse.curvefs umount.fuse.curvefs; do
  ln -sfn "$prefix/bin/curvefs" "$root/sbin/$helper"
done

for unit in deploy/systemd/*.service; do sed "s#/usr/local/#$prefix/#" "$unit" >"$units/${unit##*/}"; done
for server in mds metaserver; do
  [ ! -x "$build/curvefs-$server" ] || install "$build/curvefs-$server" "$root$prefix/bin"
  install -m 644 "deploy/systemd/$server.toml" "$doc/examples"
done
install -D -m 644 deploy/systemd/sysusers.conf "$root$prefix/lib/sysusers.d/curvefs.conf"
if [ -z "$root" ] && command -v systemd-sysusers >/dev/null; then
  systemd-sysusers "$prefix/lib/sysusers.d/curvefs.conf"
fi

DESTDIR=$root cmake --install "$build" --component library --prefix "$prefix" >/dev/null
[ -n "$root" ] || ldconfig
install -D -m 644 -t "$doc/examples/library" examples/*

pages=$(mktemp -d)
trap 'rm -rf "$pages"' EXIT
${EMULATOR:-} "$build/curvefs" manual "$pages"
install -m 644 "$pages"/* "$share/man/man1"
${EMULATOR:-} "$build/curvefs" completion bash | install -D -m 644 /dev/stdin "$share/bash-completion/completions/curvefs"
${EMULATOR:-} "$build/curvefs" completion zsh | install -D -m 644 /dev/stdin "$share/zsh/site-functions/_curvefs"
${EMULATOR:-} "$build/curvefs" completion fish | install -D -m 644 /dev/stdin "$share/fish/vendor_completions.d/curvefs.fish"

cp -r --no-preserve=mode deploy/monitoring "$doc/examples"
cp -r --no-preserve=mode docs/. "$doc"
echo "installed CurveFS in $root$prefix"
