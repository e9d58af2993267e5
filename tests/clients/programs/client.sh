# shellcheck shell=bash
# The program that ../client.rs describes. The mode `plain` is like `once`, but has no trap.
set -euo pipefail
# shellcheck source=clients/bash/leasewarden.sh
source "${0%/*}/leasewarden.sh"
job=${0%/*}/job.sh stream=$2
export LEASEWARDEN_TTL_MS=$3
[ "$1" = plain ] || trap : TERM

raises() {
    echo "a secret" >&2
    return 1
}

complains() {
    local text=€€€
    for _ in {1..17}; do text+=$text; done
    lead_fail $'"disk"\tis full '"$text"
}

watched() {
    echo "leads $LEASEWARDEN_TOKEN"
    until rm hang 2>/dev/null; do
        lead_progress
        echo works
        sleep 1
    done
    sleep 1000
}

case $1 in
    job) lead "$stream" true ;;
    raises | complains) lead "$stream" "$1" ;;
    watched) LEASEWARDEN_WATCHDOG_MS=$WATCHDOG_MS lead_until_shutdown "$stream" watched ;;
    once | plain) lead "$stream" sh "$job" || { [ $? = 76 ] && echo lost; } || exit ;;
    again) lead_until_shutdown "$stream" sh "$job" ;;
    locks)
        token=$(leasewarden_number token "$(acquire "$stream" "$stream" "$3")")
        [ "$(leasewarden_number token "$(renew "$stream" "$stream" "$3")")" = "$token" ]
        refusal=$(acquire "$stream" other) || { [[ $refusal = *'"code":"held"'* ]] && echo held; }
        release "$stream" "$stream"
        [ "$(leasewarden_number token "$(acquire "$stream" "${stream}2")")" -gt "$token" ]
        ;;
esac
echo "done"
