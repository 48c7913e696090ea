"""List and call Tessera's MCP tools, independently of the transport and the store.

An agent is "held" if a worker runs it and holds its lease. Such an agent cannot do what is the worker's job:
claiming and submitting the task, saving its checkpoint, and asking people to approve the agent's actions.

A `Form` names a set of tools: core or all, each in a regular version, a short one that uses fewer tokens, and
one for agents that have joined a queue.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from tessera.core.errors import Forbidden
from tessera.mcp import tool_texts
from tessera.mcp.declarations import Result, find

if TYPE_CHECKING:
    from tessera.mcp.tool_catalog import Execute, Tool

Form = Literal["core", "all", "short", "short-all", "joined", "joined-all"]
# The worker claims and submits, and only people answer.
HIDDEN_TOOLS: Final = frozenset(("queues", "claim", "claim_next", "submit", "release", "resume", "answer"))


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


def instructions(form: Form, *, held: bool = False) -> str:
    """Return what a model reads about a tool set. Set `held` if a worker has claimed the task for it."""
    if held:
        return tool_texts.HELD_INSTRUCTIONS
    if form.startswith("joined"):
        return tool_texts.JOINED_INSTRUCTIONS
    return tool_texts.SHORT_INSTRUCTIONS if form.startswith("short") else tool_texts.INSTRUCTIONS


async def call(
    form: Form, name: str, arguments: dict[str, Any], execute: Execute, *, held: bool = False
) -> Result:
    """Call the MCP tool `name` and return its result. Raise `UnknownTool` if the tool is unknown.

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
    """Call one of the `offered` tools. Raise `UnknownTool` if none has this name."""
    tool = find({} if held and name in HIDDEN_TOOLS else offered, name)

    async def execute_held(tool: Tool, arguments: dict[str, Any]) -> Any:
        check_held_call(tool.row.name, arguments)
        return await execute(tool, arguments)

    return await tool.function(tool, arguments, execute_held if held else execute)


def list_file(form: Form) -> Path:
    """Return the path of the generated JSON file that lists the tools of a tool set, such as `core`."""
    return Path(__file__).with_name(f"{form}.json")


def listed(form: Form, *, held: bool = False) -> list[dict[str, Any]]:
    """Return a tool set's entries in `tools/list`. `held` hides what only the worker may do."""
    entries: list[dict[str, Any]] = msgspec.json.decode(list_file(form).read_bytes())
    if not held:
        return entries
    for entry in entries:
        entry["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [entry for entry in entries if entry["name"] not in HIDDEN_TOOLS]


def tools(form: Form) -> dict[str, Tool]:
    """Return a tool set by name. Those of joined agents are in `team/tools`."""
    from tessera.mcp.short_tools import short_catalog
    from tessera.mcp.tool_catalog import catalog

    wide = form.endswith("all")
    return short_catalog(wide) if form.startswith("short") else catalog(wide)


def check_held_call(operation: str, fields: Mapping[str, Any]) -> None:
    """Raise `Forbidden` if an agent's tool call saves a checkpoint, which only its worker may do."""
    if operation == "heartbeat" and fields.get("checkpoint") is not None:
        raise Forbidden(
            "agents cannot save a checkpoint here: the task's checkpoint belongs to its worker, "
            "the process that runs the agent",
            next="Save your state with the `note` tool instead, if you have that tool.",
        )
