"""Branches: the asyncio tasks and threads of a task function, named so that a replay recognises them.

A set of history entries is an integer, with one bit for each entry.
"""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from types import FrameType
from typing import Any, Final

from tessera.core.documents.plain_json import fields_of
from tessera.durable.history.entries import digest

THREAD: Final = "~"  # starts the label of a branch in another thread than the function's
_NAME_CHARS_MAX: Final = 200
_ITEMS_MAX: Final = 8


class Branch:
    """One sequential flow of control.

    Attributes:
        label: A name derived from the coroutine and its arguments. It survives a change in start order.
        path: A name derived from the start order. It survives a renamed function.
        calls: The number of steps and waits that the branch has begun.
        latest: The last of those, as a `Call`.
        is_shifted: True if one of them was recorded at another position, as after removing a step.
        seen: The set of history entries that may have influenced the branch.
        is_cleanup: True if the branch was started by code that handles a cancellation.
        handling: The exception whose handler has started the branch.
    """

    def __init__(self, label: str = "", path: str = "", parent: Branch | None = None) -> None:
        self.label = label
        self.path = path
        self.parent = parent
        self.calls = 0
        self.is_shifted = False
        self.latest: Any = None
        self.seen: int = 0 if parent is None else parent.observe()
        self.is_cleanup: bool = parent is not None and parent.is_cleanup
        self.handling: BaseException | None = None if parent is None else sys.exception() or parent.handling
        self._counts: dict[str, int] = defaultdict(int)
        self._failed: list[tuple[asyncio.Task[Any], int]] = []

    def next_call(self) -> str:
        """Return the ordinal of a new step or wait."""
        self.calls += 1
        self._counts.clear()
        return str(self.calls)

    def count(self, what: str) -> int:
        """Number a timer or a new branch.

        The numbers restart at each call, because libraries create such things that differ between runs.
        """
        self._counts[what] += 1
        return self._counts[what]

    def spawn(self, frame: FrameType | None) -> Branch:
        """Return the branch for a new asyncio task, whose coroutine has `frame`."""
        name = digest(self.calls, frame and branch_outline(frame))[:8]
        label = _extended(self.label, f"{name}.{self.count(name)}")
        return Branch(label, _extended(self.path, f"{self.calls}.{self.count('')}"), self)

    def finish(self, task: asyncio.Task[Any]) -> None:
        """Pass on what this branch has seen. Its parent can read the task's result without being woken."""
        if self.parent is not None and _is_unread(task):
            self.parent._failed.append((task, self.observe()))
        elif self.parent is not None:
            self.parent.seen |= self.observe()

    def observe(self) -> int:
        """Return `seen`, including what has arrived through the exceptions of finished branches."""
        if self._failed:
            for task, seen in self._failed:
                if not _is_unread(task):
                    self.seen |= seen
            self._failed = [each for each in self._failed if _is_unread(each[0])]
        return self.seen

    def lineage(self) -> Iterator[Branch]:
        """Yield this branch and its ancestors."""
        branch: Branch | None = self
        while branch is not None:
            yield branch
            branch = branch.parent


def branch_outline(frame: FrameType) -> list[object]:
    """Return a function's name and the simple parts of its arguments, which tell its calls apart."""
    code = frame.f_code
    values = frame.f_locals
    parts: list[object] = [code.co_name]
    for value in map(values.get, code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]):
        fields = value if type(value) is dict else fields_of(value)
        items: Iterable[object] = value if type(value) is tuple else [value]
        if fields:
            items = fields.values()
        parts += [item for item in islice(items, _ITEMS_MAX) if type(item) in (str, int)]
    return parts


def branch_prefixes(name: str) -> Iterator[str]:
    """Yield a branch's label or path, and then those of its ancestors."""
    yield name
    while name:
        name = name.rpartition("/")[0]
        yield name


def _extended(name: str, part: str) -> str:
    if len(name) > _NAME_CHARS_MAX:  # branches that start each other in a chain
        return f"{name.rpartition('/')[0]}/{digest(name, part)}"
    return f"{name}/{part}"


def _is_unread(task: asyncio.Task[Any]) -> bool:
    """Return True if no code has retrieved the task's exception. Asking the task would retrieve it."""
    return task._log_traceback
