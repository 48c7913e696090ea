"""Decide whether a failed step runs again when its task function is replayed (run again from the top).

- If the task function did not catch the step's exception, the step runs again.
- If it caught the exception and continued, the exception is saved. Every replay raises it without running
  the step, so that the function takes the same path.
- If it continued but later re-raised the exception, the saved exception is "withdrawn" and the step runs
  again.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from inspect import isfunction
from typing import Any, Final

from tessera import models
from tessera.durable import validation_errors
from tessera.durable.journal import Entry
from tessera.durable.replay import Call

FAILED: Final = ":failed:"
_WITHDRAWN: Final = ":withdrawn"
_TEXT_CHARS_MAX: Final = 500
_ATTRIBUTES_MAX: Final = 10
_OS_FIELDS: Final = ("errno", "strerror", "filename")
_MAIN_MODULES: Final = frozenset({"__main__", "__mp_main__"})  # a script also has its file's name


@dataclass(eq=False)
class Failure:
    """An exception that a step raised in this run of the task function.

    `entry` is the exception as a record to write to the store. It becomes None once it is taken for writing,
    so that it is written only once.
    """

    key: str
    branch: object
    error: BaseException
    entry: Entry | None


class StepFailures:
    """The exceptions that steps raised in one run of a task function. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._all: list[Failure] = []
        self._unrecorded: list[Failure] = []
        self._unhandled: list[Failure] = []  # no step has succeeded after them

    def add(self, failure: Failure) -> None:
        """Remember a step's exception, so that it can be saved if the task function catches it."""
        with self._lock:
            self._all.append(failure)
            self._unrecorded.append(failure)
            self._unhandled.append(failure)

    def before(self, call: Call) -> list[Failure]:
        """Return the earlier step failures that count as caught, now that the code has reached `call`.

        A failure in another asyncio task or thread may still be uncaught. So if `call` is in concurrent code,
        such a failure counts only while an `except` block around `call` is handling it.
        """
        with self._lock:
            if call.position is not None or not self._unhandled:
                return list(self._unhandled)
            # A branch can also be handling the failure of a branch that it started.
            handling = {id(cause) for cause in _chain(error)} if (error := sys.exception()) else set()
            return [
                item for item in self._unhandled if item.branch is call.branch or id(item.error) in handling
            ]

    def handled(self, failures: list[Failure]) -> list[Entry]:
        """Mark `failures` as caught by the task function, and return the records to write for them.

        A failure's record is returned only once.
        """
        if not failures:
            return []
        with self._lock:
            self._unhandled = [failure for failure in self._unhandled if failure not in failures]
            return _take_entries(failures)

    def unrecorded(self) -> list[Entry]:
        """Return an entry for each step failure that is not saved yet. The caller must save the entries."""
        with self._lock:
            failures, self._unrecorded = self._unrecorded, []
            return _take_entries(failures)

    def withdrawn(self, error: BaseException) -> list[Entry]:
        """Return the entries to write to the store when `error` ends the attempt.

        A replay normally re-raises a step's saved exception without running the step. The entries include a
        "withdrawn" marker for each exception that caused `error` or was never caught, so those steps do run
        again.
        """
        causes = {id(cause) for cause in _chain(error)}
        with self._lock:
            again = [item for item in self._all if id(item.error) in causes or item in self._unhandled]
            markers = [{"key": item.key + _WITHDRAWN, "name": "retry", "kind": "internal"} for item in again]
            return markers + _take_entries(self._all)  # markers first, in case of a crash in between


def _take_entries(failures: list[Failure]) -> list[Entry]:
    entries = [failure.entry for failure in failures if failure.entry is not None]
    for failure in failures:
        failure.entry = None
    return entries


def _chain(error: BaseException) -> Iterator[BaseException]:
    pending, seen = [error], set()
    while pending:
        if id(current := pending.pop()) not in seen:
            seen.add(id(current))
            yield current
            members = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
            pending += [other for other in (current.__cause__, current.__context__, *members) if other]


def standing_failures(recorded: Mapping[str, models.Step]) -> dict[str, str]:
    """Find the failed steps that a replay must fail again instead of running them.

    Return a map from each step's key to the key of its saved exception in `recorded`.
    """
    failed = (key for key, entry in recorded.items() if entry.error is not None)
    return {key.partition(FAILED)[0]: key for key in failed if key + _WITHDRAWN not in recorded}


def text_of(error: BaseException) -> str:
    """Return an exception's message in a form that can be stored, even if its `__str__` is broken."""
    try:
        return str(error).encode(errors="replace").decode()
    except Exception:
        return "<no message>"


def describe_error(error: BaseException) -> dict[str, Any]:
    """Describe an exception as JSON: its classes, text, arguments and simple attributes."""
    fields = {name: getattr(error, name) for name in _OS_FIELDS} if isinstance(error, OSError) else {}
    fields = {name: value for name, value in fields.items() if value is not None} | vars(error)
    attributes = [(name, value) for name, value in fields.items() if _is_simple(value)]
    is_simple = len(error.args) <= _ATTRIBUTES_MAX and all(map(_is_simple, error.args))
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return {
        "classes": [[base.__module__, base.__qualname__] for base in type(error).__mro__[:-1]],
        "text": text_of(error),
        "args": list(error.args) if is_simple else None,
        "attributes": dict(attributes[:_ATTRIBUTES_MAX]),
        "members": [describe_error(member) for member in members],
        "validation": validation_errors.describe(error),
    }


def _is_simple(value: object) -> bool:
    if type(value) is str:
        return len(value) <= _TEXT_CHARS_MAX and value.isprintable()
    if type(value) is int or type(value) is float:
        return abs(value) < 2**53
    return value is None or type(value) is bool


def rebuild_error(description: Mapping[str, Any]) -> BaseException:
    """Create an exception of the recorded class, or of its closest base class that exists in this process.

    `description` is stored data and cannot be trusted, so no module is imported and no `__init__` runs.
    """
    known, text = list(_subclasses(Exception)), description["text"]
    for module, name in description["classes"]:
        named = [cls for cls in reversed(known) if cls.__qualname__ == name and cls.__module__ != __name__]
        for cls in sorted(named, key=lambda cls: cls.__module__ != module):
            if cls.__module__ != module and _MAIN_MODULES.isdisjoint((module, cls.__module__)):
                continue
            with suppress(TypeError):  # the class cannot be created
                error = _create(cls, description)
                if text_of(error) != text:  # it depends on attributes that were not recorded
                    with suppress(TypeError):  # the class is final
                        namespace = {"__module__": __name__, "__str__": lambda _: text}
                        namespace |= validation_errors.members(description.get("validation"))
                        error = _create(type(cls.__name__, (cls,), namespace), description)
                return error
    return Exception(text)


def _create(cls: Any, description: Mapping[str, Any]) -> BaseException:
    error: BaseException
    try:
        error = Exception.__new__(cls) if isfunction(cls.__new__) else cls.__new__(cls)
    except TypeError:  # exception groups and Pydantic's ValidationError take a title and a list
        error = cls.__new__(cls, description["text"], list(map(rebuild_error, description["members"])))
    error.args = (description["text"],) if description["args"] is None else tuple(description["args"])
    vars(error).update(description["attributes"])
    if isinstance(error, OSError):
        for name in vars(error).keys() & _OS_FIELDS:
            setattr(error, name, vars(error).pop(name))
    return error


def _subclasses(base: type[Exception]) -> Iterator[type[Exception]]:
    yield base
    for cls in type.__subclasses__(base):
        yield from _subclasses(cls)
