"""What workers tell each other: notes, questions, progress, instructions, and short lists of tasks."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import (
    NULL,
    AfterId,
    Answer,
    Document,
    KnownId,
    Limit,
    Model,
    Name,
    Reason,
    State,
    Token,
    Worker,
)
from tessera.queue.models import Handover as Handover
from tessera.queue.models import Instructions as Instructions
from tessera.queue.models import Note as Note
from tessera.queue.models import Progress as Progress
from tessera.queue.models import Question as Question
from tessera.queue.models import Title as Title

NoteText = Annotated[str, Meta(min_length=1, max_length=limits.NOTE_BYTES_MAX)]


class AddNote(Model, frozen=True):
    """A note to leave on a task, or on a queue for everybody who works on it."""

    text: NoteText
    task_id: KnownId | None = None
    queue: Name | None = None
    worker: Worker | None = None  # who leaves it; the lease's holder need not say


class ListNotes(Model, frozen=True):
    """Whose notes to list, oldest first; `after` is the last note of the page before."""

    task_id: KnownId | None = None
    queue: Name | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class Notes(Answer, frozen=True):
    """A page of notes; `next` is the cursor of the page that follows, null at the end."""

    notes: list[Note]
    next: str | None


class AskQuestion(Model, frozen=True):
    """A question that a lease's holder asks while it goes on working."""

    task_id: KnownId
    fencing_token: Token
    question: Reason
    answer_schema: Document = NULL  # a JSON Schema that the answer is checked against


class QuestionRef(Model, frozen=True):
    """Names a question."""

    question_id: KnownId


class ListQuestions(Model, frozen=True):
    """Which questions to list, oldest first; `after` is the last question of the page before."""

    task_id: KnownId | None = None
    queue: Name | None = None
    open: bool = False  # only those that wait for an answer
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class Questions(Answer, frozen=True):
    """A page of questions; `next` is the cursor of the page that follows, null at the end."""

    questions: list[Question]
    next: str | None


class AnswerQuestion(Model, frozen=True):
    """The answer to a question."""

    question_id: KnownId
    answer: Document
    worker: Worker | None = None  # who answers; left out, it is the key's name


class SetInstructions(Model, frozen=True):
    """What whoever works on a queue has to know, or on one kind of its tasks. An empty text takes it back."""

    queue: Name
    text: Annotated[str, Meta(max_length=limits.INSTRUCTIONS_BYTES_MAX)]
    kind: Name | None = None


class AskInstructions(Model, frozen=True):
    """Names the queue."""

    queue: Name


class QueueInstructions(Answer, frozen=True):
    """A queue's instructions: those for every kind first."""

    instructions: list[Instructions]


class ListOverview(Model, frozen=True):
    """Which tasks to list in short, oldest first; `after` is the last task of the page before."""

    queue: Name | None = None
    state: State | None = None
    kind: Name | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class TaskLine(Answer, frozen=True):
    """A task in a short list. `worker` is who holds it, else who handed in last; `since` is when it got into
    its state. The last note, the open question and the last error are shown by their first 200 characters.
    `requeued_as` is the task that the work of a dead or cancelled one goes on as.
    """

    task_id: str
    queue: str
    kind: str
    title: str
    state: str
    wait_reason: str | None
    worker: str | None
    since: str
    progress: Progress | None
    last_note: str | None
    open_question: str | None
    question_id: str | None
    last_error: str | None
    requeued_as: str | None = None


class Overview(Answer, frozen=True):
    """A page of tasks in short; `next` is the cursor of the page that follows, null at the end."""

    tasks: list[TaskLine]
    next: str | None
