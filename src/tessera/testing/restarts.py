"""Restart a task function between its steps, so that a test takes the path that follows each crash."""

from __future__ import annotations

from contextlib import suppress

from tessera.durable.costs.usage import running_step
from tessera.durable.errors import Rerun
from tessera.durable.history.calls import Call
from tessera.durable.running.execution import Execution


class Restart:
    """Ends one run of a task function at its first new call after a step. A replay follows immediately.

    Ending the run that late includes the effects of the code between the two calls. Overlapping steps all
    finish first, so that no step runs twice and none waits for a step that cannot start.
    """

    def __init__(self, execution: Execution, run_number: int) -> None:
        self._execution = execution
        self._run_number = run_number
        self._steps: list[Call] = []

    def before_call(self, call: Call) -> None:
        """End the run if it has started steps and they have all ended."""
        if running_step.get() is not None:
            return
        if self._steps and all(step.end for step in self._steps):
            self._execution.interrupt(Rerun())
        if call.kind == "step":
            self._steps.append(call)

    def before_raise(self, error: BaseException) -> None:
        """Add a frame to the traceback of a step's exception in every second run.

        In production, a replay's traceback differs from the original. Here, the steps after a failure only
        ever see replays, so those must differ from each other to expose a step that depends on a traceback.
        """
        if self._run_number % 2 == 0:
            with suppress(BaseException):
                raise error
