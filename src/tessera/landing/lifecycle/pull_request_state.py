"""Save and load the progress of a pull request.

The progress is stored in the checkpoint of the task that merges the pull request.

That task is called a *landing*. If the work goes back to an agent for another *round*, a new landing follows,
and the `Record` of the pull request reaches it through the input of the agent's task.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tessera.changes.stored import Awaited, Publication, Record, waiting_text
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.landing.lifecycle import checkpoint, resolution, team_tasks
from tessera.landing.lifecycle.team_tasks import tasks_in
from tessera.landing.lifecycle.work import returned_in
from tessera.library import Tessera
from tessera.queue.models import TaskView

if TYPE_CHECKING:
    from tessera.worker import Context

KEY: Final = "pull_request"  # in the checkpoint, which other stages share
COMMAND_CHARS_MAX: Final = 200
FROM_PEOPLE: Final = (Awaited.ANSWER, Awaited.MERGE, Awaited.REVIEW)
_NO_CI: Final = "No job has started. If the repository has no CI, set ci = false under [forge.pull_requests]"


class Link(msgspec.Struct, frozen=True):
    """The number, URL and status of a task's pull request, for display."""

    number: int
    url: str
    waiting_for: Awaited | None  # None if Tessera no longer follows the pull request
    detail: str = ""

    def __str__(self) -> str:
        status = f": {waiting_text(self.waiting_for, self.detail)}" if self.waiting_for else ""
        return self.with_advice(f"pull request {self.url}{status}")

    def with_advice(self, text: str) -> str:
        """Return `text`, followed by advice if the wait may never end."""
        return f"{text}. {_NO_CI}" if self.waiting_for is Awaited.CI_START and not self.detail else text


class State(Publication, omit_defaults=True):
    """Tessera's saved progress on one pull request. Times are in microseconds, by the store's clock."""

    is_pushed: bool = False  # the branch has this landing's work, or needs nothing of it
    is_shown: bool = False  # the pull request was still open when it had that work
    is_unchanged: bool = False  # the agent has changed nothing, and no person has reacted yet
    fingerprint: str = ""  # of the activity that was last acted on
    changed_at: int = 0  # when the fingerprint last changed
    head_at: int = 0  # when the head was first seen
    failed_at: int = 0  # when a CI job was first seen to have failed on the head
    tip: str | None = None  # the target's commit that `has_conflict` refers to
    has_conflict: bool = False
    refused_at: int = 0  # when the forge last refused to merge, if nothing has happened since
    refusals: int = 0
    refusal: str = ""  # the forge's reason
    offered_head: str | None = None  # the commit that the forge has agreed to merge later
    earlier_entry: int | None = None  # its entry in the forge's merge queue before that offer
    is_merged: bool = False
    question_id: str | None = None  # of the open question
    asked_about: list[str] = []  # the keys of the problems that it names

    @property
    def link(self) -> Link | None:
        """The pull request's number, URL and status, or None if it has not been opened yet."""
        record = self.record
        return (
            None if record.number is None else Link(record.number, record.url, self.waiting_for, self.detail)
        )

    def save(self, context: Context) -> None:
        """Save this state in the current task's checkpoint, if it has changed."""
        if load(context) != self:
            checkpoint.save(context, KEY, self)

    def update(self, **fields: Any) -> None:
        """Replace the given fields of `self.record`."""
        self.record = msgspec.structs.replace(self.record, **fields)

    def handle(self, *keys: str) -> None:
        """Mark pull request feedback as handled, by keys such as "c123" for comment 123."""
        self.update(handled=tuple(dict.fromkeys((*self.record.handled, *keys))))


def load(context: Context) -> State | None:
    """Return the pull request state that is saved in the current task's checkpoint, or None."""
    return read({KEY: checkpoint.read(context, KEY)})


def read(saved: Any) -> State | None:
    """Extract the pull request state from the task checkpoint `saved`. Return None if it has none."""
    return lenient.convert(saved, State, key=KEY)


def inherited(task: TaskView) -> Record | None:
    """Return the pull request details that were passed to `task` in its input, or None.

    Only a follow-up task that fixes an existing pull request has them.
    """
    returned = returned_in(task.brief)
    return returned.pull_request if returned else None


def with_history(store: Tessera, landing: TaskView) -> State | None:
    """Return a merge task's state as another round needs it: with what earlier rounds have handled."""
    if state := read(store.handover(landing.task_id).checkpoint):
        state.update(has_requests=state.is_unchanged and state.record.has_requests)
        with suppress(NotFound):
            if earlier := inherited(store.task(landing.brief["task"])):
                state.update(handled=(*earlier.handled, *state.record.handled), sources=earlier.sources)
    return state


def link_of(store: Tessera, task: TaskView) -> Link | None:
    """Return the number, URL and status of `task`'s pull request, or None if it has none.

    `task` may be the original task, a requeue, a follow-up task or a merge task.
    """
    latest = resolution.resolve(store, task.brief["task"] if task.kind == team_tasks.KIND else task.task_id)
    if latest is None or latest.task is None or latest.deciding is None:
        return None
    state = read(store.handover(latest.landing.task_id).checkpoint) if latest.landing else None
    record = state.record if state else inherited(latest.task)
    if record is None or record.number is None:
        return None
    if latest.deciding.state in ("done", "dead", "cancelled"):
        return Link(record.number, record.url, None)
    if latest.deciding.wait_reason == "input":  # for example, the new commit needs a person's review first
        return Link(record.number, record.url, Awaited.ANSWER)
    return state.link if state and state.waiting_for else Link(record.number, record.url, Awaited.AGENT)


def waiting(store: Tessera, landings: str) -> Iterator[tuple[TaskView, State]]:
    """Yield each merge task in the queue `landings` that is waiting on the forge, with its state."""
    for task in tasks_in(store, landings, "ready"):
        state = read(store.handover(task.task_id).checkpoint) if task.not_before else None
        if state and state.waiting_for:
            yield task, state
