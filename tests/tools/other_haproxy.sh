#!/bin/sh
# Usage: other_haproxy.sh BRANCH FOLDER
# Unpacks Debian's newest HAProxy of a branch, such as 3.4, to FOLDER/haproxy, together with its libraries.
# Nothing is installed, because apt uses temporary package lists and a temporary cache.
set -eu
branch=$1 folder=$2
command -v patchelf >/dev/null || { echo "$0: needs patchelf (make system-peers)" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/archives/partial" "$work/root"
: > "$work/status"
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
for suite in stable sid experimental; do
  echo "deb [signed-by=$keyring] http://deb.debian.org/debian $suite main"
done > "$work/sources.list"
cat > "$work/apt.conf" <<EOF
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::Etc::preferences "/dev/null";
Dir::State::lists "$work/lists";
Dir::State::status "$work/status";
Dir::Cache "$work";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
APT::Sandbox::User "";
EOF
export APT_CONFIG="$work/apt.conf"
apt-get update -qq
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
