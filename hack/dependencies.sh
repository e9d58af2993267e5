#!/usr/bin/env bash
# Keeps the compiled crates of other projects in ${LEASEWARDEN_CACHE:-~/.cache/leasewarden}, so that CI in a new clone does not compile
# them again. Nothing of this repository is kept. Cargo checks each crate as usual, so an outdated one only costs time.
#
#   hack/dependencies.sh restore    fills target/, unless it exists
#   hack/dependencies.sh save       fills the cache, unless it is already for this Cargo.lock and this compiler
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
root=${LEASEWARDEN_CACHE:-$HOME/.cache/leasewarden}/dependencies
cache=$root/$(rustc -vV | cat - Cargo.lock | sha256sum | cut -c 1-16)

case ${1:-} in
    restore)
        [ -e "$target" ] || [ ! -d "$cache" ] || cp -a "$cache" "$target"
        ;;
    save)
        [ ! -d "$cache" ] || exit 0
        rm -rf "$root"
        mkdir -p "$cache.new"
        new=$(realpath "$cache.new")
        cd "$target"
        # Cargo compares the times of these files, so `cp -a` must keep them.
        find debug -regextype posix-extended -maxdepth 2 -regex 'debug/((\.fingerprint|build)/[^/]*|deps/[^/]*\.(d|rlib|rmeta|so))' \
            ! -name '*leasewarden*' ! -name '*released*' -prune -exec cp -a --parents --target-directory "$new" {} +
        mv "$new" "${new%.new}"
        ;;
    *)
        echo "usage: hack/dependencies.sh restore|save" >&2
        exit 2
        ;;
esac
