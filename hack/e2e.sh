#!/usr/bin/env bash
# `make e2e`: tests the chart and the image on a node with a real kubelet and containerd.
#
# The node runs in Linux namespaces of its own (processes, mounts, network, host name), and keeps its files in memory. All of
# this ends with the script, even if the script is killed. The kubelet also sets sysctls that belong to no namespace, so it gets
# ordinary files instead. This script removes the cgroups. If it was killed, the next run removes them.
#
# Run it with `make e2e`, which compiles everything first, and passes cargo's arguments in WORKSPACE.
# The benchmark of crash takeover names another test target in SUITE. With OPTIMIZED=1, the image has the program of a release.
# The node has no network, so PROGRAMS must name further programs of tools/controlplane that the tests need.
#
#   hack/e2e.sh [arguments for the tests, such as a name]
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

CGROUPS=/sys/fs/cgroup
SYSCTLS=(vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops} kernel/keys/root_max{keys,bytes})

die() {
    echo "e2e: $*" >&2
    exit 1
}

# This part runs inside the namespaces, as their first process.
if [ "${1:-}" = --inside ]; then
    tests=$2 images=$3 cgroup=$4 coordinator=$5
    shift 5
    mount --make-rshared /
    for folder in /run /var/lib /var/log; do
        mount -t tmpfs -o mode=755 tmpfs "$folder"
    done
    mkdir -p /run/e2e/tmp /var/log/pods /var/log/containers
    for name in "${SYSCTLS[@]}"; do
        cat "/proc/sys/$name" >"/run/e2e/tmp/${name//\//.}"
        mount --bind "/run/e2e/tmp/${name//\//.}" "/proc/sys/$name"
    done
    hostname e2e-node
    export TMPDIR=/run/e2e/tmp LEASEWARDEN_E2E_FOLDER=/run/e2e LEASEWARDEN_E2E_IMAGES=$images \
        LEASEWARDEN_E2E_CGROUP=$cgroup LEASEWARDEN_E2E_COORDINATOR=$coordinator
    code=0
    "$tests" --test-threads=1 --nocapture "$@" || code=$?
    if [ "$code" != 0 ] && [ -n "${LEASEWARDEN_E2E_KEEP_LOGS:-}" ]; then
        mkdir -p "$LEASEWARDEN_E2E_KEEP_LOGS"
        cp /run/e2e/*.log "$LEASEWARDEN_E2E_KEEP_LOGS/" || true
        cp -R /run/e2e/pod-logs "$LEASEWARDEN_E2E_KEEP_LOGS/" || true
    fi
    exit "$code"
fi

[ "$(id -u)" = 0 ] || die "root is needed, for namespaces and containerd: sudo -E make e2e"
missing=()
for program in containerd:containerd ctr:containerd runc:runc iptables:iptables ipset:ipset ip:iproute2 unshare:util-linux \
    setpriv:util-linux cc:gcc faketime:faketime pgrep:procps curl:curl pidof:sysvinit-utils tini:tini; do
    command -v "${program%%:*}" >/dev/null || missing+=("${program##*:}")
done
[ -x /usr/lib/cni/bridge ] || missing+=(containernetworking-plugins)
[ ${#missing[@]} = 0 ] || die "missing; on Debian: apt-get install --no-install-recommends $(printf '%s\n' "${missing[@]}" | sort -u | tr '\n' ' ')"
unshare --mount --pid --net --fork true || die "this machine does not allow namespaces, which the node needs"

work=$(mktemp -d)
inside=
cgroup=leasewarden-e2e-$$
before=$(cd /proc/sys && grep . "${SYSCTLS[@]}")

# With cgroups v1 there are several hierarchies, and with v2 only one.
hierarchies() {
    if [ -e $CGROUPS/cgroup.controllers ]; then
        echo $CGROUPS
    else
        for folder in "$CGROUPS"/*/; do
            [ ! -e "$folder/cgroup.procs" ] || echo "${folder%/}"
        done
    fi
}

