#!/usr/bin/env bash
# Runs a command, and prints a line whenever this script could not run for several seconds. Leaders rightly lose their locks in such a
# stall, so the line helps to tell a fault of the machine from one of the product. The exit code is always the command's.
#
#   hack/report-stalls.sh COMMAND...
set -euo pipefail

watch() {
    local before resource share waits
    # The loop also ends by itself if this script is killed.
    while kill -0 $$ 2>/dev/null; do
        before=$SECONDS waits=
        sleep 0.5
        ((SECONDS - before >= 3)) || continue
        for resource in cpu io memory; do
            ! read -r _ share _ 2>/dev/null <"/proc/pressure/$resource" || waits+=" $resource ${share#*=}%"
        done
        echo "STALL of about $((SECONDS - before)) s, after $before s of tests.${waits:+ Pressure:$waits}"
    done
}
watch &
trap 'kill $! 2>/dev/null || true' EXIT
"$@"
