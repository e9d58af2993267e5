#!/usr/bin/env bash
# Gets the programs that the tests of a tier need, runs the tests, and prints one summary.
#
#   hack/test.sh core          `make test`: the targets below, which need only Rust, a C compiler and the servers
#   hack/test.sh rest          `make test-rest`: all other tests. So a new target is in this tier until you add it below
#   hack/test.sh all           `make test-all`: both
#   hack/test.sh all ARGS...   the tests that these arguments of `cargo nextest list` choose
#
# A test never skips itself. If this machine cannot get a program, this script leaves out the target or the group that needs it, and
# the summary names those tests. With CI=true, that is an error.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly CORE_TESTS=(integration stores change_streams contract telemetry compatibility dashboard chart)
readonly CORE_EXAMPLES=(blocking_work coordinator custom_lock_service)

# What some tests need: a target, or a group of tests that have a word in their paths. Then come the tool of hack/tools.sh, and the
# programs. With `own`, the tool comes first, and otherwise the programs of the machine. `-` stands for no tool.
readonly CORE_NEEDS="\
group  redis   own redis-server redis-server
group  valkey  own valkey-server valkey-server
group  mongodb own mongod mongod
group  helm3   own helm@3.19.0 helm3"
readonly REST_NEEDS="\
target interop any go go
target interop any mvn mvn javac
target interop own python python-with-pymongo
target interop own gunicorn gunicorn
target interop any - python3
target clients any - python3 pip
target clients any node node npm
target clients any mvn mvn javac
target clients any curl curl
target browser any - chromium
target monitoring any go go
group  postgresql any postgres postgres"
# These stop or configure their API server, which USE_EXISTING_CLUSTER does not allow.
readonly OWN_CLUSTER="test(/operator::(outages|secure|tenants)|cluster::(certificates|oidc)|scenario_11_|a_dead_admission_webhook/)
    | test(/from_before_a_compaction|a_client_library_may_not_know|a_deleted_namespace/)"

tier=${1:?core, rest or all}
shift
features=(--locked --features "${FEATURES:?run it by: make test}")
controlplane=${CARGO_TARGET_DIR:-target}/debug/controlplane
core_filter="(package(=leasewarden) | package(=leasewarden-chart))
    & (kind(lib)$(printf ' | binary(=%s)' "${CORE_TESTS[@]}" "${CORE_EXAMPLES[@]}")) & !test(earlier_releases)"
packages=(--workspace) targets=() needs=$CORE_NEEDS$'\n'$REST_NEEDS filter='all()' doctests=()
case $tier in
    core)
        packages=(-p leasewarden -p leasewarden-chart)
        targets=(--lib "${CORE_TESTS[@]/#/--test=}" "${CORE_EXAMPLES[@]/#/--example=}")
        needs=$CORE_NEEDS filter=$core_filter
        ;;
    rest) filter="!($core_filter)" doctests=(tools/ tests/ --skip tests/chart/) ;;
    all) ;;
    *) echo "test: there is no tier $tier" >&2 && exit 2 ;;
esac

