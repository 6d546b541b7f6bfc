#!/usr/bin/env bash
# Implements `make demo`: builds the programs with the preset `quick`, and runs each part of the demo as soon as it can.
# The output of the build goes to build/demo*.log.
set -euo pipefail
cd "$(dirname "$0")/.."

preset=$(scripts/deps.sh --preset quick) log=build/demo.log
curvefs=build/$preset/curvefs
mkdir -p build
{ : >"$log"; } 2>/dev/null || { echo "demo: cannot write to $PWD/build; run it as the owner of that directory, or in a new clone" >&2 && exit 1; }
# Each background job gets a process group, so that an interrupt can end all of it.
background() { set -m && { "$@" </dev/null & } && set +m; }
trap 'for job in $(jobs -p); do kill -- "-$job" 2>/dev/null; done' EXIT

# await PID LOG TEXT SECONDS: shows one line of progress until the process ends, and its log if it fails.
# SECONDS is the duration on a typical machine. The estimate takes that rate or the measured one, whichever is slower.
await() {
  local pid=$1 log=$2 text=$3 guess=$4 start=$SECONDS shown=-60 elapsed left finished total status
  while kill -0 "$pid" 2>/dev/null; do
    elapsed=$((SECONDS - start))
    read -r finished total <<<"$(sed -n 's|^\[\([0-9]*\)/\([0-9]*\)\] Building.*|\1 \2|p' "$log" | tail -n 1)"
    left=$((guess - elapsed))
    [ "${finished:-0}" -eq 0 ] || left=$((guess * (total - finished) / total))
    [ $((${finished:-0} * 3)) -le "${total:-0}" ] || [ $((elapsed * total / finished)) -lt "$guess" ] ||
      left=$((elapsed * (total - finished) / finished))
    status="$text${total:+: $((finished * 100 / total))%}, about $((left > 10 ? (left + 5) / 10 * 10 : 10)) s left"
    if [ -t 1 ]; then
      printf '\r\033[K%s' "$status"
    elif [ $((elapsed - shown)) -ge 60 ]; then
      echo "$status"
      shown=$elapsed
    fi
    sleep 0.5
  done
  [ ! -t 1 ] || printf '\r\033[K'
  wait "$pid" && return
  tail -n 40 "$log" >&2
  echo "demo: $text failed; $log has the whole output" >&2
  exit 1
}

CLIENT_ONLY=1 scripts/deps.sh build quick
cores=${JOBS:-$(nproc)}
background env CLIENT_ONLY=1 scripts/build.sh "$preset" curvefs >"$log" 2>&1
client=$!
# etcd and Go are installed meanwhile.
[ "${CLIENT_ONLY:-0}" != 0 ] || background env NO_PROMPT=1 scripts/deps.sh build demo >/dev/null 2>&1
await $client "$log" "Building the client" $((360 / cores))
scripts/demo.sh "$curvefs"

if [ "${CLIENT_ONLY:-0}" = 0 ]; then
  echo
  wait
  scripts/deps.sh build demo # This shows any error of the first attempt, and may ask for a password.
  log=build/demo-servers.log
  background scripts/build.sh "$preset" curvefs-mds curvefs-metaserver >"$log" 2>&1
  await $! "$log" "Building the servers" $((160 / cores))
  scripts/demo_cluster.sh "$curvefs" || [ $? -eq 77 ]
fi
echo
echo "Nothing was lost."
[ "$preset" != quick ] || echo "The demo's programs are quick to build but slow to run; \`make\` builds the faster ones."
cat <<END
To mount a file system of your own:

  mkdir -p ~/mnt && $curvefs mount --standalone ~/curvefs ~/mnt
END
