"""`Call`: a step, wait or timer that the task function has asked for in this run."""

from __future__ import annotations

from contextvars import ContextVar

from tessera.core.limits import STEP_NAME_CHARS_MAX
from tessera.durable.history.branches import Branch
from tessera.durable.history.entries import Entry, Identity, Kind, digest
from tessera.durable.history.log import History, Record
from tessera.durable.inputs import Inputs

# The key of the step that opened the current group of calls, and the labels for new calls. See `groups.py`.
group_key: ContextVar[str] = ContextVar("tessera_group_key", default="")
labels: ContextVar[tuple[str, ...]] = ContextVar("tessera_labels", default=())


class Call:
    """A call's place, which identifies it, and its inputs, which reveal a change.

    Attributes:
        explicit: The key that the program chose, with its occurrence.
        legacy_key: The call's key in the first journal format, if the task began in that format.
        is_cleanup: True if the caller is handling a cancellation.
        handling: The exception whose handler makes the call, or has started its branch.
        set_aside: The set of failures after which a loop has only moved on to its next items.
        passing: The exception that the caller is cleaning up after, and will raise again.
        cancellation: What cancelled the call while it waited for its recorded outcome.
        cancellations: How often the asyncio task of a step had been cancelled when the step started.
        after: The position of the entry that was delivered last before the call.
        seen: The set of entries that may have led to the call.
        record: The call's record, once it has been matched or has started.
    """

    branch: Branch
    ordinal = explicit = legacy_key = ""
    is_cleanup = False
    handling: BaseException | None = None
    passing: BaseException | None = None
    cancellation: BaseException | None = None
    after = -1
    seen = set_aside = cancellations = 0
    record: Record | None = None

    def __init__(self, kind: Kind, name: str, inputs: Inputs) -> None:
        self.kind, self.name, self.inputs = kind, name[:STEP_NAME_CHARS_MAX], inputs
        self.group, self.labels = group_key.get(), labels.get()

    @property
    def end(self) -> Entry | None:
        """The call's outcome, if the history has one."""
        return None if self.record is None else self.record.end

    @property
    def identity(self) -> Identity:
        """The identity of a call that has a record."""
        assert self.record is not None
        return self.record.identity

    def is_at(self, record: Record) -> bool:
        """Return True if a record has the call's name and place."""
        old, place = record.identity, (self.kind, self.group, self.branch.label, self.ordinal)
        return record.name == self.name and (old.kind, old.group, old.branch, old.ordinal) == place

    def base_key(self, outer: str) -> str:
        """Return the part of the call's key that identical calls share."""
        parts = (self.explicit,) if self.explicit else (self.name, self.inputs.digest)
        return digest(self.kind, *parts, self.group, outer)

    def identify(self, key: str, outer: str) -> Identity:
        """Return the identity under which to record the call."""
        place = self.branch.label, self.branch.path, self.ordinal
        return Identity(
            key, self.kind, *place, self.explicit, outer, self.group, self.inputs.exact, None, self.labels
        )

    def describe_inputs(self) -> str | None:
        """Return the inputs as JSON for people to read, if this kind of call stores them."""
        return None

    def adopt(self, record: Record, history: History) -> bool:
        """Take a matching record. Return False if it is outdated, so that the call must start again."""
        self.record = record
        return True
