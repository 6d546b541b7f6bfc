#!/bin/sh
# An mmdebstrap hook that completes the extracted root directory $1. No program of the image runs, so this also works
# for another architecture.
set -e
cd "$1"
# Vulnerability scanners read this list.
for package in var/cache/apt/archives/*.deb; do
  dpkg-deb --field "$package"
  printf 'Status: install ok installed\n\n'
done >var/lib/dpkg/status
cat usr/share/ca-certificates/mozilla/*.crt >etc/ssl/certs/ca-certificates.crt
printf 'root:x:0:0::/root:/bin/sh\ncurvefs:x:10001:10001::/var/lib/curvefs:/bin/false\n' >etc/passwd
printf 'root:x:0:\ncurvefs:x:10001:\n' >etc/group
mkdir -p mnt srv
rm -rf usr/share/locale usr/share/man usr/share/info etc/apt/apt.conf.d/99host etc/hostname etc/resolv.conf
