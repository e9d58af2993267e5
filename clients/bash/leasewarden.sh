# shellcheck shell=bash
# Leader election and locks, through `leasewarden serve`. Source this file in your script. It needs bash 5 and curl.
#
#   lead orders ./process-orders      # runs the command once this process leads
#
# The command gets its fencing token in LEASEWARDEN_TOKEN. It runs in a process group of its own, so it cannot read from a terminal.
# SIGTERM asks that group to stop, and the lock stays held until it is empty. After a loss, SIGKILL follows within a second.
# On Linux, processes that leave the group, as `setsid` and `timeout` do, are found by the environment variable LEASEWARDEN_WORK.
#
# The command may be a function, which sees our variables. So their names begin with lw_.

# lead STREAM COMMAND...: returns the exit code of the command, or 76 if the lock was lost or the server stopped the command.
# LEASEWARDEN_TTL_MS sets the TTL. With LEASEWARDEN_WATCHDOG_MS, the lock is lost if the command shows no progress for that long.
lead() { leasewarden_supervise leasewarden_once "$@"; }

# lead_until_shutdown STREAM COMMAND...: leads again and again, until the script gets SIGTERM, SIGINT or SIGHUP, or the command fails.
lead_until_shutdown() { leasewarden_supervise leasewarden_repeat "$@"; }

# lead_progress: for the command. Tells the watchdog that the work is alive. Any program can touch $LEASEWARDEN_PROGRESS_FILE instead.
lead_progress() { [ -z "${LEASEWARDEN_PROGRESS_FILE:-}" ] || printf '' >|"$LEASEWARDEN_PROGRESS_FILE" || true; }

