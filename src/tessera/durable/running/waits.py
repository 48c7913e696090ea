"""The kinds of wait, and what each records when it starts and when it ends.

A *wait* is a sleep, question, message or child task for which a task function can give up its lease.
The function is replayed later, and the same call then *adopts* the wait's record from the task's history.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from typing import Any, Final

from tessera import models
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.durable.errors import invalid_arguments
from tessera.durable.history import entries
from tessera.durable.history.calls import Call
from tessera.durable.history.log import History, Record
from tessera.durable.inputs import display
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.running.execution import Execution
from tessera.durable.validation import values
from tessera.library import Tessera

REJECTED: Final = "\n\nThe previous answer was not accepted: "
_mailbox_inputs: Final = lru_cache(maxsize=256)(Inputs.of_data)


class Wait(Call):
    """A call that ends at a deadline, or through something that happens in the store.

    Attributes:
        until_us: The deadline.
        ended_us: When the outcome came about.
        outcome: The end that the store has reported, with its output.
    """

    seconds: float | None = None
    until_us: int | None = None
    ended_us: int | None = None
    outcome: tuple[entries.End, Any] | None = None

    @property
    def start(self) -> entries.Entry | None:
        """The entry with which the wait started."""
        return None if self.record is None else self.record.start

    @property
    def store_key(self) -> str:
        """The name of a started wait in the store. A wait that starts again gets a new one."""
        assert self.start is not None
        return self.start.key

    def adopt(self, record: Record, history: History) -> bool:
        """Take a matching record, and with it the deadline."""
        if record.start and isinstance(record.start.event, entries.Started):
            self.until_us = record.start.event.until_us
        return super().adopt(record, history)

    def record_start(self, execution: Execution) -> None:
        """Fix the deadline, and record that the wait has started."""
        if self.until_us is None and self.seconds is not None:
            self.until_us = execution.now_us() + round(self.seconds * SECOND_US)
        self.identity.check = self.inputs.check()
        event = entries.Started(self.identity, self.until_us)
        execution.history.append(event, self.name, **self._describe(event, execution))

    def record_end(self, history: History) -> entries.Entry:
        """Record the wait's outcome, or that its deadline has passed."""
        event, output = self.outcome or (self._expiry(), None)
        return history.append(event, self.name, output)

    def _describe(self, event: entries.Started, execution: Execution) -> dict[str, Any]:
        """Complete the event of the wait's start, and return the other fields of its row."""
        return {}

    def _expiry(self) -> entries.End:
        return entries.Expired(self.identity)


class Sleep(Wait):
    """A call of `context.sleep`. It keeps its deadline if its length changes."""

    def __init__(self, seconds: float) -> None:
        super().__init__("sleep", "sleep", Inputs.of_data(seconds))
        self.seconds = seconds

    def _describe(self, event: entries.Started, execution: Execution) -> dict[str, Any]:
        return {"kind": "sleep", "output": self.until_us, "duration_seconds": self.seconds}

    def _expiry(self) -> entries.End:
        return entries.Returned(self.identity)


class Question(Wait):
    """One asking of an approval. `remark` says why an earlier answer was rejected."""

    def __init__(self, text: str, hint: Any, timeout: float | None, remark: str = "") -> None:
        super().__init__("question", "approval", Inputs.of_data(text))
        self.text = text
        self.hint = hint
        self.seconds = timeout
        self.remark = remark

    def adopt(self, record: Record, history: History) -> bool:
        """Take a recorded question, unless the caller has a result that it lacked when that was asked."""
        if record.start and isinstance(asked := record.start.event, entries.Started):
            results = self.seen & history.results
            # Both are bit sets of history entries. The shift keeps those from the question onwards.
            if results >> record.index or results & history.bits(asked.unseen):
                return False
        return super().adopt(record, history)

    def _describe(self, event: entries.Started, execution: Execution) -> dict[str, Any]:
        if execution.history.diverged_at >= 0:  # restoring the earlier code would bring these back
            event.unseen = [record.end.key for record in execution.replay.unclaimed if record.end]
        return {"output": self.text + self.remark}


