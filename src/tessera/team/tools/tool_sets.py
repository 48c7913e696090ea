"""List and call the tools of any set, including those of joined agents."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.core.models import Model
from tessera.mcp import tool_server
from tessera.mcp.protocol import Result
from tessera.mcp.tool_catalog import Execute, Tool
from tessera.mcp.tool_schemas import input_schema, shortened
from tessera.mcp.tool_server import Form
from tessera.team.tools import delegation_tools, peer_tools, search_tool
from tessera.team.tools.joined_tools import joined_catalog


async def call(form: Form, name: str, arguments: dict[str, Any], execute: Execute) -> Result:
    """Call a tool that runs an operation of the store. Raise `Fault` if the tool is unknown."""
    return await tool_server.call_among(_store_tools(form), name, arguments, execute)


def tool_list(form: Form) -> str:
    """Generate the tool list as JSON, one tool per line.

    Generating the list imports every model and operation, which would slow down the server's startup.
    `make generate` therefore saves the list to a file, and the server reads that file.
    """
    listed = [tool.listed() for tool in _store_tools(form).values()]
    listed += [_listed(name, *tool) for name, tool in own_tools(form).items()]
    return "[" + ",\n".join(msgspec.json.encode(tool).decode() for tool in listed) + "]\n"


def own_tools(form: Form) -> dict[str, tuple[type[Model], str, dict[str, str]]]:
    """Return the tools that the MCP server itself carries out. The wide set keeps the store's `cancel`."""
    tools = peer_tools.TOOLS | delegation_tools.TOOLS | search_tool.TOOLS if form.startswith("joined") else {}
    return {name: tool for name, tool in tools.items() if name not in _store_tools(form)}


def _listed(name: str, request: type[Model], description: str, texts: dict[str, str]) -> dict[str, Any]:
    return {
        "name": name,
        "description": description,
        "annotations": {"destructiveHint": False, "openWorldHint": False},
        "inputSchema": shortened(input_schema(request, texts, frozenset()), request.__struct_fields__),
    }


def _store_tools(form: Form) -> dict[str, Tool]:
    return joined_catalog(form.endswith("all")) if form.startswith("joined") else tool_server.tools(form)
