"""Which verbs are tools, and everything that a client is told of each."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import UNSET, Struct, UnsetType, structs

from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import TOOL_WAIT_SECONDS_MAX
from tessera.core.models import Model, decode
from tessera.mcp import tool_results, tool_texts
from tessera.mcp.protocol import Result
from tessera.mcp.tool_schemas import Schema, input_schema, output_schema
from tessera.queue import waitable
from tessera.queue.models import NEWER, Claim, Empty, Lease, TaskView
from tessera.surface import SURFACE, Row

_REPEATABLE: Final = frozenset({"heartbeat", "submit"})  # twice the same does no more than once
_ENDING: Final = frozenset({"cancel"})  # what cannot be undone
_encode = msgspec.json.Encoder().encode


class Claimed(Model, frozen=True):
    """A claim's answer as a tool gives it: a lease, or null and when to come back."""

    lease: Lease | None
    retry_after_seconds: int | UnsetType = UNSET


Carry = Callable[["Tool", dict[str, Any]], Awaitable[Any]]  # carries out a tool's verb with these arguments


class Tool(Struct, frozen=True):
    """One verb as a tool."""

    row: Row
    name: str
    title: str
    description: str
    takes: Schema
    gives: Schema
    reads: bool
    repeatable: bool
    ending: bool
    hidden: frozenset[str]  # fields of the verb that the tool does not have

    def ask(self, arguments: dict[str, Any]) -> tuple[Model, bytes]:
        """What the verb is asked, and the same as JSON. Refuses unknown and wrong arguments with
        `invalid_request`, and repeats nothing of them but their names.
        """
        if newer := self.hidden & arguments.keys():
            raise InvalidRequest(f"Unknown field '{min(newer)}'")
        document = strict_json(arguments)
        for name in waitable.FIELDS:  # first, for a verb's own bound is wider
            if isinstance(wait := arguments.get(name), int | float) and wait > TOOL_WAIT_SECONDS_MAX:
                raise InvalidRequest(f"{name}: at most {TOOL_WAIT_SECONDS_MAX} seconds over MCP")
        return decode(document, self.row.ask), document

    async def run(self, arguments: dict[str, Any], carry: Carry) -> Result:
        """Call the tool. A refusal is a result for the model to read. It is no structured content: that is
        promised to fit the tool's output schema.
        """
        try:
            return tool_results.told_twice(self.answer(await carry(self, arguments)))
        except TesseraError as refusal:
            return Result(problem(refusal).decode(), is_error=True)

    def listed(self) -> dict[str, Any]:
        """What a client is told of it."""
        return {
            "name": self.name,
            "title": self.title,
            "description": self.description,
            "inputSchema": self.takes,
            "outputSchema": self.gives,
            "annotations": {
                "readOnlyHint": self.reads,
                "destructiveHint": self.ending,
                "idempotentHint": self.repeatable,
                "openWorldHint": False,
            },
        }

    def answer(self, answer: Any) -> bytes:
        """The result's JSON: what a service answers over HTTP; a claim's says in words that there is none."""
        if issubclass(self.row.ask, Claim):
            if isinstance(answer, Empty):
                answer = Claimed(None, answer.retry_after_seconds)
            else:
                answer = Claimed(answer)
        if isinstance(answer, TaskView):
            newer = self.hidden.intersection(answer.__struct_fields__)
            answer = structs.replace(answer, **dict.fromkeys(newer, UNSET))
        return _encode(answer)


def problem(refusal: TesseraError) -> bytes:
    """A refusal's problem document, with what to do next. Of what is unforeseen no detail leaves."""
    if type(refusal) is TesseraError:
        refusal = TesseraError()
    document = refusal.problem()
    document.setdefault("next", tool_texts.NEXT.get(refusal.code, tool_texts.NEXT_ELSE))
    return _encode(document)


@cache
def catalog(wide: bool) -> dict[str, Tool]:
    """The tools by name: the seven of a worker, or with them those for enqueuing, looking and sharing."""
    rows = (row for row in SURFACE.values() if row.tool == "core" or (wide and row.tool))
    return {row.name: tool_of(row, NEWER.get(row.name, frozenset())) for row in rows}


def tool_of(row: Row, hidden: frozenset[str] = frozenset()) -> Tool:
    """A verb as a tool that takes all fields but the `hidden` ones. What it gives stays as released."""
    name = row.name
    answer = Claimed if issubclass(row.ask, Claim) else row.answer
    required = frozenset({row.header} if row.header is not None and row.needs_header else ())
    takes = input_schema(row.ask, tool_texts.FIELDS.get(name, {}), required, hidden)
    for wait in waitable.FIELDS:
        if wait in takes["properties"]:
            takes["properties"][wait]["maximum"] = TOOL_WAIT_SECONDS_MAX
    return Tool(
        row,
        name,
        tool_texts.TITLES[name],
        tool_texts.DESCRIPTIONS[name],
        takes,
        output_schema(answer, NEWER.get(name, frozenset())),
        row.reads,
        row.reads or name in _REPEATABLE,
        name in _ENDING,
        hidden,
    )
