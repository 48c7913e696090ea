"""List and call the tools of any set, including those of joined agents."""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.mcp import tool_server
from tessera.mcp.protocol import Result
from tessera.mcp.tool_catalog import Execute, Tool
from tessera.mcp.tool_server import Form
from tessera.team.tools import peer_tools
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
    if form.startswith("joined"):
        listed += peer_tools.listed()
    return "[" + ",\n".join(msgspec.json.encode(tool).decode() for tool in listed) + "]\n"


def _store_tools(form: Form) -> dict[str, Tool]:
    return joined_catalog(form.endswith("all")) if form.startswith("joined") else tool_server.tools(form)
