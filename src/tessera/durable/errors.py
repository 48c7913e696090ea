"""Exceptions that are raised inside durable task functions.

The first classes are public. Those that derive from `BaseException` are control flow: they exit the function
so that it can be *replayed*, that is, run again from the top with its recorded results. `hide`, at the end,
keeps the function's `except Exception` from catching a shutdown or a lost lease.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cache
from typing import Any, Final

from tessera.core.errors import StaleLease
from tessera.core.names import STOP_MARK
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.outcomes import Failed, Stopped

_RESTORE: Final = (
    "If the function uses changing data, such as the time, pending items or the order of a set, read it in a "
    "step. In a loop, the recorded result may be another item's. To continue, restore the earlier code and "
    "data, and run `tessera retry {}`"
)
_REMEDIES: Final = {
    "reuse": "If the recorded result is still right, run `tessera retry {} --reuse-changed`.",
    "rerun": "To run the step again, which repeats its effects, run `tessera retry {} --rerun-changed`.",
    "accept": "To continue anyway, run `tessera retry {} --reuse-changed`.",
    "substitute": "To continue with today's value instead, run `tessera retry {} --reuse-changed`.",
    "restart": "To repeat every step, run `tessera retry {} --from-scratch`.",
}


class CodeChanged(Failed):
    """A replay has stopped, because it cannot be sure to continue as an uninterrupted run would.

    The task fails without a retry, and keeps its recorded steps. `except Exception` lets this pass.
    """

    def __init__(
        self,
        task_id: str,
        difference: str,
        remedies: Collection[str] = (),
        advice: str = "",
        causes: Collection[str] = (),
    ) -> None:
        """`remedies` has the decisions that get past the stop, and `causes` what they would apply to."""
        self.task_id = task_id
        self.difference = difference
        self.remedies = remedies
        self.advice = advice
        self.causes = causes
        options = " ".join(_REMEDIES[remedy].format(task_id) for remedy in remedies or ["restart"])
        super().__init__(
            f"{STOP_MARK}{difference}. {advice or _RESTORE.format(task_id)}. {options}", retry=False
        )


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


def invalid_arguments(name: str, cause: Exception) -> Failed:
    """Return the error that fails a task which has called `name` with arguments that cannot be stored."""
    return Failed(f"invalid arguments for {name}: {cause}", retry=False)


class ContinueAsNew(BaseException):
    """Raised by `context.continue_as_new`. `brief` and `layout` have the function's new arguments."""

    def __init__(self, brief: dict[str, Any], layout: str | None) -> None:
        super().__init__()
        self.brief = brief
        self.layout = layout


WORKER_EVENTS: Final = (Stopped, StaleLease, CodeChanged, *TRANSIENT_ERRORS)


class _WithoutException(type):
    def mro(cls) -> list[type]:
        return [base for base in super().mro() if base is not Exception]


class Hidden(BaseException, metaclass=_WithoutException):
    """The base class of the copies that `hide` makes."""


def hide(error: BaseException) -> BaseException:
    """Return a copy of one of the `WORKER_EVENTS` that is not an `Exception`, or else `error` itself.

    A shutdown, a lost lease, an outage of the store and a stopped replay are not failures of the task, so its
    `except Exception` must not react. But their classes are public subclasses of `Exception`, which programs
    catch by name. The function therefore receives a subclass whose method resolution order omits `Exception`.
    That order is what an `except` clause tests.
    """
    if isinstance(error, Hidden) or not isinstance(error, WORKER_EVENTS):
        return error
    original: type = type(error)
    hidden: Any = _hidden_class(original)
    copy: BaseException = hidden.__new__(hidden, *error.args)
    vars(copy).update(vars(error))
    return copy


@cache
def _hidden_class(original: type) -> type:
    return _WithoutException(original.__name__, (original, Hidden), {"__module__": original.__module__})
