"""The regular MCP tools: build each from an API operation, run it, and encode its result.

A `Row` is an operation's entry in the table of `api/operations.py`. A tool runs it through an `Execute`
function, which the server supplies for its store. `short_tools` has versions that use fewer tokens.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, Final, get_args

import msgspec
from msgspec import Raw, structs

from tessera.api.operations import OPERATIONS, Row
from tessera.core.canonical_json import request_json
from tessera.core.errors import (
    Forbidden,
    InvalidRequest,
    NotFound,
    ScopeDenied,
    StaleLease,
    TesseraError,
    Unavailable,
)
from tessera.core.limits import TOOL_WAIT_SECONDS_MAX
from tessera.core.purposes import RESERVED_FIELDS
from tessera.core.redaction import redact
from tessera.mcp import tool_texts
from tessera.mcp.declarations import Declaration, Result, hints
from tessera.mcp.tool_schemas import input_schema, output_schema, tagged_output_schema
from tessera.models import Claim, ClaimAnswer, Empty, Lease, Model, decode
from tessera.queue import long_polling

_REPEATABLE: Final = frozenset({"heartbeat", "submit"})  # idempotent
_DESTRUCTIVE: Final = frozenset({"cancel"})  # irreversible
# A model cannot set these.
_SERVER_FIELDS: Final = frozenset(
    {"addresses", "handover", "layout", "max_attempts", "only_addressed", "runner", "sender"}
)
_encode = msgspec.json.Encoder().encode
ENDS_LEASE: Final = frozenset({"submit", "split", "park", "release"})
LEVELS_MAX: Final = 150  # many clients' parsers fail at 200 levels, including the message's envelope


class ClaimResult(Model, frozen=True):
    """The result of the `claim` tool. If no task was claimed, `lease` is null and a retry delay is given."""

    lease: Lease | None
    retry_after_seconds: int | msgspec.UnsetType = msgspec.UNSET


class WillBeWoken(Empty, frozen=True):
    """The response to a claim that found no task, for an agent that will be woken when there is one."""


# Runs a tool's operation with the given arguments.
Execute = Callable[["Tool", dict[str, Any]], Awaitable[Any]]


class Tool(Declaration, frozen=True, kw_only=True):
    """An operation exposed as an MCP tool. Its `function` takes the tool, the arguments and an `Execute`."""

    row: Row
    hidden: frozenset[str] = frozenset()  # request fields that the tool does not offer
    fill_in: Callable[[dict[str, Any]], dict[str, Any]] = dict  # turns the model's arguments into a request's
    is_internal: bool = False  # Tessera itself calls it, and may set the reserved fields

    def ask(self, arguments: dict[str, Any]) -> tuple[Model, bytes]:
        """Complete and validate arguments, and return the request and its JSON encoding.

        Raise `InvalidRequest` for unknown or invalid arguments. The error message names the arguments but
        never includes their values.
        """
        arguments = self.fill_in(arguments)
        reserved = () if self.is_internal else RESERVED_FIELDS.get(self.row.name, ())
        if unknown := self.hidden.union(reserved) & arguments.keys():
            raise InvalidRequest(f"Unknown field '{min(unknown)}'")
        if issubclass(self.request, Claim):
            arguments = {**arguments, "runner": "program"}
        document = request_json(self.row.name, arguments)
        for name in long_polling.FIELDS:  # checked first, because the operation's own limit is higher
            wait = arguments.get(name)
            if isinstance(wait, int | float) and wait > TOOL_WAIT_SECONDS_MAX:
                raise InvalidRequest(f"{name}: an MCP call can wait at most {TOOL_WAIT_SECONDS_MAX} seconds")
        return decode(document, self.request), document

    def encode(self, response: Any, *, short: bool = False) -> bytes:
        """Encode a response as the JSON that the HTTP API would return. If `short`, errors are redacted.

        The response to a claim is wrapped in `ClaimResult`, whose `lease` is null if no task was claimed.
        """
        if issubclass(self.request, Claim):
            is_empty = isinstance(response, Empty)
            response = ClaimResult(None, response.retry_after_seconds) if is_empty else ClaimResult(response)
        return _encode(_redact_errors(response) if short else response)


async def _run(tool: Tool, arguments: dict[str, Any], execute: Execute) -> Result:
    """Call a tool and return its result. If the operation fails, return the error as text.

    An error would not match the tool's output schema, so it is not sent as `structuredContent`.
    """
    try:
        return _structured_and_text(tool.encode(await execute(tool, arguments)))
    except TesseraError as error:
        return Result(problem(error).decode(), is_error=True)


def problem(error: TesseraError) -> bytes:
    """Encode an error as a JSON problem document, with advice on what to do in its `next` field.

    The detail of an internal error is replaced by a generic message.
    """
    if type(error) is TesseraError:
        error = TesseraError()
    document = error.problem()
    if "`claim-next`" in error.detail:
        document["next"] = tool_texts.NEXT_LITE
    document.setdefault("next", tool_texts.NEXT.get(error.code, tool_texts.NEXT_ELSE))
    return _encode(document)


@cache
def catalog(wide: bool) -> dict[str, Tool]:
    """Return the seven tools that a worker needs, keyed by name.

    With `wide`, also include all other tools, such as those for enqueuing tasks, searching, and reading or
    writing records and feeds.
    """
    rows = (row for row in OPERATIONS.values() if row.tool == "core" or (wide and row.tool))
    return {row.name: _tool_of(row) for row in rows}


@cache
def internal(operation: str) -> Tool:
    """Return an unlisted tool, with which the server runs an operation on the agent's behalf."""
    row = OPERATIONS[operation]
    return Tool(
        row=row,
        name=operation,
        description="",
        request=row.request,
        function=_run,
        takes={},
        is_internal=True,
    )


