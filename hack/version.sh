#!/usr/bin/env bash
# Begins the next version: hack/version.sh 0.1.8. Run it on the released commit, which becomes the previous release of the changelog and the checks.
set -euo pipefail
cd "$(dirname "$0")/.."

new=${1:?the new version, such as 0.1.8}
old=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
pattern=${old//./\\.}
sed -i "0,/^version = \"$pattern\"/s//version = \"$new\"/" Cargo.toml
sed -i "s/^ARG VERSION=$pattern\$/ARG VERSION=$new/" Dockerfile
sed -i -E "s/^(version|appVersion): (\"?)$pattern(\"?)\$/\1: \2$new\3/" charts/leasewarden/Chart.yaml
sed -i "s/^version = \"$pattern\"/version = \"$new\"/" clients/python/pyproject.toml
sed -i "/\"name\": \"leasewarden\"/{n;s/$pattern/$new/}" clients/node/package{,-lock}.json
sed -i "/<artifactId>leasewarden</{n;s/$pattern/$new/}" clients/java/pom.xml examples/spring/pom.xml docs/spring.md
# Images in the pages, and in the chart's description of itself.
git grep -lF "leasewarden:$old" -- docs README.md charts examples clients | xargs --no-run-if-empty sed -i "s/leasewarden:$pattern/leasewarden:$new/g"
sed -i -E "s/^(leasewarden = \{ version = \")[^\"]*/\1${new%.*}/" docs/testkit.md
sed -i "s/^This will be version $pattern\.\$/This will be version $new.\n\n## [$old] - $(git log -1 --format=%cs)/" CHANGELOG.md
sed -i "s/v$pattern/v$new/g" docs/dev/releasing.md
sed -i "s/^readonly COMMIT=.*/readonly COMMIT=$(git rev-parse HEAD) # version $old/" hack/released.sh
cargo update --quiet --offline --workspace
git diff --stat
