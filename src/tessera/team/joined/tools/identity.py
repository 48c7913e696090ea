"""Put a joined agent's name on its requests, so that it neither repeats nor chooses it."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from tessera.mcp.tool_catalog import Execute, Tool
from tessera.queue.models import Empty
from tessera.team.joined import program_pauses, task_wakes
from tessera.team.joined.joined_session import JoinedSession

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


async def execute_as(run: Execute, session: JoinedSession, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run an operation with `run`, as the agent of `session`."""
    if tool.row.name != "claim":
        return await run(tool, arguments)
    requests = await asyncio.to_thread(_unpaused_claims, session, arguments)
    response = Empty(PAUSED_RETRY_SECONDS)
    if not requests:
        await asyncio.sleep(arguments.get("wait_seconds") or 0)
    for request in requests:
        response = await run(tool, {**request, "addresses": task_wakes.addresses(session.member)})
        if not isinstance(response, Empty):
            break
    return response


def _unpaused_claims(session: JoinedSession, arguments: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the claims that leave out what the agent's program is paused for. Usually that is nothing."""
    queues = arguments.get("queues") or [arguments["queue"]]
    pauses = {
        each: program_pauses.of_program(session.store(), each, session.member.program) for each in queues
    }
    if not any(pauses.values()):
        return [arguments]
    requests = []
    for queue, pause in pauses.items():
        wanted = arguments.get("kinds")
        kinds = [each for each in pause.other_kinds if each in (wanted or [each])] if pause else wanted
        if kinds or not pause:
            requests.append({**arguments, "queue": queue, "queues": None, "kinds": kinds})
    return requests
