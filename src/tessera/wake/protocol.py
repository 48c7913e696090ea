"""The protocol of the service that prompts running agents: JSON lines, with a request type per operation.

Unknown request fields are ignored so that minor versions can add fields. Otherwise parsing is strict. A
request must be one UTF-8 object without duplicate keys, lone surrogates or out-of-range numbers.
"""

from __future__ import annotations

import json
from math import isinf
from typing import Annotated, Any, Final, Literal, NoReturn

import msgspec
from msgspec import Meta, Struct

from tessera.wake import limits
from tessera.wake.errors import (
    InvalidJson,
    InvalidRequest,
    InvalidUtf8,
    LineTooLong,
    MissingCapability,
    ProtocolMismatch,
    WakeError,
)

PROTOCOL: Final = "0.1"
REQUIRED: Final = ("bounded_delivery_ack_v1", "idempotent_send_v1")
DRY_RUN: Final = "send_dry_run_v1"
INTERRUPT: Final = "interrupt_v1"
INTERRUPT_METADATA: Final = {"tessera": INTERRUPT}  # marks a prompt that does not wait for the end of a turn
MCP_CLIENT_ID: Final = "tessera-mcp"  # its prompts quote tasks, so their bodies are not stored
CAPABILITIES: Final = (
    *REQUIRED, "endpoint_rebind_v1", "history_paging_v1", "subscribe_v1", "activity_v1", "sessions_v1",
    DRY_RUN, "withdraw_v1", "alias_v1", INTERRUPT, "joined_sessions_v1",
)  # fmt: skip

Name = Annotated[str, Meta(min_length=1, max_length=limits.NAME_CHARS_MAX)]
Key = Annotated[str, Meta(min_length=1, max_length=limits.KEY_CHARS_MAX)]
Repos = Annotated[list[Name], Meta(min_length=1, max_length=limits.REPOS_PER_ENDPOINT_MAX)]
Attempts = Annotated[int, Meta(ge=1, le=limits.ATTEMPTS_MAX)]
AckSeconds = Annotated[int, Meta(ge=1, le=limits.ACK_SECONDS_MAX)]
Kind = Literal["hook", "pty", "tmux", "file"]
# The agent program that runs in a session.
Harness = Literal["codex", "claude", "other"]
AckMode = Literal["injected", "acknowledged"]
AckSource = Literal["agent", "hook", "session", "mcp", "file", "operator", "client"]
Activity = Literal["unknown", "idle", "busy", "blocked", "typing"]
HookEvent = Literal["prompt", "stop", "permission", "tool", "session_start", "session_end"]
DeliveryState = Literal["pending", "awaiting_ack", "injected", "acknowledged", "failed"]


class Request(Struct, frozen=True):
    """Base class for requests."""


class Ping(Request, frozen=True):
    """A request for the service's version and capabilities."""


class Owner(Struct, frozen=True):
    """The process that an agent session's registration is tied to.

    The registration ends when this process exits.
    """

    pid: Annotated[int, Meta(ge=1)]
    start: Annotated[str, Meta(max_length=limits.NAME_CHARS_MAX)]


class Register(Request, frozen=True):
    """A request to register an agent session as an endpoint: a destination for wake-up prompts."""

    name: Name
    repos: Repos
    kind: Kind
    target: dict[str, Any]
    harness: Harness = "other"
    delivery_ack_mode: AckMode = "acknowledged"
    delivery_max_attempts: Attempts = limits.ATTEMPTS_DEFAULT
    ack_timeout_s: AckSeconds = limits.ACK_SECONDS
    replace: bool = False
    owner: Owner | None = None


class Attach(Request, frozen=True):
    """A request from `wake run` to keep this connection open and receive wake-up prompts over it."""

    endpoint_id: Key
    resume_token: Key


class Heartbeat(Request, frozen=True):
    """A report that a registered agent session is still alive."""

    endpoint_id: Key
    resume_token: Key
    activity: Activity | None = None