# lead_fail MESSAGE: for the command, before it exits. Says why the work has failed. Everybody who may read the lock can read MESSAGE.
lead_fail() (
    [ -n "${LEASEWARDEN_LEADERSHIP:-}" ] || leasewarden_fail "call lead_fail inside the command of lead" || exit
    LC_ALL=C lw_instance=${LEASEWARDEN_LEADERSHIP%%$'\n'*} lw_stream=${LEASEWARDEN_LEADERSHIP#*$'\n'} lw_text=$*
    # The server keeps 256 bytes. It would refuse a large body, or a character that is cut in half.
    lw_text=${lw_text:0:300}
    [[ ${lw_text:299} != [$'\x80'-$'\xff'] ]] || lw_text=${lw_text%[$'\xc0'-$'\xff']*}
    lw_text=$(leasewarden_quote "${lw_text//[[:cntrl:]]/ }")
    leasewarden_report outcome ",\"outcome\":\"failed\",\"message\":$lw_text" 2>/dev/null ||
        # Perhaps the text is no UTF-8.
        leasewarden_report outcome ",\"outcome\":\"failed\",\"message\":${lw_text//[! -~]/?}" || true
)

# acquire STREAM INSTANCE [TTL_MS]: takes the lock, or fails. Prints {"token":…,"valid_ms":…}, or why it failed.
acquire() { leasewarden_hold acquire "$@"; }

# renew STREAM INSTANCE [TTL_MS]: extends the lock. Call this every third of the TTL.
renew() { leasewarden_hold renew "$@"; }

# release STREAM INSTANCE: frees the lock, if INSTANCE holds it.
release() { (leasewarden_request release "$1" "{\"instance\":$(leasewarden_quote "$2")}" --max-time 65); }

# leasewarden_number FIELD JSON: prints a number of an answer.
leasewarden_number() { [[ $2 =~ \"$1\":([0-9]+) ]] && echo "${BASH_REMATCH[1]}"; }

# Runs a function in a supervisor process, and delays the script's signals until that has ended.
leasewarden_supervise() { # function stream command...
    (($# > 2)) || leasewarden_fail "give the name of a stream, and a command" || return
    # Otherwise a standby would hide the mistake until it leads.
    type -- "$3" &>/dev/null || leasewarden_fail "cannot find the command ${3@Q}. Check its name, and that it is executable" || return 127
    local - lw_script=$BASHPID lw_supervisor='' lw_signal='' lw_traps lw_status
    trap - URG # until a subshell changes a trap, it lists those of its parent
    lw_traps=$(trap -p TERM INT HUP)
    trap 'leasewarden_forward TERM' TERM
    trap 'leasewarden_forward INT' INT
    trap 'leasewarden_forward HUP' HUP
    # In a group of its own, the supervisor survives whatever kills the script, and can stop the command.
    set -m
    leasewarden_supervisor "$@" <&0 &
    lw_supervisor=$!
    set +m
    [ -z "$lw_signal" ] || leasewarden_forward "$lw_signal"
    while kill -0 "$lw_supervisor" 2>/dev/null; do wait "$lw_supervisor" || true; done
    wait "$lw_supervisor" && lw_status=0 || lw_status=$?
    trap - TERM INT HUP
    eval "$lw_traps"
    [ -z "$lw_signal" ] || kill -s "$lw_signal" "$lw_script"
    return "$lw_status"
}

leasewarden_forward() {
    lw_signal=$1
    kill "$lw_supervisor" 2>/dev/null || true
}

leasewarden_supervisor() { # function stream command...
    set +em
    trap - ERR
    trap lw_signal=TERM TERM INT HUP PIPE
    [ ! -t 0 ] || exec </dev/null
    local lw_stream=$2 lw_ttl=${LEASEWARDEN_TTL_MS:-15000} lw_watchdog=${LEASEWARDEN_WATCHDOG_MS:-} lw_folder='' lw_status
    leasewarden_check_ttl "$lw_ttl" || return
    if [ -n "$lw_watchdog" ]; then
        [[ $lw_watchdog =~ ^[1-9][0-9]{2,}$ ]] ||
            leasewarden_fail "the watchdog must be a number of at least 100 milliseconds, or empty, but is ${lw_watchdog@Q}" || return
        leasewarden_check_unit watchdog "$lw_watchdog"
        lw_folder=$(mktemp -d) || leasewarden_fail "the watchdog needs a folder for its progress file. Set TMPDIR" || return
        local -x LEASEWARDEN_PROGRESS_FILE=$lw_folder/progress
    fi
    "$1" "${@:3}"
    lw_status=$?
    [ -z "$lw_folder" ] || rm -rf -- "$lw_folder"
    return "$lw_status"
}

leasewarden_is_shut_down() {
    local lw_state=''
    # A script that was killed stays as a zombie until its parent waits for it.
    { IFS='' read -r lw_state <"/proc/$lw_script/stat"; } 2>/dev/null
    [[ -n $lw_signal || $lw_state = *') Z '* ]] || ! kill -0 "$lw_script" 2>/dev/null
}

leasewarden_repeat() {
    while true; do
        leasewarden_once "$@"
        lw_status=$?
        ! leasewarden_is_shut_down || return 0
        ((lw_status == 0 || lw_status == 76)) || return "$lw_status"
        # A command that ends at once must not flood the store.
        [ -n "$lw_was_stopped" ] || sleep 1
    done
}

# Asks until the command has run, or the server refuses for good.
leasewarden_once() {
    local lw_reported='' lw_result='' lw_lines lw_curl lw_now lw_base lw_bearer
    until leasewarden_is_shut_down; do
        leasewarden_settings || return
        leasewarden_clock
        local lw_asked=$lw_now lw_heard=$lw_now lw_until=0 lw_event=waiting lw_part='' lw_reason='' lw_code='' lw_token=''
        local lw_instance='' lw_pause='' lw_detail=''
        lw_was_stopped=''
        # The end of curl releases the lock, so it ignores signals to all processes of a service.
        exec {lw_lines}< <(
            trap '' TERM INT HUP
            leasewarden_request lead "$lw_stream" "{${lw_watchdog:+\"watchdog_ms\":$lw_watchdog,}\"ttl_ms\":$lw_ttl}" \
                --header 'Leasewarden-Reports: outcome' --no-buffer --write-out '\nstatus %{http_code}\n' 2>&1
        )
        lw_curl=$!
        if leasewarden_wait; then
            leasewarden_work "$@"
            lw_result=$?
        fi
        [ -z "$lw_curl" ] || kill -KILL "$lw_curl" 2>/dev/null
        exec {lw_lines}<&-
        [ -z "$lw_result" ] || return "$lw_result"
        case $lw_code in
            # A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway.
            '' | 000 | 200 | 409 | 502 | 503 | 504) ;;
            *) leasewarden_fail "cannot lead ${lw_stream@Q} through $lw_base: $lw_reason" || return ;;
        esac
        ! leasewarden_is_shut_down || break
        # curl says how long it has tried, which is no new reason.
        [ "${lw_reason//[0-9]/}" = "$lw_reported" ] || leasewarden_warn_of_retry "$lw_reason"
        lw_reported=${lw_reason//[0-9]/}
        sleep 1
    done
    return 143
}

leasewarden_warn_of_retry() { leasewarden_fail "cannot lead ${lw_stream@Q} through $lw_base: $1. Trying again"; }

# Says why the server cannot compete, once for each outage of its store. The detail may have times, and so differ in each line.
leasewarden_note_waiting() {
    local lw_before=$lw_detail lw_pattern='"detail":"(([^"\]|\\.)*)"'
    lw_detail=''
    [[ $1 =~ $lw_pattern ]] || return 0
    lw_detail=${BASH_REMATCH[1]//\\\"/\"}
    [ -n "$lw_before" ] || leasewarden_warn_of_retry "$lw_detail"
}

# Succeeds when we lead. Fails if this connection will not get us there.
leasewarden_wait() {
    local lw_granted=''
    while leasewarden_read && ! leasewarden_is_shut_down && [[ $lw_event = waiting || $lw_event = leading ]]; do
        ((lw_now >= lw_until)) || return 0
        # The server sends a line at least every 5 s.
        ((lw_now - lw_heard < 15000)) || lw_event=ended lw_reason='the server does not answer'
        # If the server has read the request late, all grants of this connection are short by that time.
        [ "$lw_event" != leading ] || ((lw_now - ${lw_granted:=$lw_now} < 15000)) ||
            lw_event=ended lw_reason="the server's grants arrive too late"
    done
    return 1
}

# Runs the command until all its processes have ended.
leasewarden_work() {
    local lw_work lw_is_asked='' lw_kill_at='' lw_exit='' lw_wait_until lw_has_left='' lw_id="<$BASHPID-$lw_now>" lw_progress_at='' lw_sent_at=$lw_now
    # From now on, the server takes a close without an outcome for a crash.
    leasewarden_report progress '' $(((lw_until - lw_now) / 4))
    [ -z "$lw_folder" ] || { lead_progress && printf '' >|"$lw_folder/seen"; }
    set -m
    LEASEWARDEN_WORK=${LEASEWARDEN_WORK:-}$lw_id LEASEWARDEN_TOKEN=$lw_token LEASEWARDEN_LEADERSHIP=$lw_instance$'\n'$lw_stream "$@" <&0 &
    lw_work=$!
    set +m
    while leasewarden_group_runs "$lw_work" || leasewarden_signal_strays 0; do
        leasewarden_read
        [ -z "$lw_pause" ] || leasewarden_relay_progress
        if [ "$lw_event" = ended ]; then
            # The lock outlasts our time by almost a tenth of the TTL. The command gets half of that.
            : "${lw_kill_at:=$((lw_now + (lw_ttl < 20000 ? lw_ttl / 20 : 1000)))}"
        fi
        [ "$lw_event" = leading ] || lw_was_stopped=yes
        if [ -z "$lw_exit" ] && ! kill -0 "$lw_work"; then
            wait "$lw_work"
            # The background work of a successful command may be about to end, as the `tee` of its log is.
            lw_exit=$? lw_wait_until=$((lw_now + 1000))
        fi
        if [ -z "$lw_is_asked" ] && { [ -n "$lw_was_stopped" ] || leasewarden_is_shut_down || leasewarden_has_ended; }; then
            lw_is_asked=yes
            leasewarden_signal TERM
        fi
        [ -z "$lw_kill_at" ] || ((lw_now < lw_kill_at)) || leasewarden_signal KILL
    done 2>/dev/null
    # A process may have started while we searched the group.
    leasewarden_signal KILL 2>/dev/null
    [ -n "$lw_exit" ] || { wait "$lw_work" 2>/dev/null; lw_exit=$?; }
    leasewarden_report outcome ",\"outcome\":$(leasewarden_outcome)"
    [ -z "$lw_was_stopped" ] || leasewarden_fail "no longer leading ${lw_stream@Q}: $lw_reason" || return 76
    [ -z "$lw_has_left" ] ||
        leasewarden_fail "the command has exited, but its background processes still ran, so they were stopped. Wait for them in it" || return 71
    return "$lw_exit"
}

# Succeeds if the command has exited, and its background work gets no more time.
leasewarden_has_ended() {
    [ -n "$lw_exit" ] || return
    local - lw_left
    set +f
    # A daemon has left the group. A `sleep` is left over when a script kills the subshell of its heartbeat or its timeout.
    lw_left=$(grep -hsE "\) [^Z] [0-9]+ $lw_work " /proc/[0-9]*/stat | grep -vF '(sleep)')
    [[ $lw_exit = 0 && -n $lw_left ]] || return 0
    ((lw_now >= lw_wait_until)) && lw_has_left=yes
}

leasewarden_outcome() {
    if [ "$lw_event" = ended ]; then
        echo '"failed","message":"lost the lock"'
    elif [ -n "$lw_was_stopped" ] || leasewarden_is_shut_down; then
        echo '"stopped"'
    elif [ -n "$lw_has_left" ]; then
        echo '"failed","message":"left work in the background"'
    elif ((lw_exit == 0)); then
        echo '"finished"'
    else
        echo "\"failed\",\"message\":\"exit code $lw_exit\""
    fi
}

# New progress goes out at once after a pause. A fixed beat would be too late for work with long steps.
leasewarden_relay_progress() {
    if [[ $LEASEWARDEN_PROGRESS_FILE -nt $lw_folder/seen ]]; then
        printf '' >|"$lw_folder/seen"
        lw_progress_at=$lw_now
    fi
    [ -n "$lw_progress_at" ] && ((lw_now - lw_sent_at >= lw_pause)) || return 0
    # In the background, so that we go on reading lines. After a failure, the touch makes us try again.
    { leasewarden_report progress ",\"age_ms\":$((lw_now - lw_progress_at))" || lead_progress; } >/dev/null &
    lw_progress_at='' lw_sent_at=$lw_now
}

# Tells the server about the work, within 2 s.
leasewarden_report() ( # action fields limit
    trap '' TERM INT HUP
    lw_limit=$((${3:-2000} < 2000 ? ${3:-2000} + 1 : 2000))
    printf -v lw_limit %d.%03d $((lw_limit / 1000)) $((lw_limit % 1000))
    lw_reply=$(leasewarden_request "$1" "$lw_stream" "{\"instance\":$lw_instance$2}" --max-time "$lw_limit" 2>&1) ||
        # With 409, the leadership is over.
        [[ $lw_reply =~ \"status\":409 ]] || leasewarden_fail "cannot report the $1 of ${lw_stream@Q}: $lw_reply"
)

leasewarden_signal() {
    kill "-$1" -- "-$lw_work"
    leasewarden_signal_strays "$1"
}

# Finds by their environment the processes that have left the group, as `timeout` does. Fails if there is none.
leasewarden_signal_strays() {
    local - lw_pid lw_none=1
    set +f
    while IFS=/ read -r _ _ lw_pid _ && [ -n "$lw_pid" ]; do
        grep -qsE "\) . [0-9]+ $lw_work " "/proc/$lw_pid/stat" || { kill "-$1" "$lw_pid" && lw_none=0; }
    done <<<"$(grep -lsz "^LEASEWARDEN_WORK=.*$lw_id" /proc/[0-9]*/environ)"
    return "$lw_none"
}

leasewarden_group_runs() {
    ! kill -0 "$1" || return 0
    kill -0 -- "-$1" || return 1
    [ -r /proc/self/stat ] || return 0
    # In a container without an init process, orphans stay in their group as zombies.
    local -
    set +f
    grep -qsE "\) [^Z] [0-9]+ $1 " /proc/[0-9]*/stat
}

# Waits a moment for a line, and updates lw_now, lw_event and lw_until. The event `ended` is final.
leasewarden_read() {
    local lw_line='' lw_read=0 lw_sent lw_pattern='"instance":("([^"\]|\\.)*")'
    if [ "$lw_event" = ended ]; then sleep 0.05; else IFS='' read -r -t 0.1 -u "$lw_lines" lw_line || lw_read=$?; fi
    leasewarden_clock
    [ "$lw_event" != ended ] || return 0
    lw_part+=$lw_line
    if [ -n "${lw_work:-}" ] && ((lw_now >= lw_until)); then
        lw_event=ended lw_reason='the lock was not renewed in time'
        return
    fi
    # The time limit can interrupt a line anywhere, even after its line break.
    ((lw_read <= 128)) || [[ $lw_part = *'}' ]] || return 0
    lw_line=$lw_part lw_part='' lw_heard=$lw_now
    case $lw_line in
        *'"event":"leading"'*'}' | *'"event":"stopping"'*'}')
            lw_event=leading
            [[ $lw_line != *'"event":"stopping"'* ]] || lw_event=stopping lw_reason='the server has asked us to stop'
            # We may read this line late, so count the time from the request.
            lw_sent=$(leasewarden_number sent_ms "$lw_line")
            ((lw_now - lw_sent >= lw_asked)) || lw_asked=$((lw_now - lw_sent))
            lw_until=$((lw_asked + lw_sent + $(leasewarden_number valid_ms "$lw_line") + 0))
            lw_token=$(leasewarden_number token "$lw_line")
            if [[ -z $lw_instance && $lw_line =~ $lw_pattern ]]; then
                lw_instance=${BASH_REMATCH[1]}
                lw_pause=$(leasewarden_number progress_ms "$lw_line")
            fi
            ;;
        *'"event":"waiting"'*) leasewarden_note_waiting "$lw_line" ;;
        *'"code":"'*'"detail":"'*) lw_event=ended lw_reason=$lw_line lw_code=$(leasewarden_number status "$lw_line") ;;
        *'"event":"'* | '') ;;
        'status '[0-9][0-9][0-9]) lw_code=${lw_line#status } ;;
        'curl: '*) : "${lw_reason:=$lw_line}" ;;
        *) lw_reason="it does not answer like \`leasewarden serve\`. Check LEASEWARDEN_URL" ;;
    esac
    ((lw_read != 1)) || lw_curl='' lw_event=ended lw_reason=${lw_reason:-the connection has ended}
}

# Sets lw_now, in milliseconds. Unlike the time of day, the uptime never jumps.
leasewarden_clock() {
    if [ -r /proc/uptime ]; then
        IFS=' ' read -r lw_now _ </proc/uptime
        lw_now=$((10#${lw_now/./} * 10))
    else
        lw_now=$((${EPOCHREALTIME/[.,]/} / 1000))
    fi
}

leasewarden_hold() ( # action stream instance ttl
    lw_ttl=${4:-${LEASEWARDEN_TTL_MS:-15000}}
    leasewarden_check_ttl "$lw_ttl" || exit
    lw_reply=$(leasewarden_request "$1" "$2" "{\"instance\":$(leasewarden_quote "$3"),\"ttl_ms\":$lw_ttl}" --max-time 65) &&
        lw_status=0 || lw_status=$?
    printf %s "$lw_reply"
    ((lw_status == 0)) || exit "$lw_status"
    [[ $lw_reply = *'"valid_ms":'* ]] || leasewarden_fail "the server does not answer like \`leasewarden serve\`. Check LEASEWARDEN_URL"
)

# Replaces this process by curl. The bearer token goes to no proxy, and shows neither in `ps` nor in a trace.
leasewarden_request() { # action stream body options...
    { set +x; } 2>/dev/null
    leasewarden_settings || exit
    # Encodes all bytes of the stream's name, so that it may have any characters.
    lw_name=$(printf %s "$2" | od -An -v -tx1 | tr -d ' \n' | sed 's/../%&/g')
    exec curl --disable --silent --show-error --fail-with-body --noproxy '*' --globoff --path-as-is --header @- --data-raw "$3" "${@:4}" \
        --url "$lw_base/v1/streams/$lw_name/$1" < <(echo "${lw_bearer:+Authorization: Bearer $lw_bearer}")
}

# Sets lw_base to the server's address, and lw_bearer to the token as it is now.
leasewarden_settings() {
    local - LC_ALL=C lw_pattern='^([Hh][Tt][Tt][Pp][Ss]?://)?([[:alnum:]_.-]+|\[[[:xdigit:]:.]+\])(:([0-9]{1,5}))?(/[[:alnum:]_.~%/-]*)?$'
    set +xa
    type -P curl >/dev/null || leasewarden_fail "curl is missing. Install it" || return
    IFS=$' \t\r' read -r lw_base <<<"${LEASEWARDEN_URL:-http://127.0.0.1:7070}"
    if [[ ! $lw_base =~ $lw_pattern ]] || ((10#0${BASH_REMATCH[4]} > 65535)); then
        leasewarden_fail "the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070" || return
    fi
    [[ $lw_base = *://* ]] || lw_base=http://$lw_base
    lw_base=${lw_base%"${lw_base##*[!/]}"} lw_bearer=''
    [ -n "${LEASEWARDEN_TOKEN_FILE:-}" ] || return 0
    # Editors on Windows begin a file with a byte order mark.
    lw_pattern=$'^(\xef\xbb\xbf)?[[:space:]]*([ -~]*[!-~])[[:space:]]*$'
    [[ $(cat -- "$LEASEWARDEN_TOKEN_FILE") =~ $lw_pattern ]] ||
        leasewarden_fail "the token file $LEASEWARDEN_TOKEN_FILE must have one line of ASCII text" || return
    lw_bearer=${BASH_REMATCH[2]}
}

leasewarden_check_ttl() {
    [[ $1 =~ ^(0|[1-9][0-9]*)$ ]] || leasewarden_fail "the TTL must be a number of milliseconds, but is ${1@Q}" || return
    [ "$1" != 0 ] || leasewarden_fail "the TTL must be more than zero" || return
    # The lock would be lost before a command can do much.
    ((${#1} > 3 || $1 >= 500)) ||
        leasewarden_fail "the TTL is in milliseconds, and must be at least 500, but is $1. Did you mean ${1}000?" || return
    leasewarden_check_unit TTL "$1"
}

# Warns of a time below a second, which probably means seconds.
leasewarden_check_unit() { # name milliseconds
    [[ ! $2 =~ ^[1-9][0-9]{0,2}$ ]] || leasewarden_fail "the $1 is in milliseconds, and is only $2. Did you mean ${2}000?" || true
}

# Prints a string of JSON. The server refuses control characters.
leasewarden_quote() {
    local lw_text=${1//\\/\\\\}
    printf '"%s"' "${lw_text//\"/\\\"}"
}

leasewarden_fail() {
    printf 'leasewarden: %s\n' "$1" >&2
    return 1
}
