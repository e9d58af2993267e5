# shellcheck shell=bash
# The program that ../table/replica.rs describes. Its jobs use `leasewarden run`, which calls this script in the mode `work`.
set -u
# shellcheck source=clients/bash/leasewarden.sh
source "${0%/*}/leasewarden.sh"

# At the end of a test, the journal's folder is gone.
note() { echo "$LEASEWARDEN_TOKEN $POD_NAME $1" >>"$JOURNAL" || exit; }

end_work() {
    trap '' TERM
    rm -f finish
    sleep 1
    note ends
    [[ $MANNER != raises || -e raised ]] || { touch raised && exit 3; }
    exit 0
}

work() {
    trap end_work TERM
    note begins
    [ "$MANNER" != waits ] || exec <"/dev/tcp/127.0.0.1/$INPUT"
    until [ -e finish ]; do
        if [ "$MANNER" = waits ]; then read -r _ || exit; else sleep 0.5; fi
        note works
        lead_progress
    done
    end_work
}

[ "$1" != work ] || work
is_shut_down='' run=''
trap 'is_shut_down=yes; [ -z "$run" ] || kill "$run"' TERM
echo ready
read -r _
until [ "$is_shut_down" ]; do
    if [ "$1" = service ]; then
        LEASEWARDEN_TTL_MS=$3 LEASEWARDEN_WATCHDOG_MS=$WATCHDOG_MS lead_until_shutdown "$2" work
    else
        "$RUN" run "$2" --no-wait -E 0 --ttl "$3ms" --min-hold "${MIN_HOLD_MS}ms" ${WATCHDOG_MS:+--watchdog "${WATCHDOG_MS}ms"} -- bash "$0" work &
        run=$!
        [ -z "$is_shut_down" ] || kill "$run"
        while kill -0 "$run" 2>/dev/null; do wait "$run"; done
        wait "$run"
    fi
    case $? in
        3) echo "the work has broken" >&2 ;;
        69) echo "job refused" >&2 ;;
    esac
    run=''
    [ "$is_shut_down" ] || sleep 3
done
echo "done"
