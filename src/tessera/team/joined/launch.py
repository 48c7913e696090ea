"""The settings with which an MCP client started `tessera mcp stdio`."""

from __future__ import annotations

import os
from typing import NamedTuple

from tessera.mcp.tool_server import Form


class Launch(NamedTuple):
    """The server's store, key and tools."""

    url: str
    key: str | None
    form: Form
    queues: list[str]  # that the agent's sessions join
    name: str  # of the server in the client's configuration

    @property
    def instance(self) -> str:
        """A description that no other running server has."""
        return f"Tessera, process {os.getpid()}"
