"""Store questions and answers, and resume a waiting task when its question is answered.

A task that has ended its lease to wait for an answer is *parked*. `task.parks` counts how often that
happened, so it is also the number (`park`) under which the current question, its schema and its answer are
stored. A question's *subject* holds details for programs, such as the ids of the tasks under review.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from msgspec import Raw, Struct

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.purposes import Purpose, Subject, meaning_of
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.queue.lifecycle import overdue
from tessera.queue.parking import input_schema, review_authors, rivals
from tessera.queue.rows import ParkQuestion, TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Overdue, Transaction

SUBJECT_BYTES_MAX: Final = 32 << 10


class Resumption(Struct, frozen=True):
    """The database changes that resume a waiting task with an answer. `write_resumption` applies them.

    `before` and `after` are the task's old and new rows. `document` is the answer, as JSON.
    """

    before: TaskRow
    after: TaskRow
    document: str
    question_id: str
    has_stored_question: bool  # false if an earlier Tessera version parked the task and stored no question


def checked_schema(document: Raw, where: str, subject: Subject) -> str | None:
    """Validate a question's answer schema and subject, and return the schema's text to store."""
    text_sizes.check_text_size(json_text(subject), "subject", SUBJECT_BYTES_MAX)
    schema = input_schema.stored_text(document, where)
    if schema is not None:
        input_schema.validate_schema(schema, where)
    return schema


def question_values(
    task: TaskRow,
    key_id: str | None,
    text: str,
    schema: str | None,
    park: int | None,
    purpose: Purpose | None = None,
    subject: Subject | None = None,
) -> dict[str, object]:
    """Return the parameters of the `insert_question` statement for a question about a task.

    `key_id` is the API key that asked the question.
    """
    return dict(
        serial=task.serial,
        queue=task.queue,
        park=park,
        fencing_token=task.fencing_token,
        worker=task.worker,
        key_id=key_id,
        text=text,
        answer_schema=schema,
        purpose=purpose or "general",
        subject=purpose and json_text(subject or {}),
    )


def resumption(
    tx: Transaction,
    runtime: Runtime,
    caller: Caller,
    task: TaskRow,
    document: str,
    where: str = "input",
    worker: str | None = None,
    withdraws: bool = False,
) -> Resumption:
    """Validate `document` as the input that `task` is waiting for, and return the changes to write.

    `where` is the field name to use in error messages. A withdrawal decides nothing, so it is not validated.

    Raises:
        InvalidRequest: `document` does not match the task's schema.
        Forbidden: The task is waiting for a code review, and the caller is an agent or the code's author.
    """
    if task.due is not None and task.due <= tx.now:
        raise Overdue(partial(overdue.process_task, task.serial))
    schema = tx.one("schema_of_park", serial=task.serial, park=task.parks)
    stored = tx.one("question_of_park", serial=task.serial, park=task.parks)
    question: ParkQuestion = stored or ParkQuestion(runtime.new_id("q_"), None, None)
    if schema is not None and not withdraws:
        purpose, subject = meaning_of(question.purpose, question.subject)
        if purpose == "review":
            review_authors.refuse(tx, caller, worker, task, subject.get("tasks", "").split())
            rivals.refuse_late_pick(tx, task, document)
        input_schema.validate_input(document, schema.value, where)
    return Resumption(
        task, transitions.started(task, tx.now), document, question.question_id, stored is not None
    )


def write_resumption(
    tx: Transaction, caller: Caller, resumed: Resumption, worker: str | None, withdraws: bool = False
) -> None:
    """Store the answer that a task was waiting for, and make the task ready again."""
    task = resumed.before
    answer = dict(serial=task.serial, park=task.parks, key_id=caller.key_id, now=tx.now)
    tx.write("insert_input", input=resumed.document, **answer)
    if not resumed.has_stored_question:
        parked = question_values(task, task.parked_by, task.park_reason or "", None, task.parks)
        tx.write("insert_question", question_id=resumed.question_id, now=task.updated_at, **parked)
    write_answer(tx, caller, resumed.question_id, answer=None, worker=worker, withdraws=withdraws)
    tasks.move(tx, task, resumed.after, "resumed", caller.key_id, park=task.parks)


def write_answer(
    tx: Transaction, caller: Caller, question_id: str, answer: str | None, worker: str | None, withdraws: bool
) -> None:
    """Mark a question as answered or withdrawn, and store the answer.

    An answer that resumes a waiting task is stored with the task instead of the question. In that case, pass
    None for `answer`.
    """
    values = dict(answer=answer, answered_by=worker or caller.name, answer_key=caller.key_id, now=tx.now)
    tx.write(
        "answer_question",
        question_id=question_id,
        closed_as="withdrawn" if withdraws else "answered",
        **values,
    )
