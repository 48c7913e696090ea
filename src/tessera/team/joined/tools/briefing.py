"""Look up the background of a claimed task: earlier failures, lessons, checkouts and related titles.

Every lookup is optional. The task is already leased, so its agent must get it even if one fails or stalls.

*Lessons* are what the store knows about similar work. A task's *handover* has its title, notes and
questions.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

import msgspec

from tessera.api import briefing
from tessera.api.briefing import UNREADABLE
from tessera.api.untrusted import Entry
from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.loggers import get_logger
from tessera.core.text import text_sizes
from tessera.library import Tessera
from tessera.mcp.tool_catalog import Execute, internal
from tessera.models import Claimed, Lease
from tessera.team.joined.checkouts import Checkouts
from tessera.team.joined.leases import held_lease

CHECKOUTS_MAX: Final = 5  # of dependencies and children, each of which costs a request
_READ_ADVICE: Final = "For a whole entry, call search with its ref."
_SEARCH_ADVICE: Final = "Another task may have solved a failure: call search with its error as the query."
_MORE_FAILURES: Final = "More failures did not fit. To see why a task failed, call status with its task_id."
LISTED_BYTES_MAX: Final = 3_000  # beside a chunk, within the 12,000 that Codex shows
_OUTCOME: Final = re.compile(r'\{"task_id":"([^"]+)","kind":')
log = get_logger("tessera.mcp")
LOOKUP_SECONDS_MAX: Final = 8


class Briefing:
    """What has been found so far, which is worth showing even if a later lookup fails."""

    def __init__(self, checkouts: Checkouts) -> None:
        self._checkouts = checkouts
        self._places = ""
        self._failures: list[briefing.Failure] = []
        self._lessons: list[Entry] = []

    def collect(self, store: Tessera, claim: Lease | Claimed, *, shows_notes: bool) -> None:
        """Look everything up. This blocks. The task's notes, if the claim shows them, explain releases."""
        task = store.task(claim.task_id)
        self._failures += briefing.failed_attempts(store, task)
        handover = (
            claim.handover if isinstance(claim, Lease) and claim.handover else store.handover(task.task_id)
        )
        if not shows_notes and (reason := held_lease.last_reason(handover.notes)):
            self._failures.append(briefing.Failure("an earlier attempt", [task.task_id], reason))
        self._failures += briefing.failed_relatives(store, claim.children, claim.dependencies)
        earlier = [outcome.task_id for outcome in (*claim.dependencies, *claim.children)][:CHECKOUTS_MAX]
        self._places = self._checkouts.for_claim(store, task, earlier)
        title, text = briefing.subject_of(handover.title, task.kind, task.brief)
        self._lessons += briefing.similar_lessons(store, task.queue, title, text, self._failures)

    def notes(self, bytes_max: int) -> list[str]:
        """Return notes that take at most `bytes_max` as JSON. Lessons go first, and failures last."""
        failed = list(self._failures)
        lessons = list(self._lessons)
        places = [self._places] if self._places else []
        while True:
            more = _MORE_FAILURES if len(failed) < len(self._failures) else ""
            advice = (
                f"{_READ_ADVICE} {_SEARCH_ADVICE}"
                if any("error" in lesson for lesson in lessons)
                else _READ_ADVICE
            )
            parts = [
                briefing.quoted_failures(failed),
                more,
                *places,
                briefing.quoted_lessons(lessons, advice),
            ]
            notes = list(filter(None, parts))
            if len(msgspec.json.encode(notes)) <= bytes_max or not (lessons or places or failed):
                return notes
            (lessons or places or failed).pop()


async def titles_of(task_ids: Sequence[str], execute: Execute) -> dict[str, str]:
    """Return titles by task id, for as many of the tasks as can be read in time."""
    titles: dict[str, str] = {}
    async with optional_lookup():
        for number, task_id in enumerate(task_ids, 1):
            if task_id in titles:
                continue
            with suppress(*UNREADABLE):
                titles[task_id] = (await execute(internal("handover"), {"task_id": task_id})).title
                if remaining := min(len(task_ids) - number, PAGE_MAX):  # siblings usually follow each other
                    page = await execute(internal("overview"), {"after": task_id, "limit": remaining})
                    titles |= {task.task_id: task.title for task in page.tasks}
    return titles


async def titles_in_chunk(chunk: str, execute: Execute) -> list[str]:
    """Return lines with the titles of the children or dependencies that start in a chunk of their JSON."""
    task_ids = _OUTCOME.findall(chunk)
    titles = await titles_of(task_ids, execute)
    lines = [
        f"Title of {task_id}: {json_text(titles[task_id])}" for task_id in task_ids if titles.get(task_id)
    ]
    shown = text_sizes.fitting((len(line.encode()) + 1 for line in lines), LISTED_BYTES_MAX)
    return lines if shown == len(lines) else [*lines[:shown], "For all titles, read with a smaller length."]


@asynccontextmanager
async def optional_lookup() -> AsyncIterator[None]:
    """Abandon the block if it fails or takes too long."""
    try:
        async with asyncio.timeout(LOOKUP_SECONDS_MAX):
            yield
    except (TesseraError, TimeoutError):
        pass  # for example, the key lacks a scope
    except Exception:
        log.exception("cannot look up the background of a task; continuing without it")
