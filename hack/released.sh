#!/usr/bin/env bash
# The latest release, which the checks of docs/guarantees.md compare with. It comes from the git history, and is kept in
# ${LEASEWARDEN_CACHE:-~/.cache/leasewarden}.
#
#   hack/released.sh          prints the path of its program, and builds it if necessary
#   hack/released.sh source   prints the path of its files
#   hack/released.sh api      checks that its Rust programs compile with today's library
set -euo pipefail
cd "$(dirname "$0")/.."

commit=4f28e4cf6d5dd469557712abcc3e97e4792b36dd

fail() {
  echo "hack/released.sh: $*" >&2
  exit 1
}

home=${LEASEWARDEN_CACHE:-$HOME/.cache/leasewarden}/released/$commit
mkdir -p "$home"
home=$(cd "$home" && pwd)
# Results are made here and then renamed, so that an interrupted or concurrent run never leaves half of one.
scratch=$(mktemp -d "$home/scratch.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
workspace=$scratch/workspace
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}"

unpack() {
  [ ! -d "$home/source" ] || return 0
  git cat-file -e "$commit" ||
    fail "the released commit $commit is not in the git history. In a shallow clone, run: git fetch --unshallow"
  mkdir "$scratch/source"
  git archive "$commit" | tar -x -C "$scratch/source"
  # A Cargo.lock cannot have two local packages with the same name and version.
  git show "$commit:Cargo.toml" | sed 's/^version\.workspace = true/version = "0.0.0"/' > "$scratch/source/Cargo.toml"
  mv "$scratch/source" "$home/" 2> /dev/null || [ -d "$home/source" ] || fail "cannot create $home/source"
}

# Today's workspace, with manifests that may be changed. Its dependencies have the same versions and features as in the Makefile's
# builds, so they are not compiled again.
mirror() {
  mkdir "$workspace"
  cp Cargo.toml Cargo.lock "$workspace"
  for file in *; do
    [ -e "$workspace/$file" ] || ln -s "$PWD/$file" "$workspace/$file"
  done
}

cargo_in_mirror() {
  # A test that calls this script has these variables. Build scripts watch them, and would run again.
  unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}"
  cargo "$@" --manifest-path "$workspace/Cargo.toml" --workspace --features leasewarden/cli,leasewarden/testkit >&2
}

# The release is a dependency outside the workspace. As a member, it would share its files in target/ with today's library.
build() {
  mirror
  sed 's/^members = \[/&"released",/' Cargo.toml > "$workspace/Cargo.toml"
  mkdir "$workspace/released"
  cat > "$workspace/released/Cargo.toml" << TOML
[package]
name = "released"
edition.workspace = true

# An example enables the features of the dev-dependencies, as the tests do.
[[example]]
name = "released"
path = '''$home/source/src/main.rs'''

[dependencies]
leasewarden = { path = '''$home/source''', features = ["cli"] }
TOML
  CARGO_INCREMENTAL=0 cargo_in_mirror build --example released
  cp "$CARGO_TARGET_DIR/debug/examples/released" "$scratch/leasewarden"
  mv "$scratch/leasewarden" "$home/leasewarden"
}

check_api() {
  mirror
  for file in "$home"/source/{examples/*.rs,tests/{consumer/src/main,contract/main,telemetry}.rs}; do
    name=${file#"$home/source/"}
    printf "\n[[test]]\nname = 'released_%s'\npath = '''%s'''\n" "${name//[\/.]/_}" "$file"
  done >> "$workspace/Cargo.toml"
  cargo_in_mirror check --locked --test 'released_*'
}

unpack
case ${1:-program} in
  program)
    [ -x "$home/leasewarden" ] || build
    echo "$home/leasewarden"
    ;;
  source) echo "$home/source" ;;
  api) check_api ;;
  *) fail "unknown argument $1. Use source, api, or none" ;;
esac
