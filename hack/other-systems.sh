#!/usr/bin/env bash
# Checks that the binary compiles for macOS and Windows, and the demo and the tests for macOS. Nothing is linked or run.
# Also checks the third-party notices, because these systems have crates of their own.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

# A check needs no C objects, so this compiler and archiver only creates its output. A fixed path keeps cargo's cache valid.
no_compiler=$(realpath -m "${CARGO_TARGET_DIR:-target}/no-compiler")
install -D /dev/stdin "$no_compiler" <<'SH'
#!/bin/sh
for argument; do
    case $argument in
        -out:*) : >>"${argument#-out:}" ;;
        /*.o | /*.a) : >>"$argument" ;;
    esac
done
SH
ring=ring_core_$(cargo pkgid ring | sed 's/.*@//; s/\./_/g')_

notices=$(mktemp -d)
trap 'rm -rf "$notices"' EXIT
cp LICENSE "$notices"

check() { # target, options...
    add_rust_target "$1"
    hack/notices.py "$notices" "$1"
    hack/notices-check.sh "$notices" "$1"
    env {CC,AR}"_${1//-/_}=$no_compiler" \
        cargo check --locked --config "target.$1.$ring.rustc-link-lib=[]" --target "$@"
}
check aarch64-apple-darwin --features "${FEATURES:?run it by: make other-systems}" \
    -p leasewarden -p leasewarden-demo -p leasewarden-controlplane --all-targets
check x86_64-pc-windows-msvc --no-default-features --features cli
