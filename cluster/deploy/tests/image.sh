#!/usr/bin/env bash
# Usage: image.sh [FILE]
# Builds the Dockerfile without a registry or a Docker engine, and runs the demo in the image. The base images are
# stand-ins, from debootstrap and this machine's Rust. FILE gets a copy of the image's program. Run as root.
set -euo pipefail
for tool in buildah debootstrap ip rustc unshare; do
    command -v "$tool" >/dev/null || { echo "$tool is not on the PATH" >&2; exit 2; }
done
copy=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../../.."
work=$(mktemp -d)
chmod a+x "$work"
buildah=(buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs)
trap 'rm -rf --one-file-system "$work"' EXIT
export BUILDAH_ISOLATION=chroot
mapfile -t bases < <(sed -n 's/^FROM \([^ ]*\).*/\1/p' cluster/deploy/Dockerfile)

base=$("${buildah[@]}" from scratch)
root=$("${buildah[@]}" mount "$base")
debootstrap --variant=minbase bookworm "$root" >/dev/null
"${buildah[@]}" config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
"${buildah[@]}" commit --quiet "$base" "docker.io/library/${bases[1]}"
"${buildah[@]}" run "$base" sh -c 'apt-get -qq update && apt-get -qq install --no-install-recommends gcc libc6-dev' >/dev/null
cp -R "$(rustc --print sysroot)"/{bin,lib} "$root/usr/local"
install -D -m 644 {,"$root"}/etc/ssl/certs/ca-certificates.crt
"${buildah[@]}" commit --quiet --rm "$base" "docker.io/library/${bases[0]}"

"${buildah[@]}" build --pull-never --file cluster/deploy/Dockerfile --tag agora .
container=$("${buildah[@]}" from --pull-never agora)
[ -z "$copy" ] || cp "$("${buildah[@]}" mount "$container")/usr/local/bin/agora" "$copy"
unshare --net sh -c 'ip link set lo up && exec "$@"' sh \
    "${buildah[@]}" run "$container" sh -ec 'id -u | grep -x 10001; jq --version; curl --version >/dev/null; agora demo'
echo "the image builds, and its demo passes"
