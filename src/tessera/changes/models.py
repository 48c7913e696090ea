"""The requests and responses of the operations on changes."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from tessera.changes.change import Change, Phase
from tessera.changes.events import AnyEvent as AnyEvent
from tessera.core.limits import PAGE_MAX
from tessera.core.models import NULL, After, Answer, Document, KnownId, Limit, Listing, Model, Name, Token
from tessera.queue.models import Receipt, TaskView


class AskCodeChange(Model, frozen=True):
    """A request for one change, by the id of any of its tasks."""

    task_id: KnownId
    any_queue: bool = False
    """Read the task as a change even if its queue lacks the setting `coding_agents`."""


class AskChanges(Model, frozen=True):
    """A request to list changes, oldest first. Each appears once, with its newest task."""

    queue: Name | None = None
    phase: Phase | None = None
    """List only the changes in this phase."""
    unfinished: bool = False
    """List only the changes whose tasks have not ended."""
    task_ids: Annotated[list[KnownId], Meta(max_length=PAGE_MAX)] | None = None
    """List only the changes of these tasks. An id that is not a change's is ignored."""
    after: After = 0
    limit: Limit = 100


class AdvanceChange(Model, frozen=True):
    """A request to apply an event to a change."""

    task_id: KnownId
    event: AnyEvent
    """What has happened, as an object whose `type` names one of the events in `tessera.changes.events`."""
    fencing_token: Token | None = None
    """The token of the task's lease. The events `redirected`, `overtaken` and `stopped` need none."""
    output: Document = NULL
    """The agent's output, with the event `submitted`."""
    round: int | None = None
    """Reject the event unless the change is still in this round."""


class Round(Answer, frozen=True):
    """What is recorded of one round. A value is null until the change has left that phase."""

    number: int
    """The number of the round, from 0."""
    task_id: str
    """The task in which the round ran. It differs from the change's id after a retry."""
    worker: str | None = None
    """The worker that ran the agent."""
    output: Document = NULL
    """The agent's output. Only the newest one has its diff."""
    agent: Document = NULL
    """The agent's last checkpoint."""
    landing: Document = NULL
    """The merge worker's last checkpoint."""
    why: str | None = None
    """Why another round followed."""
    cause: str | None = None
    """The source of that reason, such as "reviewer"."""
    submitted_at: str | None = None
    """When the agent finished."""
    ended_at: str | None = None
    """When the next round began, or the change ended."""


class StoredChange(Answer, frozen=True):
    """A change with its newest task. In a list, that task's `brief` is null, and `rounds` is empty."""

    change: Change
    """The state, with its `change_id`, `phase`, `round` and `ending`. It omits default values."""
    task: TaskView
    """The newest task."""
    title: str
    task_ids: list[str]
    """The ids of all its tasks, oldest first: each retry has its own."""
    checkpoint: Document = NULL
    """The checkpoint of the current phase."""
    rounds: list[Round] = []
    """The rounds, oldest first."""

    @property
    def has_ended(self) -> bool:
        """True if nothing more happens, unless a person retries the change or follows it up."""
        return self.task.state in ("done", "dead", "cancelled")


class Changes(Listing, frozen=True):
    """A page of changes. Pass `next` as `after` for the following page."""

    changes: list[StoredChange]
    """The changes on this page."""
    next: int | None = None


class Advanced(Answer, frozen=True):
    """The result of an event."""

    task_id: str
    """The task that has the change now. It is a new one if the event has started a follow-up."""
    state: str
    """The state of that task."""
    receipt: Receipt | None = None
    """The receipt of the result, if the change is now delivered."""


class PickAttempt(Model, frozen=True):
    """The merge worker's request to land one of several competing attempts."""

    task_id: KnownId
    fencing_token: Token


class Pick(Answer, frozen=True):
    """The attempt that the user has picked."""

    change_id: str
    """Only this attempt may land."""
