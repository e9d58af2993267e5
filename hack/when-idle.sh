#!/usr/bin/env bash
# Starts a test when the processors have room for it, as `make --load-average` does for jobs. hack/test.sh runs each test with it.
#
# No fixed number of tests at once suits all of them: most only wait, and some keep several processors busy. With too many of
# those, a request takes seconds, and leaders rightly give up.
#
#   hack/when-idle.sh QUEUE-FILE MOST-RUNNABLE-THREADS COMMAND...
set -euo pipefail

# nextest also lists the tests with this script, and then sets no id. Unit tests have that of their package, without `::`. They need no
# queue, because .config/nextest.toml runs few of them at once.
if [[ ${NEXTEST_BINARY_ID:-} = *::* ]] && [ -r /proc/loadavg ] && type -P flock >/dev/null; then
    {
        flock 9
        sum=0
        # The load may not be ours, so the wait is limited.
        for ((samples = 1; samples <= 30 || SECONDS < 120; samples++)); do
            read -r _ _ _ threads _ </proc/loadavg
            threads=${threads%/*}
            # One low sample among many is chance. So after the first few, the mean of each second decides, and may be twice as high.
            ((samples > 3 || threads > $2)) || break
            sum=$((sum + threads))
            if ((samples % 10 == 0)); then
                ((sum / 10 > 2 * $2)) || break
                sum=0
            fi
            sleep 0.1
        done
    } 9>"$1"
fi
exec "${@:3}"
