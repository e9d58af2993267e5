#!/usr/bin/env bash
# Runs a command as on a machine with only Rust, make and a C compiler: without installers, servers, git or a cache.
#
#   [ALSO=PROGRAM] hack/bare.sh COMMAND...
set -euo pipefail

machine=$(mktemp -d)
trap 'rm -rf "$machine"' EXIT
mkdir "$machine/bin"
for program in cargo rustc rustdoc make cc ar as ld bash sh awk grep sed \
    cat cksum cp cut date dirname echo env false head id ln mkdir mktemp mv nproc printenv rm sleep sort tee touch true wc ${ALSO:+"$ALSO"}; do
    ln -s "$(type -P "$program")" "$machine/bin/"
done
unset CI MAKEFLAGS MAKELEVEL MAMBA_EXE CONDA_EXE KUBEBUILDER_ASSETS LEASEWARDEN_KUBERNETES USE_EXISTING_CLUSTER "${!TEST_ASSET_@}"
PATH=$machine/bin LEASEWARDEN_CACHE=$machine/cache "$@"
