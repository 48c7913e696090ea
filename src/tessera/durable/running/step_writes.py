"""Fail a step that leaves a write to the application's database uncommitted.

A replay skips a recorded step, so a write that is rolled back later would be lost. Version 0.8 only stored a
warning about such a step, called a *doubt*. The functions at the end stop a replay that reaches one.
"""

from __future__ import annotations

from typing import Final

from tessera.core.names import DOUBT_PREFIX
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Returned
from tessera.durable.history.journal import Journal
from tessera.durable.running.execution import Execution
from tessera.durable.running.replay_checks import run_again
from tessera.durable.transactions.postgres import Listener
from tessera.durable.transactions.tracker import Watch
from tessera.worker import Failed

_ADVICE: Final = "Commit inside the step, and open no transaction around it"
_UNCOMMITTED: Final = (
    "step {!r} left a database write uncommitted. A wait or a crash would roll it back, and a replay would "
    f"not repeat it. {_ADVICE}. Then run `tessera retry {{}}`"
)
_CAUSE: Final = "an uncommitted write"


class StepWrites:
    """Watches the application's connections during one step."""

    def __init__(self, execution: Execution, step: Call, watches: list[Watch]) -> None:
        self._execution = execution
        self._step = step
        self._watches = watches
        self._listener = Listener([watch.observer for watch in watches])
        self._writers: list[Call] = []

    @staticmethod
    def of(execution: Execution, step: Call, function: object, *, is_async: bool) -> StepWrites | None:
        """Return the watcher for a step that is about to run, or None if it has no connection to watch."""
        inputs = step.inputs.watched.values()
        watches = execution.transactions.watches(
            function, inputs, step.run_state.lifetimes, is_async=is_async
        )
        return StepWrites(execution, step, watches) if watches else None

    def start(self) -> None:
        """Note the state before the step's first try."""
        for watch in self._watches:
            watch.enter(self._step, self._execution.journal)

    async def finish(self) -> None:
        """Find out whether the step, which has succeeded, leaves a write uncommitted."""
        for watch in self._watches:
            self._writers += await watch.finish(self._step, self._listener)

    def reject(self) -> Failed | None:
        """Return the error for such a write. Withdraw the results of overlapping steps that share it."""
        for step in self._writers:
            if step.end:
                self._execution.history.withdraw(step.end.bit)
        message = _UNCOMMITTED.format(self._step.name, self._execution.held.lease.task_id)
        return Failed(message, retry=False) if self._writers else None

    def leave(self) -> None:
        """Note that the step has ended in any way."""
        self._listener.close()
        for watch in self._watches:
            watch.leave(self._step)


async def open_doubts(journal: Journal) -> dict[str, bool]:
    """Return the steps that version 0.8 suspected of an uncommitted write, with True if it was certain."""
    doubts = [
        row for row in journal.notes if row.key.startswith(DOUBT_PREFIX) and "uncommitted" in str(row.output)
    ]
    return {
        row.name: "may have left" not in row.output
        for row in doubts
        if not await journal.recorded_input(row.key)  # dismissing a doubt fills its row's `input`
    }


def check_earlier_write(execution: Execution, step: Call) -> None:
    """Stop at a recorded step that has an open doubt about its write. A clean-up always continues."""
    doubts = execution.doubted_writes
    record = step.record
    if not (doubts and record and record.end) or execution.history.cancellation:
        return
    event = record.end.event
    decisions = execution.history.decisions
    # `False` in `doubts` means that the write was only suspected; see `open_doubts`.
    is_doubted = isinstance(event, Returned) and (event.transaction or doubts.get(step.name) is False)
    if is_doubted and not (_CAUSE in decisions.by_cause and record.end.index >= decisions.rerun_before):
        problem = f"step {step.name!r} left a database write uncommitted, which may have been rolled back"
        if execution.decision(problem, f"Check the database. {_ADVICE}", _CAUSE) == "rerun":
            run_again(execution, record)
