#!/usr/bin/env bash
# Fails unless a folder has our licence, and the result of hack/notices.py with a sample of each kind of third-party code.
#
#   hack/notices-check.sh FOLDER TARGET
set -euo pipefail

folder=${1:?the folder with the licences} target=${2:?the platform, such as x86_64-unknown-linux-gnu}

expect() { # file, patterns...
    local pattern
    for pattern in "${@:2}"; do
        grep -q "$pattern" "$folder/$1" && continue
        echo "notices: $folder/$1 lacks '$pattern'. Look for a warning of hack/notices.py in the log of the build" >&2
        exit 1
    done
}

expect LICENSE 'Apache License'
expect THIRD-PARTY-NOTICES.txt "^Leasewarden for $target " '^kube [0-9]' 'Copyright .* Tokio Contributors' '^--- aws-lc/LICENSE' \
    'here is a blessing' '^The standard library of rustc' '^hashbrown .*, in the standard library'
[[ $target != *-linux-gnu ]] || expect THIRD-PARTY-NOTICES.txt '^Source: .*/glibc/[0-9]' 'GNU LESSER GENERAL PUBLIC LICENSE'
