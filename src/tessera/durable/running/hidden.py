"""Hide a shutdown, a lost lease, an outage of the store and a stopped replay from `except Exception`.

None of them is a failure of the task, so a task function's error handling must not react. But their classes
are public subclasses of `Exception`, which programs catch by name. The function therefore receives a subclass
whose method resolution order omits `Exception`. That order is what an `except` clause tests.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final

from tessera.core.errors import StaleLease
from tessera.durable.errors import CodeChanged
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.outcomes import Stopped

WORKER_EVENTS: Final = (Stopped, StaleLease, CodeChanged, *TRANSIENT_ERRORS)


class _WithoutException(type):
    def mro(cls) -> list[type]:
        return [each for each in super().mro() if each is not Exception]


class Hidden(BaseException, metaclass=_WithoutException):
    """The base class of the copies that `hide` makes."""


def hide(error: BaseException) -> BaseException:
    """Return a copy of one of the `WORKER_EVENTS` that is not an `Exception`, or else `error` itself."""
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
