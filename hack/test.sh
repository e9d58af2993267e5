#!/usr/bin/env bash
# `make test`: gets the programs that the tests need, runs the tests, and prints one summary.
#
# A test never skips itself. If this machine cannot install a program, this script leaves out the tests that need it, and the
# summary names them. With CI=true, that is an error.
#
#   hack/test.sh [arguments for `cargo nextest list` that choose tests]
set -euo pipefail
cd "$(dirname "$0")/.."

read -ra workspace <<<"${WORKSPACE:?run it by: make test}"
controlplane=${CARGO_TARGET_DIR:-target}/debug/controlplane
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/bin"
touch "$work/"{reasons,doctests}
PATH=$work/bin:$PATH
skips=(--)

skip() { # reason, parts of the names of tests...
    if [ "${CI:-}" = true ]; then
        echo "test: $1, and CI skips nothing" >&2
        exit 1
    fi
    echo "skipped because $1" >>"$work/reasons"
    for part in "${@:2}"; do
        skips+=(--skip "$part")
    done
}

has() { type -P "$@" >/dev/null; }

# Puts a tool into PATH. Returns 1 if this machine has no installer for it. An installation that fails ends the run.
get() { # tool, and another name for it
    local file
    hack/tools.sh --path "$1" >/dev/null 2>&1 || return 1
    file=$(hack/tools.sh "$1") || exit
    ln -s "$file" "$work/bin/${2:-}"
    # Its neighbours come last, so that they hide no program of the machine.
    PATH=$PATH:${file%/*}
}

how='is missing. Install it, or micromamba'
get cargo-nextest
get redis-server || has redis-server || skip "Redis $how" redis
get valkey-server || has valkey-server || skip "Valkey $how" valkey
get mongod || has mongod || skip "MongoDB $how" mongodb
get gunicorn || has gunicorn || skip "gunicorn $how" gunicorn
get python python-with-pymongo || has python-with-pymongo || skip "Python with pymongo, as python-with-pymongo, $how" rust_and_python
get helm@3.19.0 helm3 || has helm3 || skip "Helm 3, as helm3, $how" ordinary::
has go || get go || skip "Go $how" interop::handovers interop::late_release scenarios::slow the_api_server_accepts a_monitor_with
has node npm || get node || skip "Node.js $how" node_ _node
has mvn javac || get mvn || skip "Maven with a JDK $how" java instances_of_flowwarden
# Go can build these two.
has go || get helm-docs || skip "helm-docs $how" the_readme_is_up_to_date
has go || get promtool || skip "promtool $how" promtool_ each_alert_fires prometheus_understands
has python3 || skip "python3 is missing" python run::transparency run::stopping
python3 -m pip --version >/dev/null 2>&1 || skip "pip is missing" conformance::python forked_python
has chromium || skip "Chromium is missing" page::a_first_stream page::an_outage page::names_stay page::streams_that page::the_streams_of
has curl || get curl || skip "curl $how" bash questions_keep_ the_status_of_another_store_keeps run_keeps_its_exit_codes \
    serve_keeps_its_routes the_operator_keeps_its_metrics a_held_lease_keeps_its_leader the_next_leader_gets_a_higher_token_and
# PostgreSQL refuses to run as root, and no other user may read root's cache.
compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || has postgres || { [ "$(id -u)" != 0 ] && get postgres; } ||
    skip "PostgreSQL is missing" postgresql
case ${USE_EXISTING_CLUSTER:-} in
    1 | [tT][rR][uU][eE])
        skip "some tests need a cluster of their own" operator::outages operator::secure scenario_11_ a_dead_admission_webhook \
            from_before_a_compaction a_client_library_may_not_know a_deleted_namespace cluster::certificates cluster::oidc
        ;;
esac

cargo build "${workspace[@]}" --lib --bins --examples --tests
if [ $# = 0 ]; then
    # Tests get these when they need them, but a compiler would starve the other tests.
    for program in helm $(! has go || echo helm-docs promtool clientgo-elector); do
        "$controlplane" path "$program" >/dev/null
    done
    hack/released.sh >/dev/null
fi

list() { cargo-nextest nextest list --color never --cargo-quiet --message-format oneline "${workspace[@]}" "$@" | sort; }
list "$@" --run-ignored all >"$work/all"
list "$@" "${skips[@]}" >"$work/chosen"
comm -23 "$work/all" "$work/chosen" >"$work/skipped"

# The Java programs are short, so their optimizing compiler only costs time.
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1"
# Helm, kubectl and the control planes are short-lived too, so they collect their garbage less often.
export GOGC=${GOGC:-400}
# Tests install these when they need them, but Maven would starve the other tests.
for language in python node java; do
    ! grep -q "::clients .*$language" "$work/chosen" || hack/clients.sh install "$language" >/dev/null
done
code=0
# nextest does not run the examples in the documentation.
[ $# != 0 ] || cargo test --quiet "${workspace[@]}" --doc --no-fail-fast 2>&1 | tee "$work/doctests" || code=$?
# The tests may add two runnable threads per processor to those that the machine has now.
others=$(cut -d ' ' -f 4 /proc/loadavg 2>/dev/null || echo 0)
runner="['hack/when-idle.sh', '$work/queue', '$((${others%/*} + 2 * $(getconf _NPROCESSORS_ONLN)))']"
"$controlplane" run -- cargo-nextest nextest run --color never --config "target.'cfg(unix)'.runner=$runner" \
    "${workspace[@]}" "$@" "${skips[@]}" 2>&1 | tee "$work/tests" || code=$?

count() { # word
    awk -v word="$1" '/^test result: |^     Summary \[/ { for (i = 2; i <= NF; i++) if ($i ~ "^" word) sum += $(i - 1) }
        END { print sum + 0 }' "${@:2}"
}
passed=$(count passed "$work/tests")
# A test that timed out or never started counts as failed.
failed=$(($(wc -l <"$work/chosen") - passed + $(count failed "$work/doctests")))
skipped=$(($(wc -l <"$work/skipped") + $(count ignored "$work/doctests")))

echo
sed 's/^/skipped: /' "$work/skipped"
[ "$skipped" = 0 ] || cat "$work/reasons"
echo "$((passed + $(count passed "$work/doctests"))) passed, $failed failed, $skipped skipped"
[ "$skipped" = 0 ] || [ "${CI:-}" != true ] || code=1
exit "$code"
