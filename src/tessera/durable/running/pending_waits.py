"""Keep the store informed of what a task function waits for, and learn from it what has ended.

A *wait* is a sleep, a question, a message or a call of child tasks. The store knows the children of one call
as a *group*. A wait is *abandoned* if the function cancels it. `Family`, at the end, chooses the children's
ids and reads their outcomes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, Final

from tessera import models
from tessera.core import errors, limits
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.names import CALL_KIND, STOP_MARK
from tessera.core.states import ENDED_STATES
from tessera.core.timestamps import instant_us
from tessera.durable import options
from tessera.durable.errors import CodeChanged
from tessera.durable.history import entries
from tessera.durable.history.entries import CallEvent, Forked, Raised, digest
from tessera.durable.history.journal import LegacyKeys
from tessera.durable.running.execution import Execution
from tessera.durable.running.waits import Children, Question, Receive, Wait, child_outcome
from tessera.durable.validation import values
from tessera.worker import reports
from tessera.worker.held_lease import is_verdict
from tessera.worker.outcomes import Failed, Suspend

# With more groups than this, ends are collected for a while, so that each does not cost a replay.
PROMPT_GROUPS_MAX: Final = 10
COLLECT_SECONDS: Final = 1.0
COLLECT_SECONDS_PER_GROUP: Final = 0.002
_GROUPS_PER_READ_MAX: Final = 1_000


class PendingWaits:
    """The waits of one run that have started and not ended.

    Attributes:
        remote: The questions, children and messages among them.
        suspended: The waits and timers for which the task gives up its lease.
        is_stale: True if some of those began in an earlier run, and the store has not been asked about them.
        has_changes: True if the store does not know of a new or an abandoned wait.
    """

    def __init__(self, execution: Execution) -> None:
        self.all: dict[Wait, None] = {}
        self.remote: dict[Wait, None] = {}
        self.suspended: list[Wait] = []
        self.is_stale = self.has_changes = False
        self.family = Family(execution)
        self._execution = execution
        self._abandoned: list[Wait] = []
        self._has_news = False
        self._updating = asyncio.Lock()

    @property
    def has_abandoned(self) -> bool:
        """True if the next update cancels children or withdraws a question."""
        return bool(self._abandoned)

    @property
    def is_suspending(self) -> bool:
        """True once it is decided that the task gives up its lease to wait."""
        return bool(self.suspended) or self._execution.awaits_limit

    def add(self, wait: Wait) -> None:
        """Start a wait, or continue one that an earlier run started."""
        is_new = wait.start is None
        if is_new:
            if isinstance(wait, Children) and not wait.ids:
                self.family.name(wait)
            wait.record_start(self._execution)
        self.all[wait] = None
        if isinstance(wait, Children) and not wait.ids:
            wait.until_us = 0
            wait.conclude({})
        elif wait.kind != "sleep":
            self.remote[wait] = None
            self.is_stale |= not is_new or isinstance(wait, Receive)  # a message may be there already
            self.has_changes = True
            self._has_news |= is_new

    def remove(self, wait: Wait) -> None:
        """Forget a wait that has ended, or abandon one that has not. Abandoned children are cancelled."""
        self.all.pop(wait, None)
        self.remote.pop(wait, None)
        if isinstance(wait, Receive):  # the next call on that mailbox has its turn
            self.is_stale |= wait.mailbox in _receivers(self.remote)
        if (
            wait.start
            and not wait.end
            and wait.kind not in ("sleep", "message")
            and not (self._execution.is_over or self.is_suspending)
        ):
            self._abandoned.append(wait)
            self.has_changes = True

    async def update(self) -> list[Wait]:
        """Send the changes to the store, and return the questions and children that have ended."""
        async with self._updating:
            self.is_stale = self.has_changes = False
            waits = {wait.store_key: wait for wait in list(self.remote)}
            news = await self.send(**await self._prepare(waits.values()))
            ended = await self._ended_children(news.groups, waits)
        for answer in news.answers:
            wait = waits[answer.key]
            ended.append(wait)
            wait.outcome = entries.Returned(wait.identity), answer.answer
            wait.ended_us = instant_us(answer.answered_at)
        receivers = _receivers(self.remote)
        for message in news.messages:
            if message.number <= self._execution.history.received.get(message.mailbox, 0):
                self.is_stale = True  # it was received during the request
            elif (receiver := receivers.get(message.mailbox)) and receiver.offer(message):
                ended.append(receiver)
        self._has_news |= bool(ended)
        return ended

    async def suspension(self, waits: list[Wait], *, until_all: bool = False) -> Suspend:
        """Return the instruction that ends the lease until the first of `waits` has ended."""
        execution = self._execution
        fields = await self._prepare(waits)
        deadlines = [wait.until_us for wait in waits if wait.until_us is not None]
        delays = [max(0.0, self._seconds_until(min(deadlines)))] if deadlines else []
        if self._has_news and len(fields["groups"]) > PROMPT_GROUPS_MAX and not until_all:
            delays.append(COLLECT_SECONDS + COLLECT_SECONDS_PER_GROUP * len(fields["groups"]))
            until_all = True
        wake_in = min(*delays, limits.DELAY_SECONDS_MAX) if delays else None
        fields |= {"wake_in": wake_in, "wake_on_all": until_all, "needs_cleanup": execution.needs_cleanup}
        reason = "waiting for a message" if fields["mailboxes"] else "sleeping"
        if execution.awaits_limit:
            fields["await_limit"] = True
            reason = "waiting for a limit"
        if fields["questions"] or fields["groups"]:
            return Suspend(fields, reports.PARKED if fields["questions"] else reports.SPLIT)
        return Suspend(fields, reports.RELEASED, reason)

    async def cancel_revived(self) -> None:
        """Cancel the abandoned children again. Requeuing a parent can bring back all its failed children."""
        records = (
            record for record in self._execution.history.inside("") if record.identity.kind == "children"
        )
        ends = ((record.start.key, record.end.event) for record in records if record.start and record.end)
        if groups := [group for group, end in ends if isinstance(end, entries.Abandoned)]:
            await self.send(cancel=groups)

    async def send(self, groups: Iterable[Children] = (), /, **fields: Any) -> models.Waits:
        """Call `update_waits` for this task, creating the queues of `groups` if one is missing."""
        held = self._execution.held
        update = partial(held.link.store.update_waits, held.lease.task_id, **fields)
        try:
            with suppress(errors.NotFound):
                return await held.request(update, is_verdict)
            await held.request(lambda _: asyncio.to_thread(self._create_queues, groups))
            return await held.request(update, is_verdict)
        except (errors.InvalidRequest, errors.NotFound) as error:
            kinds = {child.get("kind") for child in fields.get("children", ())}
            if isinstance(error, errors.NotFound) and CALL_KIND in kinds:
                advice = (
                    "`CodingAgent` needs the `queue` of an [[agents]] block in swarm.toml, and `tessera up`"
                )
                raise Failed(f"{error.detail.partition(':')[0]}: {advice}", retry=False) from error
            raise Failed(
                f"the task's children, questions or mailboxes were rejected: {error.detail}. "
                "Correct that, then run `tessera retry`",
                retry=False,
            ) from None

    def _create_queues(self, groups: Iterable[Children]) -> None:
        by_queue = {wait.specs[0]["queue"]: wait.create_queue for wait in groups if wait.specs}
        for create in filter(None, by_queue.values()):
            create(self._execution.worker.store)

    async def _prepare(self, waits: Iterable[Wait]) -> dict[str, Any]:
        """Create and cancel children, and return the fields that list `waits`."""
        history = self._execution.history
        abandoned = [wait for wait in self._abandoned if isinstance(wait, Children)]
        self._abandoned = []
        for wait in abandoned:
            history.rely_on(wait.seen)
        await self._execution.journal.flush()
        if abandoned:
            await self.send(cancel=[wait.store_key for wait in abandoned])
            for wait in abandoned:
                history.rely_on(history.append(entries.Abandoned(wait.identity), wait.name).bit)
            await self._execution.journal.flush()
        groups = [wait for wait in waits if isinstance(wait, Children)]
        for batch in options.batches(list(_new_children(groups))):
            await self.send(groups, children=batch)
        questions = [self._question(wait) for wait in waits if isinstance(wait, Question)]
        mailboxes = [
            {"name": name, "after": history.received.get(name, 0), "schema": values.schema_of(wait.hint)}
            for name, wait in _receivers(waits).items()
        ]
        return {"groups": [wait.store_key for wait in groups], "questions": questions, "mailboxes": mailboxes}

    async def _ended_children(self, groups: list[models.WaitGroup], waits: dict[str, Any]) -> list[Wait]:
        times_us: dict[Children, int] = {}
        for group in groups:
            wait = waits[group.group]
            if group.size < len(wait.ids):
                # An earlier run stopped before it had created them all.
                self.is_stale |= not wait.was_sent
                wait.is_created = False
            elif group.ended_at is not None:
                times_us[wait] = instant_us(group.ended_at)
        outcomes = await self.family.outcomes([wait.store_key for wait in times_us])
        ended = [
            wait for wait in times_us if all(child_id in outcomes for child_id in wait.ids)
        ]  # or just requeued
        for wait in ended:
            self._stop_with_children(outcomes[child_id] for child_id in wait.ids)
            wait.ended_us = times_us[wait]
            wait.conclude(outcomes)
        return [*ended]

    def _stop_with_children(self, outcomes: Iterable[dict[str, Any]]) -> None:
        """Raise `CodeChanged` if a child has failed with it. The function must not handle that failure."""
        for child in outcomes:
            if child.get("state") == "dead" and (error := str(child["error"])).startswith(STOP_MARK):
                reason = error.removeprefix(STOP_MARK).partition(". ")[0]
                difference = f"in its child {child['task_id']}, {reason}"
                advice = f"`tessera show {child['task_id']}` has the details. A retry includes the child"
                raise CodeChanged(self._execution.held.lease.task_id, difference, ["reuse", "rerun"], advice)

    def _question(self, wait: Question) -> dict[str, Any]:
        seconds = None if wait.until_us is None else self._seconds_until(wait.until_us)
        text = wait.text + wait.remark
        schema = values.schema_of(wait.hint)
        return {"key": wait.store_key, "text": text, "schema": schema, "expires_in": seconds}

    def _seconds_until(self, time_us: int) -> float:
        return (time_us - self._execution.now_us()) / SECOND_US


def _receivers(waits: Iterable[Wait]) -> dict[str, Receive]:
    """Return the call that gets the next message of each mailbox: the one that has waited longest."""
    return {wait.mailbox: wait for wait in reversed(list(waits)) if isinstance(wait, Receive)}


def _new_children(waits: list[Children]) -> Iterator[dict[str, Any]]:
    """Yield the fields of the children that must be created, and mark them as sent."""
    for wait in (wait for wait in waits if not wait.is_created):
        wait.is_created = wait.was_sent = True
        for spec, task_id in zip(wait.specs, wait.ids, strict=True):
            yield spec | {"task_id": task_id, "group": wait.store_key}


class Family:
    """The children of one task, during one run of its function."""

    def __init__(self, execution: Execution) -> None:
        self._execution = execution
        self._store = execution.held.link.store
        self._task_id = execution.held.lease.task_id
        self._keys = LegacyKeys()
        self._legacy_outcomes: dict[str, Any] = {}

    def name(self, wait: Children) -> None:
        """Give new children ids that derive from their inputs, so that a changed map can reuse some."""
        for spec in wait.specs:
            fresh = (child_id for child_id in self._ids(wait.name, spec) if child_id not in self._taken)
            wait.ids.append(spec.get("task_id") or next(fresh))

    def name_as_legacy(self, wait: Children) -> list[str]:
        """Give children the ids that they had in the first journal format. Return the wait's identity."""
        derived = [next(self._ids(wait.name, spec)) for spec in wait.specs]
        wait.ids = [
            spec.get("task_id", derived_id) for spec, derived_id in zip(wait.specs, derived, strict=True)
        ]
        wait.legacy_outcomes = self._legacy_outcomes
        return [wait.name, digest(*(values.fingerprint(spec["brief"])[0] for spec in wait.specs))]

    async def outcomes(self, groups: Sequence[str]) -> dict[str, Any]:
        """Return the outcomes of the finished children in some groups, by their original ids."""
        journal = self._execution.journal
        outcomes = {}
        for start in range(0, len(groups), _GROUPS_PER_READ_MAX):
            some = list(groups[start : start + _GROUPS_PER_READ_MAX])
            read = partial(self._store.group_results, self._task_id, some, limit=PAGE_MAX)
            for child in await journal.pages("children", read):
                if child.state in ENDED_STATES:
                    outcome = outcomes[child.original_id] = child_outcome(child)
                    exact = child.exact
                    if exact is not None:
                        large = exact.blobs and await journal.download(exact.blobs, child.task_id)
                        outcome["exact"] = large or exact.output
        return outcomes

    async def load_legacy(self) -> None:
        """Read the children's outcomes, which the first journal format did not record."""
        journal = self._execution.journal
        saw_requeue = any(":retried:" in key for key in journal.stored)
        read = partial(self._store.child_results, self._task_id, limit=PAGE_MAX)
        for child in await journal.pages("children", read):
            if child.state in ENDED_STATES and (saw_requeue or child.task_id == child.original_id):
                self._legacy_outcomes[child.original_id] = child_outcome(child)

    async def withdraw_requeued(self) -> None:
        """Wait again for failed children that were requeued, if only questions and sleeps have followed."""
        history = self._execution.history
        later = 0
        for entry in reversed(history.entries):
            if isinstance(entry.event, Forked):  # earlier children belong to another task
                return
            if isinstance(entry.event, CallEvent):
                later |= entry.bit
                if entry.event.call.kind in ("step", "children"):
                    break
        else:
            return
        record = history.records[entry.event.call.key]
        if isinstance(entry.event, Raised) and record.end is entry and record.start:
            current = {child["task_id"] for child in (await self.outcomes([record.start.key])).values()}
            if any(child["task_id"] not in current for child in entry.output if "error" in child):
                history.withdraw(later)

    def _ids(self, name: str, spec: dict[str, Any]) -> Iterator[str]:
        """Yield candidate ids for a child, derived from its name and input."""
        brief = values.fingerprint(spec["brief"])[0]
        scope = self._execution.journal.scope
        ending = self._execution.history.cancellation
        if ending and not self._execution.journal.is_legacy:  # a retry may later start the same child
            scope = digest(scope, ending.output["task_id"])
        while True:
            yield f"t_{digest(scope, self._keys.next('child', name, brief))}"

    @cached_property
    def _taken(self) -> set[str]:
        """The children's ids that the history already uses, which a new child must not get."""
        execution = self._execution
        reruns = execution.policy.on_change == "rerun" or execution.history.decisions.rerun_before
        replaced = execution.replay.unclaimed if reruns else {}
        records = (record for record in execution.history.inside("") if record.identity.kind == "children")
        starts = (record.start for record in records if record.start and record not in replaced)
        current = {task_id for start in starts for task_id in start.output or ()}
        return current | execution.history.discarded_children
