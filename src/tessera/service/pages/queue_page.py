"""`/admin/queues/NAME`: one queue, with what whoever works on it has to know."""

from __future__ import annotations

from typing import Final

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.timestamps import rfc3339
from tessera.handover.notes import notes_on_queue
from tessera.service.answers import Answer
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields

_NOTES: Final = Guarded(notes_on_queue, None)


class QueuePage:
    """The page of a queue, and its forms."""

    def __init__(self, desk: PageActions, watch: Watch) -> None:
        self._desk, self._watch = desk, watch

    async def show(self, visit: Visit) -> Answer:
        """Its numbers, its instructions and the notes on it."""
        refuse_fields(visit.fields)
        ask = models.convert({"queue": visit.named["queue"]}, models.AskInstructions)
        told: models.QueueInstructions = await self._desk.look(visit, "instructions", ask)
        notes: list[models.Note] = await self._desk.look(visit, _NOTES, ask)
        trouble = await self._watch.trouble(visit, anew=True)
        return await self._watch.page(
            visit,
            "queue.html",
            name=ask.queue,
            queue=trouble.health.queues[ask.queue],
            is_paused=ask.queue in trouble.paused,
            instructions=told.instructions,
            notes=notes,
            this=path_of("admin", "queues", ask.queue),
            now=rfc3339(self._desk.runtime.now_us()),
        )

    async def note(self, visit: Visit) -> Answer:
        """Leave a note for everybody who works on the queue."""
        fields = {"queue": visit.named["queue"], "text": _text(visit)}
        await self._desk.act(visit, "note", models.convert(fields, models.AddNote))
        return elsewhere(path_of("admin", "queues", visit.named["queue"]))

    async def instruct(self, visit: Visit) -> Answer:
        """Say what whoever works on the queue has to know, or on one kind of its tasks."""
        fields = {"queue": visit.named["queue"], "text": _text(visit)}
        if kind := visit.told("kind").strip():
            fields["kind"] = kind
        ask = models.convert(fields, models.SetInstructions)
        await self._desk.act(visit, "set_instructions", ask)
        return elsewhere(path_of("admin", "queues", visit.named["queue"]))


def _text(visit: Visit) -> str:
    return visit.told("text").replace("\r\n", "\n").strip()
