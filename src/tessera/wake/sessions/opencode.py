"""Sessions of the opencode agent program, which runs an HTTP server if started with `--port`.

The server (documented at `/doc`) lists all conversations in the working directory, but does not say which one
is on screen. A session therefore represents one opencode process and its terminal, not a conversation.

A wake-up prompt goes to the conversation used most recently since the process started. If none has been used,
the prompt starts a new conversation and opencode switches to it. A joined session reports its conversation
itself, so that several can work in one directory.

A prompt runs as the default agent unless it names one, so a wake names the agent that the user last used.
"""

from __future__ import annotations

import asyncio
import os
from base64 import b64encode
from collections.abc import Container, Iterable, Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import urlencode, urlsplit

import msgspec
import psutil

from tessera.agent_programs.opencode import OPENCODE
from tessera.core.system.process_errors import PROCESS_ERRORS
from tessera.wake import states
from tessera.wake.limits import HOOK_SECONDS_MAX, SOCKET_SECONDS_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.session import Session, Status
from tessera.wake.states import Result
from tessera.wake.system.processes import started

PROGRAM: Final = OPENCODE.name
home_of: Final = OPENCODE.config_directory
SERVER_KEY: Final = "OPENCODE_SERVER_PASSWORD"  # Defined by opencode for servers and clients.
LAST_USED: Final = 5  # Recent conversations to search for a wake.
CONVERSATIONS_MAX: Final = 100  # Recent conversations to search for a running turn.
MESSAGES: Final = 50  # Recent messages to search in each conversation.
_CONTINUES: Final = frozenset({"-c", "--continue"})
_NAMES: Final = frozenset({"-s", "--session"})
_UNKNOWN: Final[Status] = "unknown"
_NO_TERMINAL: Final = frozenset(
    {"acp", "agent", "attach", "auth", "completion", "db", "debug", "export", "github", "import", "mcp",
     "models", "plug", "plugin", "pr", "providers", "run", "serve", "session", "stats", "uninstall",
     "upgrade", "web"}
)  # fmt: skip
_T = TypeVar("_T")


class _RequestError(Exception):
    """No valid response was received. The server may still have processed the request."""


class _NoServer(_RequestError):
    """No server is listening at the address."""


class _StatusError(_RequestError):
    """The server returned an error status."""

    def __init__(self, status: int, content: bytes) -> None:
        super().__init__(f"{status} {content.decode(errors='replace')}"[:150])
        self.status = status


class _Time(msgspec.Struct, frozen=True):
    created: float = 0
    updated: float = 0  # Messages have none.


class _Conversation(msgspec.Struct, frozen=True):
    id: str
    time: _Time


class _Part(msgspec.Struct, frozen=True):
    text: str = ""


class _Author(msgspec.Struct, frozen=True, rename={"prompt_id": "parentID"}):
    role: str
    time: _Time
    agent: str | None = None
    prompt_id: str | None = None  # The user's message that this one replies to.


class _Agent(msgspec.Struct, frozen=True):
    name: str
    mode: str


class _Message(msgspec.Struct, frozen=True):
    info: _Author
    parts: list[_Part]


class _State(msgspec.Struct, frozen=True):
    type: str
    message: str = ""  # The error that caused a retry of the model request.
    attempt: int = 0


class _Where(msgspec.Struct, frozen=True):
    directory: str


class _Health(msgspec.Struct, frozen=True):
    version: str


def find(homes: Iterable[Path]) -> list[Session]:
    """Return a session for each interactive opencode process.

    A process started without `--port` cannot receive prompts. It is still returned, with `trouble` set.
    Non-interactive subcommands such as `opencode run` are skipped.
    """
    wanted = set(homes)
    found = []
    for process in running_programs.processes(PROGRAM):
        home = home_of(running_programs.environment(process))
        if home in wanted:
            found += _of_process(home, process)
    return found


def in_process(home: Path, pid: int) -> list[Session]:
    """Return the session of an interactive opencode process."""
    process = running_programs.with_pid(PROGRAM, pid)
    return [] if process is None else _of_process(home, process)


def _of_process(home: Path, process: psutil.Process) -> list[Session]:
    words = running_programs.words(process)
    is_terminal = words and _NO_TERMINAL.isdisjoint(words[1:3])
    since = started(process.pid)
    return [_session(process, since, home)] if is_terminal and since is not None else []


