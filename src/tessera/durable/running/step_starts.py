"""Count how often a step with `retries` has started, so that a crash cannot make it run more often.

A step's failures are in the task's history, but a try that ends with its worker leaves nothing there. So each
try of such a step is first announced in a row. An operator's retry has another task id, and starts at zero.
"""

from __future__ import annotations

from typing import Final

from tessera.durable.history.entries import digest
from tessera.durable.running.execution import Execution
from tessera.worker.outcomes import Failed

_PREFIX: Final = "started:"


class StepStarts:
    """The tries of one step, in all attempts at its task."""

    def __init__(self, execution: Execution, name: str, key: str, retries: int) -> None:
        self._journal = execution.journal
        self._task_id = execution.held.lease.task_id
        self._name = name
        self._key = key
        self._retries = retries
        self._count = 0
        while self._next_key in self._journal.stored:
            self._count += 1

    def require_try(self) -> None:
        """Raise `Failed` if the step has used all its tries."""
        if self._count > self._retries:
            raise Failed(
                f"step {self._name!r} was interrupted, and retries={self._retries} allows no further try. "
                f"Check what it has already done, and then run `tessera retry {self._task_id}`",
                retry=False,
            )

    async def announce(self) -> None:
        """Return once the store knows that another try starts."""
        self._journal.add({"key": self._next_key, "name": "start", "kind": "internal", "output": None})
        self._count += 1
        await self._journal.flush()

    @property
    def _next_key(self) -> str:
        return _PREFIX + digest(self._task_id, self._key, self._count)
