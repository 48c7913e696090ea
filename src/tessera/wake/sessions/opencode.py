"""Find running opencode sessions, and send them wakes (prompts) through each terminal's own HTTP server.

Version 1 runs one with `--port`, and version 2 with `--standalone`. Otherwise, terminals of version 2 share a
background server, which does not report which terminal has which conversation.

The server (see `/doc` or `/openapi.json`) lists all conversations in the working directory, but does not say
which one is on screen. A session therefore represents one opencode process, not a conversation.

A wake-up prompt goes to the conversation used most recently since the process started. If none has been used,
the prompt starts a new conversation and opencode switches to it. A session that works on a queue's tasks
reports its conversation itself, so that several can work in one directory.

In version 1, a prompt runs as the default agent unless it names one, so a wake names the agent that the user
last used. In version 2, a conversation keeps its agent. No request makes its terminal show a conversation, so
a wake never starts one.
"""

from __future__ import annotations

import asyncio
import os
from base64 import b64encode
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import lru_cache
from http.client import HTTPConnection, HTTPException, HTTPResponse
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import urlencode, urlsplit

import msgspec
import psutil

from tessera.agent_programs.opencode import OPENCODE
from tessera.agent_programs.record import table
from tessera.core.account_errors import is_limit
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake import states
from tessera.wake.limits import HOOK_SECONDS_MAX, SOCKET_SECONDS_MAX
from tessera.wake.message_text import mentioned
from tessera.wake.processes import started
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.session import Session, Status
from tessera.wake.states import Result

PROGRAM: Final = OPENCODE.name
home_of: Final = OPENCODE.config_directory
LAST_USED: Final = 5  # Recent conversations to search for a wake.
CONVERSATIONS_MAX: Final = 100  # Recent conversations to search for a running turn.
MESSAGES: Final = 50  # Recent messages to search in each conversation.
INTERRUPTED: Final = "MessageAbortedError"
_CONTINUE_FLAGS: Final = frozenset({"-c", "--continue"})
_SESSION_FLAGS: Final = frozenset({"-s", "--session"})
_UNKNOWN: Final[Status] = "unknown"
_NON_INTERACTIVE_COMMANDS: Final = frozenset(
    {"acp", "agent", "attach", "auth", "completion", "db", "debug", "export", "github", "import", "mcp",
     "models", "plug", "plugin", "pr", "providers", "run", "serve", "session", "stats", "uninstall",
     "upgrade", "web", "--version"}
)  # fmt: skip
# Version 1 treats these words as directory names.
_COMMANDS_OF_VERSION_2: Final = ("api", "pair", "reload", "service", "update")
SERVER_KEY: Final = "OPENCODE_SERVER_PASSWORD"  # Defined by opencode for servers and clients.
_T = TypeVar("_T")


class _Time(msgspec.Struct, frozen=True):
    created: float = 0
    updated: float = 0  # Messages have none.


class _Conversation(msgspec.Struct, frozen=True):
    id: str
    time: _Time
    agent: str | None = None


class _Part(msgspec.Struct, frozen=True):
    text: str = ""


class _Author(msgspec.Struct, frozen=True, rename={"prompt_id": "parentID"}):
    role: str
    time: _Time
    agent: str | None = None
    prompt_id: str | None = None  # The user's message that this one replies to.
    error: dict[str, Any] = {}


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
    sessions = []
    for process in running_programs.processes(PROGRAM):
        home = home_of(running_programs.environment(process))
        if home in wanted:
            sessions += _of_process(home, process)
    return sessions


def in_process(home: Path, pid: int) -> list[Session]:
    """Return the session of an interactive opencode process."""
    process = running_programs.with_pid(PROGRAM, pid)
    return [] if process is None else _of_process(home, process)


def _of_process(home: Path, process: psutil.Process) -> list[Session]:
    words = running_programs.words(process)
    is_terminal = words and _NON_INTERACTIVE_COMMANDS.isdisjoint(words[1:3])
    process_start = started(process.pid)
    if not is_terminal or process_start is None:
        return []
    session = _session(process, process_start, home)
    is_command = is_version_2(session) and any(word in _COMMANDS_OF_VERSION_2 for word in words[1:2])
    return [] if is_command else [session]


