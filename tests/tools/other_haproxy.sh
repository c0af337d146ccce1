#!/bin/sh
# Usage: other_haproxy.sh BRANCH FOLDER
# Unpacks Debian's newest HAProxy of a branch, such as 3.4, to FOLDER/haproxy, together with its libraries.
# Nothing is installed.
set -eu
branch=$1 folder=$2
command -v patchelf >/dev/null || { echo "$0: needs patchelf (make system-peers)" >&2; exit 1; }
. "$(dirname "$0")/newer_suites.sh"
# Each suite keeps only one version, and a branch moves from experimental to sid. apt lists the newest first.
versions=$(apt-cache madison haproxy | awk '{print $3}')
version=$(echo "$versions" | grep -m 1 "^$branch\.") || {
  version=$(echo "$versions" | head -n 1)
  echo "$0: Debian no longer has HAProxy $branch: using $version" >&2
}
libraries=$(apt-cache depends --recurse --no-recommends --no-suggests --no-conflicts --no-breaks --no-replaces \
  --no-enhances "haproxy=$version" | grep -E '^(lib|zlib)' | sort -u)
cd "$work"
# shellcheck disable=SC2086 - a list of names
apt-get download -qq "haproxy=$version" $libraries
for package in ./*.deb; do dpkg-deb -x "$package" root; done
cd - >/dev/null
rm -rf "$folder"
mkdir -p "$folder/lib"
cp -P "$work"/root/usr/lib/*-linux-gnu*/*.so* "$folder/lib/"
cp "$work/root/usr/sbin/haproxy" "$folder/haproxy.new"
lib=$(cd "$folder/lib" && pwd)
loader=$(basename "$(patchelf --print-interpreter "$folder/haproxy.new")")
patchelf --set-interpreter "$lib/$loader" --force-rpath --set-rpath "$lib" "$folder/haproxy.new"
mv "$folder/haproxy.new" "$folder/haproxy"
"$folder/haproxy" -v | head -1
