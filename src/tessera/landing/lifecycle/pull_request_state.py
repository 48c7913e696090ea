"""Save and load the progress of a pull request.

The progress is stored in the merge worker's checkpoint. If the work goes back to an agent, the change keeps
the `Record` of the pull request for the next round.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.changes.models import StoredChange
from tessera.changes.stored import Awaited, Publication, Record, waiting_text
from tessera.core.documents import lenient
from tessera.landing.lifecycle import checkpoint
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

    is_pushed: bool = False  # the branch has this round's work, or needs nothing of it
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


def of_change(found: StoredChange) -> State | None:
    """Return the state of a change's pull request in the current round, or None if there is none yet."""
    if found.change.phase is not Phase.LANDING:
        return None
    return read(found.checkpoint) or (read(found.rounds[-1].landing) if found.rounds else None)


def record_of(found: StoredChange) -> Record | None:
    """Return the details of a change's current pull request, or None."""
    if state := of_change(found):
        return state.record
    returned = found.change.returned
    return returned.pull_request if returned else None


def all_states(found: StoredChange) -> list[State]:
    """Return the pull request state of each of a change's rounds that has one, oldest first."""
    states = (*(read(each.landing) for each in found.rounds), of_change(found))
    return [state for state in states if state]


def link_of(found: StoredChange) -> Link | None:
    """Return the number, URL and status of a change's pull request, or None if it has none."""
    record = record_of(found)
    if record is None or record.number is None:
        return None
    if found.has_ended:
        return Link(record.number, record.url, None)
    if found.task.wait_reason == "input":  # for example, the new commit needs a person's review first
        return Link(record.number, record.url, Awaited.ANSWER)
    state = of_change(found)
    return state.link if state and state.waiting_for else Link(record.number, record.url, Awaited.AGENT)


def waiting(store: Tessera, queue: str) -> Iterator[tuple[TaskView, State]]:
    """Yield the task of each change in `queue` that is waiting on the forge, with its state."""
    for found in all_changes(store, queue, phase=Phase.LANDING, unfinished=True):
        is_delayed = found.task.state == "ready" and found.task.not_before
        state = read(found.checkpoint) if is_delayed else None
        if state and state.waiting_for:
            yield found.task, state
