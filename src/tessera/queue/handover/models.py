"""Request and response models for notes, questions, instructions and task summaries."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from tessera.core import limits
from tessera.core.models import (
    NULL,
    After,
    AfterId,
    Answer,
    Document,
    KnownId,
    LabelValue,
    Limit,
    Listing,
    Model,
    Name,
    Reason,
    Token,
    Worker,
)
from tessera.core.purposes import NoteKind, Purpose, Subject
from tessera.queue.models import Instructions, ListTasks, Note, Progress, Question

NoteText = Annotated[str, Meta(min_length=1, max_length=limits.NOTE_BYTES_MAX)]


class AddNote(Model, frozen=True):
    """A note to add to a task or a queue. A note on a queue is delivered to all of the queue's workers."""

    text: NoteText
    """The text of the note, up to 8 KiB."""
    task_id: KnownId | None = None
    queue: Name | None = None
    worker: Worker | None = None  # the author; default: the worker, if the caller holds the task's lease
    kind: NoteKind | None = None
    """What the note means to Tessera, such as a person's `message` to a coding agent."""
    subject: KnownId | None = None
    """For a `revocation`: the id of the question whose answer is revoked."""


class ListNotes(Model, frozen=True):
    """Filters for listing notes, oldest first. `after` is the last note id of the previous page."""

    task_id: KnownId | None = None
    queue: Name | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None
    note_id: KnownId | None = None
    """Return only this note, instead of a page."""


class Notes(Listing, frozen=True):
    """A page of notes. `next` is the cursor of the next page, or null on the last page."""

    notes: list[Note]
    next: str | None


class AskQuestion(Model, frozen=True):
    """A question that a worker asks without giving up its lease."""

    task_id: KnownId
    fencing_token: Token
    question: Reason
    answer_schema: Document = NULL  # a JSON Schema that the answer must match
    purpose: Purpose | None = None
    """What the answer decides. Applications omit it or use `general`; the others are Tessera's own."""
    subject: Subject = {}
    """What a question with a `purpose` is about, such as a task or a command."""


class QuestionRef(Model, frozen=True):
    """A request that identifies a question."""

    question_id: KnownId


class ListQuestions(Model, frozen=True):
    """Filters for listing questions, oldest first. `after` is the last question id of the previous page."""

    task_id: KnownId | None = None
    queue: Name | None = None
    open: bool = False
    """Return only unanswered questions."""
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class Questions(Listing, frozen=True):
    """A page of questions. `next` is the cursor of the next page, or null on the last page."""

    questions: list[Question]
    next: str | None


class AnswerQuestion(Model, frozen=True):
    """The answer to a question."""

    question_id: KnownId
    answer: Document
    worker: Worker | None = None  # the author of the answer; default: the API key's name
    withdraw: bool | None = None
    """Close one of Tessera's own questions without a decision. `answer` and `worker` are ignored."""


class SetInstructions(Model, frozen=True):
    """Instructions for a queue's workers, optionally for one task kind only. An empty text removes them."""

    queue: Name
    text: Annotated[str, Meta(max_length=limits.INSTRUCTIONS_BYTES_MAX)]
    """The instructions, up to 32 KiB. An empty text removes them."""
    kind: Name | None = None


class AskInstructions(Model, frozen=True):
    """A request for a queue's instructions."""

    queue: Name


class QueueInstructions(Answer, frozen=True):
    """The instructions for a queue's workers. Those that apply to all task kinds come first."""

    instructions: list[Instructions]


class ListOverview(ListTasks, frozen=True):
    """Filters for listing task summaries, oldest first. `after` is the last task id of the previous page."""


class TaskLine(Answer, frozen=True):
    """A summary of a task.

    `worker` is the lease holder, or else the last worker that submitted a result. `since` is when the task
    entered its current state. The last note, open question and last error are truncated to 200 characters.
    `requeued_as` is the task that replaced this one, if this task was requeued.
    """

    task_id: str
    queue: str
    kind: str
    title: str
    state: str
    wait_reason: str | None
    worker: str | None
    """The worker that holds the task, or else the last one to submit."""
    since: str
    """When the task entered its current state."""
    progress: Progress | None
    """The progress of the current attempt."""
    last_note: str | None
    """The start of the task's latest note."""
    open_question: str | None
    """The start of the task's unanswered question."""
    question_id: str | None
    last_error: str | None
    """The start of the most recent error message."""
    requeued_as: str | None = None


class Overview(Listing, frozen=True):
    """A page of task summaries. `next` is the cursor of the next page, or null on the last page."""

    tasks: list[TaskLine]
    next: str | None


class ListSentTasks(Model, frozen=True):
    """A request for the tasks whose ending their sender has not read yet."""

    sender: LabelValue | None = None
    """Only this sender's tasks."""
    limit: Limit = limits.PAGE_DEFAULT
    after: After | None = None


class SentTask(Answer, frozen=True):
    """A task that is unfinished, or whose ending its sender has not read yet."""

    task_id: str
    queue: str
    title: str
    sender: str
    """The agent that waits for the result. After a takeover, it differs from the label `tessera:from`."""
    labels: dict[str, str]
    """The task's labels."""
    state: str
    wait_reason: str | None
    worker: str | None
    """The worker that holds the task, or else the last one that submitted a result."""
    since: str
    """When the task entered its state."""
    question_id: str | None
    question: str | None
    """The latest open question of an unfinished task, or of a descendant for which it waits."""
    reason: str | None
    """Why the task was cancelled, or else its last error. Null once it is done."""
    route: str | UnsetType = UNSET
    """The address of the only workers that can claim it now, if it was handed on."""


class SentTasks(Listing, frozen=True):
    """A page of sent tasks. `next` is the cursor of the next page, or null on the last page."""

    tasks: list[SentTask]
    next: int | None


class MarkSentTasks(Model, frozen=True):
    """A request to take tasks off a sender's list, or to put them on it."""

    sender: LabelValue
    """The agent whose list changes."""
    task_ids: Annotated[list[KnownId], Meta(max_length=limits.PAGE_MAX)]
    """The tasks to mark."""
    unread: bool
    """If false, remove ended tasks from the list. If true, move tasks that have any sender to it."""


class MarkedSentTasks(Answer, frozen=True):
    """The outcome of changing a sender's list."""

    task_ids: list[str]
    """The tasks that this request added or removed."""