def _tool_of(row: Row) -> Tool:
    """Build an operation's MCP tool."""
    name = row.name
    hidden = _SERVER_FIELDS.union(RESERVED_FIELDS.get(name, ()))
    response = ClaimResult if issubclass(row.request, Claim) else row.response
    required = frozenset({row.header} if row.header is not None and row.needs_header else ())
    takes = input_schema(row.request, tool_texts.FIELDS.get(name, {}), required, hidden)
    for wait in long_polling.FIELDS:
        if wait in takes["properties"]:
            takes["properties"][wait]["maximum"] = TOOL_WAIT_SECONDS_MAX
    return Tool(
        row=row,
        name=name,
        title=tool_texts.TITLES[name],
        description=tool_texts.DESCRIPTIONS[name],
        request=row.request,
        function=_run,
        takes=takes,
        gives=tagged_output_schema(get_args(ClaimAnswer))
        if name == "claim_next"
        else output_schema(response),
        annotations=hints(
            reads=row.reads, destructive=name in _DESTRUCTIVE, repeatable=row.reads or name in _REPEATABLE
        ),
        hidden=hidden,
    )


async def run_or_reclaim(execute: Execute, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run a tool's operation, under a new lease if the caller's has expired and can be reclaimed.

    That is possible if no other worker has had the task. The store never accepts the stale token, so the task
    is reclaimed and the call is repeated. A repeated reclaim returns that same lease, so the agent can keep
    using its token and no state is needed here.

    Why: docs/decisions/clients-and-workers.md#mcp-agents-keep-their-work
    """
    try:
        return await execute(tool, arguments)
    except (StaleLease, ScopeDenied) as stale:  # the second follows a rotation of the API key
        if isinstance(stale, ScopeDenied) and arguments.get("fencing_token") is None:
            raise
        request = {name: arguments.get(name) for name in ("task_id", "fencing_token")}
        after_deadline = tool.row.name in ENDS_LEASE or bool(arguments.get("renew"))
        try:
            lease = await execute(internal("reclaim"), {**request, "after_deadline": after_deadline})
        except Unavailable:  # a proxy's refusal of an upload is also an `InvalidRequest`
            raise
        except (Forbidden, InvalidRequest, NotFound, ScopeDenied):
            raise stale from None  # a lite task, or another key's lease
    return await execute(tool, {**arguments, "fencing_token": lease.fencing_token})


def _structured_and_text(document: bytes) -> Result:
    """Return a document as both text and structured content.

    Values that are nested too deeply become null in the structured content. The text is complete.
    """
    text = document.decode()
    return Result(text, _cut(json.loads(text), LEVELS_MAX) if is_deep(document) else Raw(document))


def structured_only(document: bytes) -> Result:
    """Wrap a JSON document in an MCP tool result, as `structuredContent` without a text copy.

    A deeply nested document is the exception, because clients cannot parse it. Its deepest levels are cut
    from `structuredContent`, and the full document is added as text.
    """
    return _structured_and_text(document) if is_deep(document) else Result(None, Raw(document))


def is_deep(document: bytes) -> bool:
    """Return True if a document is nested more deeply than clients can parse."""
    if document.count(b"{") + document.count(b"[") <= LEVELS_MAX:
        return False
    value = json.loads(document)
    return bool(_cut(value, LEVELS_MAX) != value)


def _cut(value: Any, levels: int) -> Any:
    if isinstance(value, dict):
        return {name: _cut(item, levels - 1) for name, item in value.items()} if levels else None
    if isinstance(value, list):
        return [_cut(item, levels - 1) for item in value] if levels else None
    return value


def _redact_errors(response: Any) -> Any:
    """Return a copy of a response with its `error` and `last_error` redacted, also in nested models."""
    if isinstance(response, list):
        return [_redact_errors(item) for item in response]
    if not isinstance(response, Model):
        return response
    fields = {
        name: redact(value) if name in ("error", "last_error") and value else _redact_errors(value)
        for name, value in structs.asdict(response).items()
    }
    return structs.replace(response, **fields)