def _session(process: psutil.Process, process_start: str, home: Path) -> Session:
    port = next(iter(running_programs.ports(process)), None)
    session = Session(
        program=PROGRAM,
        session_id=f"{process.pid}-{process_start}",
        pid=process.pid,
        started=process_start,
        folder=running_programs.folder(process),
        home=str(home),
        address="" if port is None else f"http://127.0.0.1:{port}",
        executable=running_programs.executable(process),
    )
    if "--standalone" in running_programs.words(process):
        try:
            session = replace(session, address=standalone_server(process.pid, process_start)[0], version="2")
        except NoServer:
            return replace(session, trouble="no_inbox")
    elif port is None:
        session = replace(session, version=running_programs.version(process, PROGRAM))
        return replace(session, trouble="not_standalone" if is_version_2(session) else "no_port")
    health_path, location_path = (
        ("/api/info", "/api/location") if is_version_2(session) else ("/global/health", "/path")
    )
    with suppress(RequestError):  # A busy machine may time out.
        try:
            version = request(session, health_path, _Health).version
            folder = request(session, location_path, _Where).directory
            return replace(session, version=version, folder=folder, status=_status(session))
        except StatusError as error:
            return replace(session, trouble="no_password" if error.status == 401 else "no_inbox")
    return session


def _status(session: Session) -> Status:
    read = request_data if is_version_2(session) else request
    dialogs = (
        ("/api/permission/request", "/api/form") if is_version_2(session) else ("/permission", "/question")
    )
    if any(read(session, path, list[Any]) for path in dialogs):
        return "blocked"
    return "busy" if _busy(session) else "idle"


def _busy(session: Session) -> set[str]:
    """Return the ids of the conversations in which this process has a turn."""
    if is_version_2(session):
        return set(request_data(session, "/api/session/active", dict[str, Any]))
    turns = request(session, "/session/status", dict[str, _State])
    return {name for name, turn in turns.items() if turn.type != "idle"}


def status_of(session: Session) -> Status:
    """Return what a session is doing now."""
    with suppress(RequestError):
        return _status(session)
    return _UNKNOWN


def working_conversations(session: Session, *just_started: str) -> list[str]:
    """Return the ids of the conversations in which this process has a turn, except those of subagents.

    The turns of `just_started` count even if they have already ended.
    """
    with suppress(RequestError):
        if busy := _busy(session).union(just_started):
            return [
                conversation.id
                for conversation in _conversations(session, CONVERSATIONS_MAX)
                if conversation.id in busy
            ]
    return []


def resumed_conversation(session: Session, argv: list[str]) -> str | None:
    """Return the id of the conversation that a command line resumes, "" if none, or None if not yet known."""
    if "--fork" in argv:
        return ""
    if _CONTINUE_FLAGS.isdisjoint(argv):
        return _value_of(_SESSION_FLAGS, argv) or ""
    with suppress(RequestError):
        return next((conversation.id for conversation in _conversations(session, count=1)), "")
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
        if is_version_2(session):
            if current is None:
                return Result(states.NOT_READY, "no_conversation")
            return _submit(session, f"/api/session/{current}/prompt", {"text": text})
        agent = _agent(session, current)
        conversation = current or request(session, "/session", _Conversation, body={}).id
    except (RequestError, *PROCESS_ERRORS):
        return Result(states.NOT_READY, "no_inbox")
    prompt = {"parts": [{"type": "text", "text": text}], **({"agent": agent} if agent else {})}
    result = _submit(session, f"/session/{conversation}/prompt_async", prompt)
    if result != Result(states.WRITTEN):
        return result
    with suppress(RequestError):
        if current is None:
            request(session, "/tui/select-session", bool, {"sessionID": conversation})
        # The server does not know what the terminal has selected since, so the user must see the choice.
        notice = f"This wake runs as {agent or 'the default agent'}. Tab counts after your next message."
        request(session, "/tui/show-toast", bool, {"message": notice, "variant": "info"})
    return result


def _submit(session: Session, path: str, prompt: dict[str, Any]) -> Result:
    try:
        request(session, path, object, prompt, HOOK_SECONDS_MAX)
    except NoServer:
        return Result(states.NOT_READY, "no_inbox")
    except StatusError as error:
        return Result(states.NOT_READY, f"inbox_refused: {error}")
    except RequestError:
        return Result(states.STAGED, "inbox_silent")
    return Result(states.WRITTEN)


def _current_conversation(session: Session) -> str | None:
    """Return the id of the conversation that the terminal most likely shows, or None if it has none."""
    if session.conversation is not None:  # The user may have deleted it.
        return session.conversation if session.conversation and _exists(session) else None
    process = psutil.Process(session.pid)
    argv = running_programs.words(process)
    last = next(iter(_conversations(session, count=1)), None)
    if last is not None and (last.time.updated >= process.create_time() * 1_000 or _CONTINUE_FLAGS & {*argv}):
        return last.id
    return _value_of(_SESSION_FLAGS, argv)


