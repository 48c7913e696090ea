"""The calls that a task function makes in a run, and the branches (asyncio tasks and threads) behind them.

A *call* is a step or a wait. On a replay, it is matched with its record in the task's history by its *place*:
its branch, and its position (`ordinal`) in that branch. Calls and branches also track which history entries
they have *seen*, so that a retry knows what a failure has influenced.

A set of history entries is an integer, with one bit for each entry.
"""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from contextvars import ContextVar
from itertools import islice
from types import FrameType
from typing import Any, Final, NamedTuple

from tessera.core.documents.plain_json import fields_of
from tessera.core.limits import STEP_NAME_CHARS_MAX
from tessera.durable.history.entries import Entry, Identity, Kind, digest
from tessera.durable.history.log import History, Record
from tessera.durable.inputs.comparison import Inputs, RunState
from tessera.worker.children import causes

# The key of the step that opened the current group of calls, and the labels for new calls. See
# `pydantic_ai/capability.py`.
group_key: ContextVar[str] = ContextVar("tessera_group_key", default="")
labels: ContextVar[tuple[str, ...]] = ContextVar("tessera_labels", default=())
THREAD: Final = "~"  # starts the label of a branch in another thread than the function's
_NAME_CHARS_MAX: Final = 200
_ITEMS_MAX: Final = 8


class Call:
    """A call's place, which identifies it, and its inputs, which reveal a change.

    Attributes:
        run_state: What the calls of this run share. A timer has none.
        explicit: The key that the program chose, with its occurrence.
        item: For a call with such a key, a hash of the items of the enclosing loops.
        is_midway: True if the code always continues with another effect for the same item.
        follows: The `explicit` key of the branch's previous call, if that was midway.
        legacy_key: The call's key in the first journal format, if the task began in that format.
        is_cleanup: True if the caller is handling a cancellation, or `TaskCrashed`.
        handling: The exception whose handler makes the call, or has started its branch.
        set_aside: The set of failures after which a loop has only moved on to its next items.
        passing: The exception that the caller is cleaning up after, and will raise again.
        abandons: The caller's line, if ending the run there would skip the rest of a `finally` block.
        cancellation: What cancelled the call while it waited for its recorded outcome.
        cancellations: How often the asyncio task of a step had been cancelled when the step started.
        after: The position of the entry that was delivered last before the call.
        seen: The set of entries that may have led to the call.
        record: The call's record, once it has been matched or has started.
    """

    branch: Branch
    run_state: RunState
    ordinal = explicit = item = follows = legacy_key = abandons = ""
    is_cleanup = is_midway = False
    handling: BaseException | None = None
    passing: BaseException | None = None
    cancellation: BaseException | None = None
    after = -1
    seen = set_aside = cancellations = 0
    record: Record | None = None
    _concealed: dict[str, str] | None = None

    def __init__(self, kind: Kind, name: str, inputs: Inputs) -> None:
        self.kind = kind
        self.name = name[:STEP_NAME_CHARS_MAX]
        self.inputs = inputs
        self.group = group_key.get()
        self.labels = labels.get()

    @property
    def end(self) -> Entry | None:
        """The call's outcome, if the history has one."""
        return None if self.record is None else self.record.end

    @property
    def identity(self) -> Identity:
        """The identity of a call that has a record."""
        assert self.record is not None
        return self.record.identity

    @property
    def stored_item(self) -> str:
        """`item` as it is recorded. The salt is unknown until the history is open."""
        return self.item and self.run_state.salted(self.item)

    @property
    def concealed(self) -> dict[str, str]:
        """Hashes of the inputs that contain a secret, without the secret. Only steps use credentials."""
        if self._concealed is None:
            self._concealed = self.run_state.concealed(self.inputs.outlines) if self.kind == "step" else {}
        return self._concealed

    @property
    def code(self) -> object:
        """The code that a step runs, which distinguishes two lambdas with the same inputs."""
        return None

    def is_at(self, record: Record) -> bool:
        """Return True if a record has the call's name and place."""
        old = record.identity
        place = (self.kind, self.group, self.branch.label, self.ordinal)
        return record.name == self.name and (old.kind, old.group, old.branch, old.ordinal) == place

    def base_key(self, outer: str) -> str:
        """Return the part of the call's key that identical calls share."""
        parts = (self.explicit,) if self.explicit else (self.name, self.inputs.digest)
        return digest(self.kind, *parts, self.group, outer)

    def identify(self, key: str, outer: str) -> Identity:
        """Return the identity under which to record the call."""
        place = self.branch.label, self.branch.path, self.ordinal
        identity = Identity(
            key, self.kind, *place, self.explicit, outer, self.group, self.inputs.exact, None, self.labels
        )
        identity.is_midway = self.is_midway
        identity.follows = self.follows
        if self.item or self.concealed:
            identity.item = self.stored_item
            identity.concealed = self.concealed or None
            identity.salt = self.run_state.salt
        return identity

    def rotated(self, recorded: Identity) -> set[str]:
        """Return the labels of the inputs that match a record except for the environment's credentials."""
        return {
            label
            for label, hashed in (recorded.concealed or {}).items()
            if self.concealed.get(label) == hashed
        }

    def describe_inputs(self) -> str | None:
        """Return the inputs as JSON for people to read, if this kind of call stores them."""
        return None

    def adopt(self, record: Record, history: History) -> bool:
        """Take a matching record. Return False if it is outdated, so that the call must start again."""
        self.record = record
        return True


class Reaction(NamedTuple):
    """What led to a call. Unlike a `Call`, this does not keep the inputs in memory.

    Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan

    Attributes:
        handling: The exception whose handler made the call.
        is_passing: True if that handler cannot recover.
        is_cleanup: True if it handles a cancellation.
        seen: The set of entries that may have led to the call.
        set_aside: The failures among those after which a loop has only moved on to its next items.
        after: The position of the entry that was delivered last before the call.
    """

    handling: BaseException | None
    is_passing: bool
    is_cleanup: bool
    seen: int
    set_aside: int
    after: int

    @classmethod
    def of(cls, call: Call) -> Reaction:
        """Describe a call that is starting, or is receiving its outcome."""
        is_passing = call.passing is not None
        return cls(call.handling, is_passing, call.is_cleanup, call.seen, call.set_aside, call.after)

    def depends_on(self, failures: int) -> int:
        """Return `seen`. If the task has failed with what a loop set aside, leave out all of that."""
        return self.seen & ~self.set_aside if self.set_aside & failures else self.seen

    def handles(self, errors: Container[int]) -> bool:
        """Return True if the call is inside a handler of one of the exceptions with these ids."""
        return self.handling is not None and any(id(cause) in errors for cause in causes(self.handling))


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
            self._failed = [(task, seen) for task, seen in self._failed if _is_unread(task)]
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
