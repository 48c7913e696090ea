"""Find running Claude Code sessions, and send them wakes (prompts) through their Unix sockets.

Each live session has a `sessions/PID.json` file in the configuration directory, with its status and socket
path. The socket sends no response, so delivery is confirmed by the `UserPromptSubmit` hook or by the
session's transcript.

`home` is a configuration directory, such as `~/.claude`. The module implements `session.Program`.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import re
import socket
import stat
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import table
from tessera.wake import states
from tessera.wake.errors import Forbidden
from tessera.wake.limits import SOCKET_SECONDS_MAX
from tessera.wake.processes import started
from tessera.wake.server.socket import check_peer
from tessera.wake.sessions.session import Place, Session, Status
from tessera.wake.sessions.transcripts import delivered_ids, last_lines, matching_entries

PROGRAM: Final = CLAUDE.name
home_of: Final = CLAUDE.config_directory
_STATUS: Final[dict[str, Status]] = {"idle": "idle", "busy": "busy", "waiting": "blocked"}
_PLACES: Final[dict[str, Place]] = {"interactive": "terminal", "bg": "background"}
_HELD_FOR_APPROVAL: Final = re.compile(r'"content":"Held peer message.*Tessera wake m_')
FLUSH_POLL_SECONDS: Final = 0.05
FLUSH_POLLS_MAX: Final = 40
_MESSAGE: Final = re.compile(r'"role":"(?:user|assistant)"')
_MCP_CALL: Final = re.compile(r'"type":"tool_use","id":"[^"]*","name":"mcp__')
_MODE: Final = re.compile(r'"permissionMode":|"type":"plan_mode')
_PLAN_MODE_AFTER: Final = {"plan_mode": True, "plan_mode_reentry": True, "plan_mode_exit": False}
HOLDS_WAKE: Final = (
    "holds each wake for your approval, as Claude Code does when it bypasses permissions. Approve it in the "
    'terminal, or set "crossSessionInbound": "accept" in its settings, which lets any of your processes '
    "prompt it"
)


def find(homes: Iterable[Path]) -> list[Session]:
    """Return the interactive Claude Code sessions registered in the configuration directories `homes`."""
    sessions: list[Session] = []
    for home in homes:
        with contextlib.suppress(OSError):
            paths = sorted((home / "sessions").glob("*.json"))
            sessions += filter(None, (_session(home, path) for path in paths))
    return [session for session in sessions if session.place == "terminal"]


def in_process(home: Path, pid: int) -> list[Session]:
    """Return the session of a Claude Code process, in a terminal or in the background."""
    session = _session(home, record_path(home, pid))
    return [] if session is None else [session]


def record(home: Path, pid: int) -> dict[str, Any] | None:
    """Return what a Claude Code process, even a non-interactive one, reports about itself, or None."""
    info = _read(record_path(home, pid))
    return info if info and _is_current(info, started(pid)) else None


def record_path(home: Path, pid: int) -> Path:
    """Return the file in which a Claude Code process reports about itself."""
    return home / "sessions" / f"{pid}.json"


def _read(path: Path) -> dict[str, Any]:
    try:
        info = json.loads(path.read_bytes())
    except (OSError, ValueError, RecursionError):
        return {}
    return info if isinstance(info, dict) else {}


def _is_current(info: dict[str, Any], process_start: str | None) -> bool:
    """Return False if a session's file belongs to a process that has exited."""
    recorded = str(info.get("procStart", process_start))
    if process_start is None:
        return False
    is_pid_reused = recorded.isdigit() and process_start.isdigit() and recorded != process_start
    return not is_pid_reused


def _session(home: Path, path: Path) -> Session | None:
    info = _read(path)
    pid = info.get("pid")
    session_id = info.get("sessionId")
    folder = info.get("cwd")
    if not isinstance(pid, int) or not isinstance(session_id, str) or not isinstance(folder, str):
        return None
    place = _PLACES.get(str(info.get("kind", "interactive")))
    if place is None or is_single_run(info) or info.get("spare"):
        return None
    process_start = started(pid)
    if process_start is None or not _is_current(info, process_start):
        return None
    address = info.get("messagingSocketPath")
    return Session(
        program=PROGRAM,
        session_id=session_id,
        pid=pid,
        started=process_start,
        folder=folder,
        home=str(home),
        status=_STATUS.get(str(info.get("status")), "unknown"),
        address=str(address or ""),
        version=str(info.get("version", "")),
        trouble=_trouble(info),
        place=place,
        moved_from=moved_from(home, info),
    )


def is_single_run(info: dict[str, Any]) -> bool:
    """Return True if a record belongs to a run that a program controls, such as `claude -p`."""
    return str(info.get("entrypoint")).startswith("sdk")


