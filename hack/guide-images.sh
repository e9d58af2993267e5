#!/usr/bin/env bash
# Makes stand-ins for the images that the guides name, so that `make e2e` can deploy their manifests unchanged.
#
#   hack/guide-images.sh FOLDER LEASEWARDEN ORDER_SERVER
set -euo pipefail
cd "$(dirname "$0")/.."
images=$1 leasewarden=$2 order_server=$3
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT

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
# It also looks there for its shared libraries.
for file in $(ldd "$python" "$library"/lib-dynload/*.so | grep -o "=> /[^ ]*/\.\./[^ ]*" | cut -c 4- | sort -u); do
    cp --no-clobber "$file" "${copy%/*}"
done
cp -R clients/python/src/leasewarden "$copy/"
LEASEWARDEN_IMAGE_FILES=$files/worker hack/image.sh "$images/worker.tar" docker.io/library/worker:1 "$python" -u /orders.py
