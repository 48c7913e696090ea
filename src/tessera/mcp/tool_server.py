"""List and call Tessera's MCP tools, independently of the transport and the store."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import Raw

from tessera.mcp import held_tools, tool_texts
from tessera.mcp.declarations import find
from tessera.mcp.protocol import Result, Server

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Execute, Tool

Form = Literal["core", "all", "short", "short-all", "joined", "joined-all"]


def form(*, wide: bool, short: bool, joined: bool = False) -> Form:
    """Return the name of a tool set.

    `wide` selects all the tools instead of only the core worker tools. `short` selects versions that use
    fewer tokens, and `joined` those for an agent that has joined a queue.
    """
    if joined:
        return "joined-all" if wide else "joined"
    if short:
        return "short-all" if wide else "short"
    return "all" if wide else "core"


def server(form: Form, *, held: bool = False, is_team: bool = False) -> Server:
    """Return the MCP server for a tool set.

    Set `held` if a worker has already claimed the task on the agent's behalf. The server then hides tools
    such as `claim` and `submit`. Without `is_team`, it hides `next_task`, for which the client would have to
    ask its user if they have allowed the tools one by one.
    """
    is_short = form.startswith("short")
    instructions = tool_texts.SHORT_INSTRUCTIONS if is_short else tool_texts.INSTRUCTIONS
    if form.startswith("joined"):
        instructions = tool_texts.JOINED_INSTRUCTIONS
    if held:
        instructions = tool_texts.HELD_INSTRUCTIONS
    return Server("tessera", "Tessera", instructions, lambda: _listed(form, held, is_team))


async def call(
    form: Form, name: str, arguments: dict[str, Any], execute: Execute, *, held: bool = False
) -> Result:
    """Call the MCP tool `name` and return its result. Raise `Fault` if the tool is unknown.

    Args:
        form: The set of tools on offer, such as `core`.
        name: The tool's name.
        arguments: The tool's arguments.
        execute: Runs the tool's operation.
        held: True if the calling agent was started by a worker. Tools such as `claim` and `submit` are then
            disabled, because the worker does those steps.
    """
    return await call_among(tools(form), name, arguments, execute, held=held)


async def call_among(
    offered: dict[str, Tool], name: str, arguments: dict[str, Any], execute: Execute, *, held: bool = False
) -> Result:
    """Call one of the `offered` tools. Raise `Fault` if none has this name."""
    tool = find({} if held and name in held_tools.HIDDEN_TOOLS else offered, name)

    async def execute_held(tool: Tool, arguments: dict[str, Any]) -> Any:
        held_tools.check(tool.row.name, arguments)
        return await execute(tool, arguments)

    return await tool.function(tool, arguments, execute_held if held else execute)


def list_file(form: Form) -> Path:
    """Return the path of the generated JSON file that lists the tools of a tool set, such as `core`."""
    return Path(__file__).with_name(f"{form}.json")


@cache
def _listed(form: Form, held: bool, is_team: bool) -> Raw:
    listed = list_file(form).read_bytes()
    if form.startswith("joined") and not is_team:
        listed = msgspec.json.encode(
            [each for each in msgspec.json.decode(listed) if each["name"] != tool_texts.NEXT_TASK]
        )
    if held:
        listed = msgspec.json.encode(held_tools.offered(msgspec.json.decode(listed)))
    return Raw(listed.replace(b"\n", b""))  # a stdio message must be a single line


def tools(form: Form) -> dict[str, Tool]:
    """Return a tool set by name. Those of joined agents are in `team/tools`."""
    from tessera.mcp.short_tools import short_catalog
    from tessera.mcp.tool_catalog import catalog

    wide = form.endswith("all")
    return short_catalog(wide) if form.startswith("short") else catalog(wide)
