"""Count the tries of a step with `retries` that were interrupted, so that a crash uses one up.

A step's failures are in the task's history, but a try that ends with its worker leaves nothing there. So each
try of such a step is announced in a row, and gets a second row with its outcome. An operator's retry has
another task id, and starts at zero.
"""

from __future__ import annotations

from tessera.durable.history.entries import digest
from tessera.durable.running.execution import Execution
from tessera.worker.outcomes import Failed


class StepStarts:
    """The tries of one step, in all attempts at its task.

    Attributes:
        lost: The number of earlier tries without an outcome.
    """

    def __init__(self, execution: Execution, key: str) -> None:
        self._journal = execution.journal
        self._task_id = execution.held.lease.task_id
        self._key = key
        self._count = 0
        self._is_running = False
        self.lost = 0
        while self._row_key("started", self._count + 1) in self._journal.stored:
            self._count += 1
            self.lost += self._row_key("ended", self._count) not in self._journal.stored

    def require_try(self, name: str, failures: int, retries: int) -> None:
        """Raise `Failed` if interruptions have used the tries that the step's `failures` have left."""
        if self.lost and self.lost + failures > retries:
            raise Failed(
                f"step {name!r} was interrupted, and retries={retries} allows no further try. Check what it "
                f"has already done, and then run `tessera retry {self._task_id}`",
                retry=False,
            )

    async def announce(self) -> None:
        """Return once the store knows that another try starts."""
        self._count += 1
        self._is_running = True
        self._add("started")
        await self._journal.flush()

    def note_outcome(self) -> None:
        """Queue the row that closes the current try, to be written with its outcome."""
        if self._is_running:
            self._is_running = False
            self._add("ended")

    def _add(self, event: str) -> None:
        key = self._row_key(event, self._count)
        self._journal.add({"key": key, "name": event, "kind": "internal", "output": None})

    def _row_key(self, event: str, number: int) -> str:
        return f"{event}:{digest(self._task_id, self._key, number)}"
