"""Notes, questions and instructions, and the handover that passes them to the next holder."""

from __future__ import annotations

from typing import Any
from unittest.mock import ANY

from tests.system.model.expect import Fields, OneOf
from tests.system.model.spec.applications import allow_more
from tests.system.model.spec.entities import Note, Question, Refused, Task, wire_time
from tests.system.model.spec.state import Model, operation

NOTES_SHOWN = 10
QUESTIONS_SHOWN = 20


@operation
def note(model: Model, text: str, task_id: str | None = None, queue: str | None = None) -> Fields:
    if queue is not None:
        model.queue(queue)
    model.notes.append(Note(text, None if task_id is None else model.task(task_id), queue))
    return note_view(model.notes[-1])


@operation
def ask(model: Model, task_id: str, fencing_token: int, question: str) -> Fields:
    task, _ = model.live_lease(task_id, fencing_token)
    for known in model.questions:
        if (known.task, known.token, known.text, known.answered_at) == (task, fencing_token, question, None):
            return question_view(known)
    model.questions.append(Question(model.observed.question_id, task, question, fencing_token, None))
    return question_view(model.questions[-1])


@operation
def answer(model: Model, question_id: str, answer: Any) -> Fields:
    question = next((question for question in model.questions if question.question_id == question_id), None)
    if question is None:
        raise Refused("not_found")
    if question.answered_at is not None:
        if question.answer != answer:
            raise Refused("invalid_state")
        return question_view(question)
    if question.text is None and answer != "allow":
        raise Refused("invalid_request")
    task = question.task
    question.answer = answer
    question.answered_at = model.now
    allow_more(model, question)
    if task.parked and task.parks == question.park:
        if task.resume_at and task.resume_at <= model.now:
            model.expire([task])
        else:
            model.resume(task, answer, "resumed")
    return question_view(question)


@operation
def set_instructions(model: Model, queue: str, text: str, kind: str | None = None) -> Fields:
    model.queue(queue)
    version, previous = model.instructions.get((queue, kind), (0, None))
    if text != previous:
        version += 1
        model.instructions[queue, kind] = version, text
    return Fields(queue=queue, kind=kind, text=text, version=version)


def note_view(note: Note) -> Fields:
    if note.task is None:
        return Fields(text=note.text, task_id=None, queue=note.queue)
    return Fields(text=note.text, task_id=note.task.task_id, queue=note.task.queue)


def question_view(question: Question) -> Fields:
    return Fields(
        task_id=question.task.task_id,
        queue=question.task.queue,
        question=question.text or ANY,
        park=question.park,
        answer=question.answer,
        answered_at=wire_time(question.answered_at),
    )


def instructions_view(model: Model, queue: str, kinds: list[str | None], *, on_lease: bool) -> list[Fields]:
    """Return a queue's instructions. A lease omits the text if the worker has received it before."""
    found = [(kind, *model.instructions.get((queue, kind), (0, ""))) for kind in kinds]
    return [
        Fields(kind=kind, version=version, text=OneOf(text, None) if on_lease else text)
        for kind, version, text in found
        if text
    ]


def handover_view(model: Model, task: Task, *, on_lease: bool = False) -> Fields:
    """Return the handover of a lineage's current task."""
    on_tasks = [note for note in model.notes if note.task and note.task.lineage == task.lineage][
        -NOTES_SHOWN:
    ]
    on_queue = [note for note in model.notes if note.queue == task.queue][-NOTES_SHOWN:]
    shown = {id(note) for note in (*on_tasks, *on_queue)}
    questions = [question for question in model.questions if question.task.lineage == task.lineage][
        -QUESTIONS_SHOWN:
    ]
    view = Fields(
        instructions=instructions_view(model, task.queue, [None, task.kind], on_lease=on_lease),
        notes=[note_view(note) for note in model.notes if id(note) in shown],
        questions=[question_view(question) for question in questions],
        checkpoint=task.checkpoint,
    )
    if task.title and not task.damaged:
        view["title"] = task.title
    return view
