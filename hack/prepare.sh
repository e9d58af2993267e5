#!/usr/bin/env bash
# Installs and builds what some of the longer tests need. nextest runs it if such a test is chosen: see .config/nextest.toml.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/machine.sh

: "${LEASEWARDEN_TEST_PROGRAMS:?run these tests by: make test ARGS=...}"

need() { # tool of hack/tools.sh, and the name of its program
    provide "$1" "$2" || { echo "These tests need $2. To run them, $(how_to_get "$1"), or put $2 into PATH" >&2 && exit 1; }
}

# The clients must work with a machine's own runtimes, so ours come second.
runtime() { # tool of hack/tools.sh, its other programs...
    has "$@" && return
    local file
    file=$(hack/tools.sh "$1")
    PATH=${file%/*}:$PATH
    echo "PATH=$PATH" >>"$NEXTEST_ENV"
}

case ${1:-} in
    helm3) need helm@3.19.0 helm3 ;;
    postgresql)
        # It refuses to run as root, and no other user may read root's cache.
        has postgres || [ "$(id -u)" != 0 ] || { echo "These tests need PostgreSQL. On Debian: apt-get install postgresql" >&2 && exit 1; }
        runtime postgres initdb
        ;;
    alembic)
        alembic=$(hack/tools.sh alembic)
        ln -sf "$alembic" "$LEASEWARDEN_TEST_PROGRAMS"
        ln -sf "${alembic%/*}/python" "$LEASEWARDEN_TEST_PROGRAMS/python-with-alembic"
        ;;
    pytest) need pytest pytest ;;
    monitoring)
        controlplane path helm-docs
        controlplane path promtool
        need prometheus prometheus
        ;;
    clients)
        runtime curl
        runtime node npm
        runtime mvn javac
        need python python-with-pymongo
        for language in python node java; do
            hack/clients.sh install "$language"
            hack/clients.sh install "$language" previous
        done
        ;;
    recipes)
        for recipe in fastapi express spring; do
            hack/clients.sh recipe "$recipe"
            hack/clients.sh recipe "$recipe" previous
        done
        hack/clients.sh recipe jest
        ;;
    django)
        hack/clients.sh recipe django
        hack/clients.sh recipe django previous
        ;;
    interop)
        runtime mvn javac
        need python python-with-pymongo
        need gunicorn gunicorn
        ;;
    client-go)
        runtime go
        controlplane path clientgo-elector
        ;;
    *) echo "prepare: unknown argument ${1:-}. .config/nextest.toml lists them" >&2 && exit 2 ;;
esac >/dev/null
