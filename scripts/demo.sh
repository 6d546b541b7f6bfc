#!/usr/bin/env bash
# Demonstrates a standalone file system: creates and mounts one, copies a directory tree into it, verifies the copy before
# and after a remount, unpacks a tarball, and deletes it. Removes everything that it has created.
#
#   scripts/demo.sh [CURVEFS]       DEMO_SOURCE names the tree to copy (default /usr/include).
set -euo pipefail

source=${DEMO_SOURCE:-/usr/include}
. "$(dirname "$0")/demo_common.sh"

unpack() { tar -C "$one" -xf "$work/tree.tar"; }
pack() { tar -C "$(dirname "$source")" -cf "$work/tree.tar" "$(basename "$source")"; }
walk() { [ "$(find "$1" | wc -l)" -eq "$entries" ]; }

entries=$(find "$source" | wc -l)
mib=$(($(du -sb --apparent-size "$source" | cut -f1) / 1048576))
echo "CurveFS demo: $("$curvefs" version)"
echo "tree: $source, $entries entries, $mib MiB"

if ! can_mount; then
  echo "/dev/fuse is not available, so this demo uses the client library instead of a mount."
  echo "To mount in a container, start it with --device /dev/fuse --cap-add SYS_ADMIN."
  count=$entries step "create a file system and copy the tree in (curvefs cp -r)" \
    "$curvefs" cp -r --standalone "$dir" "$source" curvefs:///copy
  count=$entries step "copy it out and compare every byte" same_url --standalone "$dir" curvefs:///copy
  count=$entries step "list it (curvefs ls -R)" "$curvefs" ls -R --standalone "$dir" curvefs:///copy
  count=$entries step "delete it (curvefs rm -r)" "$curvefs" rm -r --standalone "$dir" curvefs:///copy
  step "check it (curvefs fsck)" "$curvefs" fsck "$dir"
  echo "All bytes were the same."
  exit
fi

pack
step "create a file system and mount it" "$curvefs" mount --standalone "$dir" "$one"
count=$entries step "copy the tree in (cp -a)" cp -a "$source" "$one/copy"
count=$entries step "compare every byte (diff -r)" same "$one/copy"
step "unmount (flushes all data)" "$curvefs" umount "$one"
step "mount again" "$curvefs" mount --standalone "$dir" "$one"
count=$entries step "compare every byte, now read from disk" same "$one/copy"
count=$entries step "unpack a tarball of it" unpack
count=$((entries * 2)) step "du -s" du -s "$one"
count=$entries step "find" walk "$one/$(basename "$source")"
count=$entries step "rm -rf" rm -rf "$one/$(basename "$source")"
step "unmount" "$curvefs" umount "$one"
step "check it (curvefs fsck)" "$curvefs" fsck "$dir"

echo "All bytes were the same. To mount a file system of your own:"
echo
echo "  mkdir -p ~/mnt && $curvefs mount --standalone ~/curvefs ~/mnt      # and: $curvefs umount ~/mnt"