work=$(mktemp -d)
downloads=
trap '[ -z "$downloads" ] || kill -- "-$downloads" 2>/dev/null || true; rm -rf "$work"' EXIT
mkdir "$work/bin"
touch "$work/"{reasons,doctests}
PATH=$work/bin:$PATH
# Debian does not put PostgreSQL's programs into PATH.
for folder in /usr/lib/postgresql/*/bin; do
    [ ! -d "$folder" ] || PATH=$PATH:$folder
done

has() { # programs...
    local program
    for program; do
        if [ "$program" = pip ]; then python3 -m pip --version; else type -P "$program"; fi >/dev/null 2>&1 || return
    done
}

# Puts a tool into PATH. Returns 1 if this machine has no installer for it. An installation that fails ends the run.
get() { # tool, and its name in PATH
    local file
    # PostgreSQL refuses to run as root, and no other user may read root's cache.
    [ "$1:$(id -u)" != postgres:0 ] || return
    hack/tools.sh --path "$1" >/dev/null 2>&1 || return
    file=$(hack/tools.sh "$1") || exit
    ln -sf "$file" "$work/bin/$2"
    # Its neighbours come last, so that they hide no program of the machine.
    PATH=$PATH:${file%/*}
}

provide() { # own or any, tool, programs...
    { [ "$1" = any ] && has "${@:3}"; } || get "$2" "$3" || has "${@:3}"
}

skip() { # reason, filter
    if [ "${CI:-}" = true ]; then
        echo "test: $1, and CI skips nothing" >&2
        exit 1
    fi
    echo "skipped because $1" >>"$work/reasons"
    runnable+=" & !($2)"
}

download() {
    get cargo-nextest cargo-nextest
    [ $# = 0 ] || return 0
    while read -ra need; do
        provide "${need[@]:2}" || true
    done <<<"$needs"
    get helm helm || true
}

# Downloads mostly wait, so they run beside the compiler. With job control, they get a process group that the trap can end.
set -m
download "$@" </dev/null &
downloads=$!
set +m
# Tests would build a release when they need it, but a compiler would starve the other tests. It uses only one processor for most of
# its time, which leaves the other to the downloads.
if [ $# = 0 ]; then
    for version in $(hack/released.sh versions); do
        hack/released.sh program "$version" >/dev/null
        [ "$tier" != core ] || break
    done
fi
if [ "$tier" = core ]; then
    cargo build "${features[@]}" --workspace --bin leasewarden --bin controlplane --examples
else
    cargo build "${features[@]}" --workspace --bins --examples
fi
wait "$downloads"
downloads=
get cargo-nextest cargo-nextest

# As the default filter, ours narrows those in the arguments. With --filterset, it would add to them.
choice=(--tool-config-file "make:$work/filter.toml" --profile tier --color never "${features[@]}" "${packages[@]}" "${targets[@]}" "$@")
list() { # filter, options...
    printf "[profile.tier]\ndefault-filter = '''%s'''\n" "$1" >"$work/filter.toml"
    cargo-nextest nextest list --message-format oneline "${@:2}" "${choice[@]}" | sort
}
list "$filter" --run-ignored all >"$work/all"

runnable="($filter)"
while read -ra need; do
    case ${need[0]} in
        target) pattern="::${need[1]} " part="binary(=${need[1]})" ;;
        group) pattern=" .*${need[1]}" part="test(${need[1]})" ;;
    esac
    ! grep -q "$pattern" "$work/all" || provide "${need[@]:2}" </dev/null ||
        skip "the ${need[0]} ${need[1]} needs ${need[*]:4}. CONTRIBUTING.md says where to get that" "$part"
done <<<"$needs"
case ${USE_EXISTING_CLUSTER:-} in
    1 | [tT][rR][uU][eE]) skip "some tests need a cluster of their own" "$OWN_CLUSTER" ;;
esac
list "$runnable" --cargo-quiet >"$work/chosen"
comm -23 "$work/all" "$work/chosen" >"$work/skipped"

# The Java programs are short, so their optimizing compiler only costs time.
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1"
# Helm, kubectl and the control planes are short-lived too, so they collect their garbage less often.
export GOGC=${GOGC:-400}
# Tests get these when they need them, but Go and Maven would starve the other tests.
prepare() { # pattern of the tests, command...
    ! grep -qE "$1" "$work/chosen" || "${@:2}" >/dev/null
}
prepare '::(chart|compatibility|monitoring) ' "$controlplane" path helm
prepare '::monitoring ' "$controlplane" path helm-docs
prepare '::monitoring ' "$controlplane" path promtool
prepare '::interop ' "$controlplane" path clientgo-elector
latest=$(hack/released.sh versions | sed -n 1p)
for language in python node java; do
    prepare "::clients .*$language" hack/clients.sh install "$language"
    prepare "::clients .*$language.*released" hack/clients.sh install "$language" "$latest"
done
for recipe in fastapi express spring jest; do
    prepare "::clients .*$recipe" hack/clients.sh recipe "$recipe"
done

code=0
# nextest does not run the examples in the documentation.
[ $# != 0 ] || cargo test --quiet "${features[@]}" "${packages[@]}" --doc --no-fail-fast -- "${doctests[@]}" 2>&1 |
    tee "$work/doctests" || code=$?
# The tests may add two runnable threads per processor to those that the machine has now.
others=$(cut -d ' ' -f 4 /proc/loadavg 2>/dev/null || echo 0)
runner="['hack/when-idle.sh', '$work/queue', '$((${others%/*} + 2 * $(getconf _NPROCESSORS_ONLN)))']"
"$controlplane" run -- cargo-nextest nextest run --config "target.'cfg(unix)'.runner=$runner" \
    "${choice[@]}" 2>&1 | tee "$work/tests" || code=$?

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
