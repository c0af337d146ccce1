#!/bin/sh
# Usage: unpack_peer.sh FOLDER PACKAGE...
# Unpacks Debian packages into FOLDER, unless a program of the package's name is installed. Installing them would
# enable their services: Serf's listens on every address without a key, and nginx's takes port 80. Only the shared
# libraries that they need are installed.
set -eu
folder=$1
shift
for package; do
    shift
    command -v "$package" >/dev/null || [ -x "$folder/usr/bin/$package" ] || [ -x "$folder/usr/sbin/$package" ] || set -- "$@" "$package"
done
[ $# != 0 ] || exit 0
command -v apt-get >/dev/null || { echo "Install these programs, and try again: $*" >&2; exit 1; }
echo "Unpacking $* into $folder ..."
here=$(dirname "$0")
"$here/apt_install.sh" --update
# shellcheck disable=SC2046 - a list of names
"$here/apt_install.sh" $(apt-cache depends --important "$@" | awk '$1 ~ /Depends:/ && $2 ~ /^(lib|zlib)/ {print $2}')
downloads=$(mktemp -d)
trap 'rm -rf "$downloads"' EXIT
(cd "$downloads" && apt-get download -qq -o APT::Sandbox::User= "$@") ||
    { echo "Cannot download $*. Run this as root, and try again: apt-get update" >&2; exit 1; }
mkdir -p "$folder"
for package in "$downloads"/*.deb; do dpkg-deb -x "$package" "$folder"; done
