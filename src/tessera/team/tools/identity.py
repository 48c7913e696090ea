"""Put a joined agent's name on its requests, so that it neither repeats nor chooses it."""

from __future__ import annotations

from typing import Any

from tessera.core.errors import InvalidRequest
from tessera.mcp.tool_catalog import Execute, Tool
from tessera.team import task_wakes
from tessera.team.sessions.joined_session import JoinedSession


def with_identity(tool: str, arguments: dict[str, Any], name: str, queues: list[str]) -> dict[str, Any]:
    """Add a joined agent's name and queues to a tool's arguments."""
    match tool:
        case "claim" if arguments.get("queue") or arguments.get("queues"):
            return {**arguments, "worker": name}
        case "claim":
            return {**arguments, "worker": name, "queues": queues}
        case "note" | "answer":
            return {**arguments, "worker": name}
        case "get_record" | "put_record":
            return {**arguments, "store": arguments.get("store") or queues[0]}
    return arguments


async def execute(run: Execute, session: JoinedSession, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run an operation with `run`, as the agent of `session`."""
    if tool.row.name == "claim":
        try:
            return await run(tool, {**arguments, "addresses": task_wakes.addresses(session.member)})
        except InvalidRequest as error:
            if not task_wakes.lacks_addresses(error):
                raise
    return await run(tool, arguments)
