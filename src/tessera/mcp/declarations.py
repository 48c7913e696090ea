"""The records with which every MCP server declares a tool, and describes its calls and results."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping
from copy import deepcopy
from typing import Any, Final, Self, TypeVar

from msgspec import UNSET, Struct, structs

from tessera.core.names import VERSION

LIST_CACHE_MS: Final = 3_600_000  # how long clients may cache the tool list, which changes only on upgrade


class UnknownTool(Exception):
    """A client has called a tool that its server does not offer. This is a protocol error."""


class FormReply(Struct, frozen=True):
    """A client's reply to a form (an elicitation). Clients may decline or cancel without asking the user."""

    action: str
    content: dict[str, Any] | None = None


class Caller(Struct, frozen=True):
    """What a client sends with a tool call, apart from the arguments that its model has chosen."""

    thread: str = ""  # the id of the calling conversation, which only Codex sends
    takes_forms: bool = False  # the result may have `forms`
    replies: dict[str, FormReply] = {}  # to the `forms` of an earlier result, if the call is repeated
    traceparent: str | None = None


class Result(Struct, frozen=True):
    """A tool's result: text for the model, and structured content that matches the output schema."""

    text: str | None  # None if there is only structured content
    structured: Any = UNSET
    is_error: bool = False
    further_text: str | None = None  # a second block, for news that is not part of the result
    forms: dict[str, dict[str, Any]] = {}  # to show first; the client then repeats the call with the replies


class Offer(Struct, frozen=True):
    """What an MCP server offers to its clients.

    Attributes:
        instructions: What the model reads about the server.
        tools: Returns the entries of `tools/list`.
        call: Runs a tool, given its name and arguments. It is cancelled if the client cancels or leaves.
        instance: Makes Codex start the server with every conversation, and list it with this description.
            Codex otherwise reuses an earlier tool list, and starts the server only for the first tool call.
    """

    instructions: str
    tools: Callable[[], list[dict[str, Any]]]
    call: Callable[[Caller, str, dict[str, Any]], Awaitable[Result]]
    name: str = "tessera"
    instance: str | None = None

    def info(self) -> dict[str, Any]:
        """Return the server's `serverInfo`."""
        info = {"name": self.name, "title": self.name.capitalize().replace("-", " "), "version": VERSION}
        return info | ({"description": self.instance} if self.instance else {})

    def capabilities(self) -> dict[str, Any]:
        """Return the server's capabilities."""
        uncached = {"experimental": {"codex/tool-catalog-cache": {"cacheable": False}}}
        return {"tools": {"listChanged": False}, **(uncached if self.instance else {})}


class Declaration(Struct, frozen=True, kw_only=True):
    """An MCP tool: what `tools/list` says about it, and what a call runs.

    Attributes:
        request: The model of the arguments.
        function: Carries out a call. Its server passes the request, and what the tool acts on.
        takes: The input schema.
        gives: The output schema, or nothing for a tool that returns text.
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
    is_always_loaded: bool = False

    def listed(self) -> dict[str, Any]:
        """Return the tool's entry in `tools/list`."""
        entry = {
            "name": self.name,
            "title": self.title,
            "description": self.description,
            "inputSchema": self.takes,
            "outputSchema": self.gives,
            "annotations": self.annotations,
            "_meta": {"anthropic/alwaysLoad": True} if self.is_always_loaded else {},
        }
        return {name: value for name, value in entry.items() if value}

    def adapted(
        self, *, omitted: Collection[str] = (), optional: Collection[str] = (), **fields: Any
    ) -> Self:
        """Return a copy with other `fields`, whose schema lacks or does not require some arguments."""
        takes = deepcopy(self.takes)
        takes["properties"] = {
            name: schema for name, schema in takes["properties"].items() if name not in omitted
        }
        takes["required"] = [name for name in takes["required"] if name not in optional]
        return structs.replace(self, takes=takes, **fields)


D = TypeVar("D", bound=Declaration)


def by_name(*tools: D) -> dict[str, D]:
    """Return a tool set."""
    return {tool.name: tool for tool in tools}


def find(tools: Mapping[str, D], name: str) -> D:
    """Return the tool that a client calls. Raise `UnknownTool` if the set has no such tool."""
    if name not in tools:
        raise UnknownTool("unknown tool; call tools/list for the available tools")
    return tools[name]


def listing(tools: Mapping[str, Declaration]) -> list[dict[str, Any]]:
    """Return a tool set's entries in `tools/list`."""
    return [tool.listed() for tool in tools.values()]


def hints(*, reads: bool, destructive: bool, repeatable: bool) -> dict[str, bool]:
    """Return the complete annotations of a tool."""
    return {
        "readOnlyHint": reads,
        "destructiveHint": destructive,
        "idempotentHint": repeatable,
        "openWorldHint": False,
    }
