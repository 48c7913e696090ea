"""opencode. A terminal that was started with `--port` has an HTTP server, and `/doc` there describes it.

The server knows every conversation of the folder, but not which one the terminal shows. So a session here is
the terminal, and a wake goes into the conversation that was used last since the terminal was opened. Where
nothing was said yet, the wake begins a conversation, and the terminal shows it.
"""

from __future__ import annotations

import asyncio
import os
from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import urlencode, urlsplit

import msgspec
import psutil

from tessera.wake import states
from tessera.wake.endpoints.protocol import Result
from tessera.wake.limits import HOOK_SECONDS_MAX, SOCKET_SECONDS_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.processes import started
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.session import Session, Status

PROGRAM: Final = "opencode"
SERVER_KEY: Final = "OPENCODE_SERVER_PASSWORD"  # opencode's own variable, for servers and clients
LAST_USED: Final = 5  # conversations in which a wake is looked for,
MESSAGES: Final = 50  # and of each the last messages
_CONTINUES: Final = frozenset({"-c", "--continue"})
_NAMES: Final = frozenset({"-s", "--session"})
_UNKNOWN: Final[Status] = "unknown"
_NO_TERMINAL: Final = frozenset(
    {"acp", "agent", "attach", "auth", "completion", "db", "debug", "export", "github", "import", "mcp",
     "models", "plug", "plugin", "pr", "providers", "run", "serve", "session", "stats", "uninstall",
     "upgrade", "web"}
)  # fmt: skip
_T = TypeVar("_T")


class _Unanswered(Exception):
    """The server may have done what was asked, and did not say so."""


class _Away(_Unanswered):
    """Nobody listens there."""


class _Refused(_Unanswered):
    """The server did not do what was asked."""

    def __init__(self, status: int, said: bytes) -> None:
        super().__init__(f"{status} {said.decode(errors='replace')}"[:150])
        self.status = status


class _Time(msgspec.Struct, frozen=True):
    updated: float


class _Conversation(msgspec.Struct, frozen=True):
    id: str
    time: _Time


class _Part(msgspec.Struct, frozen=True):
    text: str = ""


class _Author(msgspec.Struct, frozen=True):
    role: str


class _Message(msgspec.Struct, frozen=True):
    info: _Author
    parts: list[_Part]


class _State(msgspec.Struct, frozen=True):
    type: str
    message: str = ""  # why it asks its model again
    attempt: int = 0


class _Where(msgspec.Struct, frozen=True):
    directory: str


class _Health(msgspec.Struct, frozen=True):
    version: str


def home_of(environ: Mapping[str, str]) -> Path:
    """The folder of the user's `opencode.json`."""
    configuration = environ.get("XDG_CONFIG_HOME") or Path(environ.get("HOME") or Path.home()) / ".config"
    return Path(configuration) / "opencode"


def find(homes: Iterable[Path]) -> list[Session]:
    """The open terminals, those without a server too. Other commands of opencode are left out."""
    wanted = set(homes)
    found = []
    for process in running_programs.processes(PROGRAM):
        home = home_of(running_programs.environment(process))
        if home in wanted and _NO_TERMINAL.isdisjoint(running_programs.words(process)[1:3]):
            since = started(process.pid)
            if since is not None:
                found.append(_session(process, since, home))
    return found


def _session(process: psutil.Process, since: str, home: Path) -> Session:
    port = next(iter(running_programs.ports(process)), None)
    address = "" if port is None else f"http://127.0.0.1:{port}"
    folder, status, version = running_programs.folder(process), _UNKNOWN, ""
    trouble = "" if address else "no_port"
    with suppress(_Unanswered):  # a busy machine answers late
        if address:
            try:
                version = _ask(address, "/global/health", _Health).version
                folder, status = _ask(address, "/path", _Where).directory, _doing(address)
            except _Refused as refusal:
                trouble = "no_password" if refusal.status == 401 else "no_inbox"
    return Session(
        program=PROGRAM,
        session_id=f"{process.pid}-{since}",
        pid=process.pid,
        started=since,
        folder=folder,
        home=str(home),
        status=status,
        address=address,
        executable=running_programs.executable(process),
        version=version,
        trouble=trouble,
    )


def _doing(address: str) -> Status:
    if _ask(address, "/permission", list[Any]) or _ask(address, "/question", list[Any]):
        return "blocked"
    turns = _ask(address, "/session/status", dict[str, _State]).values()
    return "busy" if any(turn.type != "idle" for turn in turns) else "idle"


