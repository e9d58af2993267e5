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

# DL3003 asks for WORKDIR, even for a folder that the same step creates.
# DL3008 asks for pinned packages, but Debian removes their old versions. DL3022 takes a named build context for a missing stage.
"$(hack/tools.sh hadolint)" --failure-threshold style --ignore DL3003 --ignore DL3008 --ignore DL3022 Dockerfile examples/*/Dockerfile

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
grep -qx "ARG VERSION=$version" Dockerfile || die "ARG VERSION must be $version, as in Cargo.toml"
auditable=$(hack/tools.sh --path cargo-auditable | sed -n 's,.*/cargo-auditable-\([^/]*\)/.*,\1,p')
grep -q "cargo-auditable@$auditable\$" Dockerfile || die "the version of cargo-auditable must be $auditable, as in hack/tools.sh"

# Patterns in .dockerignore begin at the root. Patterns for git match in any folder, unless they begin with a slash.
mapfile -t ignored < <(sed -nE 's,^(!?)/?([^#].*)$,--exclude=\1/\2,p' .dockerignore)
# Cargo reads each package of the workspace.
lost=$(git ls-files --cached --ignored "${ignored[@]}" -- .cargo Cargo.lock '*Cargo.toml' src '*.rs' hack/{static.sh,notices.py} LICENSE)
[ -z "$lost" ] || die "the build needs these files, but .dockerignore has them:"$'\n'"$lost"
