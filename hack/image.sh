#!/usr/bin/env bash
# Makes the image without a container engine. The result is a tar file with an OCI layout and one uncompressed layer
# (hack/oci.sh). The same files always give the same digest.
#
#   hack/image.sh FILE NAME PROGRAM [entrypoint...]
#
# It writes FILE. NAME is the name of the image. PROGRAM is put into /usr/local/bin, beside this machine's CAs in /etc. If it is
# not static, as in tests, the image also gets its libraries. The user and the labels come from the Dockerfile.
# If hack/static.sh has written the licences beside PROGRAM, the image gets them too. The image of a test also gets the files in the folder
# LEASEWARDEN_IMAGE_FILES, with their libraries.
set -euo pipefail
# shellcheck source=hack/owner.sh
source "$(dirname "$0")/owner.sh"

file=${1:?the file to write} name=${2:?the name of the image} program=${3:?the program that is to be in it}
shift 3
dockerfile=$(dirname "$0")/../Dockerfile
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$(dirname "$0")/../Cargo.toml" | head -1)
user=$(sed -n 's/^USER //p' "$dockerfile")
labels=$(sed -nE 's/^(LABEL)? *(org\.opencontainers\.[a-z.]+)="(.*)"( \\)?$/"\2":"\3"/p' "$dockerfile" |
    sed "s/\$VERSION/$version/; s/\$REVISION/${LEASEWARDEN_REVISION:-unknown}/; s,https://github.com/leasewarden/leasewarden,$repository," |
    paste -sd,)
# The processor that the program is for, from its ELF header. It may differ from this machine's.
case $(od --address-radix=n --format=x2 --endian=little --skip-bytes=18 --read-bytes=2 "$program") in
    *003e) architecture=amd64 ;;
    *00b7) architecture=arm64 ;;
    *)
        echo "image: $program is for neither amd64 nor arm64" >&2
        exit 1
        ;;
esac

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
install -D -m 0755 "$program" "$folder/root/usr/local/bin/$(basename "$program")"
install -D -m 0644 {,"$folder/root"}/etc/ssl/certs/ca-certificates.crt
if [ -e "$(dirname "$program")/THIRD-PARTY-NOTICES.txt" ]; then
    install -D -m 0644 -t "$folder/root/usr/share/doc/leasewarden" "$(dirname "$program")"/{LICENSE,THIRD-PARTY-NOTICES.txt}
fi
[ -z "${LEASEWARDEN_IMAGE_FILES:-}" ] || cp -R "$LEASEWARDEN_IMAGE_FILES/." "$folder/root"
# ldd lists no libraries for a static program, or for one for another processor. It indents each library.
libraries=$(find "$folder/root" -type f \( -perm -u=x -o -name '*.so' \) -exec ldd {} + 2>/dev/null | grep '^\s' | grep -o '/[^ ]*' | sort -u) || true
for library in $libraries; do
    # The image has no ld.so.cache, so its loader finds only the libraries beside libc.
    [[ $library = */ld-linux* ]] && place=$library || place=$(dirname "$(grep '/libc\.so' <<<"$libraries")")/${library##*/}
    install -D -m 0755 "$library" "$folder/root$place"
done
(cd "$folder/root" && tar --create --file "$folder/layer" --sort=name --owner=0 --group=0 --numeric-owner \
    --mode=u=rwX,go=rX --mtime=@0 --format=ustar -- *)
diff_id=sha256:$(sha256sum "$folder/layer" | cut -d' ' -f1)
entrypoint="\"/usr/local/bin/$(basename "$program")\""
for word in "$@"; do
    entrypoint+=",\"$word\""
done
cat >"$folder/config" <<JSON
{"architecture":"$architecture","os":"linux","config":{"User":"$user","Entrypoint":[$entrypoint],"Labels":{$labels}},"rootfs":{"type":"layers","diff_ids":["$diff_id"]}}
JSON
"$(dirname "$0")/oci.sh" "$file" "$name" application/vnd.oci.image.config.v1+json "$folder/config" \
    application/vnd.oci.image.layer.v1.tar "$folder/layer"