async def deliver(session: Session, message_id: str, text: str) -> Result:
    """Begin a turn with the text."""
    return await asyncio.to_thread(_prompt, session, text)


def _prompt(session: Session, text: str) -> Result:
    if started(session.pid) != session.started:
        return Result(states.LOST, "owner_ended")
    try:
        shown = _shown(session)
        conversation = shown or _ask(session.address, "/session", _Conversation, {}).id
    except _Unanswered:
        return Result(states.NOT_READY, "no_inbox")
    prompt = {"parts": [{"type": "text", "text": text}]}
    try:
        _ask(session.address, f"/session/{conversation}/prompt_async", type(None), prompt, HOOK_SECONDS_MAX)
    except _Away:
        return Result(states.NOT_READY, "no_inbox")
    except _Refused as refusal:
        return Result(states.NOT_READY, f"inbox_refused: {refusal}")
    except _Unanswered:
        return Result(states.STAGED, "inbox_silent")
    if shown is None:
        with suppress(_Unanswered):
            _ask(session.address, "/tui/select-session", bool, {"sessionID": conversation})
    return Result(states.WRITTEN)


def _shown(session: Session) -> str | None:
    """The conversation that the terminal probably shows; None before it has one."""
    process = psutil.Process(session.pid)
    words = running_programs.words(process)
    last = next(iter(_conversations(session, 1)), None)
    if last is not None and (last.time.updated >= process.create_time() * 1_000 or _CONTINUES & {*words}):
        return last.id
    named = [after for word, after in pairwise(words) if word in _NAMES]
    return named[0] if named else None


def _conversations(session: Session, count: int) -> list[_Conversation]:
    """Those of the terminal's folder, the one used last first. Those of helping agents are left out."""
    asked = urlencode({"directory": session.folder, "roots": "true", "limit": count})
    return _ask(session.address, f"/session?{asked}", list[_Conversation])


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Those that the folder's conversations hold as somebody's prompt."""
    return await asyncio.to_thread(_taken, session, set(message_ids))


def _taken(session: Session, message_ids: set[str]) -> set[str]:
    found: set[str] = set()
    with suppress(_Unanswered):
        for one in _conversations(session, LAST_USED):
            for message in _ask(
                session.address, f"/session/{one.id}/message?limit={MESSAGES}", list[_Message]
            ):
                if message.info.role == "user":
                    found |= message_ids.intersection(
                        mentioned("\n".join(part.text for part in message.parts))
                    )
    return found


def last_messages(session: Session) -> tuple[Status, list[Any]]:
    """What the terminal is doing, and the end of its conversation as the server tells it."""
    try:
        status, shown = _doing(session.address), _shown(session)
        path = f"/session/{shown}/message?limit={MESSAGES}"
        return status, [] if shown is None else _ask(session.address, path, list[Any])
    except (_Unanswered, psutil.Error):
        return _UNKNOWN, []


def retried_error(session: Session, times: int) -> str:
    """The error that the model has given so many times in the turn under way; empty if there is none."""
    with suppress(_Unanswered):
        turns = _ask(session.address, "/session/status", dict[str, _State]).values()
        return next((turn.message for turn in turns if turn.attempt >= times), "")
    return ""


def _ask(
    address: str,
    path: str,
    kind: type[_T],
    body: Mapping[str, Any] | None = None,
    seconds: float = SOCKET_SECONDS_MAX,
) -> _T:
    """What the server answers to a GET, or to a POST if there is a body."""
    port = urlsplit(address).port
    headers = {"content-type": "application/json"}
    if password := os.environ.get(SERVER_KEY):
        headers["authorization"] = "Basic " + b64encode(f"opencode:{password}".encode()).decode()
    with closing(HTTPConnection("127.0.0.1", port, timeout=seconds)) as connection:
        try:
            connection.connect()
        except OSError as error:
            raise _Away(address) from error
        try:
            sent = None if body is None else msgspec.json.encode(body)
            connection.request("GET" if body is None else "POST", path, sent, headers)
            answer = connection.getresponse()
            said = answer.read()
        except (OSError, HTTPException) as error:
            raise _Unanswered(f"{path}: {type(error).__name__}") from error
    if answer.status >= 400:
        raise _Refused(answer.status, said)
    try:
        return msgspec.json.decode(said or b"null", type=kind)
    except msgspec.MsgspecError as error:
        raise _Unanswered(f"{path}: {error}") from error
