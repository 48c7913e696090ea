"""Transcripts in the web UI: a section of the task page, and a page for reading one from its beginning.

A transcript is the stored log of what a task's agent or worker did.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes import transcripts
from tessera.core.limits import PAGE_MAX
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
        return await self._attention.page(
            request, "transcript.html", task_id=params.task_id, found=page, attempts=by_attempt(page.entries)
        )


def by_attempt(entries: Iterable[models.TranscriptEntry]) -> list[tuple[int, list[Block]]]:
    """Group transcript entries by attempt, and return each attempt's number and display blocks.

    Consecutive entries of one streamed text are joined into one block.
    """
    attempts = []
    for attempt, group in groupby(filter(is_shown, entries), lambda entry: entry.attempt):
        blocks: list[Block] = []
        for block in map(Layout().block, group):
            if block.continues and not block.entry.omitted_bytes:
                blocks[-1] = blocks[-1]._replace(text=f"{blocks[-1].text}\n{block.text}")
            else:
                blocks.append(block)
        attempts.append((attempt, blocks))
    return attempts
