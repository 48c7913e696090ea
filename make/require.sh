#!/bin/sh
# Usage: require.sh PROGRAM...
# Make sure that system programs are installed. As root, install them with apt-get.
# Otherwise, report all that are missing, with the commands that install them.
set -eu

has() {
    command -v "$1" > /dev/null
}

is_installed() {
    case $1 in
        chromium) has chromium || has google-chrome || has chromium-headless-shell ;;
        postgresql) has initdb || ls /usr/lib/postgresql/*/bin/initdb > /dev/null 2>&1 ;;
        *) has "$1" ;;
    esac
}

# Set `missing` to the programs that are not installed, and `packages` to their Debian packages.
find_missing() {
    missing='' packages=''
    for program; do
        is_installed "$program" && continue
        missing="$missing $program"
        case $program in
            micromamba | node | npm) ;;  # not packaged, or too old in some distributions
            bwrap) packages="$packages bubblewrap" ;;
            chromium) packages="$packages chromium-headless-shell fonts-liberation" ;;
            ssh-keygen) packages="$packages openssh-client" ;;
            *) packages="$packages $program" ;;
        esac
    done
}

find_missing "$@"
if [ -n "$packages" ] && [ "$(id -u)" = 0 ] && has apt-get; then
    if apt-get update -qq && apt-get install -qq -y --no-install-recommends $packages > /dev/null; then
        find_missing "$@"
    fi
fi
[ -n "$missing" ] || exit 0

exec >&2
echo "These programs are missing:$missing"
echo "Install them with these commands, or their equivalents on your system:"
[ -z "$packages" ] || echo "  sudo apt-get install$packages"
case $missing in
    *node* | *npm*) echo "  nvm install --lts    # Node 20 or newer, with npm: https://nodejs.org/en/download" ;;
esac
case $missing in
    *micromamba*) echo "  bash <(curl -L https://micro.mamba.pm/install.sh)" ;;
esac
exit 1
