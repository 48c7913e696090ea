"""A client for the Codex background server, which runs the agent on behalf of Codex terminals.

There is one server per configuration directory. It uses JSON-RPC over WebSocket on a Unix socket. `codex
app-server generate-json-schema` generates the protocol's schema.

Codex calls a conversation a thread. Each has a queue of messages that wait for the current turn to end.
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
from tessera.wake.server.socket import check_peer
from tessera.wake.sessions.session import Status

if TYPE_CHECKING:  # Imported lazily, because it would account for a fifth of the service's start-up time.
    from websockets.sync.client import ClientConnection

TERMINAL_TOOLS: Final = "codex_tui"  # The tool server that each terminal provides to its conversation.
_RESPONSE_BYTES_MAX: Final = 16 << 20
_T = TypeVar("_T")


class ServerError(Exception):
    """The server did not respond, returned an error, or sent an unexpected response."""


class NoServer(ServerError):
    """No server is listening on the socket."""


class RpcError(ServerError):
    """The server returned an error response."""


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
    def is_interactive(self) -> bool:
        """True for a user's conversation, and False for a subagent's or an internal conversation."""
        return not self.ephemeral and self.parent_thread_id is None

    @property
    def session_status(self) -> Status:
        """The conversation's state as a session `Status`."""
        if self.status.type == "active":
            return "blocked" if self.status.active_flags else "busy"
        return "idle"


class _Input(msgspec.Struct, frozen=True):
    type: str
    text: str = ""


class Queued(msgspec.Struct, frozen=True):
    """A message in a conversation's queue."""

    id: str
    input: list[_Input]

    @property
    def text(self) -> str:
        """The message's text."""
        return "\n".join(item.text for item in self.input)


class _ServerInfo(msgspec.Struct, frozen=True):
    description: str | None = None


class _Tools(msgspec.Struct, frozen=True, rename="camel"):
    name: str
    http_origin: str | None = None
    server_info: _ServerInfo | None = None


class _Turn(msgspec.Struct, frozen=True):
    id: str
    status: str


class _Page(msgspec.Struct, frozen=True):
    data: list[Any]


class _Read(msgspec.Struct, frozen=True):
    thread: Thread


def socket_path(home: Path) -> Path:
    """Return the path of the Codex server's socket, given Codex's config directory `home`."""
    return home / "app-server-control" / "app-server-control.sock"


class Server:
    """An open connection to the server. Any method may raise `ServerError`."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection
        self._ids = count(1)

    def threads(self) -> Iterator[Thread]:
        """Yield the conversations that the Codex server has open.

        A conversation stays open for a minute after its terminal exits.
        """
        for thread_id in self._list("thread/loaded/list", list[str]):
            try:
                yield self.thread(thread_id)
            except ServerError:  # Unloaded since it was listed.
                continue

    def thread(self, thread_id: str) -> Thread:
        """Return a conversation by id."""
        return _convert(self._call("thread/read", threadId=thread_id, includeTurns=False), _Read).thread

    def terminal_port(self, thread_id: str) -> int | None:
        """Return the TCP port of the Codex terminal UI that shows conversation `thread_id`, or None.

        Each terminal UI runs an MCP server on a different port, so the port tells them apart.
        """
        tools = self._tool_server(thread_id, TERMINAL_TOOLS)
        return None if tools is None else urlsplit(tools.http_origin or "").port

    def tool_server_description(self, thread_id: str, name: str) -> str | None:
        """Return how a conversation's MCP server `name` describes itself, or None if there is none."""
        tools = self._tool_server(thread_id, name)
        return None if tools is None or tools.server_info is None else tools.server_info.description

    def _tool_server(self, thread_id: str, name: str) -> _Tools | None:
        try:
            servers = self._list(
                "mcpServerStatus/list",
                list[_Tools],
                threadId=thread_id,
                serverName=name,
                detail="toolsAndAuthOnly",
            )
        except RpcError:
            return None
        return next((item for item in servers if item.name == name), None)

    def queue(self, thread_id: str) -> list[Queued]:
        """Return a conversation's queued messages, in order."""
        return self._list("thread/queue/list", list[Queued], threadId=thread_id)

    def start_queued(self, thread_id: str, queued_id: str) -> None:
        """Make Codex take the message `queued_id` from its own input queue and start working on it."""
        self._call("thread/queue/start", threadId=thread_id, queuedSubmissionId=queued_id)

    def current_turn(self, thread_id: str) -> str | None:
        """Return the id of a conversation's running turn, or None."""
        last = self._list("thread/turns/list", list[_Turn], threadId=thread_id, limit=1)
        return next((turn.id for turn in last if turn.status == "inProgress"), None)

    def steer(self, thread_id: str, turn_id: str, text: str) -> None:
        """Add a message to a running turn."""
        message = [{"type": "text", "text": text}]
        self._call("turn/steer", threadId=thread_id, expectedTurnId=turn_id, input=message)

    def initialize(self) -> None:
        """Perform the protocol's initialization handshake."""
        client = {"name": "tessera", "title": "Tessera", "version": VERSION}
        self._call("initialize", clientInfo=client, capabilities={"experimentalApi": True})
        self._send({"method": "initialized"})

    def _list(self, method: str, kind: type[_T], **params: Any) -> _T:
        return _convert(_convert(self._call(method, **params), _Page).data, kind)

    def _call(self, method: str, **params: Any) -> Any:
        from websockets.exceptions import WebSocketException

        request_id = next(self._ids)
        self._send({"id": request_id, "method": method, "params": params})
        while True:  # Skip broadcast notifications.
            try:
                value = msgspec.json.decode(self._connection.recv(timeout=SOCKET_SECONDS_MAX))
            except (OSError, WebSocketException, msgspec.DecodeError) as error:
                raise ServerError(f"{method}: {type(error).__name__}") from error
            if isinstance(value, dict) and value.get("id") == request_id and "method" not in value:
                if "result" in value:
                    return value["result"]
                raise RpcError(f"{method}: {value.get('error')}")

    def _send(self, line: dict[str, Any]) -> None:
        from websockets.exceptions import WebSocketException

        try:
            self._connection.send(msgspec.json.encode(line).decode())
        except (OSError, WebSocketException) as error:
            raise ServerError(f"{line['method']}: {type(error).__name__}") from error


def _convert(value: Any, kind: type[_T]) -> _T:
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise ServerError(str(error)) from error


@contextmanager
def connected(home: Path) -> Iterator[Server]:
    """Connect to the Codex server for the configuration directory `home`.

    Raises `NoServer` if no server is running. A server is never started.
    """
    # Codex makes this a symlink if the path is too long for a socket.
    path = os.path.realpath(socket_path(home))
    if not os.path.exists(path):
        raise NoServer(f"{path}: the socket does not exist")
    from websockets.exceptions import WebSocketException
    from websockets.sync.client import unix_connect

    try:
        connection = unix_connect(
            path,
            compression=None,
            open_timeout=SOCKET_SECONDS_MAX,
            ping_interval=None,
            close_timeout=SOCKET_SECONDS_MAX,
            max_size=_RESPONSE_BYTES_MAX,
        )
    except TimeoutError as error:
        raise ServerError(f"the Codex server at {path} did not respond") from error
    except OSError as error:
        raise NoServer(f"{path}: {error.strerror}") from error
    except WebSocketException as error:
        raise ServerError(f"{path}: {error}") from error
    with connection:
        try:
            check_peer(connection.socket)
        except Forbidden as error:
            raise ServerError(error.detail) from error
        server = Server(connection)
        server.initialize()
        yield server