def moved_from(home: Path, info: dict[str, Any]) -> str:
    """Return the id that a record's conversation had before it moved to the background, if it did."""
    job = info.get("jobId")
    if not job:
        return ""
    if earlier := _read(home / "jobs" / str(job) / "state.json").get("movedFromSessionId"):
        return str(earlier)
    others = map(_read, (home / "sessions").glob("*.json"))
    return next((str(other.get("sessionId", "")) for other in others if other.get("parkedJobId") == job), "")


def _trouble(info: dict[str, Any]) -> str:
    """Return the code in `delay_reasons` for why a session cannot receive prompts, or ""."""
    if info.get("parkedJobId"):
        return states.IN_BACKGROUND
    return "" if _is_own_socket(info.get("messagingSocketPath")) else "no_inbox"


def _is_own_socket(path: object) -> bool:
    try:
        status = os.stat(str(path or ""))
    except (OSError, ValueError):
        return False
    return stat.S_ISSOCK(status.st_mode) and status.st_uid == os.geteuid()


async def deliver(session: Session, message_id: str, text: str) -> states.Result:
    """Write a wake-up prompt to the Claude Code session's socket.

    The prompt is sent with Claude Code's priority `later`, so a busy agent finishes its current turn first.
    """
    return await _send(session, message_id, text, "later")


async def interrupt(session: Session, message_id: str, text: str) -> states.Result:
    """Write a prompt that a busy agent reads after its current tool call."""
    return await _send(session, message_id, text, "next")


async def _send(session: Session, message_id: str, text: str, priority: str) -> states.Result:
    line = {
        "msgV": 1,
        "msg_id": _uuid(message_id),
        "type": "user",
        "priority": priority,
        "from": "tessera",
        "message": {"role": "user", "content": text},
    }
    return await asyncio.to_thread(_write, session, json.dumps(line).encode() + b"\n")


def _uuid(message_id: str) -> str:
    """Derive a stable UUID (version 8, RFC 9562) from a wake-up prompt's id."""
    digest = hashlib.sha256(message_id.encode()).hexdigest()
    return f"{digest[:8]}-{digest[8:12]}-8{digest[13:16]}-8{digest[17:20]}-{digest[20:32]}"


def _write(session: Session, line: bytes) -> states.Result:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(SOCKET_SECONDS_MAX)
        try:
            connection.connect(session.address)
            check_peer(connection)
            connection.sendall(line)
        except (OSError, Forbidden):  # Claude Code ignores an incomplete line, so nothing was delivered.
            return states.Result(states.NOT_READY, "no_inbox")
    return states.Result(states.WRITTEN)


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Return the ids in `message_ids` that appear in the session's transcript."""
    return await asyncio.to_thread(_taken, session, set(message_ids))


def _taken(session: Session, message_ids: set[str]) -> set[str]:
    return {message_id for path in transcripts(session) for message_id in delivered_ids(path)} & message_ids


def holds_wake(home: Path, session_id: str) -> bool:
    """Return True if Claude Code has held a wake for the user's approval, and has had no turn since."""
    for path in transcripts_of(home, session_id):
        for line in reversed(list(last_lines(path))):
            if '"type":"system"' in line and _HELD_FOR_APPROVAL.search(line):
                return True
            if '"type":"user"' in line or '"type":"assistant"' in line:
                break
    return False


def transcripts(session: Session) -> Iterable[Path]:
    """Return the session's transcript files. There are none before the first message."""
    return transcripts_of(Path(session.home), session.session_id)


def transcripts_of(home: Path, session_id: str) -> Iterable[Path]:
    """Return the transcript files of a conversation, which need not be in a live session."""
    return (home / "projects").glob(f"*/{session_id}.jsonl")


def is_planning(home: Path, session_id: str, sleep: Callable[[float], None]) -> bool:
    """Return True if Claude Code was in plan mode when its model made the MCP call that is running.

    Each prompt records the mode. A later switch is recorded with the next request to the model.
    """
    planning = False
    for path in transcripts_of(home, session_id):
        _wait_for_call(path, sleep)
        for entry in matching_entries(path, _MODE):
            planning = plans_after(entry, planning)
    return planning


def plans_after(entry: Mapping[str, Any], was_planning: bool) -> bool:
    """Return True if Claude Code is in plan mode after an entry of its transcript."""
    if entry.get("type") == "user" and "permissionMode" in entry:
        return bool(entry["permissionMode"] == "plan")
    return _PLAN_MODE_AFTER.get(str(table(entry, "attachment").get("type")), was_planning)


def _wait_for_call(path: Path, sleep: Callable[[float], None]) -> None:
    """Wait until a transcript ends with an MCP call, because Claude Code writes it with a delay."""
    for _ in range(FLUSH_POLLS_MAX):
        last = next(filter(_MESSAGE.search, reversed(list(last_lines(path)))), "")
        if _MCP_CALL.search(last):
            return
        sleep(FLUSH_POLL_SECONDS)
