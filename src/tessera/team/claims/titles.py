"""Give titles to a task's children and dependencies, which the store lists only by id."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec import Raw

from tessera.core.limits import PAGE_MAX
from tessera.core.models import SLICE_BYTES_MAX
from tessera.features.queue.leasing.read_lease import chunk_of
from tessera.features.queue.models import ReadLease
from tessera.library.briefing.failures import UNREADABLE
from tessera.mcp.tool_catalog import Execute, Tool, internal
from tessera.team.claims import lookups

_PARTS: Final = ("children", "dependencies")


async def titles_of(task_ids: Sequence[str], execute: Execute) -> dict[str, str]:
    """Return titles by task id, for as many of the tasks as can be read in time."""
    titles: dict[str, str] = {}
    async with lookups.optional():
        for number, task_id in enumerate(task_ids, 1):
            if task_id in titles:
                continue
            with suppress(*UNREADABLE):
                titles[task_id] = (await execute(internal("handover"), {"task_id": task_id})).title
                if remaining := min(len(task_ids) - number, PAGE_MAX):  # siblings usually follow each other
                    page = await execute(internal("overview"), {"after": task_id, "limit": remaining})
                    titles |= {each.task_id: each.title for each in page.tasks}
    return titles


class TitledReads:
    """Runs one agent's operations, and adds the titles to the lists that were too large for its claim."""

    def __init__(self, execute: Execute) -> None:
        self._execute = execute
        self._lease = ("", 0)  # the task and token of the last read
        self._parts: dict[str, bytes] = {}  # kept, so that all chunks come from one text

    async def execute(self, tool: Tool, arguments: dict[str, Any]) -> Any:
        """Run a tool's operation."""
        if tool.row.name != "read_lease" or arguments.get("part") not in _PARTS:
            return await self._execute(tool, arguments)
        request = tool.ask(arguments)[0]
        assert isinstance(request, ReadLease)
        await self._execute(tool, {**arguments, "first": 0})  # only the lease's holder may read
        if self._lease != (request.task_id, request.fencing_token):
            self._lease = request.task_id, request.fencing_token
            self._parts = {}
        parts = self._parts  # a concurrent read may replace it
        if request.part not in parts:
            parts[request.part] = await self._titled(await self._whole(tool, arguments))
        return chunk_of(parts[request.part], request)

    async def _whole(self, tool: Tool, arguments: dict[str, Any]) -> str:
        texts = []
        first: int | None = 0
        while first is not None:
            chunk = await self._execute(tool, {**arguments, "first": first, "length": SLICE_BYTES_MAX})
            texts.append(chunk.text)
            first = chunk.next
        return "".join(texts)

    async def _titled(self, document: str) -> bytes:
        outcomes = msgspec.json.decode(document, type=list[dict[str, Raw]])
        task_ids = [msgspec.json.decode(each["task_id"]) for each in outcomes]
        titles = await titles_of(task_ids, self._execute)
        pairs = zip(task_ids, outcomes, strict=True)
        return msgspec.json.encode([{"title": titles.get(task_id, ""), **each} for task_id, each in pairs])
