#!/bin/sh
# Print the path of a Python that can run Tessera, or say what to install. An argument is the only candidate.

try() {
    "$1" -c 'import sys, venv; sys.exit(1) if sys.version_info < (3, 11) else print(sys.executable)' 2> /dev/null && exit
}

if [ -n "$1" ]; then
    try "$1"
    echo "PYTHON=$1 is not Python 3.11 or newer. Name another one, or omit PYTHON to let make find one." >&2
    exit 1
fi

# The system's Python comes first because it is an optimized build, unlike pyenv's default.
for candidate in /usr/bin/python3 python3 python3.14 python3.13 python3.12 python3.11 python3.15 python /opt/homebrew/bin/python3; do
    try "$candidate"
done
try "$(uv python find --system --no-project '>=3.11' 2> /dev/null)"

echo "Tessera needs Python 3.11 or newer, and none was found. Install it, and run make again:

    brew install python       # on macOS
    uv python install 3.13    # on any system, with https://docs.astral.sh/uv/

If you already have it, give its path: make demo PYTHON=/path/to/python3" >&2
exit 1
