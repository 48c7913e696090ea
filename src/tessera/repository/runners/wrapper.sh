#!/bin/sh
# Stands in for a build tool on PATH. Only a call that may run tests pays for starting Python.
here=${0%/bin/*}
# Only look behind this file: a version manager's shim in front of it would start it again.
real=$(PATH=${PATH##*"$here/bin:"} command -v "${0##*/}")
case " $* " in
@PATTERN@) exec @ENTRY@ "$here" "$real" "$@" ;;
esac
exec "$real" "$@"
