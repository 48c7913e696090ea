"""What all the steps of one run share when their inputs are compared."""

from __future__ import annotations

import time
from datetime import MAXYEAR, UTC, datetime
from typing import Any, Final

from tessera.durable.history.doubts import DoubtRecorder
from tessera.durable.inputs.environment import Concealed, Secrets
from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import HASH_CHARS, hash_of

# The application reads these, whatever clock the worker has.
_CLOCKS: Final = (time.time, time.monotonic, time.perf_counter, time.time_ns)


class RunState:
    """The state of one run. Create it before the task function is called.

    Attributes:
        former_ids: See `History`.
        salt: Makes the stored hash of a captured credential unique to this task. It is empty for a history
            that version 0.4 began.
    """

    def __init__(self, task_function: Any, doubts: DoubtRecorder) -> None:
        self.lifetimes = Lifetimes(task_function)
        self.doubts = doubts
        self.salt = ""
        self._secrets = Secrets()  # a variable that the function sets later may identify an item
        self._started = [clock() for clock in _CLOCKS]
        self.former_ids: list[tuple[str, str]] = []

    def salted(self, hashed: str, *more: object) -> str:
        """Return the form of a hash that is stored. It covers `more` too, except in a history of 0.4."""
        return hash_of([self.salt, hashed, more])[: len(hashed)] if self.salt else hashed

    def is_clock_reading(self, value: Any) -> bool:
        """Return True for a time within this run, which cannot identify an item of an earlier run."""
        if type(value) is datetime and 1970 < value.year < MAXYEAR:  # others may have no timestamp
            return any(self.is_clock_reading(each.timestamp()) for each in (value, value.replace(tzinfo=UTC)))
        clocks = zip(self._started, _CLOCKS, strict=True)
        return any(type(value) is type(start) and start <= value <= clock() for start, clock in clocks)

    def concealed(self, outlines: dict[str, Any]) -> dict[str, Concealed]:
        """Hash the labelled outlines that contain a secret from the environment, whatever its value is."""
        try:
            found = self._secrets.conceal(outlines)
        except RecursionError:  # such deep inputs must match as they are
            return {}
        return {
            label: each._replace(value=self.salted(hash_of(each.value)[:HASH_CHARS]))
            for label, each in found.items()
        }


def phrase(label: str) -> str:
    """Describe an input, or one of its traits, for a message."""
    owner, _, attribute = label.lstrip("*").replace("'", "").partition(".")
    subject = owner if " " in owner else "`self`" if owner == "self" else f"the captured variable `{owner}`"
    return f"`{attribute}` of {subject}" if attribute.isidentifier() else subject
