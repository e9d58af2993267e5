#!/usr/bin/env bash
# Checks the `cargo add` lines of the docs. First it runs them in empty programs beside each version of kube, and reads from the
# dependency graph whether those would build. With --build, it then compiles a controller beside each kube, and runs the two programs of
# tests/consumer.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly repository=$PWD

# Use the compiled dependencies of the workspace.
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}"
# The lines must choose the Kubernetes version themselves, so do not set it here.
unset K8S_OPENAPI_ENABLED_VERSION
readonly program=$CARGO_TARGET_DIR/consumer

fail() {
    echo "consumer: $*" >&2
    exit 1
}

# The lines of a file's code blocks.
block() { # file
    sed -nE 's,^(//! )?(cargo add [^#]*).*,\2,p' "$repository/$1"
}

# The Rust guide's line for a special case.
line_for() { # pattern
    sed -nE "s/^- \*\*$1.*\`(cargo add [^\`]*)\`.*/\1/p" "$repository/docs/rust.md"
}

# Goes to a new folder, with the workspace's versions of all dependencies.
begin() {
    cd "$repository"
    rm -rf "$program"
    mkdir -p "$program/src"
    cp Cargo.lock "$program"
    cd "$program"
}

# Runs the lines, with this checkout as the library.
add() { # lines
    local words
    [ -n "$1" ] || fail "a \`cargo add\` line that this script reads is missing from the docs"
    while read -ra words; do
        [ "${words[2]}" != leasewarden ] || words+=(--path "$repository")
        "${words[@]}" --quiet
    done < <(sed -E 's/ --path [^ ]+//' <<<"$1")
}

# Each line has the depth, the name, the version and the features of a crate.
tree() {
    cargo tree --quiet --edges normal --prefix depth --format ' {p} ,{f},'
}

direct() {
    awk '$1 == 1 { print $2, $3 }' | sort
}

check() { # lines, the program's dependencies...
    local lines=$1 own graph found
    shift
    local beside="beside ${*:-no other crate},"
    begin
    touch src/main.rs
    printf '%s\n' '[package]' 'name = "program"' 'edition = "2024"' '[workspace]' '[dependencies]' "$@" >Cargo.toml
    own=$(tree | direct)
    add "$lines"
    graph=$(tree)
    found=$(comm -23 <(echo "$own") <(direct <<<"$graph"))
    [ -z "$found" ] || fail "$beside these lines replace the program's $found:"$'\n'"$lines"
    found=$(awk '$2 == "k8s-openapi" && gsub(/,v1_/, "&") != 1 { print $2, $3; exit }' <<<"$graph")
    [ -z "$found" ] || fail "$beside these lines leave $found without exactly one Kubernetes version:"$'\n'"$lines"
    found=$(awk '$2 == "rustls" && ($4 ~ /,ring,/) + ($4 ~ /,aws_lc_rs,/) != 1 { print $2, $3; exit }' <<<"$graph")
    [ -z "$found" ] || fail "$beside these lines leave $found without exactly one provider:"$'\n'"$lines"
}

openapi() { # version, feature
    echo "k8s-openapi = { version = '$1', features = ['$2'] }"
}

usual=$(block README.md) kube_5=$(line_for 'With kube 5') aws=$(line_for 'With rustls on aws-lc-rs')
for file in README.md docs/rust.md docs/rust-kubernetes.md src/lib.rs; do
    check "$(block "$file")"
done
readonly older=(0.96:0.23 1:0.25 2:0.26 3:0.27 4:0.28)
for versions in "${older[@]}"; do
    check "$usual" "kube = '${versions%:*}'" "$(openapi "${versions#*:}" earliest)"
done
check "$kube_5" "kube = '5'" "$(openapi 0.29 v1_33)"
check "$kube_5" "kube = '5'" "$(openapi 0.29 latest)"
# The program has moved on to kube 5, and has kept its line.
check "$usual" "kube = '5'" "$(openapi 0.29 latest)"
check "$aws" "rustls = '0.23'"
check "$aws" "kube = { version = '3', default-features = false, features = ['rustls-tls', 'aws-lc-rs'] }" "$(openapi 0.27 latest)"
echo "consumer: the lines fit each version of kube"
[ "${1:-}" = --build ] || exit 0

for versions in "${older[@]}" 5:0.29; do
    check "$usual" "kube = { version = '${versions%:*}', features = ['runtime'] }" "$(openapi "${versions#*:}" latest)" "futures-util = '0.3'"
    cp "$repository/tests/consumer/controller.rs" src/lib.rs
    cargo check --quiet --lib || fail "the controller does not compile beside kube ${versions%:*}"
done

# Both builds choose the same Kubernetes version for the library, so its k8s-openapi is compiled only once.
build() { # line, options of cargo build...
    begin
    cp -R "$repository"/tests/consumer/{Cargo.toml,src} .
    add "$1"
    cargo build --quiet "${@:2}"
}
readonly bin=$CARGO_TARGET_DIR/debug

build "$aws" --features ring --bin leasewarden-consumer
"$bin/leasewarden-consumer"

build "${usual%%$'\n'*}" --features older-kube --bin leasewarden-consumer-older-kube
# It creates a namespace, so it always gets a server of its own.
env -u USE_EXISTING_CLUSTER "$bin/controlplane" run -- "$bin/leasewarden-consumer-older-kube"
