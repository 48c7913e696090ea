"""Operations that ask, answer and list questions about tasks.

A worker either asks while it keeps its lease, or *parks* its task: it ends the lease, and the answer resumes
the task. A question with a `wait_key` was asked by a durable task, which can wait for several things
together. Tessera's own questions, such as those for more budget, have a `purpose`, and can be withdrawn.
"""

from __future__ import annotations

from msgspec import UNSET, structs

from tessera.access.grants import Caller, may_answer, may_start, require_queue_access, require_task_access
from tessera.core.canonical_json import canonical, json_text
from tessera.core.errors import InvalidState, NotFound
from tessera.core.limits import INPUT_BYTES_MAX, QUESTIONS_WITH_LEASE_MAX, REASON_BYTES_MAX
from tessera.core.models import NULL, raw
from tessera.core.paging import page_of
from tessera.core.purposes import IDLE, INTERRUPTED_AT, WITHDRAWER
from tessera.core.runtime import Runtime
from tessera.core.states import INPUT, WAITING
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue.handover.models import AnswerQuestion, AskQuestion, ListQuestions, QuestionRef, Questions
from tessera.queue.lifecycle import handover, leases
from tessera.queue.limits import budgets
from tessera.queue.models import Question
from tessera.queue.parking import input_schema, rivals, stored_questions
from tessera.queue.rows import TIMED_OUT, QuestionRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits.questions import after_answer, write_answer
from tessera.storage.port import Transaction


def ask(tx: Transaction, runtime: Runtime, caller: Caller, request: AskQuestion) -> Question:
    """Ask a person or another agent a question about a leased task, without giving up the lease.

    Repeating an unanswered question under the same lease returns the original question.
    """
    text_sizes.check_text_size(request.question, "question", REASON_BYTES_MAX)
    schema = stored_questions.checked_schema(request.answer_schema, "answer_schema", request.subject)
    purpose, subject = (request.purpose, request.subject) if request.purpose else ("general", {})
    task, queue = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    newest = tx.all(
        "question_numbers_of_task", serials=json_text([task.serial]), limit=QUESTIONS_WITH_LEASE_MAX
    )
    for stored in handover.question_rows(tx, [row.value for row in newest]):
        if (stored.wait_key, stored.fencing_token, stored.answered_at) == (None, request.fencing_token, None):
            earlier = handover.question(stored, tx.now)
            if (earlier.question, earlier.purpose, earlier.subject) == (request.question, purpose, subject):
                return earlier
    question_id = runtime.new_id("q_")
    runtime.crash_point("ask.read")

    values = stored_questions.question_values(
        task, caller.key_id, request.question, schema, None, request.purpose, request.subject
    )
    tx.write("insert_question", question_id=question_id, now=tx.now, **values)
    data = json_text({"question_id": question_id})
    tx.event("asked", task.queue, task.task_id, task.worker, task.fencing_token, caller.key_id, data)
    runtime.crash_point("ask.written")
    return Question(
        question_id=question_id,
        task_id=task.task_id,
        queue=queue.name,
        kind=task.kind,
        question=request.question,
        answer_schema=raw(schema),
        park=None,
        asked_by=task.worker,
        asked_key=caller.key_id,
        asked_at=rfc3339(tx.now),
        timed_out=False,
        answer=NULL,
        answered_by=None,
        answered_at=None,
        purpose=purpose,
        subject=subject,
    )