class Receive(Wait):
    """A call of `context.receive`."""

    def __init__(self, mailbox: str, hint: Any, timeout: float | None) -> None:
        super().__init__("message", "receive", _mailbox_inputs(mailbox))
        self.mailbox = mailbox
        self.hint = hint
        self.seconds = timeout

    def offer(self, message: models.WaitMessage) -> bool:
        """Make a message the wait's outcome, unless it came too late. Return True if it did not.

        The message leaves the mailbox only when that outcome is recorded.
        """
        if self.until_us is not None and instant_us(message.sent_at) > self.until_us:
            return False
        event: type[entries.Received | entries.Refused] = entries.Received
        try:
            values.from_json(message.value, self.hint)
        except InvalidValue:
            event = entries.Refused
        self.outcome = event(self.identity, mailbox=self.mailbox, number=message.number), message.value
        self.ended_us = instant_us(message.sent_at)
        return True


class Children(Wait):
    """A call of `context.call` or `context.map`. Its outcome lists a `child_outcome` for each child.

    Attributes:
        specs: The children's fields, as for `update_waits`.
        refusal: Why a child would not receive the same arguments, if so.
        create_queue: Creates the children's queue in a store, if it is missing.
        ids: The children's ids, once they are known.
        is_created: True if the children are believed to exist in the store.
        was_sent: True if this run has asked the store to create them.
        legacy_outcomes: The outcomes that a journal in the first format relied on, by id.
    """

    def __init__(self, name: str, specs: list[dict[str, Any]], inputs: Inputs) -> None:
        super().__init__("children", name, inputs)
        self.specs = specs
        self.refusal: InvalidValue | None = None
        self.create_queue: Callable[[Tessera], None] | None = None
        self.ids: list[str] = []
        self.is_created = self.was_sent = False
        self.legacy_outcomes: Mapping[str, Any] = {}

    def adopt(self, record: Record, history: History) -> bool:
        """Take a matching record, and with it the children's ids."""
        if record.start is not None:
            self.ids = record.start.output or self.ids
            self.is_created = True  # until the store says otherwise
        if record.end is not None and record.end.is_legacy:
            record.end.output = [self.legacy_outcomes.get(child_id) for child_id in self.ids]
            record.end = record.end if all(record.end.output) else None
        return super().adopt(record, history)

    def record_start(self, execution: Execution) -> None:
        """Record that the wait has started, or fail the task if the children must not be created."""
        if self.refusal is not None:
            execution.interrupt(invalid_arguments(self.name, self.refusal))
        super().record_start(execution)

    def describe_inputs(self) -> str | None:
        """Return the input of an only child for people to read."""
        return describe_brief(self.specs[0]["brief"]) if len(self.specs) == 1 else None

    def conclude(self, outcomes: Mapping[str, Any]) -> None:
        """Set the wait's outcome from those of its children, by id."""
        listed = [outcomes[child_id] for child_id in self.ids]
        event = entries.Raised if any("error" in outcome for outcome in listed) else entries.Returned
        self.outcome = event(self.identity, first_child=self.ids[0] if self.ids else ""), listed

    def _describe(self, event: entries.Started, execution: Execution) -> dict[str, Any]:
        return {"output": self.ids}


def describe_brief(brief: dict[str, Any]) -> str | None:
    """Return a child's input as JSON without secrets. Its first field is the first to be compared."""
    return display.describe(partial(dict), dict(reversed(brief.items())))


def child_outcome(child: models.ChildResult) -> dict[str, Any]:
    """Return how a finished child appears in its parent's history."""
    if child.state == "done" and child.error is None:
        return {"task_id": child.task_id, "output": child.output}
    return {"task_id": child.task_id, "state": child.state, "error": child.error}
