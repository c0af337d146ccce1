#!/bin/sh
# Usage: unpack_wordpress.sh FOLDER
# Unpacks Debian's WordPress, a theme and PHP into FOLDER. No service is installed.
set -eu
folder=$1
here=$(dirname "$0")
"$here/apt_install.sh" --update
php=$(apt-cache depends php-cli | sed -n 's/.*Depends: \(php[0-9.]*\)-cli$/\1/p')
"$here/unpack_peer.sh" "$folder" "$php-cli" "$php-common" "$php-mysql" "$php-opcache"
# unpack_peer.sh would take WordPress's dependency libapache2-mod-php for a library, and install it.
downloads=$(mktemp -d)
trap 'rm -rf "$downloads"' EXIT
(cd "$downloads" && apt-get download -qq -o APT::Sandbox::User= wordpress wordpress-theme-twentytwentythree)
for package in "$downloads"/*.deb; do dpkg-deb -x "$package" "$folder"; done
ln -sf "$php" "$folder/usr/bin/php"
