#!/usr/bin/env bash
# `make demo`: gets the server for the locks, compiles the demo, and runs it. The Makefile describes STORE, CLUSTER and KEEP.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

set_up_machine
place='' fallback=''
case ${STORE:-kubernetes}:${CLUSTER:-} in
    kubernetes:current) place=--current-cluster ;;
    kubernetes:)
        get_api_server || {
            place=--store=local
            fallback="No API server, so the demo uses a lock file. For Kubernetes, $(how_to_get_api_server demo)"
            echo "$fallback"
        }
        ;;
    local:) place=--store=local ;;
    redis:)
        redis=$(type -P redis-server || hack/tools.sh redis-server)
        place=--store=redis PATH=$PATH:${redis%/*}
        ;;
    *) echo "demo: choose at most one of STORE=local, STORE=redis and CLUSTER=current" >&2 && exit 2 ;;
esac

programs=(--bin leasewarden --bin leasewarden-demo --example worker)
[ -n "$place" ] || programs+=(--bin controlplane)
echo "Compiling the demo. The first time, this takes several minutes."
binaries=$(build "${programs[@]}")
[ "${KEEP:-}" != 0 ] || KEEP=
exec "$binaries/leasewarden-demo" ${place:+"$place"} ${fallback:+--hint="$fallback"} ${KEEP:+--keep}
