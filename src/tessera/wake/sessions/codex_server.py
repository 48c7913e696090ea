"""The server that Codex keeps in the background, one for each configuration folder. Codex's terminals are its
clients, and it runs their turns. It speaks JSON-RPC in WebSocket messages over a Unix socket.
`codex app-server generate-json-schema` writes the protocol down.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import urlsplit

import msgspec

from tessera.core.names import VERSION
from tessera.wake.errors import Forbidden
from tessera.wake.limits import SOCKET_SECONDS_MAX
from tessera.wake.sessions.session import Status
from tessera.wake.socket import check_peer

if TYPE_CHECKING:  # the package loads once there is a server: it would take a fifth of the service's start
    from websockets.sync.client import ClientConnection

TERMINAL_TOOLS: Final = "codex_tui"  # the tool server that each terminal offers to its conversation
_ANSWER_BYTES_MAX: Final = 16 << 20
_T = TypeVar("_T")


class Unanswered(Exception):
    """The server did not answer, refused, or answered in other words than this module knows."""


class NoServer(Unanswered):
    """Nobody listens on the server's socket."""


class Refused(Unanswered):
    """The server answered that it does not do what was asked."""


class _State(msgspec.Struct, frozen=True, rename="camel"):
    type: str
    active_flags: list[str] = []


class Thread(msgspec.Struct, frozen=True, rename="camel"):
    """A conversation that the server has loaded."""

    id: str
    cwd: str
    status: _State
    ephemeral: bool = False
    cli_version: str = ""
    parent_thread_id: str | None = None

    @property
    def is_a_persons(self) -> bool:
        """Whether a person talks there, and not another agent or Codex itself."""
        return not self.ephemeral and self.parent_thread_id is None

    @property
    def doing(self) -> Status:
        """What the conversation is doing, in the words of a session."""
        if self.status.type == "active":
            return "blocked" if self.status.active_flags else "busy"
        return "idle"


class _Input(msgspec.Struct, frozen=True):
    type: str
    text: str = ""


class Queued(msgspec.Struct, frozen=True):
    """A message that waits in a conversation's queue."""

    id: str
    input: list[_Input]

    @property
    def text(self) -> str:
        """What it says."""
        return "\n".join(one.text for one in self.input)


class _Tools(msgspec.Struct, frozen=True, rename="camel"):
    name: str
    http_origin: str | None = None


class _Page(msgspec.Struct, frozen=True):
    data: list[Any]


class _Read(msgspec.Struct, frozen=True):
    thread: Thread


def socket_path(home: Path) -> Path:
    """Where the server of a configuration folder listens."""
    return home / "app-server-control" / "app-server-control.sock"


class Server:
    """An open connection to the server. Every method raises `Unanswered`."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection
        self._ids = count(1)

    def threads(self) -> Iterator[Thread]:
        """The loaded conversations. The server keeps one for a minute after its terminal has ended."""
        for thread_id in self._ask("thread/loaded/list", list[str]):
            try:
                yield self.thread(thread_id)
            except Unanswered:  # it was unloaded in between
                continue

    def thread(self, thread_id: str) -> Thread:
        """One conversation."""
        return _as(self._call("thread/read", threadId=thread_id, includeTurns=False), _Read).thread

    def terminal_port(self, thread_id: str) -> int | None:
        """The port of the terminal that a conversation belongs to; None if the server does not tell it."""
        try:
            told = self._ask(
                "mcpServerStatus/list",
                list[_Tools],
                threadId=thread_id,
                serverName=TERMINAL_TOOLS,
                detail="toolsAndAuthOnly",
            )
        except Refused:
            return None
        return next(
            (urlsplit(one.http_origin or "").port for one in told if one.name == TERMINAL_TOOLS), None
        )

    def queue(self, thread_id: str) -> list[Queued]:
        """What waits in a conversation's queue, the next one first."""
        return self._ask("thread/queue/list", list[Queued], threadId=thread_id)

    def start_queued(self, thread_id: str, queued_id: str) -> None:
        """Begin a turn with a message of the queue."""
        self._call("thread/queue/start", threadId=thread_id, queuedSubmissionId=queued_id)

    def greet(self) -> None:
        """What the protocol wants first."""
        client = {"name": "tessera", "title": "Tessera", "version": VERSION}
        self._call("initialize", clientInfo=client, capabilities={"experimentalApi": True})
        self._send({"method": "initialized"})

    def _ask(self, method: str, kind: type[_T], **params: Any) -> _T:
        return _as(_as(self._call(method, **params), _Page).data, kind)

    def _call(self, method: str, **params: Any) -> Any:
        from websockets.exceptions import WebSocketException

        number = next(self._ids)
        self._send({"id": number, "method": method, "params": params})
        while True:  # notices to every client come in between
            try:
                told = msgspec.json.decode(self._connection.recv(timeout=SOCKET_SECONDS_MAX))
            except (OSError, WebSocketException, msgspec.DecodeError) as error:
                raise Unanswered(f"{method}: {type(error).__name__}") from error
            if isinstance(told, dict) and told.get("id") == number and "method" not in told:
                if "result" in told:
                    return told["result"]
                raise Refused(f"{method}: {told.get('error')}")

    def _send(self, line: dict[str, Any]) -> None:
        from websockets.exceptions import WebSocketException

        try:
            self._connection.send(msgspec.json.encode(line).decode())
        except (OSError, WebSocketException) as error:
            raise Unanswered(f"{line['method']}: {type(error).__name__}") from error


def _as(told: Any, kind: type[_T]) -> _T:
    try:
        return msgspec.convert(told, kind)
    except msgspec.ValidationError as error:
        raise Unanswered(str(error)) from error


@contextmanager
def connected(home: Path) -> Iterator[Server]:
    """The server of a configuration folder. Raises `NoServer` if there is none; none is started."""
    # Codex links to a shorter one where a socket's name has no room.
    path = os.path.realpath(socket_path(home))
    if not os.path.exists(path):
        raise NoServer(f"{path}: there is no such socket")
    from websockets.exceptions import WebSocketException
    from websockets.sync.client import unix_connect

    try:
        connection = unix_connect(
            path,
            compression=None,
            open_timeout=SOCKET_SECONDS_MAX,
            ping_interval=None,
            close_timeout=SOCKET_SECONDS_MAX,
            max_size=_ANSWER_BYTES_MAX,
        )
    except TimeoutError as error:
        raise Unanswered(f"{path} is silent") from error
    except OSError as error:
        raise NoServer(f"{path}: {error.strerror}") from error
    except WebSocketException as error:
        raise Unanswered(f"{path}: {error}") from error
    with connection:
        try:
            check_peer(connection.socket)
        except Forbidden as refusal:
            raise Unanswered(refusal.detail) from refusal
        server = Server(connection)
        server.greet()
        yield server
