# shellcheck shell=bash
# The promises of the client for bash. See ../promises.rs.
set -euo pipefail
trap 'echo "broken in line $LINENO"' ERR
# shellcheck source=clients/bash/leasewarden.sh
source "${0%/*}/leasewarden.sh"

# See stub.py.
ask() { curl --silent --noproxy '*' "$LEASEWARDEN_URL/$1/$2"; }

# On a busy machine, the outcome may arrive after the call has ended.
has_outcome() {
    for _ in {1..100}; do
        [ -z "$(ask "$1" outcomes)" ] || break
        sleep 0.3
    done
    [ "$(ask "$1" outcomes)" = "$2," ]
}

# It says why it waits, once for each outage, and keeps its connection. The default TTL is 15 s.
lead silent true 2>log
[ "$(grep -c 'cannot lead .*: the store of "silent" is silent: z*. Trying again$' log)" = 2 ]
[ "$(ask silent bodies)" = ttl_ms=15000, ]

# A TTL that is too short for any work is refused.
for call in 'acquire short me' 'renew short me' 'lead short true' 'lead_until_shutdown short true'; do
    LEASEWARDEN_TTL_MS=499 $call 2>log && status=0 || status=$?
    [ "$status" = 1 ]
    grep -q 'must be at least 500, but is 499. Did you mean 499000?' log
done

# Another time that probably means seconds gets a warning, and is still used.
acquire short me 500 >/dev/null 2>log
grep -q 'the TTL is in milliseconds, and is only 500. Did you mean 500000?' log
[ "$(ask short bodies)" = ttl_ms=500, ]
LEASEWARDEN_WATCHDOG_MS=300 lead short true 2>log
grep -q 'the watchdog is in milliseconds, and is only 300' log
acquire short me 1000 >/dev/null 2>log
[ ! -s log ]

# A standby does not wait for the lock to find out that its command is missing.
lead_until_shutdown waits no-such-command 2>log && status=0 || status=$?
[ "$status" = 127 ]
grep -q "cannot find the command 'no-such-command'" log

# A command has not succeeded if its background work is cut off.
lead uploads sh -c '(sleep 1000; :) &' 2>log && status=0 || status=$?
[ "$status" = 71 ]
grep -q 'its background processes still ran' log
lead uploads sh -c '(while :; do sleep 1000; done) & sleep 0.5; kill $!'

# Any program can show progress with `touch`.
touches() {
    until [ -n "$(ask watched progress)" ]; do
        touch "$LEASEWARDEN_PROGRESS_FILE"
        sleep 0.2
    done
}
LEASEWARDEN_WATCHDOG_MS=60000 lead watched touches

# An exit code after a request to stop is no failure.
fails_to_stop() {
    trap 'exit 3' TERM
    ask moved stop
    while true; do sleep 0.1; done
}
lead moved fails_to_stop && status=0 || status=$?
[ "$status" = 76 ]
has_outcome moved stopped

# After a loss, SIGKILL ends a process that ignores SIGTERM, and has left the group. It would keep the pipe open.
strays() {
    trap '' TERM
    setsid sh -c 'touch strayed; exec sleep 1000' &
    until [ -e strayed ]; do sleep 0.1; done
    ask lost lose
    wait
}
lead lost strays | cat && status=0 || status=$?
[ "$status" = 76 ]
has_outcome lost "failed lost the lock"

# SIGHUP ends `lead_until_shutdown`, and then reaches the script's own trap.
hangs_up() {
    kill -HUP $$
    sleep 1000
}
trap 'touch trapped' HUP
lead_until_shutdown hangup hangs_up
[ -e trapped ]
has_outcome hangup stopped

echo "all kept"
