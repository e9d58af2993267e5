#!/usr/bin/env bash
# Builds, installs and lints the packages in clients/. It works on copies, so it leaves nothing in the checkout.
#
#   hack/clients.sh build FOLDER                  builds all packages into FOLDER
#   hack/clients.sh install LANGUAGE [previous]   installs one package beside the programs of tests/clients, and prints their folder.
#                                                 With `previous`, both are those of the previous release
#   hack/clients.sh recipe NAME [previous]        builds examples/NAME as its page says, or tests/clients/jest, and prints the folder.
#                                                 With `previous`, the example is that of the previous release, but the package is today's
#   hack/clients.sh rivals LANGUAGE               installs the other libraries of `make bench ARGS=clients`, and prints their folder
#   hack/clients.sh lint                          lints the packages, and the other Python and JavaScript files
#
# Installations are kept in ${LEASEWARDEN_CACHE:-~/.cache/leasewarden}, and are used again until a source changes.
set -euo pipefail
cd "$(dirname "$0")/.."

cache=${LEASEWARDEN_CACHE:-$HOME/.cache/leasewarden}/clients
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
work=$(mktemp -d "$cache/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
# The same commit gives the same wheel.
export SOURCE_DATE_EPOCH=946684800
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false npm_config_loglevel=error

sources() { git ls-files --cached --others --exclude-standard -- "$@"; }

need() { # tool of hack/tools.sh, its programs...
    local file
    type -P "${@:2}" >/dev/null && return
    file=$(hack/tools.sh "$1")
    PATH=${file%/*}:$PATH
}

# The files of the previous release, or nothing for those of the checkout.
release=
case ${3:-} in
    '') ;;
    previous) release=$(hack/released.sh source) ;;
    *) echo "clients: the last argument must be \`previous\`, but is $3" >&2 && exit 2 ;;
esac

copy() { # folder of the repository, new folder, files of the release if it comes from there
    if [ -n "${3:-}" ]; then
        cp -R "$3/$1" "$2"
    else
        mkdir "$2"
        (cd "$1" && sources . | tar -c -T -) | tar -x -C "$2"
    fi
}

maven() { mvn --quiet --batch-mode --file "$work/java/pom.xml" "$@"; }

build() { # language, folder, further arguments for Maven...
    copy "clients/$1" "$work/$1" "$release"
    case $1 in
        python)
            cp LICENSE "$work/python"
            python3 -m pip wheel --quiet --wheel-dir "$2" "$work/python"
            ;;
        node)
            need node node npm
            cp LICENSE "$work/node"
            (cd "$work/node" && npm pack --pack-destination "$2" >/dev/null)
            ;;
        java)
            need mvn mvn javac
            cp LICENSE "$work/java"
            maven package "${@:3}"
            cp "$work"/java/target/*.jar "$2"
            ;;
        bash) cp "$work/bash/leasewarden.sh" "$2" ;;
    esac
}

install() { # language, folder
    cp -R "${release:-.}/tests/clients/programs" "$2"
    build "$1" "$2" dependency:copy-dependencies "-DoutputDirectory=$2/libraries"
    cd "$2"
    case $1 in
        python) python3 -m pip install --quiet --no-index --target . ./*.whl ;;
        node) npm install --offline --prefix . ./*.tgz ;;
        java)
            mv leasewarden-*-sources.jar sources.jar
            mv leasewarden-*.jar leasewarden.jar
            javac=(javac --release 25 -Xlint:all -Werror -encoding UTF-8)
            "${javac[@]}" -cp leasewarden.jar -d client Client.java
            [ -n "$release" ] || "${javac[@]}" -cp leasewarden.jar -d client Endings.java Kept.java Mix.java Replica.java
            "${javac[@]}" -cp "leasewarden.jar:libraries/*" -sourcepath "$work/java/src/stand-ins" -d adapters Contract.java
            [ -n "$release" ] || "${javac[@]}" -cp "leasewarden.jar:libraries/*" -d adapters Mistakes.java Promises.java ShedLockJob.java
            ;;
    esac
}

recipe() { # source, language, folder
    copy "$1" "$3" "$release"
    cd "$3"
    case $2 in
        python)
            if [ "$1" = examples/django ]; then
                # Its tests set the clock of Celery beat with time-machine.
                python3 -m pip install --quiet --no-warn-conflicts --target libraries --requirement requirements.txt "$package"/*.whl time-machine==3.6.0
                return
            fi
            # The COPY and RUN steps of its Dockerfile, with `app` for /app, and `libraries` for the packages of the image.
            cp "$package"/*.whl . && mkdir app
            sh -ec "$(sed -nE -e 's,^COPY (.*) \./$,cp \1 app,p' \
                -e 's,^RUN (.*),(cd app; \1 --quiet --no-warn-conflicts --target ../libraries),p' Dockerfile)"
            ;;
        node)
            npm install --ignore-scripts "$package"/*.tgz
            [ ! -f tsconfig.json ] || node_modules/.bin/tsc
            ;;
        java)
            # A user upgrades by changing this version. Otherwise, Maven would look for the previous client.
            local version
            version=$(sed -n '/<artifactId>leasewarden</{n;p}' "$work/java/pom.xml")
            [ -z "$release" ] || sed -i "/<artifactId>leasewarden</{n;s,.*,$version,}" pom.xml
            # One build with the client, so that today's sources do not get into the local repository of Maven.
            echo "<project><modelVersion>4.0.0</modelVersion><groupId>all</groupId><artifactId>all</artifactId><version>1</version>
                <packaging>pom</packaging><modules><module>java</module><module>new</module></modules></project>" >"$work/pom.xml"
            mvn --quiet --batch-mode --file "$work/pom.xml" package -Dmaven.test.skip -Dmaven.compiler.failOnWarning
            ;;
    esac
}

rivals() { # language, folder
    case $1 in
        python) python3 -m pip install --quiet --target "$2" --requirement tools/bench/clients/requirements.txt ;;
        node) need node node npm && mkdir "$2" && cp tools/bench/clients/package.json "$2" && npm install --ignore-scripts --prefix "$2" ;;
        java) need mvn mvn javac && mvn --quiet --batch-mode --file tools/bench/clients/pom.xml dependency:copy-dependencies "-DoutputDirectory=$2" ;;
    esac
}

install_python_linters() { python3 -m pip install --quiet --no-compile --target "$1" --requirement hack/lint-requirements.txt; }

install_node_linters() {
    mkdir "$1"
    cp clients/node/package{,-lock}.json "$1"
    cd "$1"
    npm ci --ignore-scripts
}

# Sets `folder`. If the cache does not have it for these inputs, a command makes it.
cached() { # name, inputs, command...
    folder=$cache/$1-$(git hash-object --stdin <<<"$2")
    (
        ! type -P flock >/dev/null || flock 9
        [ ! -d "$folder" ] || exit 0
        "${@:3}" "$work/new"
        [ -d "$folder" ] || mv "$work/new" "$folder"
    ) 9>"$cache/.lock-$1" >&2
}

lint() {
    local files
    cached python-linters "$(python3 --version && cat hack/lint-requirements.txt)" install_python_linters
    mapfile -t files < <(sources '*.py' ':!hack/recording.py')
    "$folder/bin/ruff" check --no-cache "${files[@]}"
    "$folder/bin/ruff" format --no-cache --diff "${files[@]}"
    mapfile -t files < <(sources '*.py' ':!hack/recording.py' ':!examples/fastapi' ':!examples/django' ':!tests/clients/programs/mistakes.py')
    PYTHONPATH=$folder:$(hack/clients.sh rivals python) python3 -m mypy --strict --cache-dir "$work/mypy" "${files[@]}"
    # APScheduler has no types.
    PYTHONPATH=$folder:$(hack/clients.sh recipe fastapi)/libraries python3 -m mypy --strict --cache-dir "$work/mypy" \
        --disable-error-code import-untyped examples/fastapi
    # Neither have Django, Celery and gunicorn, so they need not be installed.
    PYTHONPATH=$folder MYPYPATH=clients/python/src python3 -m mypy --strict --cache-dir "$work/mypy" \
        --ignore-missing-imports --allow-untyped-decorators examples/django

    need node node npm
    cached node-linters "$(cat clients/node/package-lock.json)" install_node_linters
    copy clients/node "$work/node"
    # Inside the package, programs find it by its name.
    sources '*.mjs' '*.cjs' ':!clients' | tar -c -T - | tar -x -C "$work/node"
    ln -s "$folder/node_modules" "$work/node"
    (cd "$work/node" && node_modules/.bin/eslint --max-warnings 0 && node_modules/.bin/tsc)
    # The dashboard's page has the same rules, but the globals of a browser.
    cp -R src/program/dashboard/page "$work/node"
    (cd "$work/node" && node_modules/.bin/eslint --max-warnings 0 page && node_modules/.bin/tsc --project page)

    # Building this recipe checks its types.
    hack/clients.sh recipe express >/dev/null

    # This compiles the package and the tests with -Xlint:all -Werror.
    folder=$(hack/clients.sh install java)
    need mvn mvn javac
    # The libraries' own annotations are not all on the class path.
    javac -Xlint:all,-classfile -Werror -cp "$folder/leasewarden.jar:$(hack/clients.sh rivals java)/*" -d "$work/bench" tools/bench/clients/*.java
}

case ${1:-} in
    build)
        mkdir -p "${2:?the folder that the packages are put into}"
        for language in python node java bash; do
            build "$language" "$(cd "$2" && pwd)"
        done
        ;;
    install)
        names=$(sources "clients/${2:?python, node, java or bash}" tests/clients/programs hack/clients.sh)
        inputs=$names$(git hash-object --stdin-paths <<<"$names")
        [ -z "$release" ] || inputs=$release$(git hash-object hack/clients.sh)
        cached "$2" "$inputs" install "$2"
        echo "$folder"
        ;;
    recipe)
        case ${2:-} in
            fastapi) source=examples/fastapi language=python ;;
            django) source=examples/django language=python ;;
            express) source=examples/express language=node ;;
            spring) source=examples/spring language=java ;;
            jest) source=tests/clients/jest language=node ;;
            *) echo "clients: the recipes are fastapi, django, express, spring and jest" >&2 && exit 2 ;;
        esac
        [ "$language" != node ] || need node node npm
        [ "$language" != java ] || { need mvn mvn javac && copy clients/java "$work/java"; }
        package=$(hack/clients.sh install "$language")
        cached "$2" "$package${release:-$(sources "$source" | git hash-object --stdin-paths)}" recipe "$source" "$language"
        echo "$folder"
        ;;
    rivals)
        cached "rivals-${2:?python, node or java}" "$(cat tools/bench/clients/{requirements.txt,package.json,pom.xml})" rivals "$2"
        echo "$folder"
        ;;
    lint) lint ;;
    *)
        echo "clients: use build FOLDER, install LANGUAGE, recipe NAME, rivals LANGUAGE or lint" >&2
        exit 2
        ;;
esac
