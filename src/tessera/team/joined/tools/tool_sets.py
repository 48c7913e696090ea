"""List and call the tools of any set, including those of joined agents."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.mcp import tool_server
from tessera.mcp.declarations import Declaration, Result
from tessera.mcp.tool_catalog import Execute, Tool
from tessera.team.joined.tools import delegation_tools, next_task, peer_tools, search_tool, settings_tool
from tessera.team.joined.tools.joined_tools import joined_catalog


async def call(form: tool_server.Form, name: str, arguments: dict[str, Any], execute: Execute) -> Result:
    """Call a tool that runs an operation of the store. Raise `UnknownTool` if the tool is unknown."""
    return await tool_server.call_among(_store_tools(form), name, arguments, execute)


def tool_list(form: tool_server.Form) -> str:
    """Generate the tool list as JSON, one tool per line.

    Generating the list imports every model and operation, which would slow down the server's startup.
    `make generate` therefore saves the list to a file, and the server reads that file.
    """
    tools = [*_store_tools(form).values(), *own_tools(form).values()]
    return "[" + ",\n".join(msgspec.json.encode(tool.listed()).decode() for tool in tools) + "]\n"


def own_tools(form: tool_server.Form) -> dict[str, Declaration]:
    """Return the tools that the MCP server itself carries out. The wide set keeps the store's `cancel`."""
    joined = (
        *peer_tools.TOOLS,
        *delegation_tools.TOOLS,
        search_tool.TOOL,
        next_task.TOOL,
        settings_tool.TOOL,
    )
    tools = joined if form.startswith("joined") else ()
    return {tool.name: tool for tool in tools if tool.name not in _store_tools(form)}


def _store_tools(form: tool_server.Form) -> dict[str, Tool]:
    return joined_catalog(form.endswith("all")) if form.startswith("joined") else tool_server.tools(form)
