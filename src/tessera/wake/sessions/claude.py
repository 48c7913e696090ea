"""Claude Code. It listens on a Unix socket for messages of other sessions of the same user.

Each live session has a file `sessions/PID.json` in the configuration folder, with its status and the path of
its socket. The socket answers nothing. That a message was taken is told by the hook `UserPromptSubmit` and by
the session's transcript.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import socket
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from tessera.wake import states
from tessera.wake.endpoints.protocol import Result
from tessera.wake.errors import Forbidden
from tessera.wake.limits import SOCKET_SECONDS_MAX
from tessera.wake.processes import started
from tessera.wake.sessions.config_folders import home_of as home_of_program
from tessera.wake.sessions.session import Session, Status
from tessera.wake.sessions.transcripts import given
from tessera.wake.socket import check_peer

PROGRAM: Final = "claude"
_STATUS: Final[dict[str, Status]] = {"idle": "idle", "busy": "busy", "waiting": "blocked"}


def home_of(environ: Mapping[str, str]) -> Path:
    """`CLAUDE_CONFIG_DIR`, or `.claude` in the user's home."""
    return home_of_program(PROGRAM, environ)


def find(homes: Iterable[Path]) -> list[Session]:
    """The sessions that a person has open. Those of `claude -p` and of the SDK are left out."""
    sessions = []
    for home in homes:
        with contextlib.suppress(OSError):
            for path in sorted((home / "sessions").glob("*.json")):
                session = _session(home, path)
                if session is not None:
                    sessions.append(session)
    return sessions


def _session(home: Path, path: Path) -> Session | None:
    try:
        told = json.loads(path.read_bytes())
        pid, session_id, folder = told["pid"], told["sessionId"], told["cwd"]
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return None
    if not isinstance(pid, int) or not isinstance(session_id, str) or not isinstance(folder, str):
        return None
    if (
        str(told.get("entrypoint", "cli")).startswith("sdk")
        or told.get("kind", "interactive") != "interactive"
    ):
        return None
    since = started(pid)
    said = str(told.get("procStart", since))
    if since is None or (said.isdigit() and since.isdigit() and said != since):
        return None  # the file was left by a process that has ended
    address = told.get("messagingSocketPath")
    return Session(
        program=PROGRAM,
        session_id=session_id,
        pid=pid,
        started=since,
        folder=folder,
        home=str(home),
        status=_STATUS.get(str(told.get("status")), "unknown"),
        address=str(address or ""),
        version=str(told.get("version", "")),
        trouble="" if _is_own_socket(address) else "no_inbox",
    )


def _is_own_socket(path: object) -> bool:
    try:
        found = os.stat(str(path or ""))
    except (OSError, ValueError):
        return False
    return stat.S_ISSOCK(found.st_mode) and found.st_uid == os.geteuid()


async def deliver(session: Session, message_id: str, text: str) -> Result:
    """Write one line to the session's socket. With the priority `later` a message that arrives during a turn
    begins a turn of its own afterwards; with `next` it would be mixed into the turn under way.
    """
    line = {
        "msgV": 1,
        "msg_id": _uuid(message_id),
        "type": "user",
        "priority": "later",
        "from": "tessera",
        "message": {"role": "user", "content": text},
    }
    return await asyncio.to_thread(_write, session, json.dumps(line).encode() + b"\n")


def _uuid(message_id: str) -> str:
    """The same UUID (version 8, RFC 9562) for the same wake."""
    told = hashlib.sha256(message_id.encode()).hexdigest()
    return f"{told[:8]}-{told[8:12]}-8{told[13:16]}-8{told[17:20]}-{told[20:32]}"


def _write(session: Session, line: bytes) -> Result:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(SOCKET_SECONDS_MAX)
        try:
            connection.connect(session.address)
            check_peer(connection)
        except (OSError, Forbidden):
            return Result(states.NOT_READY, "no_inbox")
        try:
            connection.sendall(line)
        except OSError:  # a part may have arrived, and a line without its end is no message
            return Result(states.NOT_READY, "no_inbox")
    return Result(states.WRITTEN)


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Those that the session's transcript shows as given to the model."""
    return await asyncio.to_thread(_taken, session, set(message_ids))


def _taken(session: Session, message_ids: set[str]) -> set[str]:
    return {one for path in transcripts(session) for one in given(path)} & message_ids


def transcripts(session: Session) -> Iterable[Path]:
    """The session's transcript, once somebody has sent something."""
    return Path(session.home, "projects").glob(f"*/{session.session_id}.jsonl")
