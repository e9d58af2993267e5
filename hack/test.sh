#!/usr/bin/env bash
# Gets the servers, runs tests on them, and prints one summary. The profiles of .config/nextest.toml choose the tests.
#
#   hack/test.sh quick               `make test`
#   hack/test.sh long [ARGS...]      `make test-long`: the other tests of CI
#   hack/test.sh release [ARGS...]   `make test-release`: the rest
#   hack/test.sh all ARGS...         any tests. ARGS are those of `cargo nextest list`, --no-capture and --fail-fast
#
# A test never skips itself. If this machine cannot get a server, this script leaves out its tests, and the summary says so. With CI=true,
# that is an error.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh
# The bash of macOS takes an empty array for an unset variable.
((BASH_VERSINFO[0] >= 5)) || set +u

die() {
    echo "test: $1" >&2
    exit 1
}

# nextest cannot combine profiles itself.
profile() { # name
    echo "($(sed -n "/^\[profile.$1\]/,/^'''/s/^ //p" .config/nextest.toml))"
}

level=${1:?quick, long, release or all}
shift
cargo=(--color never --locked --features "${FEATURES:?run it by: make test}")
packages=(--workspace) targets=() programs=(--bins --examples) doctests=() run=(--cargo-quiet --retries 0)
for argument; do
    case $argument in
        --nocapture | --no-capture) run+=(--no-capture) ;;
        --fail-fast) run+=(--fail-fast) ;;
        # cargo ignores it beside --workspace, and would compile the dependencies again without that.
        -p* | --package*) die "choose a package like this: ARGS='-E \"package(NAME)\"'" ;;
        *) targets+=("$argument") ;;
    esac
done
case $level in
    quick)
        chosen="$(profile quick) - $(profile release-only)"
        # nextest would also compile the targets that the profile leaves out.
        packages=(-p leasewarden -p leasewarden-chart) targets=(--lib)
        for name in $(profile quick | sed -n 's/.*binary(.^(\([^)]*\).*/\1/p' | tr '|' ' '); do
            targets+=("--test=$name")
        done
        programs=(--bin={leasewarden,controlplane} --example={changes,mirror})
        ;;
    long)
        chosen="all() - $(profile quick) - $(profile release-only)" doctests=(tools/ tests/ --skip tests/chart/)
        ;;
    release) chosen=$(profile release-only) ;;
    all) chosen='all()' ;;
    *) die "there is no level $level" ;;
esac

set_up_machine
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT
export LEASEWARDEN_TEST_PROGRAMS=$work/bin
# tools/harness/src/standstill.rs appends a line whenever a test accepts a weaker result.
export LEASEWARDEN_TEST_EXCUSES=$work/excuses
mkdir "$work/bin"
touch "$work/"{log,missing,left-out,notes,excuses}
PATH=$work/bin:$PATH
# Debian does not put PostgreSQL's programs into PATH.
for folder in /usr/lib/postgresql/*/bin; do
    [ ! -d "$folder" ] || PATH=$PATH:$folder
done
# The Java programs are short, so their optimizing compiler only costs time.
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1"
# Helm, kubectl and the control planes are short-lived too, so they collect their garbage less often.
export GOGC=${GOGC:-400}
code=0

logged() { # command...
    # After Ctrl-C, nextest still has failures to print.
    ${LEASEWARDEN_TEST_PAUSES:+hack/with-pauses.py} "$@" 2>&1 | tee -ia "$work/log" || code=$?
}

is_existing_cluster() {
    [[ ${USE_EXISTING_CLUSTER:-} =~ ^(1|[tT][rR][uU][eE])$ ]]
}

# The quick tests download nothing, and kube's own client would ask a proxy even for a server on this machine.
without_proxy=(env)
is_existing_cluster || without_proxy+=(-u{HTTPS,HTTP,ALL,NO}_PROXY -u{https,http,all,no}_proxy)

missing() { # filter, what those tests need, how to get it
    printf '%s\t%s. To run them, %s\n' "${1//$'\n'/}" "$2" "$3" >>"$work/missing"
}

get_servers() {
    local name program linux
    if is_existing_cluster; then
        missing "$(profile needs-own-cluster)" 'a cluster of their own' 'unset USE_EXISTING_CLUSTER'
    elif ! get_api_server; then
        missing "$(profile needs-kubernetes)" 'a Kubernetes API server' "$(how_to_get_api_server test)"
    fi
    [ -n "${TEST_ASSET_HELM:-}" ] || [ -x "${KUBEBUILDER_ASSETS:-}/helm" ] || install_tool helm >/dev/null ||
        missing "$(profile needs-helm)" 'Helm 4' "$(how_to_get helm), or set TEST_ASSET_HELM to its path"
    for name in redis:redis-server valkey:valkey-server mongodb:mongod; do
        program=${name#*:}
        provide "$program" "$program" || missing "$(profile "needs-${name%:*}")" "$program" "$(how_to_get "$program"), or put $program into PATH"
    done
    ! has mongod || mongod --version >/dev/null || missing "$(profile needs-mongodb)" 'a mongod that starts' 'use a processor with AVX or ARMv8.2'
    linux="($(profile needs-util-linux) | $(profile needs-redis) | $(profile needs-valkey) | $(profile needs-mongodb))"
    has setpriv setsid script || missing "$linux" 'setpriv, setsid and script' 'install util-linux'
}

# As a default filter, ours narrows one in ARGS. With --filterset, it would add to it.
choice=(--tool-config-file "make:$work/choice.toml" --profile choice --run-ignored all "${cargo[@]}" "${packages[@]}" "${targets[@]}")
choose() { # filter
    printf "[profile.choice]\ndefault-filter = '''%s'''\n" "$1" >"$work/choice.toml"
}

list() { # filter, options...
    choose "$1"
    cargo-nextest nextest list --message-format oneline "${@:2}" "${choice[@]}"
}

with_nextest() {
    local binaries link filter reason tests server=()
    cargo-nextest nextest show-config version >/dev/null
    # The pipe only makes the downloads run beside the compiler.
    get_servers | { build "${programs[@]}" >"$work/binaries" && list "$chosen" >"$work/tests"; }
    [ -s "$work/tests" ] || die "none of the tests in '$level' matches: ${targets[*]}. Check the name. make test ARGS=... chooses from all tests"
    binaries=$(<"$work/binaries")
    use_programs_in "$binaries"
    # Tests also use the neighbours of a server, such as redis-cli. Those come last, so that they hide no program of the machine.
    for link in "$work"/bin/*; do
        [ ! -L "$link" ] || PATH=$PATH:$(dirname "$(readlink "$link")")
    done
    ln -s "$binaries/controlplane" "$work/bin/"

    while IFS=$'\t' read -r filter reason; do
        tests=$(list "$chosen & $filter" --cargo-quiet </dev/null)
        [ -n "$tests" ] || continue
        [ "${CI:-}" != true ] || die "CI leaves nothing out, but some tests need $reason"
        printf 'Left out %d tests that need %s\n' "$(tee -a "$work/left-out" <<<"$tests" | wc -l)" "$reason" >>"$work/notes"
        chosen+=" - $filter"
    done <"$work/missing"
    if [ -s "$work/left-out" ]; then
        cp "$work/left-out" "$binaries/left-out.txt"
        echo "${binaries#"$PWD"/}/left-out.txt has their names." >>"$work/notes"
    fi

    tests=$(list "$chosen & $(profile needs-kubernetes)" --cargo-quiet)
    [ -z "$tests" ] || server=(controlplane run --)
    if [ "$level" = quick ]; then
        echo "For long fault scenarios, the previous release and other languages: make test-long" >>"$work/notes"
        server+=("${without_proxy[@]}")
    fi
    # Linux would write the compiler's gigabytes to the disk during the tests. Meanwhile, a server that needs a page of its program stands still.
    sync -f "$binaries" 2>/dev/null || true
    choose "$chosen"
    logged hack/report-stalls.sh "${server[@]}" cargo-nextest nextest run "${run[@]}" "${choice[@]}"
    # With --no-capture, each test has printed a summary of its own.
    grep '^     Summary' "$work/log" >"$work/summary" || true
    mv "$work/summary" "$work/log"
    skipped=$(wc -l <"$work/left-out")
}

# Only nextest can read the profiles, and compiling it would take longer than these tests. They also need none of Linux's own tools.
portable_tests() { # what the others need, how to get it
    local binaries ran='the unit tests, and the lock on a file'
    [[ $level = quick && ${CI:-} != true ]] || die "this needs $1. To get it, $2"
    if is_existing_cluster || get_api_server; then
        binaries=$(build "${programs[@]}") ran+=' and on Kubernetes'
        use_programs_in "$binaries"
        logged "$binaries/controlplane" run -- "${without_proxy[@]}" \
            cargo test "${cargo[@]}" --test integration -- --test-threads 6 lease_contract:: lease_expiry::
    fi
    # The tests of a target share one process, with its limit of open files. macOS may refuse its own hard limit.
    ulimit -Sn hard 2>/dev/null || ulimit -Sn 10240
    cargo test --no-run "${cargo[@]}" --lib --test={architecture,contract,telemetry,stores}
    logged "${without_proxy[@]}" cargo test --no-fail-fast "${cargo[@]}" --lib --test={architecture,contract,telemetry} -- --skip=long:: --skip=lease::protocol::model::server::
    logged cargo test "${cargo[@]}" --test stores -- --test-threads 6 sqlite:: --skip=long:: --skip=sqlite::others::
    echo "This ran only $ran. The other tests need $1. To run them, $2" >>"$work/notes"
    skipped='the others'
}

if [[ $OSTYPE != linux* ]]; then
    portable_tests Linux 'use a container or a virtual machine'
elif provide cargo-nextest cargo-nextest; then
    with_nextest
else
    portable_tests cargo-nextest "$(how_to_get cargo-nextest), or run: cargo install --locked cargo-nextest"
fi
[[ $# != 0 || $level = release ]] || logged cargo test --quiet "${cargo[@]}" "${packages[@]}" --doc --no-fail-fast -- "${doctests[@]}"

count() { # pattern of the word after a number
    awk -v word="$1" '/^test result: |^     Summary \[/ { for (i = 2; i <= NF; i++) if ($i ~ "^" word && $(i - 1) ~ /^[0-9]+$/) sum += $(i - 1) }
        END { print sum + 0 }' "$work/log"
}
failed=$(count '(failed|exec|timed|ignored)')
echo
cat "$work/notes"
awk '!seen[$2]++ { tests++ } END { print "Tests excused by a standstill of the machine: " tests + 0 }' "$work/excuses"
sort -u "$work/excuses"
[[ $code = 0 || $failed != 0 ]] || die "the run ended early; the reason is above"
echo "$(count passed) passed, $failed failed, $skipped skipped"
[ "$failed" = 0 ]
