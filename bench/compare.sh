#!/bin/sh
# usage: compare.sh OLD NEW [ROUNDS [RUN_OPTION...]]
#
# Compares standalone mounts of two curvefs programs with `run.sh --quick`, in alternating order, for ROUNDS rounds
# (default: 10). Prints the median and the range of NEW's speed relative to OLD for each row, and the geometric mean of
# the medians.
set -eu
[ $# -ge 2 ] || { sed -n '2,/^set /s/^# \?//p' "$0" >&2; exit 2; }
old=$(realpath "$1") new=$(realpath "$2") rounds=${3:-10}
shift $(($# < 3 ? $# : 3))
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

order="old new"
for round in $(seq "$rounds"); do
  echo "round $round of $rounds" >&2
  for name in $order; do
    [ "$name" = old ] && program=$old || program=$new
    "$(dirname "$0")/run.sh" --quick --rounds 1 --rivals curvefs --curvefs "$program" "$@" \
      >"$results/$name.$round" 2>"$results/log" || { cat "$results/log" >&2; exit 1; }
    ! grep errors "$results/$name.$round" >&2 || { echo "compare.sh: operations failed on $program" >&2; exit 1; }
  done
  order="${order#* } ${order% *}"
done

python3 - "$results" <<'END'
import collections, pathlib, re, statistics, sys

def speeds(table):
    rows = re.findall(r"^\| (\S+) \| (\S+) \| ([\d.]+) \|", table.read_text(), re.M)
    return {row: float(value) ** (-1 if unit == "ms" else 1) for row, unit, value in rows if float(value) > 0}

ratios = collections.defaultdict(list)
for table in pathlib.Path(sys.argv[1]).glob("old.*"):
    old, new = speeds(table), speeds(table.with_stem("new"))
    for row in filter(new.get, old):
        ratios[row].append(new[row] / old[row])
for row, each in ratios.items():
    print(f"{row:32} {statistics.median(each):5.2f} ({min(each):.2f} to {max(each):.2f})")
print(f"geometric mean of {len(ratios)} rows: {statistics.geometric_mean(map(statistics.median, ratios.values())):.2f}")
END
