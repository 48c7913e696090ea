"""Ask, withdraw and answer the questions of `update_waits`, of which a task can have many open.

A durable task names each question with a key, and lists in every request those that it still waits for. A
question that is no longer listed is withdrawn, and one that is listed again is reopened. `park` is a
question's number within its task, and `task.parks` is the highest so far.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, REASON_BYTES_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, INPUT
from tessera.core.text import text_sizes
from tessera.queue.parking import input_schema, stored_questions
from tessera.queue.rows import QuestionRow, TaskRow
from tessera.queue.state import event_log, tasks, transitions
from tessera.queue.waits import suspensions
from tessera.queue.waits.models import WaitQuestion
from tessera.queue.waits.rows import KeyedQuestion
from tessera.storage.port import Transaction

QUESTION_SECONDS_MAX: Final = 36_500 * DAY_SECONDS  # a question with a later deadline never expires


class QuestionChanges:
    """The changes that a request makes to a task's questions. The constructor only reads.

    Attributes:
        listed: The questions that the task waits for after `write`, oldest first.
        new: Those of them that are asked for the first time.
    """

    def __init__(
        self, tx: Transaction, runtime: Runtime, task: TaskRow, wanted: Sequence[WaitQuestion] | None
    ) -> None:
        before: list[KeyedQuestion] = tx.all("listed_questions", serial=task.serial) if task.parks else []
        known = {row.wait_key: row for row in before}
        keys = set(known) if wanted is None else {question.key for question in wanted}
        if wanted is not None and len(keys) < len(wanted):
            raise InvalidRequest("questions: two questions have the same key")
        if task.parks and (unlisted_keys := sorted(keys - known.keys())):
            rows = tx.all("questions_keyed", serial=task.serial, keys=json_text(unlisted_keys))
            known |= {row.wait_key: row for row in rows}
        unknown = [
            (index, wanted_question)
            for index, wanted_question in enumerate(wanted or ())
            if wanted_question.key not in known
        ]
        self.new = [
            _new_question(tx, runtime, task, question, park, f"questions[{index}]")
            for park, (index, question) in enumerate(unknown, task.parks + 1)
        ]
        for schema in {row.answer_schema for row in self.new if row.answer_schema is not None}:
            input_schema.validate_schema(schema, "questions: schema")
        self.listed = sorted((known[key] for key in keys & known.keys()), key=lambda row: row.park) + self.new
        # The questions to withdraw, and the withdrawn ones to reopen.
        self._toggled = [row for key, row in known.items() if row.is_withdrawn or key not in keys]
        self._task = task

    def write(self, tx: Transaction, parked_with: KeyedQuestion | None) -> None:
        """Store the changes, and log an event for each opened question other than `parked_with`."""
        task = self._task
        if self._toggled:
            tx.write("toggle_questions", questions=json_text([row.question for row in self._toggled]))
        if self.new:
            tx.save_all("insert_keyed_question", self.new)
        reopened = [row for row in self._toggled if row.is_withdrawn and row.answered_at is None]
        for row in (*reopened, *self.new):
            if row is not parked_with:
                event_log.note(tx, "asked", task, task.key_id, json_text({"question_id": row.question_id}))


def has_expired(question: KeyedQuestion, now: int) -> bool:
    """Return True if the deadline for answering a question has passed."""
    return question.expires_at is not None and question.expires_at <= now


def open_question(tx: Transaction, task: TaskRow, park: int | None = None) -> KeyedQuestion | None:
    """Return the task's open question with the number `park`, or by default its oldest one.

    Return None if there is none, or if the question that is meant is the one of a plain `park`.
    """
    if task.state in ENDED or not task.parks:
        return None
    if (
        park in (None, task.parks)
        and task.wait_reason == INPUT
        and not suspensions.suspended(tx, [task.serial])
    ):
        return None
    return tx.one("open_keyed_question", serial=task.serial, park=park, now=tx.now)


def after_answer(tx: Transaction, task: TaskRow) -> TaskRow:
    """Return a task's row as it will be once one of its open questions is answered."""
    wakes = task.wait_reason == INPUT and suspensions.suspended(tx, [task.serial])
    return transitions.woken(task, tx.now) if wakes else task


def write_answer(
    tx: Transaction,
    caller: Caller,
    task: TaskRow,
    after: TaskRow,
    question: KeyedQuestion | QuestionRow,
    document: str,
    worker: str | None,
    withdraws: bool = False,
) -> None:
    """Store an answer with its question, and wake the task if `after` is in another state."""
    stored_questions.write_answer(tx, caller, question.question_id, document, worker, withdraws)
    if after.state != task.state:
        tasks.move(tx, task, after, "resumed", caller.key_id, park=question.park)
    else:
        data = json_text({"question_id": question.question_id})
        tx.event("answered", task.queue, task.task_id, worker, key_id=caller.key_id, data=data)


def _new_question(
    tx: Transaction, runtime: Runtime, task: TaskRow, question: WaitQuestion, park: int, where: str
) -> KeyedQuestion:
    text_sizes.check_text_size(question.text, f"{where}.text", REASON_BYTES_MAX)
    seconds = question.expires_in
    expires_at = None
    if seconds is not None and seconds <= QUESTION_SECONDS_MAX:
        expires_at = tx.now + round(max(seconds, 0) * SECOND_US)
    return KeyedQuestion(
        question=0,  # assigned by the database
        question_id=runtime.new_id("q_"),
        wait_key=question.key,
        park=park,
        serial=task.serial,
        fencing_token=task.fencing_token,
        worker=task.worker,
        key_id=task.key_id,
        asked_at=tx.now,
        text=question.text,
        answer_schema=input_schema.stored_text(question.schema, f"{where}.schema"),
        expires_at=expires_at,
        is_withdrawn=0,
        answer=None,
        answered_at=None,
        purpose="general",
        subject=None,
        closed_as=None,
    )
