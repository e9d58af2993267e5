# shellcheck shell=bash disable=SC2034,SC2154 # hack/test.sh uses the tables, and sets $work
# The programs that tests need, and how hack/test.sh gets them. They are linked into $work/bin, which is in PATH.

# Each line has a regular expression for "TARGET TEST", a function of this file, and its arguments.
readonly ON_KUBERNETES="^(integration|chart|clients|compatibility|interop|browser|monitoring|demo|readme|soak|a_[a-z_]+|leasewarden_fencing)\b\
|^lib.(lease::model::server|stores::work::tests)::|^stores.(moving|.*leases)|^dashboard.(work::|.*(leases|permission|api_server|operator))\
|^change_streams.(guide::|lag::|proof::|watchdog::an_error_|command_line::a_released_)"
readonly FIRST_NEEDS="\
$ON_KUBERNETES api_server
^(chart|compatibility|monitoring)\b|helm3 helm_4
redis                   pinned redis-server redis-server
valkey                  pinned valkey-server valkey-server
mongodb                 pinned mongod mongod
redis|valkey|mongodb|sqlite::others::|run::(outlives|transparency|watchdog):: system util-linux setpriv setsid
^integration.*::(terminal|tables)::|^change_streams.command_line:: system util-linux script"
readonly ALL_NEEDS="$FIRST_NEEDS
^(interop|monitoring)\b any go go
^(interop|clients)\b    any mvn mvn javac
^interop\b|^clients.*mongodb pinned python python-with-pymongo
^interop\b              pinned gunicorn gunicorn
^(interop|clients)\b    system python3-pip python3 pip
^clients\b              any node node npm
^clients\b              any curl curl
^browser\b              system chromium chromium
helm3                   pinned helm@3.19.0 helm3
postgresql              any postgres postgres"
# These stop or configure their API server, which USE_EXISTING_CLUSTER does not allow.
readonly OWN_CLUSTER="operator::(outages|secure|tenants)|cluster::(certificates|oidc)|scenario_11_|a_dead_admission_webhook\
|from_before_a_compaction|a_client_library_may_not_know|a_deleted_namespace|has_lost_its_etcd"

has() { # programs...
    local program
    for program; do
        if [ "$program" = pip ]; then python3 -m pip --version; else type -P "$program"; fi >/dev/null 2>&1 || return
    done
}

# Runs an installation, unless it has failed before: without a network, each try can take a minute.
once() { # tool, command...
    [ ! -e "$work/no-$1" ] && "${@:2}" && return
    touch "$work/no-$1"
    return 1
}

get() { # tool of hack/tools.sh, and its name in PATH
    local file
    # PostgreSQL refuses to run as root, and no other user may read root's cache.
    [ "$1:$(id -u)" != postgres:0 ] || return
    file=$(once "$1" install_tool "$1") || return
    ln -sf "$file" "$work/bin/$2"
    # Its neighbours come last, so that they hide no program of the machine.
    PATH=$PATH:${file%/*}
}

# The functions of the tables. If one fails, it prints what is missing, and how to get it.

lacks() { # what, how
    echo "$1. To run them, $2"
    return 1
}

api_server() {
    is_existing_cluster || once kube-apiserver get_api_server || lacks 'a Kubernetes API server' "$(how_to_get_api_server test)"
}

# tools/controlplane finds it in these places, and otherwise builds it with Go.
helm_4() {
    [ -n "${TEST_ASSET_HELM:-}" ] || [ -x "${KUBEBUILDER_ASSETS:-}/helm" ] || get helm helm ||
        { [ -n "${LEASEWARDEN_KUBERNETES:-}" ] && has go; } || lacks 'Helm 4' "$(how_to_get helm), or set TEST_ASSET_HELM to its path"
}

# Our version of a program, or else the machine's.
pinned() { # tool, program
    get "$1" "$2" || has "$2" || lacks "$2" "$(how_to_get "$1"), or put $2 into PATH" || return
    [ "$2" != mongod ] || mongod --version >/dev/null || lacks 'a mongod that starts' 'use a processor with AVX or ARMv8.2'
}

# The machine's programs, or else ours.
any() { # tool, programs...
    has "${@:2}" || get "$1" "$2" || lacks "${*:2}" "install that, or $(how_to_get "$1")"
}

system() { # package, programs...
    has "${@:2}" || lacks "${*:2}" "install $1"
}

is_existing_cluster() {
    [[ ${USE_EXISTING_CLUSTER:-} =~ ^(1|[tT][rR][uU][eE])$ ]]
}
