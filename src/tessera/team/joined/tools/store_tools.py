"""Call an agent's tools on the store under its name, and add a briefing to each task that it claims.

A *briefing* has the task's background, such as earlier failures. A `form` is a set of MCP tools. `claim_next`
makes a *lite claim*, a second kind of claim whose result lists in `to_read` what the agent can fetch with
`read`.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera.mcp.declarations import Result
from tessera.mcp.tool_catalog import Execute, Tool, internal
from tessera.mcp.tool_server import Form
from tessera.models import Claimed, Lease
from tessera.queue.models import Empty
from tessera.team.joined import checkouts, notices, program_pauses, task_wakes
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.tools import tool_sets
from tessera.team.joined.tools.briefing import Briefing, optional_lookup, titles_in_chunk

RESULT_BYTES_MAX: Final = 11_400  # Codex shows 12,000, and news may follow
BRIEFING_BYTES_MAX: Final = 6_000
PAUSED_RETRY_SECONDS: Final = 60


class StoreTools:
    """The tools of one conversation that run an operation."""

    def __init__(self, form: Form, execute: Execute, session: JoinedSession) -> None:
        self._form = form
        self._execute = execute
        self._session = session
        self._to_read: dict[str, list[str]] = {}  # the briefings of lite claims, by task id

    async def call(self, name: str, arguments: dict[str, Any]) -> Result:
        """Call a tool."""
        if name in ("claim", "claim_next"):
            return await self._claim(name, arguments)
        if name == "submit":
            await self._record_checkout(arguments.get("task_id"), arguments.get("fencing_token"))
        result = await tool_sets.call(self._form, name, arguments, self._execute)
        if name != "read" or result.is_error:
            return result
        if arguments["part"] == "notes":
            return notices.attach(name, result, self._to_read.get(arguments["task_id"], []))
        if arguments["part"] in ("children", "dependencies"):
            return notices.attach(name, result, await titles_in_chunk(result.text or "", self._execute))
        return result

    async def _claim(self, name: str, arguments: dict[str, Any]) -> Result:
        claims: list[Lease | Claimed] = []

        async def execute(tool: Tool, request: dict[str, Any]) -> Any:
            response = await self._execute(tool, request)
            if isinstance(response, Lease | Claimed):
                claims.append(response)
            return response

        result = await tool_sets.call(self._form, name, arguments, execute)
        if result.is_error or not claims:
            return result
        notes = await self._briefing(claims[0], msgspec.json.encode(result.structured))
        if name == "claim":
            await asyncio.to_thread(
                self._session.checkouts.note, claims[0].task_id, self._session.name, "tried"
            )
            return notices.attach(name, result, notes)
        self._to_read.pop(claims[0].task_id, None)
        return self._offer(claims[0].task_id, result, notes) if notes else result

    async def _briefing(self, claim: Lease | Claimed, shown: bytes) -> list[str]:
        briefing = Briefing(self._session.checkouts)
        async with optional_lookup():
            omitted = msgspec.json.decode(shown).get("lease", {}).get("to_read", {})
            shows_notes = isinstance(claim, Lease) and "notes" not in omitted
            store = await asyncio.to_thread(self._session.store)
            await asyncio.to_thread(briefing.collect, store, claim, shows_notes=shows_notes)
        return briefing.notes(min(BRIEFING_BYTES_MAX, RESULT_BYTES_MAX - len(shown)))

    async def _record_checkout(self, task_id: object, token: object) -> None:
        session = self._session
        async with optional_lookup():
            if checkout := await asyncio.to_thread(session.checkouts.own, session.name):
                append = internal("append_transcript")
                request = {"task_id": task_id, "fencing_token": token, "first_number": 1, "entries": []}
                # Appending nothing returns the number of the transcript's last entry.
                stored = await self._execute(append, request)
                entry = {
                    "kind": "notice",
                    "label": checkouts.LABEL,
                    "text": msgspec.json.encode(checkout).decode(),
                }
                await self._execute(append, request | {"first_number": stored.number + 1, "entries": [entry]})

    def _offer(self, task_id: str, result: Result, notes: list[str]) -> Result:
        """List the notes in `to_read`, because a lite claim has no field for them."""
        self._to_read[task_id] = notes
        fields = msgspec.json.decode(msgspec.json.encode(result.structured), type=dict[str, msgspec.Raw])
        to_read = msgspec.json.decode(fields["to_read"]) | {"notes": len(msgspec.json.encode(notes))}
        return replace(result, structured=msgspec.Raw(msgspec.json.encode(fields | {"to_read": to_read})))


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
        name: program_pauses.current_pause(session.store(), name, session.member.program) for name in queues
    }
    if not any(pauses.values()):
        return [arguments]
    requests = []
    for queue, pause in pauses.items():
        wanted = arguments.get("kinds")
        kinds = [kind for kind in pause.other_kinds if kind in (wanted or [kind])] if pause else wanted
        if kinds or not pause:
            requests.append({**arguments, "queue": queue, "queues": None, "kinds": kinds})
    return requests
