"""Call a joined agent's tools on the store, and add a briefing to each task that it claims."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera.mcp.declarations import Result
from tessera.mcp.tool_catalog import Execute, Tool, internal
from tessera.mcp.tool_server import Form
from tessera.models import Claimed, Lease
from tessera.team.joined import checkouts, notices
from tessera.team.joined.claims import lookups, titles
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.tools import tool_sets
from tessera.team.joined.tools.briefing import Briefing

RESULT_BYTES_MAX: Final = 11_400  # Codex shows 12,000, and news may follow
BRIEFING_BYTES_MAX: Final = 6_000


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
            return notices.attach(
                name, result, await titles.titles_in_chunk(result.text or "", self._execute)
            )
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
        async with lookups.optional_lookup():
            omitted = msgspec.json.decode(shown).get("lease", {}).get("to_read", {})
            shows_notes = isinstance(claim, Lease) and "notes" not in omitted
            store = await asyncio.to_thread(self._session.store)
            await asyncio.to_thread(briefing.collect, store, claim, shows_notes=shows_notes)
        return briefing.notes(min(BRIEFING_BYTES_MAX, RESULT_BYTES_MAX - len(shown)))

    async def _record_checkout(self, task_id: object, token: object) -> None:
        session = self._session
        async with lookups.optional_lookup():
            if own := await asyncio.to_thread(session.checkouts.own, session.name):
                append = internal("append_transcript")
                request = {"task_id": task_id, "fencing_token": token, "first_number": 1, "entries": []}
                stored = await self._execute(append, request)
                entry = {
                    "kind": "notice",
                    "label": checkouts.LABEL,
                    "text": msgspec.json.encode(own).decode(),
                }
                await self._execute(append, request | {"first_number": stored.number + 1, "entries": [entry]})

    def _offer(self, task_id: str, result: Result, notes: list[str]) -> Result:
        """List the notes in `to_read`, because a lite claim has no field for them."""
        self._to_read[task_id] = notes
        fields = msgspec.json.decode(msgspec.json.encode(result.structured), type=dict[str, msgspec.Raw])
        to_read = msgspec.json.decode(fields["to_read"]) | {"notes": len(msgspec.json.encode(notes))}
        return replace(result, structured=msgspec.Raw(msgspec.json.encode(fields | {"to_read": to_read})))
