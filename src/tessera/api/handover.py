"""`Tessera` methods for notes, questions, worker instructions, task summaries and transcripts.

A task's handover is what its next worker is given: instructions, notes, questions and the last checkpoint.
Its transcript is the log of what its agent or worker did.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from tessera import models
from tessera.core.purposes import NoteKind, Purpose, Subject


class HandoverMethods:
    """The methods of `Tessera` for notes, questions, instructions, task summaries and transcripts."""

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
        labels: Mapping[str, str] | None = None,
    ) -> models.Overview:
        """List one page of task summaries, oldest first.

        A summary has the task's title, state, worker, progress, latest note, open question and last error.

        Args:
            queue: Only tasks in this queue.
            state: Only tasks in this state: "queued", "running", "waiting", "done", "failed" or "cancelled".
                The names in responses ("ready", "leased" and "dead") work too.
            kind: Only tasks of this kind.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            labels: Only tasks with all these labels.

        Returns:
            The summaries in `tasks`, and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call(
            "overview", queue=queue, state=state, kind=kind, limit=limit, after=after, labels=labels
        )

    def handover(self, task_id: str) -> models.Handover:
        """Get the information left for a task's next worker.

        `claim(..., handover=True)` includes the same information in the lease.

        Args:
            task_id: The task's id.

        Returns:
            The queue's instructions, the latest notes and questions, and the last attempt's progress and
            checkpoint.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("handover", task_id=task_id)

    def sent_tasks(
        self, sender: str | None = None, limit: int = 100, after: int | None = None
    ) -> models.SentTasks:
        """List one page of the tasks whose ending their sender has not read yet, oldest first.

        Args:
            sender: Only this sender's tasks.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `tasks`, including unfinished ones, and the `next` cursor, which is None on the last page.
        """
        return self._call("sent_tasks", sender=sender, limit=limit, after=after)

    def mark_sent_tasks(self, sender: str, task_ids: Sequence[str], unread: bool) -> list[str]:
        """Take tasks off a sender's list of `sent_tasks`, or put them on it.

        Args:
            sender: The agent whose list changes.
            task_ids: Up to 1,000 task ids. Unknown ones are skipped.
            unread: If false, remove ended tasks from the list. If true, move tasks that have any sender to
                it, for example to take over from an agent that has exited.

        Returns:
            The ids of the tasks that were added or removed.
        """
        return self._call("mark_sent_tasks", sender=sender, task_ids=task_ids, unread=unread).task_ids

    def note(
        self,
        text: str,
        task_id: str | None = None,
        *,
        queue: str | None = None,
        worker: str | None = None,
        kind: NoteKind | None = None,
        subject: str | None = None,
    ) -> models.Note:
        """Add a note to a task or a queue. The task may already have ended.

        Workers that later claim the task receive the note in their lease's `handover`. A note on a queue is
        included for every task in that queue.

        Args:
            text: The note, up to 8 KiB.
            task_id: The task to add the note to. Pass either this or `queue`.
            queue: The queue to add the note to.
            worker: The author's name. The task's lease holder can omit it.
            kind: What the note means to Tessera, such as a person's `message` to a coding agent.
            subject: For a `revocation`, the id of the question whose answer is revoked.

        Returns:
            The stored note.

        Raises:
            NotFound: The task or queue does not exist.
        """
        return self._call(
            "note", text=text, task_id=task_id, queue=queue, worker=worker, kind=kind, subject=subject
        )

    def notes(
        self,
        task_id: str | None = None,
        *,
        queue: str | None = None,
        limit: int = 100,
        after: str | None = None,
        note_id: str | None = None,
    ) -> models.Notes:
        """List one page of notes, oldest first.

        Args:
            task_id: Only notes on this task.
            queue: Only notes in this queue.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            note_id: Return only this note, instead of a page.

        Returns:
            The `notes` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The task, queue or note does not exist.
        """
        return self._call("notes", task_id=task_id, queue=queue, limit=limit, after=after, note_id=note_id)

    def ask(
        self,
        task_id: str,
        fencing_token: int,
        question: str,
        *,
        answer_schema: Mapping[str, Any] | None = None,
        purpose: Purpose | None = None,
        subject: Subject | None = None,
    ) -> models.Question:
        """Ask a person or another agent about a leased task, without giving up the lease.

        Poll `store.question(question_id)` for the answer. To stop working until the answer arrives, use
        `park` instead.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            question: The question, up to 8 KiB.
            answer_schema: A JSON Schema that the answer must satisfy.
            purpose: What the answer decides. Applications omit it: it marks Tessera's own questions.
            subject: What a question with a `purpose` is about.

        Returns:
            The open question, with its `question_id`.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "ask",
            task_id=task_id,
            fencing_token=fencing_token,
            question=question,
            answer_schema=answer_schema,
            purpose=purpose,
            subject=subject or {},
        )

    def question(self, question_id: str) -> models.Question:
        """Get a question and its answer.

        Args:
            question_id: The question's id.

        Returns:
            The question. Its `answered_at` is None until it has been answered.

        Raises:
            NotFound: The question does not exist.
        """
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
        """List one page of questions with their answers, oldest first.

        This includes the questions of parked tasks (tasks waiting for input).

        Args:
            task_id: Only questions about this task.
            queue: Only questions in this queue.
            open: Only questions that are waiting for an answer.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `questions` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The task or queue does not exist.
        """
        return self._call("questions", task_id=task_id, queue=queue, open=open, limit=limit, after=after)

    def answer(
        self, question_id: str, answer: Any, *, worker: str | None = None, withdraw: bool = False
    ) -> models.Question:
        """Answer a question. If a parked task is waiting for this answer, the task resumes.

        A question cannot be answered with the API key that asked it, unless that key is an admin key.

        Args:
            question_id: The question's id.
            answer: Any JSON value of up to 1 MiB.
            worker: The respondent's name. Defaults to the API key's name.
            withdraw: Close one of Tessera's own questions without a decision. `answer` is ignored.

        Returns:
            The answered question.

        Raises:
            NotFound: The question does not exist.
            InvalidState: The question has already been answered.
            InvalidRequest: The answer does not satisfy the question's schema.
        """
        return self._call("answer", question_id=question_id, answer=answer, worker=worker, withdraw=withdraw)

    def set_instructions(self, queue: str, text: str, *, kind: str | None = None) -> models.Instructions:
        """Set standing instructions for a queue's workers. Requires admin permission.

        The text arrives in `lease.handover` with the next task that each worker claims. It is not repeated
        with that worker's later tasks.

        Args:
            queue: The queue's name.
            text: The instructions, up to 32 KiB. An empty string removes them.
            kind: Apply the instructions only to tasks of this kind.

        Returns:
            The stored instructions, with their version.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call("set_instructions", queue=queue, text=text, kind=kind)

    def instructions(self, queue: str) -> list[models.Instructions]:
        """List a queue's instructions.

        Args:
            queue: The queue's name.

        Returns:
            The instructions that apply to every task, followed by the instructions for specific task kinds.

        Raises:
            NotFound: The queue does not exist.
        """
        found: models.QueueInstructions = self._call("instructions", queue=queue)
        return found.instructions

    # Transcripts

    def append_transcript(
        self, task_id: str, fencing_token: int, first_number: int, entries: Iterable[Mapping[str, Any]]
    ) -> models.TranscriptAppended:
        """Append entries to the transcript of the current attempt. Repeating a call adds nothing.

        The text is stored as it is given, so remove secrets first.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            first_number: The number of the first of these entries. Each attempt counts from 1.
            entries: Up to 100 entries. Each has a `text` of up to 64 KiB and a `kind`: "prompt", "message",
                "thought", "tool", "command", "output", "exit", "permission" or "notice". It may also have a
                `label` and an `exit_code`. If you skipped text between two entries, give its size as
                `omitted_bytes` on the second.

        Returns:
            The `attempt`, and the `number` of its last entry.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "append_transcript",
            task_id=task_id,
            fencing_token=fencing_token,
            first_number=first_number,
            entries=[dict(entry) for entry in entries],
        )

    def transcript(self, task_id: str, *, after: int = 0, limit: int = 100) -> models.Transcript:
        """Read one page of a task's transcript, oldest first.

        Args:
            task_id: The task's id.
            after: The `cursor` of the previous page.
            limit: The maximum number of items per page, up to 1,000.

        Returns:
            The `entries`, the `cursor` from which to continue, and whether there are `more`.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("transcript", task_id=task_id, after=after, limit=limit)
