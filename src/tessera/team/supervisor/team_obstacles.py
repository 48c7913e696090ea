"""Find out why a lead's tasks are not claimed. A task that is never claimed cannot ask a question itself."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from tessera.changes.names import LIMITS_QUEUE, TEAM_QUEUE
from tessera.core.errors import Forbidden, NotFound
from tessera.core.times.timestamps import rfc3339
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import blockers
from tessera.repository.config import Agents
from tessera.team.agents.agent_limits.accounts import account_pauses
from tessera.team.agents.costs.allowance import Allowance
from tessera.team.agents.launching.choices import choices_of


class _Route(NamedTuple):
    """A worker that takes the tasks of an address, and the agents that it needs for them, if any."""

    address: str
    worker: str
    block: Agents | None
    allowance: Allowance


class _Obstacles:
    """The open questions and the paused accounts at one moment."""

    def __init__(self, store: Tessera, broken: Mapping[str, str], now_us: int) -> None:
        """Read them from the store. `broken` has the reason for each worker that cannot run."""
        self._broken = broken
        self._now_us = now_us
        self._questions: list[Question] = []
        self._pauses: Mapping[str, tuple[int, str]] = {}
        with suppress(Forbidden, NotFound):
            self._questions = list(blockers.all_open_questions(store, LIMITS_QUEUE))
            self._pauses = account_pauses(store)

    def of(self, route: _Route) -> str:
        """Describe a broken worker, a spent budget, repeated failures or a pause. Return "" without one."""
        asked = self.question(route)
        return self._broken.get(route.worker) or (asked.question if asked else self._pause(route))

    def question(self, route: _Route) -> Question | None:
        """Return the question whose answer a working route waits for, if any."""
        for asked in self._questions if route.block and route.worker not in self._broken else ():
            is_own = (asked.purpose, asked.asked_by) == ("failures", route.worker)
            if (
                is_own
                or asked.subject.get("queue") == TEAM_QUEUE
                or route.allowance.is_held_by(asked.subject)
            ):
                return asked
        return None

    def _pause(self, route: _Route) -> str:
        """Describe a usage limit or an outage, unless the agents have another account."""
        if route.block is None:
            return ""
        end_us, reason = min(
            max(self._pauses.get(scope, (0, "")) for scope in each.scopes) for each in choices_of(route.block)
        )
        if end_us <= self._now_us:
            return ""
        return (
            f"{route.block.executable} is paused until {rfc3339(end_us)[:16]} UTC, and then continues by"
            f" itself. To get a result sooner, use another program. {reason}"
        )
