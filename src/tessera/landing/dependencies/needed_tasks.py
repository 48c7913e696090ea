"""Read what has become of the dependencies and subtasks of a claimed task. All of them have ended.

A *join* is a placeholder task that only waits for a group of others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from tessera.changes import picks
from tessera.changes.change import DELIVERED, Ending, Work
from tessera.changes.lookups import changes_among, find_change, output_of, with_follow_ups
from tessera.changes.models import StoredChange
from tessera.changes.names import JOIN_KIND
from tessera.changes.stored import Landed
from tessera.core.documents import lenient
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
from tessera.queue.models import Outcome

MEMBERS: Final = "unlanded"  # in a join's output: the ids of its dependencies that have commits
_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


@dataclass(frozen=True)
class Needed:
    """A dependency or subtask. `stored` is None if it is not a change, or cannot be read."""

    task_id: str
    state: str
    output: Any
    stored: StoredChange | None

    @property
    def ending(self) -> Ending | None:
        """How its change has ended, if that is known."""
        return self.stored.change.ending if self.stored else None

    @property
    def landed(self) -> Landed | None:
        """The result of its landing, if it has landed."""
        return self.stored.change.landed if self.stored else lenient.convert(self.output, Landed)

    @property
    def is_accepted(self) -> bool:
        """True if the merge worker has found nothing to land, and has finished the change nevertheless."""
        return isinstance(self.output, dict) and self.output.get("landed", "") is None

    @property
    def work(self) -> Work | None:
        """The branch on which other tasks can build, if it has one."""
        return None if self.is_accepted else work_in(self.output)


def read(store: Tessera, outcomes: Sequence[Outcome]) -> list[Needed]:
    """Return the tasks for which a lease's dependencies or children stand.

    A join stands for its members, and competing attempts for the one that has landed. A change that was
    followed up is listed with its delivered follow-ups.
    """
    task_ids = [each.task_id for each in outcomes if each.kind != JOIN_KIND]
    changes = {task_id: stored for stored in changes_among(store, task_ids) for task_id in stored.task_ids}
    found: dict[str, Needed] = {}
    for outcome in outcomes:
        needed = Needed(outcome.task_id, outcome.state, _output(store, outcome), changes.get(outcome.task_id))
        if outcome.kind == JOIN_KIND and outcome.state == "done":
            tasks = list(_members(store, needed))
        else:
            tasks = _with_follow_ups(store, _winner(store, needed) or needed)
        found |= {each.task_id: each for each in tasks}
    return list(found.values())


def outcomes_of(store: Tessera, task_ids: Iterable[str]) -> list[Outcome]:
    """Read what another task's lease would say of these tasks. Those that cannot be read are left out."""
    outcomes = []
    for task_id in task_ids:
        with suppress(*_UNREADABLE):
            task = store.task(task_id)
            outcomes.append(Outcome(task_id, task.kind, task.state, output_of(store, task_id), None, None))
    return outcomes


def _output(store: Tessera, outcome: Outcome) -> Any:
    """Return a task's output. A lease leaves out large ones."""
    is_left_out = outcome.output is None and outcome.output_sha256 is not None
    return _stored_output(store, outcome.task_id) if is_left_out else outcome.output


def _stored_output(store: Tessera, task_id: str) -> Any:
    with suppress(*_UNREADABLE):
        return output_of(store, task_id)
    return None


def _of_change(store: Tessera, stored: StoredChange) -> Needed:
    task = stored.task
    return Needed(task.task_id, task.state, _stored_output(store, task.task_id), stored)


def _members(store: Tessera, join: Needed) -> Iterator[Needed]:
    for task_id in (join.output or {}).get(MEMBERS, ()):
        stored = find_change(store, task_id)
        if stored:
            yield _of_change(store, stored)
            continue
        other = Needed(task_id, "done", _stored_output(store, task_id), None)
        if other.work:
            yield other
        else:  # an earlier release has listed a nested join
            yield from _members(store, other)


def _winner(store: Tessera, needed: Needed) -> Needed | None:
    """Return the competing attempt that has landed in place of `needed`, if any."""
    if needed.stored is None or needed.landed:
        return None
    rivals = picks.rivals(store, needed.stored.change)
    return next((_of_change(store, rival) for rival in rivals if rival.change.landed), None)


def _with_follow_ups(store: Tessera, first: Needed) -> list[Needed]:
    """Return a task and its delivered follow-ups. If any has changed something, omit those that have not."""
    follow_ups = with_follow_ups(first.stored, partial(find_change, store))[1:] if first.stored else []
    tasks = [first, *(_of_change(store, each) for each in follow_ups if each.change.ending in DELIVERED)]
    return [each for each in tasks if each.ending is not Ending.UNCHANGED] or tasks[-1:]