class HookActivity(Request, frozen=True, rename={"hook_event": "event"}):
    """A report of an agent's hook event, such as receiving a prompt or ending a turn.

    The agent's session is identified either by `endpoint_id` alone, or by `program`, `session_id` and `home`.
    `home` is the program's configuration directory.
    """

    hook_event: HookEvent
    endpoint_id: Key | None = None
    program: Name | None = None
    session_id: Key | None = None
    home: Annotated[str, Meta(max_length=limits.TARGET_BYTES_MAX)] | None = None
    message_ids: Annotated[list[Key], Meta(max_length=limits.PAGE_MAX)] = []


class Detach(Request, frozen=True):
    """A request to unregister an agent session.

    `resume_token` is the secret that registration returned, and must match if given. It is optional because
    the service accepts only clients that run as the same user.
    """

    endpoint_id: Key
    resume_token: Key | None = None
    reason: Annotated[str, Meta(max_length=limits.REASON_CHARS_MAX)] | None = None


class Alias(Request, frozen=True):
    """A request to give a further name to one endpoint, or to whichever agent serves a repository."""

    name: Name
    endpoint_id: Key | None = None
    repo: Name | None = None


class Endpoints(Request, frozen=True):
    """A request to list endpoints (registered agent sessions)."""

    repo: Name | None = None
    live: bool | None = None
    endpoint_id: Key | None = None


class Sessions(Request, frozen=True):
    """A request to list discovered agent sessions, including those that cannot receive prompts."""


class Send(Request, frozen=True):
    """A request to send a wake-up prompt to the agent that is working in `target_repo`.

    With `dry_run`, the service responds as usual but stores nothing. A service without that feature would
    ignore the field and send the prompt, so the client also lists `send_dry_run_v1` in `require`.
    """

    client_id: Key
    idempotency_key: Key
    sender_repo: Name
    target_repo: Name
    body: str
    correlation_id: Key | None = None
    endpoint_id: Key | None = None
    provenance: Name | None = None
    metadata: dict[str, Any] = {}
    dry_run: bool = False


class GetMessage(Request, frozen=True):
    """A request to read or withdraw one wake-up prompt, selected by id or by idempotency key."""

    message_id: Key | None = None
    client_id: Key | None = None
    idempotency_key: Key | None = None
    include_body: bool = True


class History(Request, frozen=True):
    """A request for one page of the stored wake-up prompts, with the status of each."""

    after: Annotated[int, Meta(ge=0)] | None = None
    before: Annotated[int, Meta(ge=0)] | None = None
    limit: Annotated[int, Meta(ge=1, le=limits.PAGE_MAX)] = limits.PAGE_DEFAULT
    state: list[DeliveryState] = []
    target_repo: Name | None = None
    endpoint_id: Key | None = None
    client_id: Key | None = None
    correlation_id: Key | None = None
    updated_after: int | None = None
    order: Literal["asc", "desc"] = "asc"
    include_body: bool = False


class Ack(Request, frozen=True):
    """A request to record that the agent has received a wake-up prompt."""

    message_id: Key
    source: AckSource = "client"
    by: Name | None = None
    note: str | None = None


class Retry(Request, frozen=True):
    """A request to retry a failed wake-up prompt, or to reassign one whose session has ended."""

    message_id: Key
    endpoint_id: Key | None = None
    reason: Annotated[str, Meta(max_length=limits.REASON_CHARS_MAX)] | None = None
    expect_total_attempts: int | None = None


class Stats(Request, frozen=True):
    """A request for the service's statistics."""


class Subscribe(Request, frozen=True):
    """A request to stream the event log."""

    after: Annotated[int, Meta(ge=0)] | None = None
    types: list[str] = []
    endpoint_id: Key | None = None
    client_id: Key | None = None


OPERATIONS: Final[dict[str, type[Request]]] = {
    "ping": Ping, "register": Register, "attach": Attach, "heartbeat": Heartbeat, "activity": HookActivity,
    "detach": Detach, "endpoints": Endpoints, "sessions": Sessions, "send": Send, "message": GetMessage,
    "history": History, "ack": Ack, "retry": Retry, "stats": Stats, "subscribe": Subscribe,
    "withdraw": GetMessage, "alias": Alias,
}  # fmt: skip


