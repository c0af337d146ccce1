#!/bin/sh
# Usage: current_docker.sh FOLDER
# Unpacks Debian's newest Docker Engine into FOLDER, with its client, buildx, Compose and containerd.
# Nothing is installed or started. The engine uses the machine's runc, because the newest one needs a newer glibc.
set -eu
folder=$1
. "$(dirname "$0")/newer_suites.sh"
(cd "$work" && apt-get download -qq docker.io docker-cli docker-buildx docker-compose containerd tini-static)
for package in "$work"/*.deb; do dpkg-deb -x "$package" "$work/root"; done
"$work/root/usr/sbin/dockerd" --version
rm -rf "$folder"
mkdir -p "$(dirname "$folder")"
mv "$work/root/usr" "$folder"
