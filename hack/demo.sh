#!/usr/bin/env bash
# `make demo`: gets the server for the locks, compiles the demo, and runs it. The Makefile describes STORE, CLUSTER and KEEP.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

set_up_machine
place=''
case ${STORE:-kubernetes}:${CLUSTER:-} in
    kubernetes:) ;;
    kubernetes:current) place=--current-cluster ;;
    local:) place=--store=local ;;
    redis:)
        redis=$(type -P redis-server || hack/tools.sh redis-server)
        place=--store=redis PATH=$PATH:${redis%/*}
        ;;
    *) echo "demo: choose at most one of STORE=local, STORE=redis and CLUSTER=current" >&2 && exit 2 ;;
esac

# The compiler starts now, beside the download of the server.
exec 3< <(build --bin leasewarden --bin leasewarden-demo --bin controlplane --example worker --example embed && echo compiled)
fallback=''
if [ -z "$place" ] && ! get_api_server; then
    place=--store=local
    fallback="No API server, so the demo uses a lock file. For Kubernetes, $(how_to_get_api_server demo)"
    echo "$fallback"
fi
echo "Compiling the demo. The first time, this takes several minutes."
# Without the second line, cargo has failed, and has said why.
read -r binaries <&3
read -r _ <&3
[ "${KEEP:-}" != 0 ] || KEEP=
exec "$binaries/leasewarden-demo" ${place:+"$place"} ${fallback:+--hint="$fallback"} ${KEEP:+--keep} 3<&-
