"""Generate the lists of MCP tools, which the server reads so that it starts quickly."""

from __future__ import annotations

from pathlib import Path
from typing import get_args

from tessera.mcp import tool_server
from tessera.team.joined.tools import tool_sets


def files() -> dict[Path, str]:
    """Return the list of each tool set, by path."""
    return {tool_server.list_file(form): tool_sets.tool_list(form) for form in get_args(tool_server.Form)}
