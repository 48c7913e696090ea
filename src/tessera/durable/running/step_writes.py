"""Report a step's uncommitted write, and stop a replay that would continue without it."""

from __future__ import annotations

from typing import Final

from tessera.core.names import LOST_WRITE_PREFIX
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Entry
from tessera.durable.running.execution import Execution
from tessera.durable.transactions.statements import Listener
from tessera.durable.transactions.tracker import NO_ID
from tessera.durable.transactions.watches import Watch
from tessera.durable.transactions.writes import Write
from tessera.worker import Failed, django_db

_UNCOMMITTED: Final = (
    "{} a database write uncommitted. An interruption would roll it back, and a replay would not repeat it, "
    "so commit inside the step"
)
_LOST: Final = (
    "step {!r} is recorded as finished, but its database write was rolled back when the task was "
    "interrupted. Change the code to commit inside the step, then run `tessera retry {} --from-step {}`"
)


class StepWrites:
    """Watches the application's connections during one step."""

    def __init__(self, execution: Execution, step: Call, watches: list[Watch]) -> None:
        self._execution = execution
        self._step = step
        self._watches = watches
        self._listener = Listener([each.observer for each in watches])
        self._write: Write | None = None

    @staticmethod
    def of(execution: Execution, step: Call, *, is_async: bool) -> StepWrites | None:
        """Return the watcher for a step that is about to run, or None if it has no connection to watch."""
        if not (any(each.objects for each in step.inputs.watched.values()) or django_db.is_in_use()):
            return None
        watches = _watches_of(execution, step, is_async)
        return StepWrites(execution, step, watches) if watches else None

    @property
    def transaction(self) -> str:
        """What the step's entry records about its uncommitted write, or "" if it has none."""
        return (self._write.transaction or NO_ID) if self._write else ""

    def start(self) -> None:
        """Note the state before the step's first try."""
        for watch in self._watches:
            watch.enter(self, self._execution.journal)
        self._execution.settle_transactions(self._step)

    async def finish(self) -> None:
        """Find out whether the step, which has succeeded, leaves a write uncommitted."""
        found = [write for watch in self._watches for write in await watch.finish(self, self._listener)]
        if certain := [each for each in found if each.is_certain]:
            self._write = max(certain, key=lambda write: bool(write.transaction))
        elif found and not self._execution.transactions.open:
            self._step.run_state.doubts.add(self._step.name, _UNCOMMITTED.format("may have left"))

    def report(self, entry: Entry) -> None:
        """Store the doubt about a write after the step's entry, so that a rerun from the step drops both."""
        if self._write is None:
            return
        execution = self._execution
        problem = _UNCOMMITTED.format("left")
        execution.transactions.open[entry.key] = self._write
        self._step.run_state.doubts.add(entry.name, problem)
        if execution.probe:
            execution.probe.after_uncommitted_write(f"step {entry.name!r} {problem}")

    def leave(self) -> None:
        """Note that the step has ended in any way."""
        self._listener.close()
        for watch in self._watches:
            watch.leave(self)


async def stop_if_lost(execution: Execution, step: Call, entry: Entry, *, is_async: bool) -> None:
    """End the run if the write of a replayed step was certainly rolled back. A clean-up always continues."""
    if execution.history.cancellation:
        return
    if await execution.transactions.is_lost(entry, _watches_of(execution, step, is_async)):
        key = f"{LOST_WRITE_PREFIX}{execution.held.lease.claimed_at}"
        execution.journal.add({"key": key, "name": "transaction", "kind": "internal", "output": entry.key})
        message = _LOST.format(step.name, execution.held.lease.task_id, entry.key)
        execution.interrupt(Failed(message, retry=False))


def _watches_of(execution: Execution, step: Call, is_async: bool) -> list[Watch]:
    package = step.run_state.lifetimes.package
    return execution.transactions.watches(step.inputs.watched.values(), package, is_async=is_async)