def answer(tx: Transaction, runtime: Runtime, caller: Caller, request: AnswerQuestion) -> Question:
    """Answer a question, regardless of its task's state.

    If the task has stopped to wait for this answer, the task resumes. The API key that asked the question
    cannot answer it, unless the key is an admin key. An answer cannot be changed.
    """
    document = canonical(request.answer, "answer", INPUT_BYTES_MAX)
    row, task = _get_question(tx, caller, request.question_id)
    require_task_access(caller, row.queue, task.kind)
    may_start(caller, task.effect)
    question = handover.question(row, tx.now)
    worker = request.worker
    withdraws = bool(request.withdraw)
    if withdraws:
        if question.purpose == "general":
            raise InvalidState(
                "only Tessera's own questions can be withdrawn: answer this one, or cancel its task"
            )
        document = "null"
        worker = WITHDRAWER
    if question.answered_at is not None:
        if (bytes(question.answer).decode(), bool(question.withdrawn_at)) == (document, withdraws):
            return question
        closed_as = "withdrawn" if question.withdrawn_at else "answered"
        raise InvalidState(f"the question was already {closed_as} at {question.answered_at}")
    ends_own_hold = withdraws and INTERRUPTED_AT in question.subject  # the user has prompted the agent
    ends_own_report = withdraws and question.purpose == "problem" and question.subject.get("kind") == IDLE
    may_answer(caller, None if ends_own_hold or ends_own_report else row.key_id)
    if question.awaited is False:
        cause = "its deadline has passed" if question.timed_out else "the task no longer waits for it"
        raise InvalidState(f"the question cannot be answered: {cause}")
    input_schema.refuse_blank(document, bytes(question.answer_schema).decode(), "answer")
    resumption = None
    after = task if row.wait_key is None else after_answer(tx, task)
    if (
        row.wait_key is None
        and task.state == WAITING
        and task.wait_reason == INPUT
        and task.parks == row.park
    ):
        resumption = stored_questions.resumption(
            tx, runtime, caller, task, document, "answer", worker, withdraws
        )
    elif row.answer_schema is not None and not withdraws:
        if question.purpose == "review":
            rivals.refuse_late_pick(tx, task, document)
        input_schema.validate_input(document, row.answer_schema, "answer")
    approval = budgets.Approval(tx, task, question)
    author = worker or _name_of(tx, caller)
    runtime.crash_point("answer.read")

    if resumption is not None:
        stored_questions.write_resumption(tx, caller, resumption, worker, withdraws)
    else:
        write_answer(tx, caller, task, after, row, document, worker, withdraws)
    approval.write(tx, caller.key_id, withdraws)
    runtime.crash_point("answer.written")
    return structs.replace(
        question,
        answer=raw(document),
        answered_by=author,
        answered_at=rfc3339(tx.now),
        withdrawn_at=rfc3339(tx.now) if withdraws else None,
        timed_out=False,
        awaited=UNSET if row.wait_key is None else False,
    )


def question(tx: Transaction, runtime: Runtime, caller: Caller, request: QuestionRef) -> Question:
    """Get a question and its answer. `answered_at` is null until it is answered."""
    row, _ = _get_question(tx, caller, request.question_id)
    require_queue_access(caller, row.queue)
    return handover.question(row, tx.now)


def questions(tx: Transaction, runtime: Runtime, caller: Caller, request: ListQuestions) -> Questions:
    """List the questions that workers have asked, with their answers, oldest first.

    The list covers one task, or every queue that the caller can access. It includes the questions that tasks
    asked when they stopped to wait for input. With `open`, it has only questions that are waiting for an
    answer.
    """
    queues = tasks.queue_filter(tx, caller, request.queue)
    last = _get_question(tx, caller, request.after)[0].question if request.after else 0
    paging = dict(after=last, limit=request.limit + 1)
    if request.task_id is not None:
        task = tasks.readable_task(tx, caller, request.task_id)
        if request.open:
            of_task = dict(serial=task.serial, timed_out=TIMED_OUT, now=tx.now)
            numbers = tx.all("open_question_numbers_page_of_task", **of_task, **paging)
        else:
            numbers = tx.all("question_numbers_page_of_task", serial=task.serial, **paging)
    elif request.open:
        queue_numbers = queues or json_text([queue.queue for queue in tx.all("all_queues")])
        numbers = tx.all(
            "open_question_numbers_page_of", queues=queue_numbers, timed_out=TIMED_OUT, now=tx.now, **paging
        )
    elif queues is not None:
        numbers = tx.all("question_numbers_page_of", queues=queues, **paging)
    else:
        numbers = tx.all("question_numbers_page", **paging)
    listed = handover.questions(tx, [row.value for row in numbers])
    page, after = page_of(listed, request.limit, "question_id")
    return Questions(list(page), after)


def _get_question(tx: Transaction, caller: Caller, question_id: str) -> tuple[QuestionRow, TaskRow]:
    """Return a question and its task. Raise `NotFound` if the question is missing or not visible."""
    numbered = tx.one("question_numbered", question_id=question_id)
    if numbered is None:
        raise NotFound("the question does not exist")
    (row,) = handover.question_rows(tx, [numbered.value])
    task: TaskRow = tx.one("task_numbered", serial=row.serial)
    if not tasks.is_visible(tx, caller, task):
        raise NotFound("the question does not exist")
    return row, task


def _name_of(tx: Transaction, caller: Caller) -> str | None:
    """Return the name of the caller's API key, or the key's id if the key has no name.

    For a caller without a key (the store's owner), return `caller.name`, which may be None.
    """
    if caller.key_id is None:
        return caller.name
    named = tx.one("name_of_key", key_id=caller.key_id)
    return named.value if named is not None and named.value else caller.key_id
