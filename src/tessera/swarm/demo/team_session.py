"""The process of one agent in the demo's team: it runs Tessera's MCP server, and receives wakes.

`team_session.py SOCKET TRANSCRIPT COMMAND...` passes its stdin and stdout on to the server `COMMAND`.
It runs under `python -I -S`, so it may import only the standard library.
"""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path
from threading import Thread


def run(address: str, transcript: str, *command: str) -> int:
    """Append each wake to the transcript until the server exits. Return the server's exit code."""
    inbox = socket.create_server(address, family=socket.AF_UNIX)
    Thread(target=_receive, args=(inbox, Path(transcript)), daemon=True).start()
    return subprocess.call(command)  # noqa: S603 - Tessera's MCP server


def _receive(inbox: socket.socket, transcript: Path) -> None:
    while True:
        connection, _ = inbox.accept()
        with connection, connection.makefile("rb") as wake, transcript.open("ab") as file:
            file.write(wake.readline())


if __name__ == "__main__":
    sys.exit(run(*sys.argv[1:]))
