#!/usr/bin/env bash
# Demonstrates a standalone file system: it undoes a mistake, and survives a crash of its own process.
# Removes everything that it has created.
#
#   scripts/demo.sh [CURVEFS]
set -euo pipefail
. "$(dirname "$0")/demo_common.sh"

# Waits until the process has ended, because before Linux 6.9 a request fails if the dying process receives it.
# The loop must not run `sleep`, which would inherit the open file and send a request when it exits.
kill_and_wait() {
  kill -KILL "$1" && while kill -0 "$1" 2>/dev/null; do :; done
}

write_across_a_crash() {
  local pid
  pid=$(sed -n 's/^mount.pid = //p' "$one/.curvefs.config")
  { echo before && sync "$one/log" && kill_and_wait "$pid" && echo after; } >"$one/log" &&
    [ "$(cat "$one/log")" = $'before\nafter' ] && ! grep -qx "mount.pid = $pid" "$one/.curvefs.config"
}

echo "On one machine, CurveFS needs no server."
if ! can_mount; then
  echo "This user cannot mount with /dev/fuse, so this demo uses the client library instead of a mount."
  echo "To mount in a container, start it with --device /dev/fuse --cap-add SYS_ADMIN."
  step "Create a file system, and copy $files files into it (curvefs cp -r)" \
    "$curvefs" cp -r --standalone "$dir" "$source" curvefs:///project
  step "Copy them out, and compare every byte" same_url --standalone "$dir" curvefs:///project
  step "Check the file system (curvefs fsck)" "$curvefs" fsck "$dir"
  exit
fi

step "Create a file system and mount it (curvefs mount --standalone)" "$curvefs" mount --standalone "$dir" "$one"
step "Copy $files files into it (cp -a)" cp -a "$source" "$one/project"
step "Take a snapshot (curvefs snapshot create)" "$curvefs" snapshot create "$one" monday
step "Delete the files by mistake (rm -rf)" rm -rf "$one/project"
step "Get them back without copying any data (curvefs clone)" \
  "$curvefs" clone "$one/.snapshots/monday/project" "$one/project"
step "Kill the mount process under a writer (kill -9): the writer continues" write_across_a_crash
step "Compare every byte with the original (diff -r)" same "$one/project"
step "Unmount (curvefs umount)" "$curvefs" umount "$one"
step "Check the file system (curvefs fsck)" "$curvefs" fsck "$dir"
