"""The record with which every MCP server declares a tool."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from copy import deepcopy
from typing import Any, Self, TypeVar

import msgspec
from msgspec import Raw, Struct, structs

from tessera.mcp.protocol import INVALID_PARAMS, Fault


class Declaration(Struct, frozen=True, kw_only=True):
    """An MCP tool: what `tools/list` says about it, and what a call runs.

    Attributes:
        request: The model of the arguments.
        function: Carries out a call. Its server passes the request, and what the tool acts on.
        takes: The input schema.
        gives: The output schema, or nothing for a tool that returns text.
        is_short: True for the compact tools, whose entries have the annotations before the schemas.
        is_always_loaded: True if Claude Code should put the tool in every prompt, which saves a look-up.
    """

    name: str
    description: str
    request: type[Any]
    function: Callable[..., Any]
    takes: dict[str, Any]
    gives: dict[str, Any] = {}
    title: str = ""
    annotations: dict[str, bool] = {}
    is_short: bool = False
    is_always_loaded: bool = False

    def listed(self) -> dict[str, Any]:
        """Return the tool's entry in `tools/list`. Even its order is stable, because prompts are cached."""
        texts: dict[str, Any] = {"name": self.name, "title": self.title, "description": self.description}
        schemas = {"inputSchema": self.takes, "outputSchema": self.gives}
        behaviour = {"annotations": self.annotations}
        entry = texts | behaviour | schemas if self.is_short else texts | schemas | behaviour
        entry["_meta"] = {"anthropic/alwaysLoad": True} if self.is_always_loaded else {}
        return {name: value for name, value in entry.items() if value}

    def adapted(
        self, *, omitted: Collection[str] = (), optional: Collection[str] = (), **fields: Any
    ) -> Self:
        """Return a copy with other `fields`, whose schema lacks or does not require some arguments."""
        takes = deepcopy(self.takes)
        takes["properties"] = {
            name: each for name, each in takes["properties"].items() if name not in omitted
        }
        takes["required"] = [name for name in takes["required"] if name not in optional]
        return structs.replace(self, takes=takes, **fields)


D = TypeVar("D", bound=Declaration)


def by_name(*tools: D) -> dict[str, D]:
    """Return a tool set."""
    return {tool.name: tool for tool in tools}


def find(tools: Mapping[str, D], name: str) -> D:
    """Return the tool that a client calls. Raise `Fault` if the set has no such tool."""
    if name not in tools:
        raise Fault(INVALID_PARAMS, "unknown tool; call tools/list for the available tools")
    return tools[name]


def listing(tools: Mapping[str, Declaration]) -> Raw:
    """Encode a tool set for `tools/list`."""
    return Raw(msgspec.json.encode([tool.listed() for tool in tools.values()]))


def hints(*, reads: bool, destructive: bool, repeatable: bool) -> dict[str, bool]:
    """Return the complete annotations of a tool."""
    return {
        "readOnlyHint": reads,
        "destructiveHint": destructive,
        "idempotentHint": repeatable,
        "openWorldHint": False,
    }
