# shellcheck shell=sh
# The work of client.sh. A child does it, and outlives this script, which exits with 0 on SIGTERM.
if [ -e fail ]; then
    echo "the work has failed" >&2
    exit 1
fi
trap 'exit 0' TERM
sh -c '
    trap stopping=yes TERM
    echo $$ >worker
    echo "leads $LEASEWARDEN_TOKEN"
    until [ "$stopping" ]; do sleep 0.1; done
    # At the end of a test, its folder is gone.
    while [ -e worker ] && [ ! -e finish ]; do
        echo finishing
        sleep 0.1
    done
    echo finished
' &
wait
