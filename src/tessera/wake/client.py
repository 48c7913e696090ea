"""The wake service client. It opens a new connection for each operation, so it survives service restarts."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tessera.wake.errors import (
    BodyTooLarge,
    LineTooLong,
    MissingCapability,
    NoService,
    ProtocolMismatch,
    from_wire,
)
from tessera.wake.limits import BODY_BYTES_MAX, CLIENT_SECONDS_MAX, LINE_BYTES_MAX
from tessera.wake.paths import socket_path
from tessera.wake.protocol import PROTOCOL, REQUIRED


class Client:
    """A client for the wake service's Unix socket protocol.

    Args:
        path: The path of the service's socket. Defaults to the current user's socket.
        seconds: The timeout for connecting and for each read or write.

    Example:
        endpoints = Client().call("endpoints", repo="api")["endpoints"]
    """

    def __init__(self, path: str | Path | None = None, *, seconds: float = CLIENT_SECONDS_MAX) -> None:
        self.path = Path(path) if path is not None else socket_path()
        self._seconds = seconds
        self._is_compatible = False

    def call(self, op: str, **fields: Any) -> dict[str, Any]:
        """Run an operation on the service.

        The first call pings the service, and sends the request only if the service's version is compatible.

        Args:
            op: The operation, such as `send`, `ack`, `message`, `history` or `endpoints`.
            **fields: The request's fields. Those set to None are omitted.

        Returns:
            The response's fields.

        Raises:
            WakeError: The service rejected the request or could not be reached. `code` gives the cause.
        """
        if not self._is_compatible:
            self.ping()
        return self._request(op, fields)

    def ping(self) -> dict[str, Any]:
        """Check that the service is running and compatible with this client.

        Returns:
            The service's version, capabilities, limits and defaults.

        Raises:
            WakeError: The service is unreachable (`no_service`), uses another major protocol version
                (`protocol_mismatch`), or lacks a required capability (`missing_capability`).
        """
        response = self._request("ping", {})
        offered = response.get("protocols") or [response.get("protocol")]
        majors = {str(item).split(".")[0] for item in offered}
        if PROTOCOL.split(".")[0] not in majors:
            raise ProtocolMismatch(
                f"the wake service uses protocol {', '.join(map(str, offered))}, not {PROTOCOL}: run the "
                "same Tessera version on both sides"
            )
        if missing := [item for item in REQUIRED if item not in response.get("capabilities", [])]:
            raise MissingCapability(
                f"the wake service does not support {', '.join(missing)}: upgrade and restart it",
                missing=missing,
            )
        self._is_compatible = True
        return response

    def follow(self, **fields: Any) -> Iterator[dict[str, Any]]:
        """Stream the service's events until it closes the connection.

        Args:
            **fields: `after` is the sequence number to resume after, and defaults to the newest event.
                `types`, `endpoint_id` and `client_id` filter the events.

        Yields:
            The subscription's confirmation, then each event. An idle stream sends `keepalive` events. A
            reader that falls behind gets a final `lagged` event with `resume_after`.

        Raises:
            WakeError: The service rejected the subscription or could not be reached.
        """
        if not self._is_compatible:
            self.ping()
        with self.connect() as connection, connection.makefile("rb") as lines:
            connection.sendall(request_line("subscribe", fields))
            yield _parse_response(lines.readline())
            connection.settimeout(None)
            for line in lines:
                yield json.loads(line)

    def connect(self) -> socket.socket:
        """Open a raw connection to the service.

        Returns:
            A connected socket, which the caller must close.

        Raises:
            WakeError: The service could not be reached (`no_service`).
        """
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        connection.settimeout(self._seconds)
        try:
            connection.connect(str(self.path))
        except OSError as error:
            connection.close()
            raise NoService(
                f"cannot connect to the wake service at {self.path} ({error.strerror}): "
                "start it with `tessera wake serve`",
                errno=error.errno,
            ) from error
        return connection

    def _request(self, op: str, fields: dict[str, Any]) -> dict[str, Any]:
        line = request_line(op, fields)
        if len(line) > LINE_BYTES_MAX:  # The service would disconnect before reading it all.
            raise (
                BodyTooLarge(limit=BODY_BYTES_MAX) if "body" in fields else LineTooLong(limit=LINE_BYTES_MAX)
            )
        try:
            with self.connect() as connection, connection.makefile("rb") as lines:
                connection.sendall(line)
                return _parse_response(lines.readline(LINE_BYTES_MAX + 1))
        except OSError as error:
            raise NoService(f"the wake service at {self.path} did not respond: {error}") from error


def request_line(op: str, fields: dict[str, Any]) -> bytes:
    """Encode a request as a JSON line, omitting fields that are None."""
    given = {name: value for name, value in fields.items() if value is not None}
    return json.dumps({"op": op, "protocol": PROTOCOL, **given}, separators=(",", ":")).encode() + b"\n"


def _parse_response(line: bytes) -> dict[str, Any]:
    if not line.endswith(b"\n"):
        raise NoService("the wake service closed the connection without responding")
    response: dict[str, Any] = json.loads(line)
    if not response.get("ok"):
        raise from_wire(response.get("error") or {})
    return response
