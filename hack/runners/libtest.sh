# shellcheck shell=bash disable=SC2154 # hack/test.sh sets the variables
# Lists and runs tests with `cargo test`, on a machine without cargo-nextest. The functions are those of nextest.sh.

list_tests() {
    cargo test --no-run "${choice[@]}" || return
    CARGO_TERM_QUIET=false CARGO_TERM_VERBOSE=false cargo test "${choice[@]}" -- --list 2>&1 | awk '
        $1 == "Running" { target = $0; sub(/.*\//, "", target); sub(/-[0-9a-f]+\)$/, "", target) }
        sub(/: test$/, "") { print (target == "leasewarden" ? "lib" : target), $0 }'
}

run_tests() {
    local names
    mapfile -t names < <(cut -d ' ' -f 2 "$1")
    # The tests of a target share one process, with its limit of open files.
    ulimit -Sn hard
    # Most tests wait, so more of them run at once than a small machine has processors.
    "${@:2}" cargo test --no-fail-fast "${choice[@]}" -- --test-threads 6 --exact "${names[@]}"
}
