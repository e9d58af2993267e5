#!/usr/bin/env bash
# Runs a command in a copy of this checkout that has other dependencies than our Cargo.lock, as a user's program has.
#
#   hack/with-crates.sh newest COMMAND...   the newest version of each crate that Cargo.toml and this machine's compiler admit
#   hack/with-crates.sh oldest COMMAND...   the oldest driver of each store that Cargo.toml admits
#
# The copy also has a build folder of its own. So a test fails there if it assumes where cargo keeps its files.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

crates=${1:?newest or oldest}
shift
share_build_folders
copy=$CARGO_TARGET_DIR/$crates/source
export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/$crates/target CARGO_BUILD_BUILD_DIR=$CARGO_BUILD_BUILD_DIR/$crates/build
rust=$("${RUSTC:-rustc}" --version | cut -d ' ' -f 2 | cut -d - -f 1)

rm -rf "$copy"
mkdir -p "$copy"
# tar keeps the timestamps, so that cargo compiles only what has changed.
git ls-files -z --cached --others --exclude-standard | tar --create --null --ignore-failed-read --files-from - | tar --extract --directory "$copy"
cd "$copy"
case $crates in
    newest)
        # Otherwise, cargo would leave out the versions that need a newer Rust than our oldest.
        sed -i "s/^rust-version = .*/rust-version = \"$rust\"/" Cargo.toml
        cargo generate-lockfile --quiet
        ;;
    oldest)
        # The default features of MongoDB's driver enable this one, which changes serde_json for the whole program.
        sed -i -E 's/^serde_json = (".*")/serde_json = { version = \1, features = ["preserve_order"] }/' Cargo.toml
        oldest_store_crates | while read -r crate version; do
            cargo update --quiet "$crate" --precise "$version"
        done
        ;;
    *) echo "with-crates: choose newest or oldest, not $crates" >&2 && exit 2 ;;
esac
echo "with-crates: Rust $rust, $(for crate in kube mongodb redis rusqlite rustls tokio; do cargo pkgid "$crate"; done | sed 's/.*#//' | xargs)"
exec "$@"
