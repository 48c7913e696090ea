"""The regular MCP tools, each generated from one of Tessera's API operations.

`short_tools` has versions that use fewer tokens.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, Final, get_args

import msgspec

from tessera.api.operations import SURFACE, Row
from tessera.core.canonical_json import request_json
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import TOOL_WAIT_SECONDS_MAX
from tessera.core.purposes import RESERVED_FIELDS
from tessera.mcp import tool_results, tool_texts
from tessera.mcp.declarations import Declaration, Result, hints
from tessera.mcp.redacted_errors import redact_errors
from tessera.mcp.tool_schemas import input_schema, output_schema, tagged_output_schema
from tessera.models import Claim, ClaimAnswer, Empty, Lease, Model, decode
from tessera.queue import long_polling

_REPEATABLE: Final = frozenset({"heartbeat", "submit"})  # idempotent
_DESTRUCTIVE: Final = frozenset({"cancel"})  # irreversible
_SERVER_FIELDS: Final = frozenset({"addresses", "handover", "runner", "sender"})  # a model cannot set them
_encode = msgspec.json.Encoder().encode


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
        return _encode(redact_errors(response) if short else response)


async def _run(tool: Tool, arguments: dict[str, Any], execute: Execute) -> Result:
    """Call a tool and return its result. If the operation fails, return the error as text.

    An error would not match the tool's output schema, so it is not sent as `structuredContent`.
    """
    try:
        return tool_results.structured_and_text(tool.encode(await execute(tool, arguments)))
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
    rows = (row for row in SURFACE.values() if row.tool == "core" or (wide and row.tool))
    return {row.name: tool_of(row) for row in rows}


@cache
def internal(operation: str) -> Tool:
    """Return an unlisted tool, with which the server runs an operation on the agent's behalf."""
    row = SURFACE[operation]
    return Tool(
        row=row,
        name=operation,
        description="",
        request=row.request,
        function=_run,
        takes={},
        is_internal=True,
    )


def tool_of(row: Row) -> Tool:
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
