#!/bin/sh
# Compile downloaded and vendored crates through sccache. It misses the files that procedural macros read, so
# the project's own crates are always compiled.
case $CARGO_MANIFEST_DIR in
"${CARGO_HOME:-$HOME/.cargo}"/*) ;;
*) [ -f "$CARGO_MANIFEST_DIR/.cargo-checksum.json" ] || exec "$@" ;;
esac
unset CARGO_HTTP_PROXY # it would be in the key, and a sandbox gives each run another
# A server on the usual port could be outside the sandbox, or serve the user's own builds from inside it.
SCCACHE_SERVER_UDS="${TMPDIR:-/tmp}/${0##*/}.sock" SCCACHE_IDLE_TIMEOUT=60 sccache "$@" || exec "$@"
