#!/usr/bin/env bash
# Checks the Dockerfile without a container engine. hadolint lints it. Its versions must be those of the workspace and of
# hack/tools.sh. .dockerignore must let through the files that the program is compiled from. The labels need no check, because
# hack/image.sh reads them from the Dockerfile.
set -euo pipefail
cd "$(dirname "$0")/.."

die() {
    echo "dockerfile: $*" >&2
    exit 1
}

"$(hack/tools.sh hadolint)" --failure-threshold style Dockerfile examples/fastapi/Dockerfile

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
grep -qx "ARG VERSION=$version" Dockerfile || die "ARG VERSION must be $version, as in Cargo.toml"
auditable=$(hack/tools.sh --path cargo-auditable | sed -n 's,.*/cargo-auditable-\([^/]*\)/.*,\1,p')
grep -q "cargo-auditable@$auditable\$" Dockerfile || die "the version of cargo-auditable must be $auditable, as in hack/tools.sh"

# Patterns in .dockerignore begin at the root. Patterns for git match in any folder, unless they begin with a slash.
mapfile -t ignored < <(sed -nE 's,^(!?)/?([^#].*)$,--exclude=\1/\2,p' .dockerignore)
# These are the files of the published crate, which `make install-check` compiles. cargo also reads each package of the workspace.
mapfile -t needed < <(cargo package --quiet --locked --allow-dirty --list)
[ ${#needed[@]} != 0 ] || die "cargo cannot list the files of the crate"
lost=$(git ls-files --cached --ignored "${ignored[@]}" -- "${needed[@]}" '*/Cargo.toml' '*.rs' hack/static.sh)
[ -z "$lost" ] || die "the build needs these files, but .dockerignore has them:"$'\n'"$lost"
