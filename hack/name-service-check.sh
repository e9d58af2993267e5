#!/usr/bin/env bash
# Fails if a static binary loads a module of the host's name service, which would crash it on a host with another glibc.
#
#   hack/name-service-check.sh BINARY
set -euo pipefail

binary=$(realpath "${1:?the binary}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

cc -shared -fPIC -o libnss_trap.so.2 -x c - <<'C'
#include <unistd.h>
__attribute__((constructor)) static void loaded(void) { _exit(99); }
C
printf '%s: trap files\n' hosts passwd group services >nsswitch.conf
echo '127.0.0.1 store.test' >hosts

isolated=(unshare --map-root-user --mount --net)
# Ubuntu allows that only to root.
"${isolated[@]}" true 2>/dev/null || isolated=(sudo unshare --mount --net)

# Runs a command with these files, and without HOME or a network.
expect() { # exit code, text, command...
    local code=0 said
    said=$("${isolated[@]}" sh -ec 'mount --bind nsswitch.conf /etc/nsswitch.conf; mount --bind hosts /etc/hosts; exec "$@"' sh \
        env -i "LD_LIBRARY_PATH=$work" "${@:3}" 2>&1) || code=$?
    [[ $code = "$1" && $said = *"$2"* ]] && return
    echo "name service: '${*:3}' has ended with $code, where 99 means that it loaded a module. Expected $1 and '$2'. It said: $said" >&2
    exit 1
}

# A dynamic program shows that the trap works.
expect 99 '' getent hosts store.test
# It gets as far as connecting, so it has found the address.
expect 1 'Network is unreachable' "$binary" status --store redis://store.test
expect 0 '' "$binary" status --store local
