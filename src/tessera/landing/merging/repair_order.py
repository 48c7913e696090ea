"""Keep the line of branches that conflict on the same files, so that each is repaired only once.

A *repair* is an agent's pass over a branch to resolve its conflicts. `schedule.ahead_of` decides who waits.
The line is in the memory of the *lander*, the merge worker. A branch that
waits saves its place and the one ahead of it, from which another lander rebuilds the line. A lost place can
only cost an extra repair.

Why: docs/decisions/coding-agents.md#repairs-take-turns
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import Final
from zlib import crc32

import msgspec

from tessera.changes.change import Ending, Phase
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import sender_of
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import checkpoint, workflow_steps
from tessera.landing.lifecycle.outcomes import Postponed
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.schedule import Place, ahead_of
from tessera.library import Tessera

RECHECK_SECONDS: Final = 30.0  # for a waiting change that is not recalled
RECALL_US: Final = SECOND_US
UNCLAIMED_US: Final = 10 * SECOND_US  # how long a repair holds up others if no agent is running
FILES_MAX: Final = 500  # of a place, so that it fits into a checkpoint
_KEY: Final = "places"


class Repairs:
    """Makes a branch wait while an earlier one is repaired, if either would invalidate the other's repair."""

    def __init__(
        self, store: Tessera, runtime: Runtime, say: Callable[[str], object], *, has_agents: bool
    ) -> None:
        """Set `has_agents` if agents are known to run for as long as this lander does."""
        self._store = store
        self._runtime = runtime
        self._say = say
        self._has_agents = has_agents
        self._line: dict[str, Place] = {}  # by the id of the change
        self._postponed: dict[str, str] = {}  # the id of the waiting task, likewise
        self._recall_at_us = 0
        self._lock = threading.Lock()

    def hold(self, candidate: Candidate, conflicts: Sequence[str] = ()) -> Postponed | None:
        """Return None if a branch may land, or be repaired if it has `conflicts`. Otherwise postpone it."""
        context = candidate.context
        task_id = candidate.change_id
        stored = context.handover.checkpoint
        saved = msgspec.convert(stored.get(_KEY, []) if isinstance(stored, dict) else [], list[Place])
        with self._lock:
            self._line = {place.task_id: place for place in saved} | self._line
            own_place = self._line.get(task_id) or Place(
                self._runtime.now_us(), task_id, shortened(candidate.title, 60)
            )
            own_place = replace(
                own_place,
                conflicts=_hashed(conflicts) | own_place.conflicts,
                attempts=candidate.change.contest or "",
            )
            own_place = replace(
                own_place, files=_hashed(candidate.output.get("files") or ()) | own_place.conflicts
            )
            ahead = ahead_of(own_place, self._line.values(), self._is_advancing)
            if ahead or own_place.conflicts:
                self._line[task_id] = own_place
            if ahead is None:
                return None
            self._postponed[task_id] = context.lease.task_id
        if saved != [own_place, ahead]:
            checkpoint.save(context, _KEY, [own_place, ahead])
            checkpoint.save(context, "lands_after", ahead.title)
            self._say(f'waiting: {candidate.title}: "{ahead.title}" changes the same files and goes first')
        return Postponed(RECHECK_SECONDS)

    @property
    def is_due(self) -> bool:
        """True if `recall` should be called."""
        return bool(self._postponed) and self._runtime.elapsed_us() >= self._recall_at_us

    def recall(self) -> None:
        """End the delays of the changes whose turn has come."""
        self._recall_at_us = self._runtime.elapsed_us() + RECALL_US
        is_advancing = cache(self._is_advancing)
        with self._lock:
            for task_id, landing_id in [*self._postponed.items()]:
                place = self._line.get(task_id)
                if place and ahead_of(place, self._line.values(), is_advancing):
                    continue
                # Without the right to edit tasks, the change resumes when its delay ends.
                with suppress(Forbidden, NotFound, ScopeDenied):
                    state = self._store.task(landing_id).state
                    if state == "leased":
                        continue
                    if state == "ready":
                        self._store.edit_tasks([landing_id], delay_seconds=0)
                del self._postponed[task_id]

    def _is_advancing(self, task_id: str) -> bool:
        """Return True if a branch is on its way to land, and needs no more from a person than a review."""
        store = self._store
        if found := workflow_steps.newest(store, task_id):
            task = found.task
            change = found.change
            is_recent = self._runtime.now_us() - instant_us(task.updated_at) < UNCLAIMED_US
            if change.ending is Ending.KEPT:
                return is_recent  # a workflow starts the next step
            if not found.has_ended:
                purposes = {each.purpose for each in store.questions(task.task_id, open=True).questions}
                if purposes or task.state == "waiting":
                    # The user of an agent that has sent it may be away, and has not asked to see the others.
                    return purposes == {"review"} and not sender_of(task.labels)
                is_landing = change.phase is Phase.LANDING
                return self._has_agents or is_recent or is_landing or self._agent_runs_in(task.queue)
        self._line.pop(task_id, None)
        return False

    def _agent_runs_in(self, queue: str) -> bool:
        leased = [task.task_id for task in self._store.tasks(queue, "leased", limit=PAGE_MAX).tasks]
        return bool(
            leased and self._store.code_changes(task_ids=leased, phase=Phase.WORKING, limit=1).changes
        )


def _hashed(files: Iterable[str]) -> frozenset[int]:
    return frozenset(crc32(name.encode(errors="replace")) for name in sorted(files)[:FILES_MAX])
