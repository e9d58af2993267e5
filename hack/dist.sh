#!/usr/bin/env bash
# Builds what a release consists of, for this machine's processor. The same commit always gives the same files.
#
#   hack/dist.sh FOLDER            builds everything into FOLDER
#   hack/dist.sh --index FOLDER    writes only the krew manifest and the checksums, for the programs in FOLDER
#   hack/dist.sh --repack FOLDER   writes only the files that name the owner (hack/owner.sh)
#
# Run it with `make dist`, which puts cargo-auditable, auditable2cdx and Helm into PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/owner.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
case $(uname -m) in
    x86_64) platform=linux-amd64 ;;
    aarch64) platform=linux-arm64 ;;
    *)
        echo "dist: there are releases for x86_64 and aarch64 only, but this is $(uname -m)" >&2
        exit 1
        ;;
esac
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Packs files without anything that differs between two runs.
pack() { # archive, folder, files...
    tar --create --directory "$2" --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --mtime=@0 \
        --format=ustar "${@:3}" | gzip --best --no-name >"$1"
}

# Writes the manifest for krew, kubectl's plugin manager, and the checksums.
index() {
    local archive platform
    {
        cat <<YAML
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: leasewarden
spec:
  version: v$version
  homepage: $repository
  shortDescription: Shows who leads, and runs programs as the leader
  description: |
    Leasewarden is leader election for services on Kubernetes. This plugin shows who leads each stream and why
    leaders changed, checks your cluster, and frees locks of leaders that are gone.
  platforms:
YAML
        for archive in "leasewarden-$version-"*.tar.gz; do
            platform=${archive#"leasewarden-$version-"} platform=${platform%.tar.gz}
            cat <<YAML
  - selector: {matchLabels: {os: ${platform%-*}, arch: ${platform#*-}}}
    uri: $repository/releases/download/v$version/$archive
    sha256: $(sha256sum "$archive" | cut -d' ' -f1)
    bin: leasewarden$([ "${platform%-*}" != windows ] || echo .exe)
YAML
        done
    } >leasewarden.yaml
    rm -f SHA256SUMS
    local sums
    sums=$(sha256sum -- *)
    echo "$sums" >SHA256SUMS
}

to_owner() { # arguments of sed...
    sed -E "s,ghcr\.io/leasewarden/,$registry/,g; s,(github(usercontent)?\.com)/leasewarden/leasewarden,\1/$project,g" "$@"
}

image_and_chart() {
    local chart archive=$out/leasewarden-chart-$version.tgz
    echo "dist: the image"
    hack/image.sh "$out/leasewarden-$version-$platform.oci.tar" "$registry/leasewarden:$version" \
        "$work/program/leasewarden"

    echo "dist: the chart"
    helm package charts/leasewarden --destination "$work" >/dev/null
    # Helm keeps the times of the files, so pack them again.
    mkdir "$work/chart"
    tar --extract --directory "$work/chart" --file "$work/leasewarden-$version.tgz"
    mapfile -t chart < <(find "$work/chart" -type f)
    to_owner --in-place "${chart[@]}"
    pack "$archive" "$work/chart" leasewarden
    {
        printf '{'
        sed -nE 's/^(apiVersion|name|description|type|version|appVersion|kubeVersion|home|icon): "?([^"]*)"?$/"\1":"\2"/p' \
            charts/leasewarden/Chart.yaml | to_owner | paste -sd, | tr -d '\n'
        printf '}'
    } >"$work/config"
    hack/oci.sh "$out/leasewarden-chart-$version.oci.tar" "$registry/charts/leasewarden:$version" \
        application/vnd.cncf.helm.config.v1+json "$work/config" \
        application/vnd.cncf.helm.chart.content.v1.tar+gzip "$archive"
}

# The pure wheel, plus the binary. That is static, so it also runs beside an old glibc or musl.
linux_wheel() {
    local wheel files=$work/wheel/leasewarden-$version processor
    wheel=$(hack/tools.sh wheel) processor=$(uname -m)
    "$wheel" unpack --dest "$work/wheel" "$out/leasewarden-$version-py3-none-any.whl"
    install -D --target-directory "$files/leasewarden-$version.data/scripts" "$work/program/leasewarden"
    cp "$work/program/THIRD-PARTY-NOTICES.txt" "$files/leasewarden-$version.dist-info/licenses/"
    sed -i '/^License-File: LICENSE$/a License-File: THIRD-PARTY-NOTICES.txt' "$files/leasewarden-$version.dist-info/METADATA"
    sed -i -e '/^Tag: /d; /^$/d; s/^Root-Is-Purelib: .*/Root-Is-Purelib: false/' "$files/leasewarden-$version.dist-info/WHEEL"
    printf "Tag: py3-none-%s_$processor\n" manylinux2014 manylinux_2_17 musllinux_1_1 >>"$files/leasewarden-$version.dist-info/WHEEL"
    SOURCE_DATE_EPOCH=946684800 "$wheel" pack --dest-dir "$out" "$files"
}

if [[ ${1:-} =~ ^--(index|repack)$ ]]; then
    out=${2:?the folder with the programs}
    if [ "$1" = --repack ]; then
        mkdir "$work/program"
        tar --extract --directory "$work/program" --file "$out/leasewarden-$version-$platform.tar.gz"
        image_and_chart
    fi
    cd "$out"
    index
    exit
fi

out=${1:?the folder that the files are put into}
rm -rf "$out"
mkdir -p "$out"
out=$(cd "$out" && pwd)

echo "dist: the program"
hack/static.sh "$work/program"
pack "$out/leasewarden-$version-$platform.tar.gz" "$work/program" LICENSE THIRD-PARTY-NOTICES.txt leasewarden
auditable2cdx "$work/program/leasewarden" >"$out/leasewarden-$version-$platform.cdx.json"

image_and_chart

echo "dist: the clients"
hack/clients.sh build "$out"
linux_wheel

echo "dist: the crate"
# The library chooses no Kubernetes version, so this variable must do so. `make package` compiles the crate.
K8S_OPENAPI_ENABLED_VERSION=1.33 cargo package --quiet --locked --no-verify -p leasewarden
cp "${CARGO_TARGET_DIR:-target}/package/leasewarden-$version.crate" "$out/"

cd "$out"
index
ls -l
