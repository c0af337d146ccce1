#!/bin/sh
# Usage: other_haproxy.sh SUITE VERSION FOLDER
# Unpacks HAProxy from another Debian suite to FOLDER/haproxy, together with that suite's libraries.
# Nothing is installed, because apt uses temporary package lists and a temporary cache.
set -eu
suite=$1 version=$2 folder=$3
if [ "$(cat "$folder/version" 2>/dev/null)" = "$version" ]; then touch "$folder/haproxy"; exit 0; fi
wanted=$version
command -v patchelf >/dev/null || { echo "$0: needs patchelf (make peers)" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/archives/partial" "$work/root"
: > "$work/status"
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] http://deb.debian.org/debian $suite main" > "$work/sources.list"
# experimental contains only the packages that differ from sid, so add sid as well.
[ "$suite" != experimental ] || sed -i 'p;s/experimental/sid/' "$work/sources.list"
printf 'Package: haproxy\nPin: release a=%s\nPin-Priority: 1001\n' "$suite" > "$work/preferences"
cat > "$work/apt.conf" <<EOF
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::Etc::preferences "$work/preferences";
Dir::State::lists "$work/lists";
Dir::State::status "$work/status";
Dir::Cache "$work";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
APT::Sandbox::User "";
EOF
export APT_CONFIG="$work/apt.conf"
apt-get update -qq
# A suite keeps only one version. If the pinned version is gone, use the newer one from the same branch.
apt-cache show "haproxy=$version" >/dev/null 2>&1 || {
  branch=$(echo "$version" | cut -d. -f1,2)
  echo "$0: $suite no longer has haproxy $version: taking its $branch" >&2
  version="$branch.*"
}
libraries=$(apt-cache depends --recurse --no-recommends --no-suggests --no-conflicts --no-breaks --no-replaces \
  --no-enhances haproxy | grep -E '^(lib|zlib)' | sort -u)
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
echo "$wanted" > "$folder/version"
"$folder/haproxy" -v | head -1
