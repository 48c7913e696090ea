#!/bin/sh
# Usage: unpack.sh PACKAGE DIRECTORY
# Unpack a Debian package, and those of its dependencies that are not installed, into a directory.
# Unlike installing it, this starts no system service and does not need root.
set -eu

if ! command -v apt-get > /dev/null; then
    echo "$1 is missing: install it with your package manager, and put it on PATH" >&2
    exit 1
fi

download() {
    needed=$(apt-get install --simulate --no-install-recommends "$1" | awk '$1 == "Inst" {print $2}')
    apt-get download -qq "$1" $needed
}

target=$(realpath "$2")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
[ "$(id -u)" != 0 ] || chown _apt .  # the user that apt downloads as
download "$1" || { apt-get update -qq && download "$1"; }
for package in *.deb; do
    dpkg-deb --extract "$package" "$target"
done
