#!/usr/bin/env bash
# Runs a command several times in a row, beside a busy loop on each processor. It stops at the first run that fails.
#
#   hack/beside-load.sh RUNS COMMAND...
set -euo pipefail

if [ $# -lt 2 ] || [[ ! $1 =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: hack/beside-load.sh RUNS COMMAND..., where RUNS is 1 or more" >&2
    exit 2
fi

loops=()
trap 'kill "${loops[@]}" 2>/dev/null || true' EXIT
for ((n = $(getconf _NPROCESSORS_ONLN); n > 0; n--)); do
    # A loop also ends by itself if this script is killed.
    while kill -0 $$ 2>/dev/null; do :; done &
    loops+=($!)
done

for ((run = 1; run <= $1; run++)); do
    SECONDS=0
    "${@:2}"
    echo "run $run of $1 passed in $SECONDS s, beside ${#loops[@]} busy loops"
done
