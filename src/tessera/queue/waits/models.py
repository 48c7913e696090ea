"""Request and response models for concurrent waits."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from tessera.core import limits, names
from tessera.core.models import (
    NULL,
    After,
    Answer,
    Delay,
    Document,
    IdempotencyKey,
    KnownId,
    Model,
    Name,
    Reason,
    Token,
)
from tessera.queue.models import Child

GROUPS_AWAITED_MAX: Final = 100_000
QUESTIONS_AWAITED_MAX: Final = 10_000
MAILBOXES_AWAITED_MAX: Final = 20

WaitName = Annotated[str, Meta(pattern=names.STEP_KEY_PATTERN)]
GroupNames = Annotated[list[WaitName], Meta(max_length=GROUPS_AWAITED_MAX)]


class GroupChild(Child, frozen=True, kw_only=True):
    """A child task that belongs to a named group. Its `task_id` is required."""

    group: WaitName
    """The name of the child's group."""


class WaitQuestion(Model, frozen=True):
    """A question that a task waits for. If the task has already used `key`, the other fields are ignored."""

    key: WaitName
    """Identifies the question within its task."""
    text: Reason
    """The question."""
    schema: Document = NULL
    """A JSON Schema that the answer must match."""
    expires_in: float | None = None
    """The number of seconds for which the question can be answered."""


class WaitMailbox(Model, frozen=True):
    """A mailbox from which a task waits for a message."""

    name: Name
    """The mailbox's name."""
    after: After = 0
    """The number of the last message that the task has received from it."""
    schema: Document = NULL
    """A JSON Schema for the next message. While the task is suspended, other values are rejected."""


class UpdateWaits(Model, frozen=True):
    """A request by the lease holder to change what its task waits for, and optionally to suspend the task."""

    task_id: KnownId
    fencing_token: Token
    children: Annotated[list[GroupChild], Meta(max_length=limits.CHILDREN_PER_UPDATE_MAX)] = []
    """Children to create. One that the task already has only moves to its `group`."""
    cancel: GroupNames = []
    """The groups whose unfinished children to cancel."""
    groups: GroupNames = []
    """The groups that the task waits for."""
    questions: Annotated[list[WaitQuestion], Meta(max_length=QUESTIONS_AWAITED_MAX)] | None = None
    """All questions that the task waits for. Default: unchanged."""
    mailboxes: Annotated[list[WaitMailbox], Meta(max_length=MAILBOXES_AWAITED_MAX)] = []
    """The mailboxes that the task waits for."""
    await_budget: bool = False
    """With `suspend`, wait only until a person has raised the task's spent budget."""
    reset_failures: bool = False
    """Set the task's failure count to 0."""
    suspend: bool = False
    """End the lease without counting a failure, until one of the waits is over."""
    wake_in: Delay | None = None
    """The longest suspension, in seconds."""
    wake_on_all: bool = False
    """Wait for all of `groups` instead of the first."""
    needs_cleanup: bool = False
    """Enqueue a clean-up task if the task is cancelled during this suspension."""
    traceparent: Annotated[str, Meta(pattern=names.TRACEPARENT_PATTERN)] | None = None
    """The W3C trace context for new children. Default: the request's, or else the task's."""
    await_limit: bool = False
    """With `suspend`, also wake the task for its turn in a line that `start_step` has joined."""


class WaitGroup(Answer, frozen=True):
    """A group of children. `ended_at` is when its last child ended, or null while any is unfinished."""

    group: str
    """The group's name."""
    size: int
    """The number of children in the group."""
    ended_at: str | None
    """When the last child ended, or null while any is unfinished."""


class WaitAnswer(Answer, frozen=True):
    """The answer to a question that a task waits for."""

    key: str
    """The question's key."""
    answer: Document
    answered_at: str


class WaitMessage(Answer, frozen=True):
    """The next message in a mailbox that a task waits for."""

    mailbox: str
    """The mailbox's name."""
    number: int
    """The message's position among those that were sent to the task."""
    value: Document
    """The message."""
    sent_at: str
    """When the message was stored."""


class Waits(Answer, frozen=True):
    """The groups that a task waits for and the answers to its questions, as of the store's time `now`."""

    now: str
    """The store's time."""
    groups: list[WaitGroup]
    """The groups that the task waits for."""
    answers: list[WaitAnswer]
    """The answers to the questions that the task waits for."""
    messages: list[WaitMessage] = []
    """The next message of each listed mailbox that has one."""


class SendMessage(Model, frozen=True):
    """A request to send a message to a task."""

    task_id: KnownId
    value: Document
    """The message, as any JSON up to 128 KiB."""
    mailbox: Name = names.DEFAULT_MAILBOX
    """The name of one of the task's mailboxes."""
    key: IdempotencyKey | None = None
    """Identifies the message within its task, so that sending it again adds nothing."""


class MessageSent(Answer, frozen=True):
    """The receipt for a message."""

    number: int
    """The message's position among those that were sent to the task, from 1."""
    sent_at: str
    """When the message was stored."""


class ListTaskMessages(Model, frozen=True):
    """A request for a page of the messages that were sent to a task."""

    task_id: KnownId
    after: After = 0
    """Start after the message with this number."""
    limit: Annotated[int, Meta(ge=0, le=limits.MESSAGES_PER_PAGE_MAX)] = limits.MESSAGES_PER_PAGE_MAX
    unread: bool = False
    """List only the messages that the task has not received."""


class TaskMessage(WaitMessage, frozen=True):
    """A message that was sent to a task."""

    is_received: bool
    """True if the task has received the message."""


class TaskMessages(Answer, frozen=True):
    """A page of a task's messages, oldest first."""

    messages: list[TaskMessage]
    """The messages on this page."""
    last: int
    """The number of the task's newest message, or 0 if it has none."""
    unread: int
    """How many messages the task has not received, apart from stops."""
    is_stopped: bool
    """True if the task or an ancestor was sent a stop, and has received no message since."""
