#!/usr/bin/env bash
# Installs the program outside the checkout, as users do: from the packaged crate and from a git URL, with and without --locked.
# Each must compile without a warning, and lead a stream. Without our lock file, cargo takes the newest dependencies, so this can fail
# without a change of ours.
set -euo pipefail
cd "$(dirname "$0")/.."

repository=$PWD
commit=$(git rev-parse HEAD)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The four installations share their compiled dependencies.
export CARGO_TARGET_DIR=$work/target
cargo package --quiet --locked --allow-dirty --no-verify
cd "$work"
mkdir crate
tar --extract --strip-components=1 --directory crate --file target/package/leasewarden-*.crate

leads() { # arguments of cargo install...
    rm -rf root
    cargo install --quiet --debug --root root --no-default-features --features cli "$@" 2>&1 | tee log
    ! grep -q '^warning' log || { echo "install-check: cargo install $* has printed a warning" >&2 && exit 1; }
    token=$(root/bin/leasewarden run orders --store "local:$work/locks.db" -- printenv LEASEWARDEN_TOKEN)
    echo "install-check: cargo install $*: led with token $token"
}
leads --locked --path crate
leads --locked --git "file://$repository" --rev "$commit" leasewarden
# Cargo would use this file without --locked too.
rm crate/Cargo.lock
leads --path crate
leads --git "file://$repository" --rev "$commit" leasewarden
