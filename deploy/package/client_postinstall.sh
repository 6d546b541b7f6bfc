#!/bin/sh
# A user who mounts before the next boot cannot start the unit. The administrator may have masked it.
[ ! -d /run/systemd/system ] || { systemctl daemon-reload && systemctl start --no-block curvefs-shutdown; } || true