def _session(process: psutil.Process, since: str, home: Path) -> Session:
    port = next(iter(running_programs.ports(process)), None)
    address = "" if port is None else f"http://127.0.0.1:{port}"
    folder = running_programs.folder(process)
    status = _UNKNOWN
    version = ""
    trouble = "" if address else "no_port"
    with suppress(_RequestError):  # A busy machine may time out.
        if address:
            try:
                version = _request(address, "/global/health", _Health).version
                folder = _request(address, "/path", _Where).directory
                status = _status(address)
            except _StatusError as error:
                trouble = "no_password" if error.status == 401 else "no_inbox"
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


def _status(address: str) -> Status:
    if _request(address, "/permission", list[Any]) or _request(address, "/question", list[Any]):
        return "blocked"
    turns = _request(address, "/session/status", dict[str, _State]).values()
    return "busy" if any(turn.type != "idle" for turn in turns) else "idle"


def status_of(session: Session) -> Status:
    """Return what a session is doing now."""
    with suppress(_RequestError):
        return _status(session.address)
    return _UNKNOWN


def working_conversations(session: Session) -> list[str]:
    """Return the ids of the conversations in which this process has a turn, except those of subagents."""
    with suppress(_RequestError):
        turns = _request(session.address, "/session/status", dict[str, _State])
        if busy := {name for name, turn in turns.items() if turn.type != "idle"}:
            return [each.id for each in _conversations(session, CONVERSATIONS_MAX) if each.id in busy]
    return []


def resumed_conversation(session: Session, argv: list[str]) -> str | None:
    """Return the id of the conversation that a command line resumes, "" if none, or None if not yet known."""
    if "--fork" in argv:
        return ""
    if _CONTINUES.isdisjoint(argv):
        return _value_of(_NAMES, argv) or ""
    with suppress(_RequestError):
        return next((each.id for each in _conversations(session, 1)), "")
    return None


async def deliver(session: Session, message_id: str, text: str) -> Result:
    """Submit `text` to the session's current opencode conversation, or to a new one."""
    return await asyncio.to_thread(_prompt, session, text)


interrupt: Final = deliver  # opencode adds a prompt to the turn that is running


def _prompt(session: Session, text: str) -> Result:
    if started(session.pid) != session.started:
        return Result(states.LOST, "owner_ended")
    try:
        current = _current_conversation(session)
        agent = _agent(session, current)
        conversation = current or _request(session.address, "/session", _Conversation, {}).id
    except (_RequestError, *PROCESS_ERRORS):
        return Result(states.NOT_READY, "no_inbox")
    prompt = {"parts": [{"type": "text", "text": text}], **({"agent": agent} if agent else {})}
    try:
        _request(
            session.address, f"/session/{conversation}/prompt_async", type(None), prompt, HOOK_SECONDS_MAX
        )
    except _NoServer:
        return Result(states.NOT_READY, "no_inbox")
    except _StatusError as error:
        return Result(states.NOT_READY, f"inbox_refused: {error}")
    except _RequestError:
        return Result(states.STAGED, "inbox_silent")
    with suppress(_RequestError):
        if current is None:
            _request(session.address, "/tui/select-session", bool, {"sessionID": conversation})
        # The server does not know what the terminal has selected since, so the user must see the choice.
        notice = f"This wake runs as {agent or 'the default agent'}. Tab counts after your next message."
        _request(session.address, "/tui/show-toast", bool, {"message": notice, "variant": "info"})
    return Result(states.WRITTEN)


def _current_conversation(session: Session) -> str | None:
    """Return the id of the conversation that the terminal most likely shows, or None if it has none."""
    if session.conversation is not None:  # The user may have deleted it.
        return session.conversation if session.conversation and _exists(session) else None
    process = psutil.Process(session.pid)
    argv = running_programs.words(process)
    last = next(iter(_conversations(session, 1)), None)
    if last is not None and (last.time.updated >= process.create_time() * 1_000 or _CONTINUES & {*argv}):
        return last.id
    return _value_of(_NAMES, argv)


