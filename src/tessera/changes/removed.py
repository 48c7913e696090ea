"""Follow a user's task through its rounds, even if retention has removed some or all of them."""

from __future__ import annotations

from tessera.changes.stored import remains_of
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from tessera.changes import stored
from tessera.changes.chains import Member
from tessera.changes.related_tasks import Lookup, Lookups
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.queue.models import TaskView
from tessera.queue.state import removed_tasks
from tessera.queue.state.removed_tasks import Ending, was_removed


class Removed(NamedTuple):
    """A removed member of a chain. Unless `is_final`, it may have been retried without a record of that."""

    task_id: str
    state: str
    is_final: bool = False
    queue: str = ""
    kind: str = ""
    last_error: str | None = None


class LookupsWithRemoved:
    """The `Records` of one chain, in which `Removed` stands in for each task that is no longer stored."""

    def __init__(self, lookup: Lookup, output_of: Callable[[str], object]) -> None:
        self._lookup = lookup
        self._stored = Lookups(self._read, output_of)
        self._endings: dict[str, Ending] = {}

    def lineage(self, task_id: str) -> Sequence[Member]:
        found = self._stored.lineage(task_id)
        if found or (ending := self._endings.get(task_id)) is None:
            return found
        earlier = [] if ending.task_id == task_id else [Removed(task_id, "dead")]
        if ending.state is None:
            return [*earlier, *self._stored.lineage(ending.task_id)]
        self._endings[ending.task_id] = ending
        is_final = bool(earlier) or ending.outcome is not None
        return [*earlier, Removed(ending.task_id, ending.state, is_final)]

    def outcome(self, landing_id: str) -> stored.Outcome | None:
        ending = self._endings.get(landing_id)
        return stored.outcome_in(ending.outcome) if ending else self._stored.outcome(landing_id)

    def was_removed(self, task_id: str) -> bool:
        return False

    def is_dismissed(self, task_id: str) -> bool:
        return False

    def _read(self, task_id: str, follow: bool) -> TaskView:
        try:
            return self._lookup(task_id, follow)
        except NotFound as error:
            if was_removed(error) and (
                ending := lenient.convert(error.extra.get(removed_tasks.ENDING_FIELD), Ending)
            ):
                self._endings[task_id] = ending
            raise
