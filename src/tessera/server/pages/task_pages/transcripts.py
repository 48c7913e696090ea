"""Transcripts in the web UI: a section of the task page, and a page for reading one from its beginning.

A transcript is the stored log of what a task's agent or worker did.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import groupby

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes import transcripts
from tessera.changes.change import Phase
from tessera.changes.lookups import phase_at
from tessera.core.limits import PAGE_MAX
from tessera.core.timestamps import instant_us, rfc3339
from tessera.queue.models import TaskRef
from tessera.queue.transcripts.display import Block, Layout, is_shown
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query

RECENT = Guarded(transcripts.recent, None)


class Transcripts(Handlers):
    """The handler for `/admin/tasks/{task_id}/transcript`."""

    async def show(self, request: PageRequest) -> Response:
        """Show one page of a task's transcript."""
        check_query(request.fields, "after")
        fields = {**request.fields, "task_id": request.task_id(), "limit": str(PAGE_MAX)}
        params = models.convert(fields, models.ReadTranscript)
        page: models.Transcript = await self._actions.read(request, "transcript", params)
        recent: list[transcripts.Recent] = await self._actions.read(request, RECENT, TaskRef(params.task_id))
        attempts = by_attempt(page.entries, heading_of(recent[-1]))
        return await self._attention.page(
            request, "transcript.html", task_id=params.task_id, found=page, attempts=attempts
        )


def heading_of(step: transcripts.Recent) -> Callable[[int], str]:
    """Return a function that names the phase of a change at a time. It returns "" for any other task."""

    def heading(at_us: int) -> str:
        if step.change is None or not (step.rounds or step.change.source):
            return ""
        number, phase = phase_at(step.change, step.rounds, rfc3339(at_us))
        return f"Round {number + 1}" + (": landing" if phase is Phase.LANDING else "")

    return heading


def by_attempt(
    entries: Iterable[models.TranscriptEntry], heading: Callable[[int], str] = lambda _: ""
) -> list[tuple[str, list[Block]]]:
    """Group transcript entries by attempt or by the phase of a change, and return the headings and blocks.

    Consecutive entries of one streamed text are joined into one block.
    """
    attempts: list[tuple[str, list[Block]]] = []
    for attempt, same_attempt in groupby(filter(is_shown, entries), lambda entry: entry.attempt):
        group = list(same_attempt)
        title = heading(instant_us(group[0].at)) or f"Attempt {attempt}"
        if not attempts or attempts[-1][0] != title:
            attempts.append((title, []))
        blocks = attempts[-1][1]
        for block in map(Layout().block, group):
            if block.continues and not block.entry.omitted_bytes:
                blocks[-1] = blocks[-1]._replace(text=f"{blocks[-1].text}\n{block.text}")
            else:
                blocks.append(block)
    return attempts
