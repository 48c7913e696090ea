"""Give titles to a task's children and dependencies, which the store lists only by id."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tessera.api.briefing.failures import UNREADABLE
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX
from tessera.core.text import text_sizes
from tessera.mcp.tool_catalog import Execute, internal
from tessera.team.joined.claims import lookups

LISTED_BYTES_MAX: Final = 3_000  # beside a chunk, within the 12,000 that Codex shows
_OUTCOME: Final = re.compile(r'\{"task_id":"([^"]+)","kind":')


async def titles_of(task_ids: Sequence[str], execute: Execute) -> dict[str, str]:
    """Return titles by task id, for as many of the tasks as can be read in time."""
    titles: dict[str, str] = {}
    async with lookups.optional_lookup():
        for number, task_id in enumerate(task_ids, 1):
            if task_id in titles:
                continue
            with suppress(*UNREADABLE):
                titles[task_id] = (await execute(internal("handover"), {"task_id": task_id})).title
                if remaining := min(len(task_ids) - number, PAGE_MAX):  # siblings usually follow each other
                    page = await execute(internal("overview"), {"after": task_id, "limit": remaining})
                    titles |= {each.task_id: each.title for each in page.tasks}
    return titles


async def titles_in_chunk(chunk: str, execute: Execute) -> list[str]:
    """Return lines with the titles of the children or dependencies that start in a chunk of their JSON."""
    task_ids = _OUTCOME.findall(chunk)
    titles = await titles_of(task_ids, execute)
    lines = [f"Title of {each}: {json_text(titles[each])}" for each in task_ids if titles.get(each)]
    shown = text_sizes.fitting((len(line.encode()) + 1 for line in lines), LISTED_BYTES_MAX)
    return lines if shown == len(lines) else [*lines[:shown], "For all titles, read with a smaller length."]
