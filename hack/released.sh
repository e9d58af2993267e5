#!/usr/bin/env bash
# The previous release, which the checks of docs/upgrading.md compare with. It comes from the git history, and is kept in
# ${LEASEWARDEN_CACHE:-~/.cache/leasewarden}.
#
#   hack/released.sh source         prints the path of its files
#   hack/released.sh program NAME   prints the path of its `leasewarden`, `follow` or `mirror`, and builds them if necessary
#   hack/released.sh elector        builds today's `leasewarden-elector` with its library, and prints the path. Only benchmarks need this
#   hack/released.sh examples       builds its examples with today's library. They lie beside today's, as `upgraded_NAME`
#   hack/released.sh api            checks that the Rust code of its examples and guides compiles with today's library
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

readonly COMMIT=677edcfa58b4e45d86acbf5ddf3bd4377204fedb # version 0.1.6

fail() {
  echo "hack/released.sh: $*" >&2
  exit 1
}

home=${LEASEWARDEN_CACHE:-$HOME/.cache/leasewarden}/released/$COMMIT
mkdir -p "$home"
home=$(cd "$home" && pwd)
# Results are made here and then renamed, so that an interrupted or concurrent run never leaves half of one.
scratch=$(mktemp -d "$home/scratch.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
workspace=$scratch/workspace

unpack() {
  git cat-file -e "$COMMIT" ||
    fail "the released commit $COMMIT is not in the git history. In a shallow clone, run: git fetch --unshallow"
  mkdir "$scratch/source"
  git archive "$COMMIT" | tar -x -C "$scratch/source"
  # A Cargo.lock cannot have two local packages with the same name and version.
  git show "$COMMIT:Cargo.toml" | sed "s/^version\.workspace = true/version = '0.0.0'/" > "$scratch/source/Cargo.toml"
  mv "$scratch/source" "$home/" 2> /dev/null || [ -d "$home/source" ] || fail "cannot create $home/source"
}

# Copies today's workspace, and adds the package `released`, which uses the library in a folder. The dependencies have the same versions and
# features as in the Makefile's builds, so they are not compiled again.
#
# The release itself stays outside the workspace. As a member, it would share its files in target/ with today's library.
new_package() { # folder
  share_build_folders
  mkdir -p "$workspace/released"
  cp Cargo.lock "$workspace"
  sed 's,^members = \[,&"released"\,,' Cargo.toml > "$workspace/Cargo.toml"
  for file in *; do
    [ -e "$workspace/$file" ] || ln -s "$PWD/$file" "$workspace/$file"
  done
  only_run released
  [ "$1" = "$workspace" ] || only_run leasewarden@0.0.0
  cat > "$workspace/released/Cargo.toml" << TOML
[package]
name = "released"
edition.workspace = true

# Otherwise, cargo warns that the package lacks the lints of the workspace.
[lints]

[dependencies]
leasewarden = { path = '''$1''', features = ["cli"] }
anyhow = "1"
async-trait = "0.1"
axum = { version = "0.8", default-features = false }
clap.workspace = true
futures-util = { version = "0.3", default-features = false }
k8s-openapi.workspace = true
kube.workspace = true
rustix = { version = "1", default-features = false }
serde.workspace = true
serde_json.workspace = true
sha2 = "0.11"
tempfile = "3"
tokio.workspace = true
tokio-util = "0.7"
tracing.workspace = true
tracing-subscriber.workspace = true
uuid = "1"
TOML
}

# Debug information and checks would only make this code take longer to compile.
only_run() { # package
  printf '\n[profile.dev.package."%s"]\n' "$1"
  printf '%s = false\n' debug debug-assertions overflow-checks incremental
} >> "$workspace/Cargo.toml"

# We build programs as examples, because that enables the features of the dev-dependencies, as the tests do.
add() { # `example` or `test`, name, file
  printf "\n[[%s]]\nname = '%s'\npath = '''%s'''\n" "$@" >> "$workspace/released/Cargo.toml"
}

add_examples() { # `example` or `test`
  for file in "$home"/source/examples/*.rs; do
    add "$1" "upgraded_$(basename "$file" .rs)" "$file"
  done
  add "$1" upgraded_shipping "$home/source/examples/shipping/src/main.rs"
}

cargo_in_copy() {
  # A test that calls this script has these variables. Build scripts watch them, and would run again.
  unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}"
  cargo "$@" --manifest-path "$workspace/Cargo.toml" --workspace --features leasewarden/cli,leasewarden/testkit >&2
}

build_programs() {
  # Many tests may ask at once.
  ! type -P flock > /dev/null || { exec 9> "$home/.lock" && flock 9; }
  [ ! -x "$home/leasewarden" ] || return 0
  new_package "$home/source"
  add example released_follow "$home/source/examples/follow.rs"
  add example released_mirror "$home/source/examples/mirror.rs"
  add example released_leasewarden "$home/source/src/main.rs"
  cargo_in_copy build --example 'released_*'
  # The last one marks a complete build.
  for program in follow mirror leasewarden; do
    cp "$CARGO_TARGET_DIR/debug/examples/released_$program" "$scratch/$program"
    mv "$scratch/$program" "$home/"
  done
}

# Prints the Rust block of a page that contains a text.
block() { # page, text
  awk -v text="$2" '/^```/ { if (index(code, text)) { printf "%s", code; found = 1 }; code = ""; is_rust = /^```rust/; next }
    is_rust { code = code $0 "\n" }
    END { exit !found }' "$home/source/$1" || fail "$1 of the previous release has no block with '$2'. Adapt add_guides"
}

# The guides take their code from the examples, except for these blocks. Each gets what its page leaves to the reader.
add_guides() {
  add test upgraded_migrate "$home/source/tests/interop/migration_guide.rs"
  add test upgraded_guides "$scratch/guides.rs"
  {
    echo '#![allow(unused)] mod by_hand {'
    block README.md 'fn by_hand'
    echo '} mod listener {'
    block docs/observability.md 'fn listener'
    echo '} mod fencing { use axum::http::*; use leasewarden::{election::TokenChecker, *};'
    block docs/fencing.md TokenChecker
    echo '} mod hook { use leasewarden::change_stream::*; fn hook(follower: Follower, shop: leasewarden::mongodb::Database) {'
    block docs/change-streams.md on_failure
    echo '} } mod shutdown { use std::time::Duration; use tokio_util::sync::CancellationToken;
      async fn stop(coordinator: leasewarden::LeaderElectionCoordinator, listener: tokio::net::TcpListener, routes: axum::Router, stop: CancellationToken)
      -> anyhow::Result<()> {'
    block docs/rust.md with_graceful_shutdown
    echo 'Ok(()) } }'
  } > "$scratch/guides.rs"
}

[ -d "$home/source" ] || unpack
case ${1:-} in
  source) echo "$home/source" ;;
  program)
    [ -x "$home/leasewarden" ] || build_programs
    [ -f "$home/${2:-}" ] || fail "name one of the programs leasewarden, follow and mirror"
    echo "$home/$2"
    ;;
  elector)
    # Both sides of a benchmark run the same source, so that only the library differs. That source changes, so the cache does not keep the result.
    new_package "$home/source"
    add example released_elector "$PWD/tools/bench/src/elector.rs"
    cargo_in_copy build --example released_elector
    echo "$CARGO_TARGET_DIR/debug/examples/released_elector"
    ;;
  examples)
    new_package "$workspace"
    add_examples example
    cargo_in_copy build --example 'upgraded_*'
    ;;
  api)
    new_package "$workspace"
    add_examples test
    add_guides
    cargo_in_copy check --test 'upgraded_*'
    ;;
  *) fail "use source, program NAME, elector, examples or api" ;;
esac
