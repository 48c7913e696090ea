"""ask, answer, questions: ask without giving up the lease, and answer whenever it suits."""

from __future__ import annotations

from msgspec import Raw, structs

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import canonical, json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState, NotFound
from tessera.core.limits import (
    INPUT_BYTES_MAX,
    INPUT_SCHEMA_BYTES_MAX,
    QUESTIONS_WITH_LEASE_MAX,
    REASON_BYTES_MAX,
)
from tessera.core.models import NULL
from tessera.core.paging import page_of
from tessera.core.states import INPUT, WAITING
from tessera.core.timestamps import rfc3339
from tessera.handover.models import AnswerQuestion, AskQuestion, ListQuestions, QuestionRef, Questions
from tessera.queue import handover, input_schema, leases, stored_questions, tasks
from tessera.queue.models import Question
from tessera.queue.overdue import TIMED_OUT
from tessera.queue.rows import QuestionRow, TaskRow
from tessera.storage.port import Transaction


def ask(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskQuestion) -> Question:
    """Ask a person or another agent something about a leased task, and go on working. The same question
    again, while it is open and the lease lives, is the first one.
    """
    text_sizes.refuse_longer(ask.question, "question", REASON_BYTES_MAX)
    schema = None
    if bytes(ask.answer_schema) != bytes(NULL):
        schema = canonical(ask.answer_schema, "answer_schema", INPUT_SCHEMA_BYTES_MAX)
        input_schema.refuse_bad_schema(schema, "answer_schema")
    task, queue = leases.held(tx, caller, ask.task_id, ask.fencing_token)
    newest = tx.all(
        "question_numbers_of_task", serials=json_text([task.serial]), limit=QUESTIONS_WITH_LEASE_MAX
    )
    for known in handover.question_rows(tx, [row.value for row in newest]):
        if (known.text, known.fencing_token, known.answered_at) == (ask.question, ask.fencing_token, None):
            return handover.question(known)
    question_id = runtime.new_id("q_")
    runtime.reach("ask.read")

    asked = stored_questions.asked(task, caller, ask.question, schema, park=None)
    tx.write("insert_question", question_id=question_id, now=tx.now, **asked)
    data = json_text({"question_id": question_id})
    tx.event("asked", task.queue, task.task_id, task.worker, task.fencing_token, caller.key_id, data)
    runtime.reach("ask.written")
    return Question(
        question_id=question_id,
        task_id=task.task_id,
        queue=queue.name,
        kind=task.kind,
        question=ask.question,
        answer_schema=NULL if schema is None else Raw(schema.encode()),
        park=None,
        asked_by=task.worker,
        asked_key=caller.key_id,
        asked_at=rfc3339(tx.now),
        timed_out=False,
        answer=NULL,
        answered_by=None,
        answered_at=None,
    )


def answer(tx: Transaction, runtime: Runtime, caller: Caller, ask: AnswerQuestion) -> Question:
    """Answer a question, whatever has become of its task. A task that is parked on it goes on. The key that
    asked may not answer, unless it is an admin key. An answered question keeps its answer.
    """
    document = canonical(ask.answer, "answer", INPUT_BYTES_MAX)
    row, task = _known(tx, caller, ask.question_id)
    grants.covers_task(caller, row.queue, task.kind)
    grants.may_start(caller, task.effect)
    question = handover.question(row)
    if question.answered_at is not None:
        if bytes(question.answer).decode() == document:
            return question
        raise InvalidState(f"the question was answered before, at {question.answered_at}")
    grants.may_answer(caller, row.key_id)
    resumption = None
    if task.state == WAITING and task.wait_reason == INPUT and task.parks == row.park:
        resumption = stored_questions.resumption(tx, runtime, task, document, "answer")
    elif row.answer_schema is not None:
        input_schema.refuse_unless_valid(document, row.answer_schema, "answer")
    by = ask.worker or _name_of(tx, caller)
    runtime.reach("answer.read")

    if resumption is not None:
        stored_questions.write_resumption(tx, caller, resumption, ask.worker)
    else:
        stored_questions.write_answer(tx, caller, ask.question_id, document, ask.worker)
        data = json_text({"question_id": ask.question_id})
        tx.event("answered", task.queue, task.task_id, ask.worker, key_id=caller.key_id, data=data)
    runtime.reach("answer.written")
    return structs.replace(
        question, answer=Raw(document.encode()), answered_by=by, answered_at=rfc3339(tx.now), timed_out=False
    )


def question(tx: Transaction, runtime: Runtime, caller: Caller, ask: QuestionRef) -> Question:
    """One question with its answer; `answered_at` is null until somebody has answered."""
    row, _ = _known(tx, caller, ask.question_id)
    grants.covers_queue(caller, row.queue)
    return handover.question(row)


def questions(tx: Transaction, runtime: Runtime, caller: Caller, ask: ListQuestions) -> Questions:
    """A page of questions with their answers, oldest first, of one task or of every queue that the caller
    covers; those of parks too. `open`: only those that wait for an answer.
    """
    queues = tasks.covered(tx, caller, ask.queue)
    last = _known(tx, caller, ask.after)[0].question if ask.after else 0
    which = dict(after=last, limit=ask.limit + 1)
    if ask.task_id is not None:
        task = tasks.known(tx, caller, ask.task_id)
        grants.covers_queue(caller, tasks.queue_of(tx, task).name)
        if ask.open:
            of = dict(serial=task.serial, timed_out=TIMED_OUT)
            numbers = tx.all("open_question_numbers_page_of_task", **of, **which)
        else:
            numbers = tx.all("question_numbers_page_of_task", serial=task.serial, **which)
    elif ask.open:
        some = queues or json_text([queue.queue for queue in tx.all("all_queues")])
        numbers = tx.all("open_question_numbers_page_of", queues=some, timed_out=TIMED_OUT, **which)
    elif queues is not None:
        numbers = tx.all("question_numbers_page_of", queues=queues, **which)
    else:
        numbers = tx.all("question_numbers_page", **which)
    found = handover.questions(tx, [row.value for row in numbers])
    page, after = page_of(found, ask.limit, "question_id")
    return Questions(list(page), after)


def _known(tx: Transaction, caller: Caller, question_id: str) -> tuple[QuestionRow, TaskRow]:
    """A question and its task, or `not_found`: also for a workspace that the caller knows nothing of."""
    numbered = tx.one("question_numbered", question_id=question_id)
    if numbered is None:
        raise NotFound("no such question")
    (row,) = handover.question_rows(tx, [numbered.value])
    task: TaskRow = tx.one("task_numbered", serial=row.serial)
    if not tasks.in_sight(tx, caller, task):
        raise NotFound("no such question")
    return row, task


def _name_of(tx: Transaction, caller: Caller) -> str | None:
    """What a caller's key is called; None for the store's owner."""
    if caller.key_id is None:
        return None
    named = tx.one("name_of_key", key_id=caller.key_id)
    return named.value if named is not None and named.value else caller.key_id
