"""Track which notes and answers have arrived since an agent claimed a task, and which it has seen."""

from __future__ import annotations

from collections.abc import Container

from msgspec.structs import replace

from tessera.queue.models import Handover, Lease, Note, Question


class News:
    """The news for one lease. `own_notes` has the ids of the notes that the agent wrote."""

    def __init__(self, lease: Lease, own_notes: Container[str], since: str | None = None) -> None:
        self.since = since or lease.claimed_at
        self._worker = lease.worker
        self._own_notes = own_notes
        self._seen: set[str] = set()

    def show(self, handover: Handover) -> Handover:
        """Return the handover with only its news, and mark those as seen."""
        self._seen.update(self.unseen(handover))
        return replace(handover, notes=self._notes(handover), questions=self._answers(handover))

    def unseen(self, handover: Handover) -> list[str]:
        """Return the ids of the task's own notes and answers that the agent has not seen."""
        notes = [note.note_id for note in self._notes(handover) if note.task_id is not None]
        answers = [question.question_id for question in self._answers(handover)]
        return [each for each in notes + answers if each not in self._seen]

    def open_question(self, handover: Handover) -> Question | None:
        """Return the last question that the agent has asked and that has no answer yet."""
        asked = [each for each in handover.questions if each.asked_at >= self.since and each.park is None]
        return next((each for each in reversed(asked) if each.answered_at is None), None)

    def _notes(self, handover: Handover) -> list[Note]:
        # The store credits the holder with any unsigned note under its key, or without a key.
        return [
            replace(note, worker=None) if note.worker == self._worker else note
            for note in handover.notes
            if note.created_at > self.since and note.note_id not in self._own_notes
        ]

    def _answers(self, handover: Handover) -> list[Question]:
        answered = (each for each in handover.questions if (each.answered_at or "") > self.since)
        return [each for each in answered if not each.withdrawn_at]
