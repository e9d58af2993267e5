# shellcheck shell=bash
# The program that ../client.rs describes. The mode `plain` is like `once`, but has no trap.
set -euo pipefail
# shellcheck source=clients/bash/leasewarden.sh
source "${0%/*}/leasewarden.sh"
job=${0%/*}/job.sh stream=$2
export LEASEWARDEN_TTL_MS=$3
[ "$1" = plain ] || trap : TERM

case $1 in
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
