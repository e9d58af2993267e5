#!/usr/bin/env bash
# Makes stand-ins for the images that the guides name, so that `make e2e` can deploy their manifests unchanged.
#
#   hack/guide-images.sh FOLDER LEASEWARDEN ORDER_SERVER FOLLOWER
set -euo pipefail
cd "$(dirname "$0")/.."
images=$1 leasewarden=$2 order_server=$3 follower=$4
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

# A program of conda-forge looks for its shared libraries beside its own folder.
copy_libraries() { # image, files...
    local file
    mkdir -p "$files/$1/usr/local/lib"
    for file in $(ldd "${@:2}" | grep -o "=> /[^ ]*/\.\./[^ ]*" | cut -c 4- | sort -u); do
        cp --no-clobber "$file" "$files/$1/usr/local/lib"
    done
}

# change-streams-kubernetes.md. rust-kubernetes.md has the tag 1.
install -D "$follower" "$files/shipping/usr/local/bin/shipping"
install "$leasewarden" "$(type -P sh)" "$(type -P pidof)" "$files/shipping/usr/local/bin"
LEASEWARDEN_IMAGE_FILES=$files/shipping hack/image.sh "$images/follower.tar" docker.io/library/shipping:2 "$(type -P tini)" -- /usr/local/bin/shipping
mongod=$(hack/tools.sh mongod)
copy_libraries mongo "$mongod"
LEASEWARDEN_IMAGE_FILES=$files/mongo hack/image.sh "$images/mongo.tar" docker.io/library/mongo:8.0 "$mongod"

# sidecar.md
for program in sh sed sleep; do
    install -D "$(type -P $program)" "$files/curl/usr/local/bin/$program"
done
LEASEWARDEN_IMAGE_FILES=$files/curl hack/image.sh "$images/curl.tar" docker.io/curlimages/curl:8.11.1 "$(command -v curl)"

# leader-service.md
install -D "$leasewarden" "$files/shop/usr/local/bin/leasewarden"
install "$order_server" "$files/shop/order-server"
LEASEWARDEN_IMAGE_FILES=$files/shop hack/image.sh "$images/shop.tar" docker.io/library/shop:1 "$order_server"

# run.md. Without a command, this image runs the program of python.md, for a sidecar.
install -D "$leasewarden" "$files/worker/usr/local/bin/leasewarden"
install /dev/stdin "$files/worker/process-orders" <<'PYTHON'
#!/usr/local/bin/python3 -u
import os, time
while True:
    print("processed an order with token", os.environ["LEASEWARDEN_TOKEN"])
    time.sleep(1)
PYTHON
# shellcheck disable=SC2016 # the backticks are Markdown
sed -n '/^```python$/,/^```$/{/^```$/q; /^```/!p}' docs/python.md >"$files/worker/orders.py"
# Python looks for its library beside the folder of its program.
python=$(dirname "$(hack/tools.sh python)")/python3
library=$("$python" -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
copy=$files/worker/usr/local/lib/${library##*/}
mkdir -p "$copy"
tar --create --directory "$library" --exclude={test,'config-*',idlelib,pydoc_data,site-packages} . | tar --extract --directory "$copy"
copy_libraries worker "$python" "$library"/lib-dynload/*.so
cp -R clients/python/src/leasewarden "$copy/"
LEASEWARDEN_IMAGE_FILES=$files/worker hack/image.sh "$images/worker.tar" docker.io/library/worker:1 "$python" -u /orders.py
