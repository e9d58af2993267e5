#!/usr/bin/env bash
# Checks the Dockerfile without a container engine. hadolint lints it. Its versions must be those of the workspace and of
# hack/tools.sh. The program must compile from the files that .dockerignore lets through. The labels need no check, because
# hack/image.sh reads them from the Dockerfile.
set -euo pipefail
cd "$(dirname "$0")/.."

die() {
    echo "dockerfile: $*" >&2
    exit 1
}

"$(hack/tools.sh --path hadolint)" --failure-threshold style Dockerfile examples/fastapi/Dockerfile

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
grep -qx "ARG VERSION=$version" Dockerfile || die "ARG VERSION must be $version, as in Cargo.toml"
auditable=$(hack/tools.sh --path cargo-auditable | sed -n 's,.*/cargo-auditable-\([^/]*\)/.*,\1,p')
grep -q "cargo-auditable@$auditable\$" Dockerfile || die "the version of cargo-auditable must be $auditable, as in hack/tools.sh"

# The folder is always the same, so that the second run compiles less.
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
context=$target/docker-context
rm -rf "$context"
mkdir -p "$context"
# Patterns in .dockerignore begin at the root. Patterns for git match in any folder, unless they begin with a slash. The index
# is empty, so `--others` lists every file, even those that git ignores.
sed -nE 's,^(!?)/?([^#].*)$,\1/\2,p' .dockerignore >"$context.ignore"
GIT_INDEX_FILE=$context.index git ls-files --others -z --exclude-from="$context.ignore" |
    tar --create --null --files-from=- | tar --extract --directory "$context"
cd "$context"
CARGO_TARGET_DIR=$target cargo check --quiet --locked -p leasewarden --features cli --lib --bins
echo "dockerfile: $(find . -type f | wc -l) files reach the build, $(du -sh . | cut -f1), and the program compiles from them"
rm -rf "$context" "$context.ignore"
