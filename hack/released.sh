#!/usr/bin/env bash
# The releases that the checks of docs/upgrading.md compare with. They come from the git history, and are kept in
# ${LEASEWARDEN_CACHE:-~/.cache/leasewarden}. Without a version, this script takes the latest one.
#
#   hack/released.sh [program [VERSION]]   prints the path of its program, and builds it if necessary
#   hack/released.sh follower [VERSION]    does the same for its example `follow`
#   hack/released.sh mirror [VERSION]      does the same for its example `mirror`
#   hack/released.sh source [VERSION]      prints the path of its files
#   hack/released.sh versions              lists the releases, the latest first
#   hack/released.sh api                   checks that the Rust programs of all releases compile with today's library
set -euo pipefail
cd "$(dirname "$0")/.."

readonly RELEASES="\
0.1.2 ae85e2b378cb19f971d70b21ca81bf2e6e8453d5
0.1.1 4b267a7eb74bbdafaa15c3ca328d210d7245ff61
0.1.0 4f28e4cf6d5dd469557712abcc3e97e4792b36dd"

fail() {
  echo "hack/released.sh: $*" >&2
  exit 1
}

versions() { cut -d ' ' -f 1 <<< "$RELEASES"; }

cache=${LEASEWARDEN_CACHE:-$HOME/.cache/leasewarden}/released
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
# Results are made here and then renamed, so that an interrupted or concurrent run never leaves half of one.
scratch=$(mktemp -d "$cache/scratch.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
workspace=$scratch/workspace
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}"

# Sets `home` to the folder of a release.
unpack() { # version
  local commit
  commit=$(awk -v version="$1" '$1 == version { print $2 }' <<< "$RELEASES")
  [ -n "$commit" ] || fail "there is no release $1. Choose one of: $(versions | xargs)"
  home=$cache/$commit
  [ ! -d "$home/source" ] || return 0
  git cat-file -e "$commit" ||
    fail "the released commit $commit is not in the git history. In a shallow clone, run: git fetch --unshallow"
  mkdir -p "$home" "$scratch/source"
  git archive "$commit" | tar -x -C "$scratch/source"
  # A Cargo.lock cannot have two local packages with the same name and version.
  git show "$commit:Cargo.toml" | sed 's/^version\.workspace = true/version = "0.0.0"/' > "$scratch/source/Cargo.toml"
  mv "$scratch/source" "$home/" 2> /dev/null || [ -d "$home/source" ] || fail "cannot create $home/source"
}

# Today's workspace, with manifests that may be changed. Its dependencies have the same versions and features as in the Makefile's
# builds, so they are not compiled again.
copy_workspace() {
  mkdir "$workspace"
  cp Cargo.toml Cargo.lock "$workspace"
  for file in *; do
    [ -e "$workspace/$file" ] || ln -s "$PWD/$file" "$workspace/$file"
  done
}

cargo_in_copy() {
  # A test that calls this script has these variables. Build scripts watch them, and would run again.
  unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}"
  cargo "$@" --manifest-path "$workspace/Cargo.toml" --workspace --features leasewarden/cli,leasewarden/testkit >&2
}

# The release is a dependency outside the workspace. As a member, it would share its files in target/ with today's library.
build() {
  local program programs=(leasewarden) examples=()
  for program in follow mirror; do
    [ ! -e "$home/source/examples/$program.rs" ] || programs+=("$program")
  done
  copy_workspace
  sed 's/^members = \[/&"released",/' Cargo.toml > "$workspace/Cargo.toml"
  # This code is only run. Debug information and checks would only make it take longer to compile.
  for program in released '"leasewarden@0.0.0"'; do
    printf '\n[profile.dev.package.%s]\n' "$program"
    printf '%s = false\n' debug debug-assertions overflow-checks incremental
  done >> "$workspace/Cargo.toml"
  mkdir "$workspace/released"
  cat > "$workspace/released/Cargo.toml" << TOML
[package]
name = "released"
edition.workspace = true

# An example enables the features of the dev-dependencies, as the tests do.
[[example]]
name = "released_leasewarden"
path = '''$home/source/src/main.rs'''

[[example]]
name = "released_follow"
path = '''$home/source/examples/follow.rs'''

[[example]]
name = "released_mirror"
path = '''$home/source/examples/mirror.rs'''

[dependencies]
leasewarden = { path = '''$home/source''', features = ["cli"] }
serde.workspace = true
tokio.workspace = true
tracing.workspace = true
tracing-subscriber.workspace = true
TOML
  for program in "${programs[@]}"; do
    examples+=(--example "released_$program")
  done
  cargo_in_copy build "${examples[@]}"
  for program in "${programs[@]}"; do
    cp "$CARGO_TARGET_DIR/debug/examples/released_$program" "$scratch/$program"
    mv "$scratch/$program" "$home/"
  done
}

provide() { # program
  # All releases are built into the same files in target/.
  [ -x "$home/$1" ] || ! type -P flock > /dev/null || { exec 9> "$cache/.lock" && flock 9; }
  [ -x "$home/$1" ] || build
  [ -x "$home/$1" ] || fail "this release has no program $1"
  echo "$home/$1"
}

check_api() {
  local version file name
  copy_workspace
  for version in $(versions); do
    unpack "$version"
    for file in "$home"/source/{examples/*.rs,tests/{consumer/src/main,contract/main,telemetry}.rs}; do
      name=$version/${file#"$home/source/"}
      printf "\n[[test]]\nname = 'released_%s'\npath = '''%s'''\n" "${name//[\/.]/_}" "$file"
    done >> "$workspace/Cargo.toml"
  done
  cargo_in_copy check --locked --test 'released_*'
}

# The list needs no git history.
[ "${1:-}" = versions ] || unpack "${2:-${RELEASES%% *}}"
case ${1:-program} in
  program) provide leasewarden ;;
  follower) provide follow ;;
  mirror) provide mirror ;;
  source) echo "$home/source" ;;
  versions) versions ;;
  api) check_api ;;
  *) fail "unknown argument $1. Use program, follower, mirror, source, versions or api" ;;
esac
