"""The `task://SOCKET` transport, through which a sandboxed command calls Tessera.

When a worker runs a task's command in a sandbox, the worker listens on a Unix socket. The command sends its
Tessera calls to that socket, and the worker decides which of them to allow.

A `verb` is the name of an operation, and `ask` is its request as JSON.
"""

from __future__ import annotations

import socket
from typing import Any, BinaryIO

import msgspec
from msgspec import Raw, Struct

from tessera.api.operations import OPERATIONS
from tessera.core.errors import Unavailable, from_problem
from tessera.core.system.socket_paths import socket_address


class SocketReply(Struct, frozen=True, omit_defaults=True):
    """An operation's response, or its error as a problem document."""

    response: Raw = Raw(b"null")
    problem: dict[str, Any] | None = None


class TaskTransport:
    """Sends each operation over a new connection to a worker's socket."""

    def __init__(self, path: str) -> None:
        self._path = path

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation. Raise `Unavailable` if the worker does not respond."""
        message = msgspec.json.encode({"type": "operation", "name": verb, "request": Raw(ask)})
        try:
            with socket.socket(socket.AF_UNIX) as connection, socket_address(self._path) as address:
                connection.connect(address)
                connection.sendall(message + b"\n")
                with connection.makefile("rb") as lines:
                    outcome = msgspec.json.decode(lines.readline(), type=SocketReply)
        except (OSError, msgspec.MsgspecError) as error:
            detail = f"the task's worker did not respond ({error}): the task may have ended"
            raise Unavailable(detail, definite=False) from error
        if outcome.problem is not None:
            raise from_problem(outcome.problem)
        return msgspec.json.decode(outcome.response, type=OPERATIONS[verb].response)

    def as_key(self, secret: str) -> TaskTransport:
        """Return this transport unchanged, and ignore `secret`.

        A sandboxed command needs no API key. The worker that started the command checks each of its calls.
        """
        return self

    def close(self) -> None:
        """Do nothing, because no connection stays open."""
