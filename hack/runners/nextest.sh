# shellcheck shell=bash disable=SC2154 # hack/test.sh sets the variables
# Lists and runs tests with cargo-nextest, each in a process of its own.

# Prints "TARGET TEST" for each test. The library's target is `lib`.
list_tests() {
    cargo-nextest nextest list --message-format oneline --run-ignored all "${choice[@]}" |
        awk '{ if ($1 == "leasewarden") $1 = "lib"; else if (!sub(/.*[:\/]/, "", $1)) gsub(/-/, "_", $1); print }'
}

run_tests() { # file with such lines, command around the runner...
    local others gate
    # As the default filter, ours narrows those in the arguments. With --filterset, it would add to them.
    awk '{ sub(/^lib /, "leasewarden "); names[$1] = names[$1] "|" $2 }
        END {
            printf "[profile.tier]\ndefault-filter = \"none()"
            for (target in names) printf " | (binary(=%s) & test(/^(%s)$/))", target, substr(names[target], 2)
            print "\""
        }' "$1" >"$work/filter.toml"
    # The tests may add two runnable threads per processor to those that the machine has now.
    others=$(cut -d ' ' -f 4 /proc/loadavg 2>/dev/null || echo 0)
    gate="['hack/when-idle.sh', '$work/queue', '$((${others%/*} + 2 * $(nproc)))']"
    hack/report-stalls.sh "${@:2}" cargo-nextest nextest run --retries 0 --config "target.'cfg(unix)'.runner=$gate" \
        --tool-config-file "make:$work/filter.toml" --profile tier "${choice[@]}"
}