def _agent(session: Session, conversation: str | None) -> str | None:
    """Return the agent, such as `plan`, that the user is last known to have selected. None is the default.

    As in the terminal, `--agent` overrides a resumed conversation's agent, and a removed one is ignored.
    """
    process = psutil.Process(session.pid)
    choices = [_value_of(["--agent"], running_programs.words(process))]
    if conversation and (prompt := _last_prompt(session, conversation)):
        is_since_start = prompt.time.created >= process.create_time() * 1_000
        choices.insert(0 if is_since_start else 1, prompt.agent)
    known = {
        each.name for each in _request(session.address, "/agent", list[_Agent]) if each.mode != "subagent"
    }
    return next((name for name in choices if name in known), None)


def is_planning(session: Session, conversation: str) -> bool:
    """Return True if a conversation's latest prompt went to the agent `plan`."""
    with suppress(_RequestError):
        prompt = _last_prompt(session, conversation)
        return prompt is not None and prompt.agent == "plan"
    return False


def _last_prompt(session: Session, conversation: str) -> _Author | None:
    path = f"/session/{conversation}/message"
    last = next((each.info for each in _request(session.address, f"{path}?limit=1", list[_Message])), None)
    if last and last.prompt_id:  # A reply may be from another agent, such as the one that summarizes.
        return _request(session.address, f"{path}/{last.prompt_id}", _Message).info
    return last


def _value_of(option: Container[str], argv: list[str]) -> str | None:
    words = [part for word in argv for part in word.split("=", 1)]
    return next((after for word, after in pairwise(words) if word in option), None)


def _exists(session: Session) -> bool:
    with suppress(_StatusError):
        _request(session.address, f"/session/{session.conversation}", _Conversation)
        return True
    return False


def _conversations(session: Session, count: int) -> list[_Conversation]:
    """Return up to `count` conversations in the session's working directory, most recently used first.

    Subagents' conversations are excluded.
    """
    query = urlencode({"directory": session.folder, "roots": "true", "limit": count})
    return _request(session.address, f"/session?{query}", list[_Conversation])


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Return the ids in `message_ids` that opencode has received as user messages.

    Only the most recent conversations in the session's working directory are searched.
    """
    return await asyncio.to_thread(_taken, session, set(message_ids))


def _taken(session: Session, message_ids: set[str]) -> set[str]:
    found: set[str] = set()
    with suppress(_RequestError):
        for conversation in _conversations(session, LAST_USED):
            for message in _request(
                session.address, f"/session/{conversation.id}/message?limit={MESSAGES}", list[_Message]
            ):
                if message.info.role == "user":
                    found |= message_ids.intersection(
                        mentioned("\n".join(part.text for part in message.parts))
                    )
    return found


def last_messages(session: Session) -> tuple[Status, list[Any]]:
    """Return the session's status, and the latest messages of its conversation as raw JSON."""
    try:
        status = _status(session.address)
        current = _current_conversation(session)
        path = f"/session/{current}/message?limit={MESSAGES}"
        return status, [] if current is None else _request(session.address, path, list[Any])
    except (_RequestError, *PROCESS_ERRORS):
        return _UNKNOWN, []


def retried_error(session: Session, times: int) -> str:
    """Return the error of a model call that opencode has tried at least `times` times and is still retrying.

    Return an empty string if there is no such call.
    """
    with suppress(_RequestError):
        turns = _request(session.address, "/session/status", dict[str, _State]).values()
        return next((turn.message for turn in turns if turn.attempt >= times), "")
    return ""


def _request(
    address: str,
    path: str,
    kind: type[_T],
    body: Mapping[str, Any] | None = None,
    seconds: float = SOCKET_SECONDS_MAX,
) -> _T:
    """Send a GET request, or a POST if there is a body, and decode the response."""
    port = urlsplit(address).port
    headers = {"content-type": "application/json"}
    if password := os.environ.get(SERVER_KEY):
        headers["authorization"] = "Basic " + b64encode(f"opencode:{password}".encode()).decode()
    with closing(HTTPConnection("127.0.0.1", port, timeout=seconds)) as connection:
        try:
            connection.connect()
        except OSError as error:
            raise _NoServer(address) from error
        try:
            sent = None if body is None else msgspec.json.encode(body)
            connection.request("GET" if body is None else "POST", path, sent, headers)
            response = connection.getresponse()
            content = response.read()
        except (OSError, HTTPException) as error:
            raise _RequestError(f"{path}: {type(error).__name__}") from error
    if response.status >= 400:
        raise _StatusError(response.status, content)
    try:
        return msgspec.json.decode(content or b"null", type=kind)
    except msgspec.MsgspecError as error:
        raise _RequestError(f"{path}: {error}") from error
