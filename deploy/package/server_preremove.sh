#!/bin/sh
# For a removal, as opposed to an upgrade, dpkg passes "remove" and rpm passes 0.
case $1 in
  remove | 0) [ ! -d /run/systemd/system ] || systemctl disable --now curvefs-server curvefs-metaserver curvefs-mds curvefs-etcd ;;
esac
