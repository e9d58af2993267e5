#!/usr/bin/env bash
# Checks a release as its users would. Installs the binary with krew and with pip. Then publishes the image and the chart to a registry on
# loopback, also for another owner, and gets them from there.
#
#   hack/dist-check.sh FOLDER      FOLDER has the results of hack/dist.sh
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/owner.sh

folder=$(cd "${1:?the folder with the release}" && pwd)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
crane=$(hack/tools.sh crane)
work=$(mktemp -d)
trap 'jobs -p | xargs --no-run-if-empty kill; wait; rm -rf "$work"' EXIT
trap 'echo "dist: this has failed: $BASH_COMMAND" >&2' ERR
set -o errtrace
export KREW_ROOT=$work/krew HELM_CACHE_HOME=$work/helm

# Waits for a line of a log, and prints the part that matches.
logged() { # file, pattern
    local deadline=$((SECONDS + 60))
    until grep -soPm 1 "$2" "$1"; do
        ((SECONDS < deadline)) || { cat "$1" >&2 && return 1; }
        sleep 0.1
    done
}

hack/notes.sh >/dev/null
(cd "$folder" && sha256sum --check --quiet SHA256SUMS)

echo "dist: the binary"
"$(hack/tools.sh krew)" install --manifest "$folder/leasewarden.yaml" --archive "$folder/leasewarden-$version-linux-"*.tar.gz
[ "$("$KREW_ROOT/bin/kubectl-leasewarden" --version)" = "leasewarden $version" ]
hack/name-service-check.sh "$KREW_ROOT/bin/kubectl-leasewarden"
notices=$(dirname "$(realpath "$KREW_ROOT/bin/kubectl-leasewarden")")/THIRD-PARTY-NOTICES.txt
hack/notices-check.sh "${notices%/*}" "$(uname -m)-unknown-linux-gnu"

echo "dist: the Python guide, with nothing but the wheel"
"$(hack/tools.sh python)" -m venv "$work/venv"
in_venv=(env -i "PATH=$work/venv/bin" "HOME=$work")
"${in_venv[@]}" pip install --quiet --no-index "$folder/leasewarden-$version-"*linux*.whl
installed=$("${in_venv[@]}" python -c 'import site; print(site.getsitepackages()[0])')/leasewarden-$version.dist-info
cmp "$notices" "$installed/licenses/THIRD-PARTY-NOTICES.txt"
grep -qFx 'License-File: THIRD-PARTY-NOTICES.txt' "$installed/METADATA"
awk '/^```/ { if (inside) exit; inside = /python/; next } inside' docs/python.md >"$work/orders.py"
"${in_venv[@]}" leasewarden serve --store local --listen 127.0.0.1:0 2>"$work/serve" &
address=$(logged "$work/serve" '127\.0\.0\.1:\d+')
"${in_venv[@]}" "LEASEWARDEN_URL=http://$address" python -u "$work/orders.py" &>"$work/orders" &
logged "$work/orders" 'processed an order with token \d+'
kill $! && wait $!

"$crane" registry serve --address localhost:0 2>"$work/registry" &
loopback=localhost:$(logged "$work/registry" 'serving on port \K\d+')

check_published() { # folder, where it was pushed, the registry and the repository that it must name
    "$crane" export "$2/leasewarden:$version" "$work/root.tar"
    tar --extract --file "$work/root.tar" --directory "$work" usr/local/bin/leasewarden etc/ssl/certs/ca-certificates.crt \
        usr/share/doc/leasewarden/{LICENSE,THIRD-PARTY-NOTICES.txt}
    cmp "$notices" "$work/usr/share/doc/leasewarden/THIRD-PARTY-NOTICES.txt"
    [ "$("$work/usr/local/bin/leasewarden" --version)" = "leasewarden $version" ]
    [[ $("$crane" config "$2/leasewarden:$version") = *"image.source\":\"$4\""* ]]
    helm template leasewarden "oci://$2/charts/leasewarden" --plain-http >"$work/objects"
    [ "$(grep -oP ' image: "?\K[^"]+' "$work/objects" | sort -u)" = "$3/leasewarden:$version" ]
    helm template leasewarden "$1/leasewarden-chart-$version.tgz" | grep -F "$3/leasewarden:$version"
    grep -F "uri: $4/releases/download/v$version/" "$1/leasewarden.yaml"
}

echo "dist: the image and the chart"
export LEASEWARDEN_REGISTRY=$loopback
hack/publish.sh "$folder"
check_published "$folder" "$loopback/${owner,,}" "$registry" "$repository"

echo "dist: the same for another owner"
export GITHUB_REPOSITORY=Another-Owner/locks
cp -R "$folder" "$work/other"
hack/dist.sh --repack "$work/other"
hack/publish.sh "$work/other"
check_published "$work/other" "$loopback/another-owner"{,} https://github.com/Another-Owner/locks
echo "dist: the release in $folder is good"
