"""Clients of the wake service, which delivers prompts to endpoints: registered agent sessions.

`Client` offers the whole protocol. It opens a new connection for each operation, so it survives service
restarts. `CoordinationEngineAdapter` only sends wake-up prompts, for an external orchestrator.

The service's requests accept only endpoint ids. `find_endpoint` looks one up by a name that people use.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, convert

from tessera.wake.errors import (
    AmbiguousEndpoint,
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

CLIENT_ID = "coordination-engine"

# `tessera wake run` passes the id of the endpoint to its agent in this variable.
ENDPOINT_VARIABLE: Final = "TESSERA_WAKE_ENDPOINT"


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
    present = {name: value for name, value in fields.items() if value is not None}
    return json.dumps({"op": op, "protocol": PROTOCOL, **present}, separators=(",", ":")).encode() + b"\n"


def _parse_response(line: bytes) -> dict[str, Any]:
    if not line.endswith(b"\n"):
        raise NoService("the wake service closed the connection without responding")
    response: dict[str, Any] = json.loads(line)
    if not response.get("ok"):
        raise from_wire(response.get("error") or {})
    return response


def endpoints_named(endpoints: list[dict[str, Any]], name: str) -> list[dict[str, Any]]:
    """Return the endpoint with this id or name, or else those that have it as an alias."""
    exact = [endpoint for endpoint in endpoints if name in (endpoint["endpoint_id"], endpoint["name"])]
    return exact or [endpoint for endpoint in endpoints if name in endpoint.get("aliases", ())]


def find_endpoint(client: Client, name: str) -> dict[str, Any] | None:
    """Return the live endpoint with this id, name or alias, or None. Raises `AmbiguousEndpoint`."""
    matches = endpoints_named(client.call("endpoints", live=True)["endpoints"], name)
    if len(matches) > 1:
        choices = ", ".join(f"{endpoint['endpoint_id']} ({endpoint['name']})" for endpoint in matches)
        raise AmbiguousEndpoint(
            f"{name} stands for a repository with {len(matches)} agents; choose one with "
            f"`tessera wake alias {name} --endpoint ID`: {choices}"
        )
    return matches[0] if matches else None


def endpoint_id_of(client: Client, name: str | None) -> str | None:
    """Return the id of the live endpoint that `name` stands for. Any other value is returned unchanged."""
    endpoint = None if name is None else find_endpoint(client, name)
    return name if endpoint is None else endpoint["endpoint_id"]


class WakeRequest(Struct, frozen=True):
    """A request to send a wake-up prompt to the agent working in a repository.

    Attributes:
        target_repo: The repository's name in `gita`, a command-line tool that manages git repositories.
        prompt: The text to deliver, up to 8 KiB of UTF-8.
        lease_id: The idempotency key. It is chosen by the caller, and unrelated to task leases.
        trigger_id: The id of the event that caused the prompt, stored as the correlation id.
        endpoint_id: The registered agent session to deliver to. Required if the repository has several.
        metadata: JSON to store with the prompt. `lease_id` and `trigger_id` are added to it, and the total is
            limited to 4 KiB.
    """

    target_repo: str
    prompt: str
    lease_id: str
    trigger_id: str
    endpoint_id: str | None = None
    metadata: dict[str, Any] = {}


class WakeReceipt(Struct, frozen=True):
    """The result of queuing a wake-up prompt: it is durably stored, but may not have been read yet.

    Attributes:
        message_id: The prompt's id.
        endpoint_id: The registered agent session that the prompt is assigned to.
        state: `pending` (not delivered yet), `awaiting_ack` (delivered, and the agent has yet to
            acknowledge it), `injected` (delivered, and needs no acknowledgement), `acknowledged` or
            `failed`.
        deduplicated: True if the request repeated an earlier one, so no new prompt was stored.
        rebound: True if this request reassigned the prompt from an ended session to a live one.
        deferred_reason: If `deduplicated`, why the earlier prompt is still waiting, such as
            `endpoint_detached`.
    """

    message_id: str
    endpoint_id: str
    state: str
    deduplicated: bool
    rebound: bool
    deferred_reason: str | None = None


class CoordinationEngineAdapter:
    """A client that lets an external orchestrator send wake-up prompts to running agents.

    Args:
        socket: The path of the wake service's socket. Defaults to the current user's socket.
    """

    def __init__(self, socket: str | Path | None = None) -> None:
        self._path = socket

    def wake(self, request: WakeRequest) -> WakeReceipt:
        """Queue a wake-up prompt for the agent session that is running in a repository.

        Repeating a request returns the stored prompt instead of creating another. If that prompt's session
        has ended and exactly one other session is live, the prompt is reassigned to the live session.

        Args:
            request: The repository, the prompt's text and an idempotency key.

        Returns:
            A receipt for the stored prompt.

        Raises:
            Unavailable: No session is live. Nothing was stored.
            AmbiguousEndpoint: Several sessions are live and `request.endpoint_id` does not choose one.
                Nothing was stored.
            WakeError: The request failed for another reason, given by `code`, such as `no_service`,
                `unknown_repo` or `idempotency_conflict`.
        """
        response = Client(self._path).call(
            "send",
            client_id=CLIENT_ID,
            idempotency_key=request.lease_id,
            correlation_id=request.trigger_id,
            sender_repo=CLIENT_ID,
            target_repo=request.target_repo,
            endpoint_id=request.endpoint_id,
            provenance="coordination_engine",
            body=request.prompt,
            metadata={**request.metadata, "lease_id": request.lease_id, "trigger_id": request.trigger_id},
        )
        return convert(response, WakeReceipt)
