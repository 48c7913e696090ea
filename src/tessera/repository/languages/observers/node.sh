#!/bin/sh
# Start the real node with the observer, even if a package's script has replaced NODE_OPTIONS.
here=${0%/bin/node}
preload="--require \"$here/node.cjs\""
case $NODE_OPTIONS in
*"$preload"*) ;;
*) export NODE_OPTIONS="$preload${NODE_OPTIONS:+ $NODE_OPTIONS}" ;;
esac
# Only look behind this file: a version manager's shim in front of it would start it again.
exec "$(PATH=${PATH##*"$here/bin:"} command -v node)" "$@"
