# shellcheck shell=bash
# Takes locks for `make bench ARGS=clients`, with one caller. ../src/clients/program.rs describes the input and the output.

# shellcheck source=/dev/null
source "$CLIENT"

while read -r _ milliseconds name; do
    begun=${EPOCHREALTIME/[.,]/} now=0 times=''
    while ((now < milliseconds * 1000)); do
        lead "$name" true </dev/null || exit
        asked=$now now=$((${EPOCHREALTIME/[.,]/} - begun))
        times+=",[${asked}e-6,${now}e-6]"
    done
    echo "[${times#,}]"
done
