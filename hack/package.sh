#!/usr/bin/env bash
# Checks which files the published crate has. `make package` also compiles them.
set -euo pipefail
cd "$(dirname "$0")/.."

files=$(cargo package --quiet --locked --allow-dirty --list)

unexpected=$(grep -vE '^(src|examples|crds)/|^(Cargo\.(toml|toml\.orig|lock)|README\.md|CHANGELOG\.md|LICENSE|\.cargo_vcs_info\.json)$' \
    <<<"$files" || true)
[ -z "$unexpected" ] || {
    printf 'package: these do not belong into the published crate:\n%s\n' "$unexpected" >&2
    exit 1
}
for file in README.md CHANGELOG.md LICENSE src/lib.rs; do
    grep -qx "$file" <<<"$files" || {
        echo "package: $file is missing from the published crate" >&2
        exit 1
    }
done
echo "package: $(wc -l <<<"$files") files"
