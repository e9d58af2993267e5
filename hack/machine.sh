# shellcheck shell=bash
# Finds out what this machine has. `make demo` and `make test` ask before they compile, so that nobody waits minutes for an error.

set_up_machine() {
    # After `make -j`, cargo would warn of a jobserver that it cannot reach.
    unset MAKEFLAGS MFLAGS
    require_compilers
    # Servers create Unix sockets there, whose paths are limited to 107 bytes.
    [[ ! ${TMPDIR:-} =~ .{50} ]] || export TMPDIR=/tmp
}

# Lets another workspace, or a copy of ours, use our compiled dependencies, wherever cargo's configuration puts them.
share_build_folders() {
    local metadata
    metadata=$(cargo metadata --no-deps --format-version 1)
    CARGO_TARGET_DIR=$(sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p' <<<"$metadata")
    CARGO_BUILD_BUILD_DIR=$(sed -n 's/.*"build_directory":"\([^"]*\)".*/\1/p' <<<"$metadata")
    export CARGO_TARGET_DIR CARGO_BUILD_BUILD_DIR
}

# Ends the script unless this machine can compile the workspace.
require_compilers() {
    local oldest version
    oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    if ! type -P cargo >/dev/null || ! version=$("${RUSTC:-rustc}" --version | cut -d ' ' -f 2); then
        echo "Rust is missing. Install Rust $oldest or later from https://rustup.rs" >&2
    elif ! printf '%s\n' "$oldest" "$version" | sort -C -t . -k 1,1n -k 2,2n; then
        echo "Rust $version is too old. Get $oldest or later with \`rustup update\`, or from https://rustup.rs" >&2
    elif ! echo '#include <stdio.h>' | ${CC:-cc} -E - >/dev/null 2>&1; then
        echo "The C compiler or its headers are missing. On Debian and Ubuntu: apt-get install build-essential" >&2
    else
        return 0
    fi
    exit 1
}

add_rust_target() { # target
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1"
}

# Prints the path of a tool of hack/tools.sh, and installs it if necessary. If this machine has no installer, it fails without a message.
install_tool() { # tool
    hack/tools.sh --path "$1" >/dev/null 2>&1 && hack/tools.sh "$1" </dev/null
}

has() { # programs...
    type -P "$@" >/dev/null
}

# Gives the tests our version of a program, or else the machine's. hack/test.sh puts this folder first in PATH.
provide() { # tool, and the name of its program
    local file
    ! file=$(install_tool "$1") || ln -sf "$file" "$LEASEWARDEN_TEST_PROGRAMS/$2"
    has "$2"
}

# Go takes a quarter of an hour to build an API server, so it does that only for those who choose a version.
get_api_server() {
    if [ -n "$(given_api_server)" ]; then
        [ -x "$(given_api_server)" ]
    elif [ -z "${LEASEWARDEN_KUBERNETES:-}" ]; then
        install_tool kube-apiserver >/dev/null
    fi
}

given_api_server() {
    echo "${TEST_ASSET_KUBE_APISERVER:-${KUBEBUILDER_ASSETS:+$KUBEBUILDER_ASSETS/kube-apiserver}}"
}

# Says what to do after `install_tool` has failed.
how_to_get() { # tool
    if hack/tools.sh --path "$1" >/dev/null 2>&1; then
        echo "correct the installer's error above"
    else
        echo 'install micromamba (https://mamba.readthedocs.io)'
    fi
}

how_to_get_api_server() { # target of make
    local go=
    ! type -P go >/dev/null || go=", or let Go 1.27 build one in 15 minutes: make $1 LEASEWARDEN_KUBERNETES=1.37"
    if [ -n "$(given_api_server)" ]; then
        echo "correct or unset KUBEBUILDER_ASSETS and TEST_ASSET_KUBE_APISERVER: $(given_api_server) is no program"
    else
        echo "$(how_to_get kube-apiserver)$go"
    fi
}

# Compiles `leasewarden` and other programs, and prints their folder, which depends on cargo's configuration. With the features of the whole
# workspace, the demo and the tests share their dependencies.
build() { # targets...
    cargo build --locked --workspace --features "${FEATURES:?run it by make}" --message-format json-render-diagnostics "$@" |
        sed -n 's|.*"executable":"\([^"]*\)/leasewarden".*|\1|p'
}

# Tells the tests where the programs are: see tools/controlplane/src/built.rs.
use_programs_in() { # folder
    export CARGO_BIN_EXE_leasewarden=$1/leasewarden
}

# The drivers of the stores, each with the oldest version that Cargo.toml admits.
oldest_store_crates() {
    sed -nE 's/^(mongodb|redis|rusqlite) = \{ version = "(>=)?([0-9.]+).*/\1 \3.0/p' Cargo.toml | cut -d . -f 1-3
}
