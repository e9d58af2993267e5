#!/usr/bin/env bash
# Checks the dependencies of each feature. Reads only Cargo.lock, and compiles nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

tree() { # options of cargo tree...
    cargo tree --locked -p leasewarden --edges normal,build --prefix none "$@"
}

refuse() { # description, pattern, options of cargo tree...
    local description=$1 pattern=$2 found
    shift 2
    found=$(tree "$@" | { grep -oE "$pattern" || true; } | sort -u | xargs)
    [ -z "$found" ] || {
        echo "graph: $description must not depend on: $found" >&2
        exit 1
    }
}

refuse "the library" '^(clap|schemars|axum|kube-runtime|kube-derive|tracing-subscriber|mongodb|redis|rusqlite|libsqlite3-sys|aws-lc-rs|openssl) '
refuse "the library with aws-lc-rs" '^(ring|openssl) ' --no-default-features --features aws-lc-rs
refuse "the program" '^(ring|openssl) ' --no-default-features --features cli
echo "graph: the library brings $(tree | awk 'NF { print $1 }' | sort -u | wc -l) crates"

# `cargo test` and `make test` compile only some packages, and all other targets the workspace. If a dependency has other features then, it is
# compiled twice, and so is all that depends on it.
features() { # packages...
    cargo tree --locked "$@" --features leasewarden/cli,leasewarden/testkit --prefix none --format '{p} {f}' |
        sed 's/ (\*)$//' | sort -u
}
differing=$(comm -13 <(features --workspace) <(sort -u <(features -p leasewarden) <(features -p leasewarden -p leasewarden-chart)))
[ -z "$differing" ] || {
    printf 'graph: the workspace enables more features than these. Add them to the dev-dependencies:\n%s\n' "$differing" >&2
    exit 1
}
