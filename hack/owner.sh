# shellcheck shell=bash disable=SC2034
# Where a release is published. GitHub's workflows set GITHUB_REPOSITORY to OWNER/NAME.

project=${GITHUB_REPOSITORY:-leasewarden/leasewarden}
repository=https://github.com/$project
owner=${project%/*}
# The name of an image has no capital letters.
registry=${LEASEWARDEN_REGISTRY:-ghcr.io}/${owner,,}
