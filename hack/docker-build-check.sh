#!/usr/bin/env bash
# Builds our Dockerfile and that of examples/shipping with buildah, from the last commit. Each program must start, and each rebuild must
# compile exactly what has changed. This needs root, but no container engine, and pulls no image: it makes its own base images.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

die() {
    echo "docker-build-check: $*" >&2
    exit 1
}

case $(uname -m) in
    x86_64) own=amd64 other=arm64 other_cpu=aarch64 ;;
    *) own=arm64 other=amd64 other_cpu=x86_64 ;;
esac
[ "$(id -u)" = 0 ] || die "this needs root. Run: sudo -E env \"PATH=\$PATH\" make docker-build-check"
for program in buildah mmdebstrap "qemu-$other_cpu"; do
    command -v "$program" >/dev/null || die "$program is missing. Run: apt-get install buildah mmdebstrap debian-archive-keyring qemu-user"
done
add_rust_target "$other_cpu-unknown-linux-gnu"

work=$(mktemp -d)
trap 'buildah rm --all >/dev/null || true; rm -rf --one-file-system "$work"' EXIT

buildah() {
    # The cache mounts are in TMPDIR.
    TMPDIR=$work BUILDAH_ISOLATION=chroot command buildah --root "$work/storage" --runroot "$work/run" \
        --storage-driver overlay --storage-opt overlay.skip_mount_home=true "$@"
}

make_base_images() {
    local base root rust target=$other_cpu-unknown-linux-gnu
    rust=$(rustc --print sysroot)
    base=$(buildah from scratch)
    mmdebstrap --quiet --variant=apt bookworm "$work/debian.tar"
    buildah add --quiet "$base" "$work/debian.tar" /
    buildah config --env PATH=/usr/local/cargo/bin:/usr/local/bin:/usr/sbin:/usr/bin "$base"
    buildah commit --quiet "$base" docker.io/library/debian:bookworm-slim

    buildah run "$base" sh -c 'apt-get update && apt-get install --yes --no-install-recommends ca-certificates gcc libc6-dev python3'
    root=$(buildah mount "$base")
    cp -a "$rust"/bin/{cargo,rustc} "$root/usr/local/bin/"
    cp -a "$rust"/lib/{rustlib,librustc_driver*,libLLVM*} "$root/usr/local/lib/"
    mkdir -p "$root/usr/local/share/doc"
    cp -a "$rust/share/doc/rust" "$root/usr/local/share/doc/"
    # As in the real image, the other processor's library is missing until `rustup target add`.
    mv "$root/usr/local/lib/rustlib/$target" "$root/opt/"
    install /dev/stdin "$root/usr/local/bin/rustup" <<'SH'
#!/bin/sh
[ "$1 $2" = "target add" ] && cp -a "/opt/$3" /usr/local/lib/rustlib/
SH
    cp "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$root/opt/host.crt"
    # Optimization would only make the check slow.
    buildah config --env=CARGO_{HOME=/usr/local/cargo,HTTP_CAINFO=/opt/host.crt} \
        --env=CARGO_PROFILE_{RELEASE_OPT_LEVEL=0,LTO_LTO=off,LTO_CODEGEN_UNITS=16} "$base"
    buildah commit --quiet "$base" docker.io/library/rust:1-bookworm
    buildah tag rust:1-bookworm "docker.io/library/$(grep -o 'rust:[0-9.]*-bookworm' Dockerfile)"
}

# Builds the image of a folder in $work. The names of the compiled crates must match the pattern.
build() { # folder, occasion, pattern, options...
    local started=$SECONDS compiled
    (cd "$work/$1" && buildah build --layers --pull-never --tag "$1" "${@:4}" .) >"$work/log" 2>&1 ||
        die "$1, $2: the build failed:"$'\n'"$(tail -n 40 "$work/log")"
    compiled=$(awk '$1 == "Compiling" { print $2 }' "$work/log" | paste -sd ' ')
    [[ $compiled =~ ^$3$ ]] || die "$1, $2: cargo compiled '$compiled', but should compile '$3'"
    echo "docker-build-check: $1, $2: $((SECONDS - started)) s, compiled crates: $(wc -w <<<"$compiled")"
}

# Runs the entrypoint as the image's user.
prints() { # image, text, arguments...
    local said entrypoint
    read -ra entrypoint <<<"$(buildah inspect --format '{{range .OCIv1.Config.Entrypoint}}{{.}} {{end}}' "$1")"
    said=$(buildah run "$(buildah from --pull-never "$1")" "${entrypoint[@]}" "${@:3}" 2>&1) || true
    [[ $said = *"$2"* ]] || die "$1 should print '$2', but printed: $said"
}

files_of() { # image
    buildah mount "$(buildah from --pull-never "$1")"
}

has_notices() { # processor
    hack/notices-check.sh "$(files_of leasewarden)/usr/share/doc/leasewarden" "$1-unknown-linux-gnu"
}

# The file gets an old timestamp, as in an older checkout, so cargo alone would miss the change.
edit() { # file
    echo '// An edit.' >>"$work/$1"
    touch --date=2020-01-01 "$work/$1"
}

check_ours() {
    build leasewarden 'first build' '.* leasewarden'
    prints leasewarden 'kind: CustomResourceDefinition' crd
    has_notices "$(uname -m)"
    touch "$work/leasewarden/values.yaml"
    build leasewarden 'new values.yaml' ''
    # As in docs/install-binary.md.
    build leasewarden 'only the files' '' --output target/docker
    "$work/leasewarden/target/docker/usr/local/bin/leasewarden" --version
    edit leasewarden/src/cluster/identity.rs
    build leasewarden 'edit in src' leasewarden
}

check_cross_compilation() {
    # There is no base image for the other processor, so the compiler cannot be emulated. buildah 1.28 does not set BUILDPLATFORM for FROM.
    build leasewarden "for $other" '.* leasewarden' --platform "linux/$other" --build-arg "BUILDPLATFORM=linux/$own"
    [ "$(buildah inspect --format '{{.OCIv1.Architecture}}' leasewarden)" = "$other" ] || die "the image for $other names another processor"
    "qemu-$other_cpu" "$(files_of leasewarden)/usr/local/bin/leasewarden" --version
    has_notices "$other_cpu"
}

check_example() {
    local context=--build-context=leasewarden=../leasewarden files
    cp -R "$work/leasewarden/examples/shipping" "$work/"
    mkdir -p "$work"/{leasewarden,shipping}/target
    touch "$work"/{leasewarden,shipping}/target/huge
    build shipping 'first build' '.* shipping' "$context"
    # Without its Secret, the program only gets as far as this error.
    prints shipping 'set MONGODB_URL'
    "$(files_of shipping)/usr/local/bin/leasewarden" --version
    [ -s "$(files_of shipping)/etc/ssl/certs/ca-certificates.crt" ] || die "the example's image has no CA certificates"
    edit shipping/src/main.rs
    build shipping 'edit in src' shipping "$context"
    edit leasewarden/src/lib.rs
    build shipping 'edit in the library' 'leasewarden shipping' "$context"
    touch "$work/shipping/values.yaml"
    build shipping 'new values.yaml' '' "$context" --target build
    files=$(find "$(files_of shipping)/src" -name huge)
    [ -z "$files" ] || die "the example's build has copied a target folder: $files"
}

git archive --prefix=leasewarden/ HEAD | tar --extract --directory "$work"
make_base_images >/dev/null
check_ours
buildah tag leasewarden "$(sed -n 's/^ARG LEASEWARDEN_IMAGE=//p' examples/shipping/Dockerfile)"
check_cross_compilation
check_example
