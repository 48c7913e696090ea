"""Request and response models for concurrent waits."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from tessera.core import limits, names
from tessera.core.models import NULL, Answer, Delay, Document, KnownId, Model, Reason, Token
from tessera.queue.models import Child

WaitName = Annotated[str, Meta(pattern=names.STEP_KEY_PATTERN)]
GroupNames = Annotated[list[WaitName], Meta(max_length=limits.GROUPS_AWAITED_MAX)]


class GroupChild(Child, frozen=True, kw_only=True):
    """A child task that belongs to a named group. Its `task_id` is required."""

    group: WaitName


class WaitQuestion(Model, frozen=True):
    """A question that a task waits for. If the task has already used `key`, the other fields are ignored."""

    key: WaitName
    text: Reason
    schema: Document = NULL
    expires_in: float | None = None


class UpdateWaits(Model, frozen=True):
    """A request by the lease holder to change what its task waits for, and optionally to suspend the task."""

    task_id: KnownId
    fencing_token: Token
    children: Annotated[list[GroupChild], Meta(max_length=limits.CHILDREN_PER_UPDATE_MAX)] = []
    cancel: GroupNames = []
    groups: GroupNames = []
    questions: Annotated[list[WaitQuestion], Meta(max_length=limits.QUESTIONS_AWAITED_MAX)] | None = None
    reset_failures: bool = False
    suspend: bool = False
    wake_in: Delay | None = None
    wake_on_all: bool = False
    needs_cleanup: bool = False


class WaitGroup(Answer, frozen=True):
    """A group of children. `ended_at` is when its last child ended, or null while any is unfinished."""

    group: str
    size: int
    ended_at: str | None


class WaitAnswer(Answer, frozen=True):
    """The answer to a question that a task waits for."""

    key: str
    answer: Document
    answered_at: str


class Waits(Answer, frozen=True):
    """The groups that a task waits for and the answers to its questions, as of the store's time `now`."""

    now: str
    groups: list[WaitGroup]
    answers: list[WaitAnswer]