def _agent(session: Session, conversation: str | None) -> str | None:
    """Return the agent, such as `plan`, that the user is last known to have selected. None is the default.

    As in the terminal, `--agent` overrides a resumed conversation's agent, and a removed one is ignored.
    """
    process = psutil.Process(session.pid)
    choices = [_value_of(["--agent"], running_programs.words(process))]
    if conversation and (prompt := _last_prompt(session, conversation)):
        is_since_start = prompt.time.created >= process.create_time() * 1_000
        choices.insert(0 if is_since_start else 1, prompt.agent)
    known = {agent.name for agent in request(session, "/agent", list[_Agent]) if agent.mode != "subagent"}
    return next((name for name in choices if name in known), None)


def is_planning(session: Session, conversation: str) -> bool:
    """Return True if a conversation's latest prompt went to the agent `plan`."""
    with suppress(RequestError):
        if is_version_2(session):
            return request_data(session, f"/api/session/{conversation}", _Conversation).agent == "plan"
        prompt = _last_prompt(session, conversation)
        return prompt is not None and prompt.agent == "plan"
    return False


def stop(session: Session, conversation: str) -> tuple[str | None, float]:
    """Return why an idle conversation stopped: "interrupted", "limited" (usage limit), "planning" or None.

    The second value is the time of the last record, in milliseconds since the epoch.
    """
    with suppress(RequestError):
        if conversation not in _busy(session):
            error, at_ms = _last_error(session, conversation)
            if error.get("name") == INTERRUPTED:
                return "interrupted", at_ms
            if is_limit(error.get("type")) or is_limit(table(error, "data").get("statusCode")):
                return "limited", at_ms
            return ("planning" if is_planning(session, conversation) else None), at_ms
    return None, 0


def _last_error(session: Session, conversation: str) -> tuple[dict[str, Any], float]:
    """Return the last turn's error, or `{}`, and its time. An interrupt gets the name `INTERRUPTED`."""
    if is_version_2(session):
        ends = request_data(
            session, f"/api/session/{conversation}/message?type=idle&limit=1", list[dict[str, Any]]
        )
        end = next(iter(ends), {})
        error = {"name": INTERRUPTED} if end.get("outcome") == "interrupted" else table(end, "error")
        return error, table(end, "time").get("created", 0)
    messages = request(session, f"/session/{conversation}/message?limit=1", list[_Message])
    return (messages[0].info.error, messages[0].info.time.created) if messages else ({}, 0)


def _last_prompt(session: Session, conversation: str) -> _Author | None:
    path = f"/session/{conversation}/message"
    last = next((message.info for message in request(session, f"{path}?limit=1", list[_Message])), None)
    if last and last.prompt_id:  # A reply may be from another agent, such as the one that summarizes.
        return request(session, f"{path}/{last.prompt_id}", _Message).info
    return last


def _value_of(option: Container[str], argv: list[str]) -> str | None:
    """Return the value that follows any of the flags in `option`, as `--flag VALUE` or `--flag=VALUE`."""
    words = [part for word in argv for part in word.split("=", 1)]
    return next((after for word, after in pairwise(words) if word in option), None)


def _exists(session: Session) -> bool:
    prefix = "/api" if is_version_2(session) else ""
    with suppress(StatusError):
        request(session, f"{prefix}/session/{session.conversation}", dict[str, Any])
        return True
    return False


def _conversations(session: Session, count: int) -> list[_Conversation]:
    """Return up to `count` conversations in the session's working directory, most recently used first.

    Subagents' conversations are excluded.
    """
    query = urlencode({"directory": session.folder, "limit": count})
    if is_version_2(session):
        return request_data(session, f"/api/session?{query}&parentID=null", list[_Conversation])
    return request(session, f"/session?{query}&roots=true", list[_Conversation])


async def taken(session: Session, message_ids: Iterable[str]) -> set[str]:
    """Return the ids in `message_ids` that opencode has received as user messages.

    Only the most recent conversations in the session's working directory are searched.
    """
    return await asyncio.to_thread(_taken, session, set(message_ids))


def _taken(session: Session, message_ids: set[str]) -> set[str]:
    received: set[str] = set()
    with suppress(RequestError):
        for conversation in _conversations(session, LAST_USED):
            for text in _prompts(session, conversation.id):
                received |= message_ids.intersection(mentioned(text))
    return received


