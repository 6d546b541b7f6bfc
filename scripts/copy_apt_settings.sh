#!/bin/sh
# A setup hook of mmdebstrap. It gives the new root directory $1 this machine's proxy settings for apt.
set -e
mkdir -p "$1/etc/apt/apt.conf.d"
apt-config dump | { grep -i '^Acquire::https\?::Proxy' || true; } >"$1/etc/apt/apt.conf.d/99host"
