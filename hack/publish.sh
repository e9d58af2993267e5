#!/usr/bin/env bash
# Pushes the images and the chart of a release to a registry, and prints the digest of each, ready for signing.
#
#   hack/publish.sh FOLDER
#
# FOLDER has the results of hack/dist.sh for one or more processors. hack/owner.sh chooses the registry.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/owner.sh

folder=${1:?the folder with the release}
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
crane=$(hack/tools.sh crane)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# crane reads layouts as folders.
push() { # archive, name
    rm -rf "$work/layout"
    mkdir "$work/layout"
    tar --extract --directory "$work/layout" --file "$1"
    "$crane" push "$work/layout" "$2"
}

# One image for each processor, and an index that has them all.
images=()
for archive in "$folder/leasewarden-$version-linux-"*.oci.tar; do
    processor=${archive##*-} processor=${processor%.oci.tar}
    images+=(--manifest "$(push "$archive" "$registry/leasewarden:$version-$processor")")
done
"$crane" index append "${images[@]}" --tag "$registry/leasewarden:$version" >&2
echo "$registry/leasewarden@$("$crane" digest "$registry/leasewarden:$version")"

push "$folder/leasewarden-chart-$version.oci.tar" "$registry/charts/leasewarden:$version"
