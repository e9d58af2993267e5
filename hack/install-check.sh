#!/usr/bin/env bash
# Installs the program outside the checkout, as users do: from the packaged crate and from a git URL, with and without --locked.
# Each must lead a stream. Without --locked, cargo takes the newest dependencies, so this can fail without a change of ours.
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
    cargo install --quiet --debug --root root --features cli "$@"
    token=$(root/bin/leasewarden run orders --store "local:$work/locks.db" -- printenv LEASEWARDEN_TOKEN)
    echo "install-check: cargo install $*: led with token $token"
}
leads --locked --path crate
leads --locked --git "file://$repository" --rev "$commit" leasewarden
leads --path crate
leads --git "file://$repository" --rev "$commit" leasewarden
