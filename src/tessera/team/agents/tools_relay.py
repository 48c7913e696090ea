"""Connect an agent to its worker's socket. This script runs with the agent's permissions.

`relay.py SOCKET` is an MCP server on stdin and stdout that forwards everything to the worker.

`relay.py SOCKET paths` is run by the git `pre-commit` hook. It reads NUL-terminated file names from stdin,
and fails if the task may not change one of them, for example because another task has locked it.

It runs under `python -I -S`, so it may import only the standard library.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
from contextlib import suppress

CHUNK_BYTES = 65_536


def connect(path: str) -> socket.socket:
    """Change to the directory of the Unix socket `path`, and connect to the socket.

    Connecting by file name avoids the limit of about 100 bytes on the length of a socket's path.
    """
    os.chdir(os.path.dirname(path))
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(os.path.basename(path))
    return connection


def relay(path: str) -> int:
    """Connect stdin and stdout to the Unix socket at `path`, on which Tessera's worker serves MCP tools.

    Return an exit code when the connection closes.
    """
    try:
        connection = connect(path)
    except OSError as error:
        sys.stderr.write(f"Cannot reach Tessera's worker ({error}): the task may have ended.\n")
        return 1
    threading.Thread(target=_send_stdin, args=[connection], daemon=True).start()
    with suppress(OSError):
        while chunk := connection.recv(CHUNK_BYTES):
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
    return 0


def check_paths(path: str) -> int:
    """Ask the worker whether the agent may commit the files named on stdin, and return an exit code.

    The exit code is 1 if a file is off limits, for example because another task has locked it. Otherwise it
    is 0. `path` is the worker's Unix socket.
    """
    import json

    files = [name.decode(errors="replace") for name in sys.stdin.buffer.read().split(b"\0") if name]
    request = {"type": "check_paths", "files": files}
    try:
        with connect(path) as connection, connection.makefile("rb") as lines:
            connection.sendall(json.dumps(request).encode() + b"\n")
            response = json.loads(lines.readline())
    except (OSError, ValueError) as error:
        response = {"error": error}
    if "error" in response:  # this must not keep the agent from saving its work; the worker checks again
        sys.stderr.write(f"Tessera could not check path locks, and allows this commit: {response['error']}\n")
        return 0
    if response["refusal"] is not None:
        sys.stderr.write(f"Tessera refuses this commit. Remove these files from it:\n{response['refusal']}\n")
        return 1
    return 0


def _send_stdin(connection: socket.socket) -> None:
    with suppress(OSError):
        while chunk := os.read(0, CHUNK_BYTES):
            connection.sendall(chunk)
        connection.shutdown(socket.SHUT_WR)


if __name__ == "__main__":
    sys.exit((check_paths if sys.argv[2:] == ["paths"] else relay)(sys.argv[1]))
