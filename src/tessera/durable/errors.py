"""Exceptions that are raised inside durable task functions."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from tessera.worker.outcomes import Failed


class CodeChanged(Failed):
    """A replayed task function's steps do not match those recorded by an earlier attempt.

    The task fails without a retry.
    """

    def __init__(self, task_id: str, difference: str, remedies: Collection[str] = ()) -> None:
        """`remedies` has "rerun" and "reuse" if the declarations of those names allow the difference."""
        text = (
            f"{difference}. If the function reads changing data, such as the time or a list of pending "
            "items, read it in a step. To let this task continue, restore the earlier code and data"
        )
        if "rerun" in remedies:
            text += ", or declare rerun_changed=True, which runs the changed steps again"
        text += f". Then run `tessera retry {task_id}`. To run every step again instead, add --from-scratch."
        if "reuse" in remedies:
            text += (
                " Declare reuse_changed=True only if the recorded results are still right: in a loop, it can "
                "give an item the result of another."
            )
        super().__init__(text, retry=False)
        self.difference = difference
        self.remedies = remedies


class ApprovalTimeout(TimeoutError):
    """An approval was not answered within its `timeout`."""


class MessageTimeout(TimeoutError):
    """No message arrived within the `timeout` of `context.receive`."""


class InvalidMessage(ValueError):
    """A message does not match the type that `context.receive` expects. The next call gets the next one.

    Attributes:
        value: The message, as plain JSON.
    """

    def __init__(self, text: str, value: Any = None) -> None:
        super().__init__(text)
        self.value = value


class StepStopped(Failed):
    """`Handle.stop` has ended a stoppable step. If this is not caught, the task fails without a retry.

    Attributes:
        chunks: What the step had emitted, as plain JSON. It stays in the stream.
        text: The chunks that are strings, joined.
    """

    def __init__(self, name: str, chunks: list[Any]) -> None:
        super().__init__(f"step {name!r} was stopped: catch StepStopped to continue the task", retry=False)
        self.chunks = chunks
        self.text = "".join(chunk for chunk in chunks if isinstance(chunk, str))


class TaskCrashed(Exception):
    """The task has failed because its worker kept crashing.

    A clean-up task raises this in place of the step that never finished, so that the steps in `except`,
    `finally` and `with` blocks run. Catching it does not let the task continue.
    """


class Suspended(BaseException):
    """Raised to exit a synchronous task function that has to wait. The function is replayed later."""


class Rerun(Suspended):
    """Raised to exit a task function that has to be replayed immediately."""


class OverBudget(Suspended):
    """Raised to exit a task function whose next step must wait until a person allows more spending."""


class EndOfHistory(Suspended):
    """Raised when a dry run has replayed everything that was recorded."""


class Skipped(BaseException):
    """Makes a postponed clean-up call return None. It never reaches the task function."""


class ContinueAsNew(BaseException):
    """Raised by `context.continue_as_new`. `brief` has the function's new arguments."""

    def __init__(self, brief: dict[str, Any]) -> None:
        super().__init__()
        self.brief = brief