def _prompts(session: Session, conversation: str) -> list[str]:
    path = f"/session/{conversation}/message?limit={MESSAGES}"
    if is_version_2(session):
        return [message.text for message in request_data(session, f"/api{path}&type=user", list[_Part])]
    messages = request(session, path, list[_Message])
    return [
        "\n".join(part.text for part in message.parts) for message in messages if message.info.role == "user"
    ]


def last_messages(session: Session) -> tuple[Status, list[Any]]:
    """Return the session's status, and the latest messages of its conversation as raw JSON."""
    try:
        status = _status(session)
        current = _current_conversation(session)
        path = f"/session/{current}/message?limit={MESSAGES}"
        return status, [] if current is None else request(session, path, list[Any])
    except (RequestError, *PROCESS_ERRORS):
        return _UNKNOWN, []


def retried_error(session: Session, times: int) -> str:
    """Return the error of a model call that opencode has tried at least `times` times and is still retrying.

    Return an empty string if there is no such call.
    """
    with suppress(RequestError):
        turns = request(session, "/session/status", dict[str, _State]).values()
        return next((turn.message for turn in turns if turn.attempt >= times), "")
    return ""


class RequestError(Exception):
    """No valid response was received. The server may still have processed the request."""


class NoServer(RequestError):
    """No server is listening at the address."""


class StatusError(RequestError):
    """The server returned an error status."""

    def __init__(self, status: int, content: bytes) -> None:
        super().__init__(f"{status} {content.decode(errors='replace')}"[:150])
        self.status = status


def is_version_2(session: Session) -> bool:
    """Return True if a session's program is known to be later than version 1."""
    return session.version.partition(".")[0] not in ("", "0", "1")


@lru_cache(maxsize=256)
def standalone_server(pid: int, started: str) -> tuple[str, str]:
    """Return the URL and `USER:PASSWORD` of the server that a terminal of version 2 runs as its child.

    The terminal generates the password. `started` keeps a reused PID from hitting the cache.
    """
    with suppress(*PROCESS_ERRORS):
        for child in psutil.Process(pid).children():
            if "--stdio" in child.cmdline() and (ports := running_programs.ports(child)):
                return f"http://127.0.0.1:{ports[0]}", f"opencode:{child.environ().get('OPENCODE_PASSWORD')}"
    raise NoServer(pid)


def request(
    session: Session,
    path: str,
    kind: type[_T],
    body: Mapping[str, Any] | None = None,
    seconds: float = SOCKET_SECONDS_MAX,
) -> _T:
    """Send a GET request, or a POST if there is a body, and decode the response."""
    with _response(session, path, body, seconds) as response:
        return msgspec.json.decode(response.read() or b"null", type=kind)


def request_data(session: Session, path: str, kind: type[_T]) -> _T:
    """Send a GET request, and decode the field `data`, in which version 2 returns most results."""
    with _response(session, path, None, SOCKET_SECONDS_MAX) as response:
        return msgspec.convert(msgspec.json.decode(response.read(), type=dict).get("data"), kind)


def started_turns(session: Session) -> Iterator[str]:
    """Yield the conversation's id whenever a server of version 2 starts a turn, until it exits."""
    with suppress(RequestError), _response(session, "/api/event", None, None) as events:
        for line in events:
            event = msgspec.json.decode(line.removeprefix(b"data:")) if line.startswith(b"data:") else {}
            if event.get("type") == "session.execution.started":
                yield event["data"]["sessionID"]


@contextmanager
def _response(
    session: Session, path: str, body: Mapping[str, Any] | None, seconds: float | None
) -> Iterator[HTTPResponse]:
    """Send a request. Errors in reading or decoding the response are raised as `RequestError` too."""
    port = urlsplit(session.address).port
    headers = {"content-type": "application/json"}
    if login := _login(session):
        headers["authorization"] = "Basic " + b64encode(login.encode()).decode()
    with closing(HTTPConnection("127.0.0.1", port, timeout=seconds)) as connection:
        try:
            connection.connect()
        except OSError as error:
            raise NoServer(session.address) from error
        try:
            sent = None if body is None else msgspec.json.encode(body)
            connection.request("GET" if body is None else "POST", path, sent, headers)
            with connection.getresponse() as response:
                if response.status >= 400:
                    raise StatusError(response.status, response.read())
                yield response
        except (OSError, HTTPException, msgspec.MsgspecError) as error:
            raise RequestError(f"{path}: {error!r}") from error


def _login(session: Session) -> str | None:
    if is_version_2(session):
        return standalone_server(session.pid, session.started)[1]
    password = os.environ.get(SERVER_KEY)
    return password and f"{os.environ.get('OPENCODE_SERVER_USERNAME') or 'opencode'}:{password}"
