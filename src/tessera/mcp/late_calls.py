"""Accept a tool call that arrives after its lease expired, if no other worker has had the task.

The store never accepts the stale token. The task is reclaimed, and the call is repeated under the new lease.
A repeated reclaim returns that same lease, so the agent can keep using its token and no state is needed here.

Why: docs/decisions/clients-and-workers.md#mcp-agents-keep-their-work
"""

from __future__ import annotations

from typing import Any, Final

from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied, StaleLease, Unavailable
from tessera.mcp.tool_catalog import Execute, Tool, internal

ENDS_LEASE: Final = frozenset({"submit", "split", "park", "release"})


async def run_or_reclaim(execute: Execute, tool: Tool, arguments: dict[str, Any]) -> Any:
    """Run a tool's operation, under a new lease if the caller's has expired and can be reclaimed."""
    try:
        return await execute(tool, arguments)
    except (StaleLease, ScopeDenied) as stale:  # the second follows a rotation of the API key
        if isinstance(stale, ScopeDenied) and arguments.get("fencing_token") is None:
            raise
        request = {name: arguments.get(name) for name in ("task_id", "fencing_token")}
        after_deadline = tool.row.name in ENDS_LEASE or bool(arguments.get("renew"))
        try:
            lease = await execute(internal("reclaim"), {**request, "after_deadline": after_deadline})
        except Unavailable:  # a proxy's refusal of an upload is also an `InvalidRequest`
            raise
        except (Forbidden, InvalidRequest, NotFound, ScopeDenied):
            raise stale from None  # a lite task, or another key's lease
    return await execute(tool, {**arguments, "fencing_token": lease.fencing_token})
