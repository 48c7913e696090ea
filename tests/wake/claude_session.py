"""A fake Claude Code 2.1.357 session, with a session file, a messaging socket and a transcript.

Usage: `claude_session.py CONFIG_DIR SESSION_ID [--deaf] [--print] [--no-inbox]`

Every received message is logged. Tests change the session's status or id by editing the session file.
`--deaf` reads messages and discards them. `--print` simulates `claude -p`. `--no-inbox` announces no socket.
"""

from __future__ import annotations

import json
import os
import socket
import sys
from pathlib import Path


def main() -> None:
    """Serve until killed."""
    home = Path(sys.argv[1])
    session_id = sys.argv[2]
    options = sys.argv[3:]
    path = home / f"{os.getpid()}.sock"
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listening:
        listening.bind(str(path))
        listening.listen()
        start = Path("/proc/self/stat")
        session = {
            "pid": os.getpid(),
            "sessionId": session_id,
            "cwd": os.getcwd(),
            "version": "2.1.357",
            "procStart": start.read_text().rpartition(")")[2].split()[19] if start.exists() else "",
            "kind": "interactive",
            "entrypoint": "sdk-cli" if "--print" in options else "cli",
            "messagingSocketPath": None if "--no-inbox" in options else str(path),
            "status": "idle",
        }
        (home / "sessions").mkdir(exist_ok=True)
        staged = home / f"{os.getpid()}.tmp"  # tests read the session file as soon as it exists
        staged.write_text(json.dumps(session))
        file = staged.rename(home / "sessions" / f"{os.getpid()}.json")
        while True:
            connection, _ = listening.accept()
            with connection, connection.makefile("rb") as lines:
                for line in lines:
                    if "--deaf" not in options:
                        take(home, json.loads(file.read_text())["sessionId"], json.loads(line))


def take(home: Path, session_id: str, message: dict[str, object]) -> None:
    """Log a message and append it to the transcript as a user prompt."""
    with (home / f"{session_id}.log").open("a") as log:
        log.write(json.dumps(message) + "\n")
    transcript = home / "projects" / "folder" / f"{session_id}.jsonl"
    transcript.parent.mkdir(parents=True, exist_ok=True)
    with transcript.open("a") as file:
        file.write(json.dumps({"type": "user", "message": message["message"]}) + "\n")


if __name__ == "__main__":
    main()
