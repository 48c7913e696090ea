"""The library's methods for what workers tell each other. (`store.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from tessera import models


class HandoverVerbs:
    """What `Tessera` can do with notes, questions, instructions and short lists."""

    _call: Callable[..., Any]

    # Handover

    def overview(
        self,
        queue: str | None = None,
        state: str | None = None,
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Overview:
        """A page of tasks in short, oldest first: title, state, who works on it since when and how far that
        is, the last note, the open question. Pass its `next` as `after` for the page that follows.
        """
        return self._call("overview", queue=queue, state=state, kind=kind, limit=limit, after=after)

    def handover(self, task_id: str) -> models.Handover:
        """What others pass on to whoever works on a task: instructions, the newest notes and questions, how
        far the last attempt was, and its checkpoint. `claim(…, handover=True)` brings the same with the
        lease.
        """
        return self._call("handover", task_id=task_id)

    def note(
        self, text: str, task_id: str | None = None, *, queue: str | None = None, worker: str | None = None
    ) -> models.Note:
        """Leave a note of up to 8 KiB on a task, also one that has ended, or on a queue for everybody who
        works on it. `worker` says who leaves it; the lease's holder need not say.
        """
        return self._call("note", text=text, task_id=task_id, queue=queue, worker=worker)

    def notes(
        self,
        task_id: str | None = None,
        *,
        queue: str | None = None,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Notes:
        """A page of the notes on a task, or of all in a queue or the store, oldest first; pass its `next` as
        `after` for more.
        """
        return self._call("notes", task_id=task_id, queue=queue, limit=limit, after=after)

    def ask(
        self,
        task_id: str,
        fencing_token: int,
        question: str,
        *,
        answer_schema: Mapping[str, Any] | None = None,
    ) -> models.Question:
        """Ask a person or another agent something about a task that you hold, and go on working.
        `answer_schema` is a JSON Schema that the answer must fit. Read the answer with `question` when it has
        come.
        """
        return self._call(
            "ask",
            task_id=task_id,
            fencing_token=fencing_token,
            question=question,
            answer_schema=answer_schema,
        )

    def question(self, question_id: str) -> models.Question:
        """One question; its `answered_at` is None until somebody has answered."""
        return self._call("question", question_id=question_id)

    def questions(
        self,
        task_id: str | None = None,
        queue: str | None = None,
        *,
        open: bool = False,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Questions:
        """A page of questions with their answers, oldest first, those of parks too; with `open` only those
        that wait for an answer. Pass its `next` as `after` for more.
        """
        return self._call("questions", task_id=task_id, queue=queue, open=open, limit=limit, after=after)

    def answer(self, question_id: str, answer: Any, *, worker: str | None = None) -> models.Question:
        """Answer a question with any JSON of up to 1 MiB. A task that is parked on it goes on. `worker` says
        who answers; left out, it is the key's name.
        """
        return self._call("answer", question_id=question_id, answer=answer, worker=worker)

    def set_instructions(self, queue: str, text: str, *, kind: str | None = None) -> models.Instructions:
        """Say what whoever works on a queue has to know, or on one kind of its tasks: up to 32 KiB. A worker
        gets the text once, with a lease. An empty text takes it back.
        """
        return self._call("set_instructions", queue=queue, text=text, kind=kind)

    def instructions(self, queue: str) -> list[models.Instructions]:
        """A queue's instructions: those for every kind first."""
        found: models.QueueInstructions = self._call("instructions", queue=queue)
        return found.instructions
