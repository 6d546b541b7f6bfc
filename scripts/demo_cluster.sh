#!/usr/bin/env bash
# Demonstrates a cluster on this machine: two mounts always agree, and keep working while servers are killed.
# Removes everything that it has created.
#
#   scripts/demo_cluster.sh [CURVEFS]
set -euo pipefail
. "$(dirname "$0")/demo_common.sh"

skip() {
  echo "skipping the cluster demo: $1"
  exit 77
}
command -v etcd >/dev/null || skip "etcd is not installed (apt-get install etcd-server)"
[ -x "$(dirname "$curvefs")/curvefs-metaserver" ] || skip "curvefs-metaserver is not part of a client-only build"

# on_both FUNCTION: calls it for each mount at the same time.
on_both() {
  "$1" "$one" &
  local first=$! code=0
  "$1" "$two" || code=1
  wait $first && return $code
}
mount_at() { "$curvefs" mount "${2:-demo}" "$1"; }
unmount() { "$curvefs" umount "$1"; }

rewrite_and_read() {
  for i in $(seq 50); do echo "$i" >"$one/status" && [ "$(<"$two/status")" = "$i" ] || return; done
}

claim() { for i in $(seq 50); do ! mv "$1/todo/$i" "$1/taken/$i" 2>/dev/null || echo "$i"; done; }
claim_jobs() {
  mkdir "$one/todo" "$one/taken" && (cd "$one/todo" && seq 50 | xargs touch) &&
    [ "$(on_both claim | sort -n)" = "$(seq 50)" ]
}

work_in_fork() {
  mount_at "$three" job && same "$three" && rm -r "${three:?}"/* && unmount "$three" && "$curvefs" fork delete job
}

kill_servers() { "$curvefs" cluster kill "$cluster" "$leader" && "$curvefs" cluster kill "$cluster" metaserver1; }
start_servers() { "$curvefs" cluster start "$cluster" "$leader" && "$curvefs" cluster start "$cluster" metaserver1; }
append() {
  for i in $(seq 50); do
    echo "$1 $i" >>"$1/log" || return
    [ "$1 $i" != "$one 25" ] || kill_servers || return
  done
}
has_all_lines() { [ "$(sort -u "$two/log" | wc -l) $(wc -l <"$one/log")" = "100 100" ]; }
heal() { start_servers && for _ in $(seq 300); do "$curvefs" status && return; sleep 0.1; done && false; }

echo "Many machines share a file system through a cluster. Here, two mounts stand for two machines."
step "Start three replicas of each server (curvefs cluster up)" "$curvefs" cluster up "$cluster"
CURVEFS_MDS=$(sed -n 's/^ *export CURVEFS_MDS=//p' "$work/out")
export CURVEFS_MDS
leader=$("$curvefs" cluster status "$cluster" | awk '$NF == "leader" { print $1 }')
step "Create a file system (curvefs fs create)" "$curvefs" fs create demo --data "dir:$cluster/objects/demo"
if can_mount; then
  step "Mount it twice (curvefs mount)" on_both mount_at
  step "Copy $files files into one mount (cp -a)" cp -a "$source" "$one/project"
  step "Give a job its own writable copy of them (curvefs fork)" "$curvefs" fork "$one/project" job
  step "Mount the fork, compare it, and delete all its files: the originals stay" work_in_fork
  step "Rewrite a file 50 times: the other mount never reads an old version" rewrite_and_read
  step "Let both mounts race for 50 jobs with mv: each is claimed exactly once" claim_jobs
  step "Append to one log from both mounts, and kill two servers meanwhile: no call fails" on_both append
  step "Read the log: it has each line exactly once" has_all_lines
  step "Compare every byte of the copy on the other mount (diff -r)" same "$two/project"
else
  step "Copy $files files into it (curvefs cp -r)" "$curvefs" cp -r "$source" curvefs://demo/project
  step "Give a job its own writable copy of them (curvefs fork)" "$curvefs" fork curvefs://demo/project job
  step "Kill two servers" kill_servers
  step "Compare every byte with another client" same_url curvefs://demo/project
fi
step "Restart the servers, and wait until the cluster is healthy (curvefs status)" heal
! can_mount || step "Unmount (curvefs umount)" on_both unmount
step "Stop the cluster (curvefs cluster down)" "$curvefs" cluster down "$cluster"
