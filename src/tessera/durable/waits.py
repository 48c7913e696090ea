"""Waits: the sleeps, approvals and child tasks for which a task function can pause.

When a task has to wait, its worker gives up the lease and is free for other tasks. When the wait is over, a
worker claims the task and replays its function from the top.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import cached_property, partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct

from tessera import models
from tessera.core import limits
from tessera.core.errors import TaskFailed
from tessera.core.limits import SECOND_US
from tessera.durable import values
from tessera.durable.errors import ApprovalTimeout, CodeChanged
from tessera.durable.execution import Execution
from tessera.durable.journal import Entry
from tessera.durable.pauses import leaves
from tessera.durable.replay import Call, digest
from tessera.durable.usage import running_step
from tessera.worker.outcomes import Failed, Park, Release, Split

if TYPE_CHECKING:
    from tessera.durable.task import Task

CHILDREN_PER_WAVE_MAX: Final = 1_000
RECHECK_SECONDS: Final = 5  # for a child that was requeued while its parent was not waiting
_PARK: Final = "park:"
_EXPIRED: Final = "expired:"
_TIMED_OUT: Final = {"timed_out": True}


class Timer(Struct, frozen=True):
    """A pending sleep."""

    until_us: int


class Question(Struct, frozen=True):
    """The question that `context.approval` is waiting to have answered."""

    key: str
    text: str
    schema: Mapping[str, Any]
    deadline_us: int | None


class Children(Struct, frozen=True):
    """A pending wait for child tasks, from `context.call` or `context.map`.

    `missing` holds the children that have not been created yet.
    """

    missing: Sequence[Mapping[str, Any]]


Pending = Timer | Question | Children
PENDING: Final = (Timer, Question, Children)


class Waits:
    """Tracks the sleeps, approvals and child tasks that one run of a task function waits for.

    `sleep`, `approval` and `children` return the result if it is ready, and otherwise a `Pending` value.
    """

    def __init__(self, execution: Execution) -> None:
        self.pending: dict[str, Pending] = {}
        self.blocked: list[asyncio.Future[Any]] = []  # what async branches await instead of a result
        self._execution = execution
        self._timeouts: dict[BaseException, int] = {}  # with the number of the park that timed out
        self._children: asyncio.Task[dict[str, models.ChildResult]] | None = None

    def identify(self, name: str, *inputs: str) -> Call:
        """Return the `Call` that identifies one wait, such as a sleep or an approval, across replays.

        Identical waits are numbered in the order in which they reach this method. So call it as soon as the
        task function asks to wait: an `await` in between could change the order on a replay.
        """
        self._execution.check()
        with self._execution.interrupting():
            if (step := running_step.get()) is not None:
                # Waiting suspends the task, so the unfinished step would run again from its start.
                raise Failed(
                    f"step {step.name!r} cannot wait for {name!r}: waiting is not allowed inside a step. "
                    "Wait in the task function, between steps.",
                    retry=False,
                )
            return self._execution.replay.identify_wait(name, *inputs)

    async def _begin(self, call: Call, kind: str, **fields: Any) -> Any:
        """Record that a wait, such as a sleep, has started, unless an earlier run recorded it.

        Return `fields["output"]`, or the value that the earlier run recorded for it. A sleep thus keeps its
        original wake-up time.
        """
        execution = self._execution
        await execution.open()
        if (entry := execution.find(call)) is not None:
            return entry.output
        execution.deferred.append(execution.entry(call, kind, **fields))
        return fields.get("output")

    def _end(self, call: Call) -> None:
        """After a wait has ended, mark earlier step failures as caught and queue them to be saved.

        The task function got past those failures, so a replay must raise them again to take the same path.
        """
        failures = self._execution.failures
        self._execution.deferred += failures.handled(failures.before(call))

    async def take_turn(self, call: Call) -> None:
        """Wait for the turn of `call`, so that concurrent sleeps and approvals return in a fixed order.

        The first run of the task function records the order, and later runs follow it.
        """
        execution, key = self._execution, f"{call.key}:end"
        if (entry := execution.journal.recorded.get(key)) is not None:
            await execution.take_turn(entry.detail)
        elif turn := execution.next_turn():
            detail = {"run": execution.number, **turn}
            execution.deferred.append({"key": key, "name": call.name, "kind": "internal", "detail": detail})
            await execution.take_turn(detail)

    def withdrawn(self, error: BaseException) -> list[Entry]:
        """Return markers that cancel the saved approval timeouts in `error`, which may be an exception group.

        Once the caller has saved the markers, a requeued task asks those questions again instead of timing
        out immediately.
        """
        parks = [park for timeout, park in self._timeouts.items() if timeout in leaves(error)]
        return [{"key": f"{_EXPIRED}{park}", "name": "retry", "kind": "internal"} for park in parks]

    async def sleep(self, call: Call, seconds: float) -> Timer | None:
        """Return None if the sleep is over, or else a `Timer` with the wake-up time."""
        now_us = self._execution.now_us
        until_us = now_us() + round(seconds * SECOND_US)
        until_us = await self._begin(call, "sleep", output=until_us, duration_seconds=seconds)
        return Timer(until_us) if now_us() < until_us else None

    async def approval(self, call: Call, text: str, hint: Any, timeout: float | None, since_run: int) -> Any:
        """Return an approval's answer, an `ApprovalTimeout`, or the `Question` that must still be asked.

        Questions that were asked before run number `since_run` of the task function are ignored, because they
        may be about outdated data.
        """
        await self._begin(call, "internal")
        new_deadline_us = None if timeout is None else self._execution.now_us() + round(timeout * SECOND_US)
        deadline_us, remark = new_deadline_us, ""
        for park, answer in self._parks.get(call.key, ()):
            if park["run"] < since_run:
                continue
            deadline_us = park["deadline_us"]
            if park["is_timed"] and answer == _TIMED_OUT:
                if f"{_EXPIRED}{park['park']}" in self._execution.journal.recorded:
                    deadline_us = new_deadline_us
                    self._execution.replay.allow_changes()
                elif park["is_final"]:
                    self._end(call)
                    self._timeouts[expired := ApprovalTimeout(f"no answer in time: {text}")] = park["park"]
                    return expired
                continue
            try:
                value = values.from_json(answer, hint)
            except values.InvalidValue as error:  # a validator can be stricter than the schema
                remark = f"\n\nThe previous answer was not accepted: {str(error)[: limits.DETAIL_CHARS_MAX]}"
            else:
                self._end(call)
                return value
        return Question(call.key, text + remark, values.schema_of(hint), deadline_us)

    @cached_property
    def _parks(self) -> dict[str, list[tuple[dict[str, Any], Any]]]:
        """Map each approval's key to its `(question details, answer)` pairs, oldest first.

        An approval can have several pairs, for example if it asked again after an invalid answer.
        """
        entries = self._execution.journal.recorded.values()
        # A question is recorded before the task parks. A crash in between can leave two records with the same
        # park number, and the later one wins.
        parks = {entry.output["park"]: entry.output for entry in entries if entry.key.startswith(_PARK)}
        by_key: dict[str, list[tuple[dict[str, Any], Any]]] = {}
        for given in self._execution.held.lease.inputs:
            if (park := parks.get(given.park)) is not None:
                by_key.setdefault(park["key"], []).append((park, given.input))
        return by_key

    def name_children(self, task: Task[..., Any], children: list[dict[str, Any]]) -> tuple[Call, list[str]]:
        """Compute the keys under which a batch of child tasks is recorded.

        Return `(call, keys)`. `call` identifies the whole batch, and `keys` has one key for each child.
        """
        briefs = [values.fingerprint(child["brief"])[0] for child in children]
        call = self.identify(task.name, digest(*briefs))
        return call, [self._execution.replay.unique_key("child", task.name, brief) for brief in briefs]

    async def children(
        self, call: Call, task: Task[..., Any], children: list[dict[str, Any]], keys: list[str]
    ) -> list[Any] | Children:
        """Return the child tasks' results, with a `TaskFailed` in place of each failure.

        If some children have not ended yet, return a `Children` object to wait on instead.
        """
        await self._begin(call, "internal")
        if self._children is None:
            self._children = asyncio.create_task(self._read_children())
        known, scope = await asyncio.shield(self._children), self._execution.journal.scope
        named = [
            {"task_id": f"t_{digest(scope, key)}", **child} for key, child in zip(keys, children, strict=True)
        ]
        if missing := [child for child in named if child["task_id"] not in known]:
            return Children(missing)
        found = [known[child["task_id"]] for child in named]
        if any(child.state not in ("done", "dead", "cancelled") for child in found):
            return Children([])
        self._end(call)
        if any(child.task_id != child.original_id for child in found):  # an earlier run may have seen it fail
            self._execution.replay.allow_changes()
        self._note_results(call, found)
        return [self._result(task, child) for child in found]

    def _note_results(self, call: Call, children: list[models.ChildResult]) -> None:
        """Record which run first saw these results, so that no older answer can approve them.

        The results are as old as the call, unless a failed child has since been requeued and has succeeded.
        """
        execution, key = self._execution, call.key
        if retried := [
            each.task_id for each in children if each.task_id != each.original_id and each.state == "done"
        ]:
            key = f"{call.key}:retried:{digest(*retried)}"
        entry = execution.journal.recorded.get(key)
        run = execution.number if entry is None else entry.detail["run"]
        if retried:
            execution.deferred.append(
                {"key": key, "name": call.name, "kind": "internal", "detail": {"run": run}}
            )
        execution.latest_result = max(execution.latest_result, run)

    def _result(self, task: Task[..., Any], child: models.ChildResult) -> Any:
        if child.state != "done" or child.error is not None:
            return TaskFailed(child.task_id, child.state, child.error)
        try:
            return task.decode_result(child.output)
        except values.InvalidValue as error:
            difference = f"the result of child {child.task_id} does not fit the type of {task.name}: {error}"
            raise CodeChanged(self._execution.held.lease.task_id, difference) from None

    async def _read_children(self) -> dict[str, models.ChildResult]:
        held = self._execution.held
        known: dict[str, models.ChildResult] = {}
        cursor, more = 0, bool(held.lease.children)
        while more:
            page = await held.request(partial(self._page, cursor))
            known.update((child.original_id, child) for child in page.children)
            cursor, more = page.cursor, page.more
        return known

    async def _page(self, after: int, token: int) -> models.ChildResults:
        held = self._execution.held
        return await held.link.store.child_results(held.lease.task_id, after=after, limit=limits.PAGE_MAX)

    def outcome(self, pending: Sequence[Pending]) -> Split | Park | Release:
        """Return a value that tells the worker how to suspend the task until `pending` is over.

        The first case that applies decides:

        - Child tasks must be created: `Split`.
        - A question needs an answer: `Park`.
        - Otherwise: `Release`, which delays the task until its earliest wake-up time.
        """
        now_us = self._execution.now_us()
        maps = [wait for wait in pending if isinstance(wait, Children)]
        if wave := _wave(maps):
            return Split(wave)
        times_us = [wait.until_us for wait in pending if isinstance(wait, Timer)]
        if maps:
            times_us.append(now_us + RECHECK_SECONDS * SECOND_US)
        if question := next((wait for wait in pending if isinstance(wait, Question)), None):
            return self._park(question, times_us, now_us)
        seconds = min(max(0, min(times_us) - now_us) / SECOND_US, limits.DELAY_SECONDS_MAX)
        return Release(seconds, reason="waiting for a requeued child" if maps else "sleeping")

    def _park(self, question: Question, times_us: list[int], now_us: int) -> Park:
        execution, deadline_us = self._execution, question.deadline_us
        if deadline_us is not None:
            times_us += [deadline_us, now_us + limits.PARK_SECONDS_MAX * SECOND_US]
        until_us, number = min(times_us, default=None), execution.held.lease.parks + 1
        park = {
            "park": number,
            "run": execution.number,
            "key": question.key,
            "deadline_us": deadline_us,
            "is_timed": until_us is not None,
            "is_final": until_us == deadline_us,
        }
        key, detail = f"{_PARK}{number}:{execution.number}", {"run": execution.number}
        execution.deferred.append(
            {"key": key, "name": "park", "kind": "internal", "output": park, "detail": detail}
        )
        if until_us is None:
            return Park(question.text, None, question.schema)
        seconds = min(max(1, (until_us - now_us) / SECOND_US), limits.PARK_SECONDS_MAX)
        return Park(question.text, seconds, question.schema)


def _wave(maps: list[Children]) -> list[Mapping[str, Any]]:
    """Return the next batch of child tasks to create, limited to what fits in one store request."""
    wave: list[Mapping[str, Any]] = []
    size = 0
    for child in islice((child for wait in maps for child in wait.missing), CHILDREN_PER_WAVE_MAX):
        if (size := size + len(msgspec.json.encode(child))) > limits.BATCH_BYTES_MAX and wave:
            break
        wave.append(child)
    return wave
