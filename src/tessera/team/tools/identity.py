"""Put a joined agent's name on its requests, so that it neither repeats nor chooses it."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.features.queue.models import Empty
from tessera.mcp.tool_catalog import Execute, Tool
from tessera.team import program_pauses, task_wakes
from tessera.team.sessions.joined_session import JoinedSession

PAUSED_RETRY_SECONDS: Final = 60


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
        queues = arguments.get("queues") or [arguments["queue"]]
        unpaused = await asyncio.to_thread(_unpaused, session, queues)
        if not unpaused:
            return Empty(PAUSED_RETRY_SECONDS)
        arguments = arguments if unpaused == queues else {**arguments, "queues": unpaused}
        try:
            return await run(tool, {**arguments, "addresses": task_wakes.addresses(session.member)})
        except InvalidRequest as error:
            if not task_wakes.lacks_addresses(error):
                raise
    return await run(tool, arguments)


def _unpaused(session: JoinedSession, queues: list[str]) -> list[str]:
    return [
        each for each in queues if not program_pauses.until(session.store(), each, session.member.program)
    ]