def parse(line: bytes) -> dict[str, Any]:
    """Parse a request line. Raises `LineTooLong`, `InvalidUtf8` or `InvalidJson`."""
    if len(line) > limits.LINE_BYTES_MAX:
        raise LineTooLong(limit=limits.LINE_BYTES_MAX)
    try:
        text = line.decode("utf-8")
    except UnicodeDecodeError as error:
        raise InvalidUtf8 from error
    try:
        value = json.loads(
            text,
            parse_constant=_reject_constant,
            parse_float=_double,
            parse_int=_integer,
            object_pairs_hook=_reject_duplicates,
        )
        if not isinstance(value, dict):
            raise ValueError("the top-level value is not an object")
        # Raises `UnicodeEncodeError` for a lone surrogate.
        json.dumps(value, ensure_ascii=False).encode("utf-8")
    except UnicodeEncodeError as error:
        raise InvalidJson("the request is not valid Unicode: it contains a lone surrogate") from error
    except (ValueError, RecursionError) as error:
        raise InvalidJson(f"not a valid JSON object: {str(error)[:160]}") from error
    return value


def _reject_constant(word: str) -> NoReturn:
    raise ValueError(f"{word} is not valid JSON")


def _double(digits: str) -> float:
    number = float(digits)
    if isinf(number):
        raise ValueError(f"{digits[:40]} is too large for a double")
    return number


def _integer(digits: str) -> int:
    number = int(digits)
    if not -(2**63) <= number < 2**64:
        raise ValueError(f"{digits[:40]} does not fit in 64 bits: send it as a string")
    return number


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("duplicate key")
    return members


def decode_request(request: dict[str, Any], kind: type[Request]) -> Any:
    """Convert a parsed request to its struct, or raise `InvalidRequest` with the invalid field's path."""
    try:
        return msgspec.convert(request, kind)
    except msgspec.ValidationError as error:
        detail = str(error)
        # msgspec puts the path last in its message, in backticks.
        field = detail.rsplit("`", 2)[-2].removeprefix("$.") if "`" in detail else None
        raise InvalidRequest(detail[:200], field=field) from error


def check_version(request: dict[str, Any]) -> None:
    """Reject a request that uses another major protocol version or needs a capability this service lacks.

    Only `ping` may omit the version.
    """
    protocol = request.get("protocol", PROTOCOL if request.get("op") == "ping" else None)
    if not isinstance(protocol, str) or protocol.split(".")[0] != PROTOCOL.split(".")[0]:
        raise ProtocolMismatch(
            f"the request's `protocol` is missing or unsupported: this service supports protocol {PROTOCOL}",
            supported=[PROTOCOL],
        )
    required = request.get("require", [])
    if not isinstance(required, list):
        raise InvalidRequest(
            "the `require` field must be a list of the service features that the request needs, such as "
            "send_dry_run_v1",
            field="require",
        )
    if missing := [capability for capability in required if capability not in CAPABILITIES]:
        raise MissingCapability(missing=missing)


def response_line(request: dict[str, Any], fields: dict[str, Any]) -> bytes:
    """Encode a success response."""
    return line_of({"ok": True, **_envelope(request), **fields})


def error_line(request: dict[str, Any], error: WakeError) -> bytes:
    """Encode an error response."""
    return line_of({"ok": False, **_envelope(request), "error": error.wire()})


def line_of(value: dict[str, Any]) -> bytes:
    """Encode an object as a JSON line."""
    return msgspec.json.encode(value) + b"\n"


def _envelope(request: dict[str, Any]) -> dict[str, Any]:
    envelope: dict[str, Any] = {"protocol": PROTOCOL}
    op = request.get("op")
    if isinstance(op, str):
        envelope["op"] = op[:64]
    request_id = request.get("id")
    if isinstance(request_id, str | int):
        envelope["id"] = request_id
    return envelope
