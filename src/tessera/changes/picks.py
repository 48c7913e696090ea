"""Follow competing attempts at one change, and drop the others once one has been merged.

A user can have several agents work on the same request. Each *attempt* is a separate coding task, and the
others are its *rivals*. Only one may *land* (be merged). An attempt's `Chain` has its agent's task for each
round of work, and its *landings*, the tasks that check and merge the branch.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from tessera.changes.calls import call_in
from tessera.changes.cancelling import Canceller
from tessera.changes.chains import Chain, Status
from tessera.changes.lookups import chain_of
from tessera.changes.names import DROPPED
from tessera.core.errors import InvalidState, NotFound
from tessera.models import Lease, TaskView

if TYPE_CHECKING:
    from tessera.library import Tessera


class Attempts:
    """The attempts among which an agent's task competes. There are none for an ordinary task.

    Attributes:
        count: How many were delegated.
        number: The position of the task's own, from 1. It is 0 for an ordinary task, or a copy of an attempt.
        rivals: The others, unless retention has removed them.
    """

    def __init__(self, store: Tessera, task: TaskView) -> None:
        change = call_in(task.brief).change
        task_ids = change.attempts if change else ()
        self._store = store
        self._own: Chain[TaskView] | None = None
        self.count = len(task_ids)
        self.number = 0
        self.rivals: list[Chain[TaskView]] = []
        for number, task_id in enumerate(task_ids, 1):
            with suppress(NotFound):
                chain = chain_of(store, task_id)
                if any(member.task_id == task.task_id for member in chain.tasks):
                    self._own = chain
                    self.number = number
                else:
                    self.rivals.append(chain)

    @property
    def has_won(self) -> bool:
        """True if the task's own attempt has landed. Its later rounds are ordinary follow-ups."""
        return self._own is not None and _has_landed(self._own)

    @property
    def winner(self) -> Chain[TaskView] | None:
        """The rival that has landed, if any."""
        return next(filter(_has_landed, self.rivals), None)

    @property
    def has_lost(self) -> bool:
        """True if another attempt has landed. A cancellation still shows that after the winner's removal."""
        own_tasks = (*self._own.tasks, *self._own.landings) if self._own else ()
        was_dropped = any(task.cancel_reason == DROPPED for task in own_tasks)
        return not self.has_won and (was_dropped or self.winner is not None)

    def drop_rivals(self) -> None:
        """Cancel the unfinished rivals, and dismiss the failed ones. Their branches are kept."""
        for chain in self.rivals:
            with suppress(InvalidState):  # it has ended
                Canceller(self._store, DROPPED).cancel(chain.last.task_id)
            if chain.last.state == "dead":
                self._store.dismiss_tasks([chain.last.task_id])


def rivals_of(store: Tessera, lease: Lease) -> set[str]:
    """Return the ids of all rounds and landings of a leased task's rivals, which are kept from its agent."""
    rivals = Attempts(store, store.task(lease.task_id)).rivals if call_in(lease.brief).is_attempt else []
    return {task.task_id for chain in rivals for task in (*chain.tasks, *chain.landings)}


def for_dependents(store: Tessera, chain: Chain[TaskView]) -> Chain[TaskView]:
    """Return `chain`, or, for an attempt that has ended without landing, a rival that has or still may."""
    if not chain.has_ended:
        return chain
    attempts = Attempts(store, chain.tasks[-1])
    unfinished = (rival for rival in attempts.rivals if not rival.has_ended)
    return chain if attempts.has_won else attempts.winner or next(unfinished, chain)


def drop(store: Tessera, task_id: str) -> None:
    """Cancel a round or landing of an attempt that has lost."""
    with suppress(InvalidState):  # the winner's landing has just done so
        store.cancel(task_id, DROPPED)


def _has_landed(chain: Chain[TaskView]) -> bool:
    return chain.status is Status.LANDED or bool(chain.landed_rounds)
