#!/bin/sh
# No server is started or restarted. The operator does that one at a time, so that every copyset keeps its majority.
set -e
getent group curvefs >/dev/null || groupadd --system curvefs
getent passwd curvefs >/dev/null ||
  useradd --system --gid curvefs --home-dir /var/lib/curvefs --shell /usr/sbin/nologin --comment "CurveFS servers" curvefs
[ ! -d /run/systemd/system ] || systemctl daemon-reload
