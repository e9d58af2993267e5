#!/usr/bin/env bash
# Compiles the program for the image. It is static, and includes the list of its dependencies (from cargo-auditable), which
# `syft` and `grype` can read. The same sources always give the same bytes, in any folder.
#
#   hack/static.sh FOLDER     writes the program, LICENSE and THIRD-PARTY-NOTICES.txt into FOLDER
#
# For another processor, set cargo's variables:
#
#   CARGO_BUILD_TARGET=aarch64-unknown-linux-gnu CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc hack/static.sh FOLDER
set -euo pipefail
cd "$(dirname "$0")/.."

out=${1:?the folder that the program is put into}
mkdir -p "$out"
out=$(cd "$out" && pwd)
target=${CARGO_BUILD_TARGET:-$(rustc -vV | sed -n 's/^host: //p')}
case $target in
    *-linux-gnu) ;;
    *)
        echo "static: images can only be made on Linux with glibc, but this is $target. Use Docker instead, as in docs/install.md" >&2
        exit 1
        ;;
esac
command -v cargo-auditable >/dev/null || {
    echo "static: cargo-auditable is missing. 'make image' installs it. So does: cargo install --locked cargo-auditable" >&2
    exit 1
}
command -v python3 >/dev/null || {
    echo "static: python3 is missing, which collects the third-party notices. On Debian: apt-get install python3" >&2
    exit 1
}

hack/notices.py "$out" "$target"
cp LICENSE "$out/"

# With --target, these flags apply only to the program, and not to build scripts.
export RUSTFLAGS="-C target-feature=+crt-static --remap-path-prefix=$PWD=/build --remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"
cargo auditable build --locked --profile lto --target "$target" -p leasewarden --no-default-features --features cli --bin leasewarden
cp "${CARGO_TARGET_DIR:-target}/$target/lto/leasewarden" "$out/"
