#!/usr/bin/env bash
# Prints the notes of this version from the changelog, as a release on GitHub needs them. Such a page breaks each line where the text
# does, so this joins the lines of a paragraph. It also needs full links.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/owner.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)
files=$repository/blob/v$version
heading="## [$version]"
# So the version that is in preparation needs only a tag.
! grep -qFx "This will be version $version." CHANGELOG.md || heading='## [Unreleased]'
awk -v heading="$heading" '
    /^## / { found = index($0, heading) == 1; any += found; next }
    !found || /^This will be version / { next }
    /^ *(- |#|$)/ || !text { printf "%s%s", newline, $0 }
    !/^ *(- |#|$)/ && text { sub(/^ */, " "); printf "%s", $0 }
    { text = $0 != ""; newline = "\n" }
    END { print ""; exit !any }' CHANGELOG.md | sed -E "s,\]\(,](!,g; s,\]\(!(https?:),](\1,g; s,\]\(!#,](!CHANGELOG.md#,g; s,\]\(!,]($files/,g" || {
    echo "CHANGELOG.md has no section [$version]" >&2
    exit 1
}
