# shellcheck shell=bash
# The program that ../table/mix/pod.rs describes, for one stream. A job uses `leasewarden run`, which calls this script in the mode `work`.
set -u
# shellcheck source=clients/bash/leasewarden.sh
source "${0%/*}/leasewarden.sh"
journal=$2 stream=${2##*/}

# At the end of a test, the journal's folder is gone.
note() { echo "$LEASEWARDEN_TOKEN $POD_NAME $1" >>"$journal" || exit; }

# A loss kills this, so that the run has no end in the journal.
work() {
    local word=works steps=3
    trap 'word=lingers; note lingers' TERM
    [[ $stream != *service* ]] || steps=-1
    echo "$LEASEWARDEN_TOKEN" >token
    note begins
    while ((steps)); do
        sleep 0.5
        note "$word"
        [ -e "${journal%/*}/$POD_NAME" ] || continue
        [ "$word" = works ] || { note quits && exit 143; }
        ((steps -= 1))
    done
    note finishes
    exit 0
}

[ "$1" != work ] || work
is_shut_down='' run=''
trap 'is_shut_down=yes; [ -z "$run" ] || kill "$run"' TERM
[[ $stream != *service* ]] || LEASEWARDEN_TTL_MS=$3 lead_until_shutdown "$stream" work || exit
until [[ $is_shut_down || -e token ]]; do
    "$RUN" run "$stream" --no-wait --ttl "$3ms" --min-hold 10m -- bash "$0" work "$journal" &
    run=$!
    [ -z "$is_shut_down" ] || kill "$run"
    while kill -0 "$run" 2>/dev/null; do wait "$run"; done
    wait "$run"
    case $? in
        0) word=returns ;;
        75) word=skips ;;
        76 | 143) word=interrupted ;;
        *) word=unknown ;;
    esac
    run=''
    LEASEWARDEN_TOKEN=$(cat token 2>/dev/null || echo 0) note "$word"
    sleep 2
done
while [[ -z $is_shut_down && -e $journal ]]; do sleep 1; done
echo "done"
