#!/usr/bin/env bash
# Runs the tests of a tier, and prints one summary.
#
#   hack/test.sh first         `make test`: the targets below, without the tests of .config/second-tier.txt
#   hack/test.sh second        `make test-rest`: all other tests. So a new target is in this tier until you add it below
#   hack/test.sh all           `make test-all`: both
#   hack/test.sh all ARGS...   the tests that these arguments of `cargo nextest list` choose
#
# A test never skips itself. If this machine cannot get a program, this script leaves out the tests that need it (hack/needs.sh), and
# the summary says so. With CI=true, that is an error.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh
source hack/needs.sh

readonly TESTS=(integration stores change_streams contract telemetry dashboard chart)
readonly EXAMPLES=(blocking_work coordinator custom_lock_service)

die() {
    echo "test: $1" >&2
    exit 1
}

tier=${1:?first, second or all}
shift
cargo=(--color never --locked --features "${FEATURES:?run it by: make test}")
packages=(--workspace) targets=() programs=(--bins --examples) downloads=$ALL_NEEDS doctests=()
case $tier in
    first)
        packages=(-p leasewarden -p leasewarden-chart) downloads=$FIRST_NEEDS
        targets=(--lib "${TESTS[@]/#/--test=}" "${EXAMPLES[@]/#/--example=}")
        programs=(--bin={leasewarden,controlplane} --example={follow,mirror})
        ;;
    second) doctests=(tools/ tests/ --skip tests/chart/) ;;
    all) ;;
    *) die "there is no tier $tier" ;;
esac

set_up_machine
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/bin"
touch "$work/"{left-out,reasons,doctests}
PATH=$work/bin:$PATH
# Debian does not put PostgreSQL's programs into PATH.
for folder in /usr/lib/postgresql/*/bin; do
    [ ! -d "$folder" ] || PATH=$PATH:$folder
done

# cargo-nextest runs all targets at once, which saves minutes if they wait for servers. Compiling it would take longer than that.
if get cargo-nextest cargo-nextest || has cargo-nextest; then
    runner=nextest
elif [ "$tier" = first ]; then
    runner=libtest
else
    die "this needs cargo-nextest: $(how_to_get cargo-nextest). Or use: cargo test --features cli,testkit $*"
fi
# shellcheck source=hack/runners/nextest.sh
source "hack/runners/$runner.sh"
choice=("${cargo[@]}" "${packages[@]}" "${targets[@]}" "$@")

download() {
    [ $# != 0 ] || while read -ra need; do "${need[@]:1}" >/dev/null || true; done <<<"$downloads"
}
# The pipe only makes the downloads run beside the compiler.
download "$@" | { build "${programs[@]}" >"$work/binaries" && list_tests >"$work/all"; }
binaries=$(<"$work/binaries")

# From here on, each list has lines of "TARGET TEST".
sed -n 's/^[^#]/^&/p' .config/second-tier.txt >"$work/slow"
[ $# != 0 ] || while read -r pattern; do
    grep -qE "$pattern" "$work/all" || die "no test matches this line of .config/second-tier.txt: ${pattern#^}"
done <"$work/slow"
grep -E "^(lib|leasewarden_chart$(printf '|%s' "${TESTS[@]}" "${EXAMPLES[@]}")) " "$work/all" | grep -vEf "$work/slow" >"$work/first" || true
grep -vxFf "$work/first" "$work/all" >"$work/second" || true
chosen=$work/$tier

leave_out() { # pattern, reason
    [ "${CI:-}" != true ] || die "CI leaves nothing out, but some tests need $2"
    printf '%5d that need %s\n' "$(grep -E "$1" "$chosen" | tee -a "$work/left-out" | wc -l)" "$2" >>"$work/reasons"
    sed -i -E "/$1/d" "$chosen"
}
while read -ra need; do
    ! grep -qE "${need[0]}" "$chosen" || "${need[@]:1}" </dev/null >"$work/reason" || leave_out "${need[0]}" "$(<"$work/reason")"
done <<<"$ALL_NEEDS"
! is_existing_cluster || ! grep -qE "$OWN_CLUSTER" "$chosen" ||
    leave_out "$OWN_CLUSTER" "a cluster of their own. To run them, unset USE_EXISTING_CLUSTER"

# The Java programs are short, so their optimizing compiler only costs time.
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1"
# Helm, kubectl and the control planes are short-lived too, so they collect their garbage less often.
export GOGC=${GOGC:-400}
# Tests get these when they need them, but the compilers would starve the other tests.
prepare() { # pattern of the tests, command...
    ! grep -qE "$1" "$chosen" || "${@:2}" >/dev/null
}
prepare '^(chart|compatibility|monitoring) |helm3' "$binaries/controlplane" path helm
if [ "$tier" != first ]; then
    prepare '^monitoring ' "$binaries/controlplane" path helm-docs
    prepare '^monitoring ' "$binaries/controlplane" path promtool
    prepare '^interop ' "$binaries/controlplane" path clientgo-elector
    prepare '^interop rivals::' hack/rivals.sh
    for version in $(hack/released.sh versions); do
        prepare '^(compatibility|soak) ' hack/released.sh program "$version"
        for language in python node java; do
            prepare "^clients .*$language.*${version//./_}" hack/clients.sh install "$language" "$version"
        done
    done
    for language in python node java; do
        prepare "^clients .*$language" hack/clients.sh install "$language"
    done
    for recipe in fastapi express spring jest; do
        prepare "^clients .*$recipe" hack/clients.sh recipe "$recipe"
    done
elif ! is_existing_cluster; then
    [ -z "${LEASEWARDEN_KUBERNETES:-}" ] || prepare "$ON_KUBERNETES" "$binaries/controlplane" run -- true
    # All servers of this tier are on this machine by now, and kube's own client would ask a proxy for them too.
    unset {HTTPS,HTTP,ALL,NO}_PROXY {https,http,all,no}_proxy
fi

code=0 server=()
[ $# != 0 ] || cargo test --quiet "${cargo[@]}" "${packages[@]}" --doc --no-fail-fast -- "${doctests[@]}" 2>&1 |
    tee "$work/doctests" || code=$?
! grep -qE "$ON_KUBERNETES" "$chosen" || server=("$binaries/controlplane" run --)
# Linux would write the compiler's gigabytes to the disk during the tests. Meanwhile, a server that needs a page of its program stands still.
sync -f "$binaries" 2>/dev/null || true
run_tests "$chosen" "${server[@]}" 2>&1 | tee "$work/tests" || code=$?

count() { # word, file
    awk -v word="$1" '/^test result: |^     Summary \[/ { for (i = 2; i <= NF; i++) if ($i ~ "^" word) sum += $(i - 1) }
        END { print sum + 0 }' "$2"
}
passed=$(count passed "$work/tests")
# A test that timed out, is ignored or never started counts as failed.
failed=$(($(wc -l <"$chosen") - passed + $(count '(failed|ignored)' "$work/doctests")))

echo
if [ -s "$work/left-out" ]; then
    cp "$work/left-out" "$binaries/left-out.txt"
    echo "These tests were left out. ${binaries#"$PWD"/}/left-out.txt has their names."
    cat "$work/reasons"
fi
[ "$tier" != first ] || echo "Long fault scenarios, earlier releases and other languages are in the second tier: make test-rest"
echo "$((passed + $(count passed "$work/doctests"))) passed, $failed failed, $(wc -l <"$work/left-out") skipped"
[ "$code:$failed" = 0:0 ]