# With cgroups v2, the kubelet exits unless its cgroup has each of these controllers that the kernel offers. systemd never enables
# hugetlb. They stay enabled afterwards: they limit nothing by themselves, and other cgroups may use them by then.
enable_controllers() {
    local controller
    for controller in cpu cpuset hugetlb memory pids; do
        grep -qsw "$controller" $CGROUPS/cgroup.controllers || continue
        echo "+$controller" >$CGROUPS/cgroup.subtree_control ||
            die "cannot enable the controller $controller in $CGROUPS, which the kubelet needs. Run this outside a container"
    done
}

remove_cgroups() { # name
    local hierarchy
    for hierarchy in $(hierarchies); do
        [ ! -d "$hierarchy/$1" ] || find "$hierarchy/$1" -depth -type d -exec rmdir {} + || return
    done
}

restore() {
    local code=$?
    trap - EXIT
    # Kill the first process of the PID namespace. All others end with it.
    [ -z "$inside" ] || kill -KILL "$inside" 2>/dev/null || true
    wait
    # The last processes may take a moment to end.
    for _ in $(seq 100); do
        remove_cgroups "$cgroup" 2>/dev/null && break
        sleep 0.1
    done
    rm -rf "$work"
    leftovers || code=1
    exit "$code"
}

# Fails if this run left anything behind.
leftovers() {
    local left=()
    local hierarchy process
    for hierarchy in $(hierarchies); do
        [ ! -d "$hierarchy/$cgroup" ] || left+=("the cgroup $hierarchy/$cgroup")
    done
    for process in $(pgrep -f "/run/e2e/(containerd|kubelet)" || true); do
        left+=("process $process: $(tr '\0' ' ' <"/proc/$process/cmdline" 2>/dev/null || true)")
    done
    ! grep -q ' /run/e2e' /proc/mounts || left+=("mounts below /run/e2e")
    [ ! -e /run/e2e ] || left+=(/run/e2e)
    [ "$before" = "$(cd /proc/sys && grep . "${SYSCTLS[@]}")" ] || left+=("sysctls, which were: $before")
    [ ${#left[@]} = 0 ] || { printf 'e2e: left behind: %s\n' "${left[@]}" >&2; return 1; }
}
trap restore EXIT
trap 'exit 143' TERM
trap 'exit 130' INT

# Remove the cgroups of runs that were killed. Their names have the process id of the run.
for hierarchy in $(hierarchies); do
    for folder in "$hierarchy"/leasewarden-e2e-*/; do
        [ -d "$folder" ] || continue
        pid=${folder%/}
        pid=${pid##*-}
        [ -d "/proc/$pid" ] || remove_cgroups "leasewarden-e2e-$pid" || true
    done
    mkdir "$hierarchy/$cgroup"
    # In cgroups v1, a cpuset accepts no process until it has processors and memory.
    for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$hierarchy/$cgroup/$file" ] || cat "$hierarchy/$file" >"$hierarchy/$cgroup/$file" 2>/dev/null || true
    done
done

suite=${SUITE:-e2e}
# Only cargo knows where its files are. Each line describes a library or a program.
# shellcheck disable=SC2086 # WORKSPACE has several arguments
cargo build --quiet ${WORKSPACE:?run it by: make e2e} --bin leasewarden --test "$suite" --message-format=json |
    grep -F '"reason":"compiler-artifact"' >"$work/artifacts"
BIN=$(sed -n 's|.*"executable":"\([^"]*\)/leasewarden".*|\1|p' "$work/artifacts")
use_programs_in "$BIN"
tests=$(sed -n 's/.*"executable":"\([^"]*\/'"$suite"'-[^"]*\)".*/\1/p' "$work/artifacts" | tail -1)
[ -x "$tests" ] || die "cargo did not say where the tests are"
"$tests" --list "$@" | grep ': test$' >/dev/null || die "no test matches: $*. Correct ARGS, or run a skipped test with make e2e-release"
for program in kubelet kube-proxy kube-scheduler helm promtool ${PROGRAMS:-}; do
    "$BIN/controlplane" path "$program" >/dev/null
done
LEASEWARDEN_E2E_HELM3=$(hack/tools.sh helm@3.19.0) || die "Helm 3 is missing, and hack/tools.sh cannot install it"
export LEASEWARDEN_E2E_HELM3

echo "e2e: making the images"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
mkdir "$work/bin"
if [ -n "${OPTIMIZED:-}" ]; then
    auditable=$(hack/tools.sh cargo-auditable)
    PATH=${auditable%/*}:$PATH hack/static.sh "$work/bin"
    readelf --sections "$work/bin/leasewarden" | grep '\.dep-v0' >/dev/null || die "the program has no list of its dependencies"
else
    # Only the last step differs for a static program. cargo would compile all dependencies again for this flag.
    grep -oE '"[^"]*\.(rlib|rmeta|so)"' "$work/artifacts" | tr -d '"' |
        sed -E 'h; s,.*/libleasewarden(-[^/]*)?\.r[a-z]*$,--extern=leasewarden=&,p; g; s,(.*)/.*,-Ldependency=\1,' | sort -u >"$work/libraries"
    "${RUSTC:-rustc}" src/main.rs --edition 2024 -C target-feature=+crt-static -C strip=symbols "@$work/libraries" -o "$work/bin/leasewarden"
fi
cc -Os -static -o "$work/bin/pause" tests/e2e/src/pause.c
cp "$(hack/released.sh program leasewarden)" "$work/bin/released"
export LEASEWARDEN_E2E_PROGRAMS=$work/bin
mkdir "$work/images"
hack/image.sh "$work/images/leasewarden.tar" "ghcr.io/leasewarden/leasewarden:$version" "$work/bin/leasewarden"
hack/image.sh "$work/again.tar" "ghcr.io/leasewarden/leasewarden:$version" "$work/bin/leasewarden" >/dev/null
cmp "$work/images/leasewarden.tar" "$work/again.tar" || die "two images of the same program differ"
[[ $(readelf --program-headers "$work/bin/leasewarden") != *INTERP* ]] || die "the program is not static"
hack/image.sh "$work/images/coordinator.tar" leasewarden.local/coordinator:1 "$BIN/examples/coordinator"
hack/image.sh "$work/images/shipping.tar" docker.io/library/shipping:1 "$BIN/examples/shipping"
hack/image.sh "$work/images/embed.tar" leasewarden.local/embed:1 "$BIN/examples/embed"
if [ "$suite" = bench_crash ]; then
    install -D -t "$work/rivals/usr/local/bin" "$BIN/examples/short_locks" "$("$BIN/controlplane" path clientgo-elector)" \
        "$(hack/rivals.sh)/kube-lease-manager-elector"
    LEASEWARDEN_IMAGE_FILES=$work/rivals hack/image.sh "$work/images/rivals.tar" leasewarden.local/rivals:1 "$(type -P sh)"
fi
hack/guide-images.sh "$work/images" "$work/bin/leasewarden" "$BIN/examples/order_server" "$BIN/examples/follower"
hack/image.sh "$work/images/pause.tar" leasewarden.local/pause:1 "$work/bin/pause"

echo "e2e: starting the node"
enable_controllers
# In the background, because bash handles signals only after a command in the foreground has ended.
setpriv --pdeathsig KILL unshare --fork --kill-child --pid --mount-proc --mount --net --uts \
    "$0" --inside "$(realpath "$tests")" "$work/images" "$cgroup" "$(realpath "$BIN/examples/coordinator")" "$@" &
inside=$!
code=0
wait "$inside" || code=$?
inside=
(exit "$code")
