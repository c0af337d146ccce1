#!/bin/sh
# Usage: apt_install.sh [--update] [PACKAGE...]
# Installs the Debian packages that are missing, and prints apt's output only if apt fails.
# Use it only for packages without a service; see unpack_peer.sh for the others.
set -eu
# `make test` runs this script in parallel, and apt-get update does not wait for apt's own lock.
quietly() { output=$(flock --close "$0" $sudo env DEBIAN_FRONTEND=noninteractive "$@" 2>&1) || { echo "$output" >&2; exit 1; }; }
update= missing=
for package; do
    if [ "$package" = --update ]; then
        update=yes
    elif ! dpkg-query -W -f '${Status}\n' "$package" 2>/dev/null | grep -q 'ok installed'; then
        missing="$missing $package"
    fi
done
[ -n "$update$missing" ] || exit 0
sudo= is_allowed=yes
if [ "$(id -u)" != 0 ]; then
    sudo=sudo
    # sudo may ask for a password only on a terminal.
    sudo -n true 2>/dev/null || { [ -t 0 ] && sudo -v 2>/dev/null; } || is_allowed=
fi
if [ -z "$is_allowed" ]; then
    [ -n "$missing" ] || exit 0
    echo "Packages are missing, and this user cannot install them. Run this as root: apt-get install$missing" >&2
    exit 1
fi
quietly apt-get update -qq
[ -n "$missing" ] || exit 0
echo "Installing$missing ..."
# shellcheck disable=SC2086 - a list of names
quietly apt-get install -y -qq -o DPkg::Lock::Timeout=300 --no-install-recommends $missing
