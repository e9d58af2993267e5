#!/usr/bin/env bash
# Checks a release as its users would. Installs the program as a plugin for kubectl, and gets the image and the chart from a registry
# on this machine.
#
#   hack/dist-check.sh FOLDER      FOLDER has the results of hack/dist.sh
set -euo pipefail
cd "$(dirname "$0")/.."

folder=$(cd "${1:?the folder with the release}" && pwd)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
crane=$(hack/tools.sh crane)
work=$(mktemp -d)
"$crane" registry serve --address localhost:0 2>"$work/log" &
trap 'kill %1; rm -rf "$work"' EXIT

(cd "$folder" && sha256sum --check --quiet SHA256SUMS)

export KREW_ROOT=$work/krew
"$(hack/tools.sh krew)" install --manifest "$folder/leasewarden.yaml" --archive "$folder/leasewarden-$version-linux-"*.tar.gz
[ "$("$KREW_ROOT/bin/kubectl-leasewarden" --version)" = "leasewarden $version" ]

until registry=localhost:$(sed -n 's/.* serving on port //p' "$work/log") && [ "$registry" != localhost: ]; do
    kill -0 %1
    sleep 0.1
done
hack/publish.sh "$folder" "$registry"
"$crane" export "$registry/leasewarden:$version" "$work/root.tar"
tar --extract --file "$work/root.tar" --directory "$work" usr/local/bin/leasewarden
[ "$("$work/usr/local/bin/leasewarden" --version)" = "leasewarden $version" ]
export HELM_CACHE_HOME=$work/helm
"$(hack/tools.sh helm)" template leasewarden "oci://$registry/charts/leasewarden" --plain-http >"$work/objects"
grep "image: .*/leasewarden:$version" "$work/objects"
echo "dist: the release in $folder is good"
