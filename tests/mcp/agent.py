"""An agent that calls the tools in this process."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import Any

import tessera
from tessera.core.runtime import runtime_of
from tessera.mcp import tool_catalog
from tessera.mcp.tool_catalog import Tool
from tessera.team.joined.conversation import Holder
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.lease_files import LeaseTokens
from tessera.team.joined.tools import tool_sets

FORMS = ("core", "all", "short", "short-all")
ENDINGS = {  # each tool's arguments, and the task's state afterwards
    "submit": ({"output": "work", "idempotency_key": "t:1"}, "done"),
    "split": ({"children": [{"brief": {}}]}, "waiting"),
    "park": ({"reason": "Which licence?"}, "waiting"),
    "release": ({}, "ready"),
}
LEASE = {"task_id": "t", "fencing_token": 1}


class Agent:
    """The tools as the stdio server runs them, or as the service does if `stateless`."""

    upload_seconds = 0

    def __init__(self, store: tessera.Tessera, form="short", *, stateless=False, holder=None, tokens=None):
        async def execute(tool: Tool, arguments: dict[str, Any]) -> Any:
            if tool.row.name == "submit" and self.upload_seconds:
                await asyncio.sleep(self.upload_seconds)
            return store.door.call(tool.row.name, tool.ask(arguments)[1])

        session = AgentSession(execute, holder or Holder(), LeaseTokens(tokens), runtime_of(store.door), form)
        self.disconnect = session.close
        self._form = form
        self._execute = partial(tool_catalog.run_or_reclaim, execute) if stateless else session.execute

    async def call(self, tool: str, **arguments: Any) -> Any:
        """Return a tool's structured result, its text, or its error document."""
        result = await tool_sets.call(self._form, tool, arguments, self._execute)
        if result.is_error:
            return json.loads(result.text)
        return json.loads(bytes(result.structured)) if result.structured else result.text

    def __call__(self, tool: str, **arguments: Any) -> Any:
        return asyncio.run(self.call(tool, **arguments))
