"""Decide which recorded steps of a requeued durable task its successor may keep.

The successor gets a copy of all steps. With `from_failure`, further steps withdraw those in the task's *retry
plan*, which lists what the task must discard to continue from its failure. A task's clean-up task continues
the same steps, so `Cleanups` ensures that only one of the two runs.

Only a worker knows which calls the exception handlers made, so it records the plan when the task fails.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
Why: docs/decisions/waits.md#clean-up-is-a-separate-task

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from types import SimpleNamespace
from typing import Final

from msgspec import DecodeError, Struct, json

from tessera.core.canonical_json import json_text, step_hash
from tessera.core.errors import InvalidState
from tessera.core.limits import STEP_OVERHEAD_BYTES
from tessera.core.names import CLEANUP_PREFIX, DECISION_PREFIX
from tessera.core.states import ENDED, FAILED
from tessera.queue.lifecycle.endings import cleanup_id
from tessera.queue.lineage.links import Links
from tessera.queue.lineage.rows import RecordedCall
from tessera.queue.rows import TaskRow
from tessera.queue.state import removed_tasks, tasks
from tessera.storage.port import Transaction

SUPERSEDED: Final = "the cancelled task was requeued, so it needs no clean-up"
PLAN_PREFIX: Final = "plan:"  # starts the keys of the steps that hold a plan
ITEMS_PER_PART_MAX: Final = 25  # so that a part never becomes a blob, which a requeue could not read


class Item(Struct, frozen=True, omit_defaults=True):
    """A failed call that runs again, or a handler's call that is discarded.

    Attributes:
        name: The call's name, if users should see it.
        entry: The key of the history entry to withdraw, if any.
        discarded: The call's key, if a handler made it.
        group: The group of the call's children, if any.
    """

    name: str = ""
    entry: str = ""
    discarded: str = ""
    group: str = ""


class Part(Struct, frozen=True):
    """The output of one step of a plan. `number` runs from 1 to `total`."""

    number: int
    total: int
    items: list[Item]


def split(items: list[Item]) -> list[Part]:
    """Divide a plan into parts that each fit in a step."""
    starts = range(0, len(items), ITEMS_PER_PART_MAX)
    return [
        Part(number, len(starts), items[start : start + ITEMS_PER_PART_MAX])
        for number, start in enumerate(starts, 1)
    ]


class Plan(Struct, frozen=True):
    """A task's retry plan.

    Attributes:
        retried: The children of the failed calls, by the origins of their lineages.
        dropped: The children that the handlers started, by the origins of their lineages.
    """

    items: list[Item] = []
    retried: frozenset[int] = frozenset()
    dropped: frozenset[int] = frozenset()

    @property
    def steps(self) -> list[str]:
        """The names of the calls to discard."""
        return [item.name for item in self.items if item.discarded and item.name]

    @property
    def failed_step(self) -> str | None:
        """The name of the call whose failure a plain retry replays, if any."""
        return next((item.name for item in self.items if item.name and not item.discarded), None)


def plans_of(tx: Transaction, serials: Sequence[int]) -> dict[int, Plan]:
    """Return the plans of the given tasks, by serial. A plan expires when its task records another call."""
    outputs: defaultdict[int, list[str]] = defaultdict(list)
    for row in tx.all("retry_plans", serials=json_text(serials), event='%"type"%'):
        outputs[row.serial].append(row.output)
    plans = {}
    for serial, texts in outputs.items():
        if items := _latest(texts):
            retried = _children(tx, serial, [item.group for item in items if not item.discarded])
            dropped = _children(tx, serial, [item.group for item in items if item.discarded])
            plans[serial] = Plan(items, retried, dropped)
    return plans


def predates_plans(task: TaskRow) -> bool:
    """Return True if a worker of version 0.4 or 0.5 has reported that the task's failure is permanent."""
    advice = f"To start the task again, run `tessera retry {task.task_id} --from-scratch`"
    return advice in (task.last_error or "")


def withdrawals(task_id: str, plan: Plan) -> Iterator[SimpleNamespace]:
    """Yield the steps that apply a plan to the successor `task_id`. An undo needs at least one."""
    for part in split(plan.items or [Item()]):
        key = f"discarded:{part.number}:{task_id}"
        entries = [item.entry for item in part.items if item.entry]
        calls = [item.discarded for item in part.items if item.discarded]
        detail = json_text({"type": "withdrawn", "keys": entries, "discarded": calls})
        yield _step(task_id, key, "withdrawn", detail, "null")


def decision(task_id: str, on_change: str) -> SimpleNamespace:
    """Return the step that specifies how the successor `task_id` gets past the stop of its replay."""
    return _step(task_id, DECISION_PREFIX + task_id, "decision", "null", json_text(on_change))


def _step(task_id: str, key: str, name: str, detail: str, output: str) -> SimpleNamespace:
    documents = b"[]", detail.encode(), output.encode()
    size = sum(map(len, documents)) + STEP_OVERHEAD_BYTES
    sha256 = step_hash(key, *documents)
    return SimpleNamespace(
        task_id=task_id, key=key, name=name, size=size, sha256=sha256, detail=detail, output=output
    )


def _latest(outputs: list[str]) -> list[Item]:
    """Return the last plan that a worker has written completely."""
    complete: list[Item] = []
    items: list[Item] = []
    for output in outputs:
        try:
            part = json.decode(output, type=Part)
        except DecodeError:  # any client can record a step with such a key
            return []
        if part.number == 1:
            items = []
        items += part.items
        if part.number == part.total:
            complete = items
    return complete


def _children(tx: Transaction, serial: int, groups: list[str]) -> frozenset[int]:
    names = [*filter(None, groups)]
    rows = tx.all("members_of_groups", serial=serial, names=json_text(names)) if names else []
    return frozenset(row.origin for row in rows)


class Cleanups:
    """The clean-up tasks of the tasks that one transaction may requeue."""

    def __init__(self, tx: Transaction, links: Links) -> None:
        self._tx = tx
        self._links = links
        self._current: dict[int, TaskRow] = {}  # by the serial of the cancelled or crashed task
        self._begun: set[int] = set()  # the tasks whose clean-up may have had an effect
        self._calls: defaultdict[int, dict[Item, None]] = defaultdict(dict)  # those effects
        self._are_cleanups: set[int] = set()
        self.superseded: dict[int, TaskRow] = {}  # the clean-up tasks that must no longer run, by serial

    def load(self, sources: Sequence[TaskRow]) -> None:
        """Read the clean-up tasks of finished tasks."""
        tx = self._tx
        lineages = self._links.lineages
        first = {row.serial: lineages.original_id(row) for row in sources}
        prefixed = [serial for serial, task_id in first.items() if task_id.startswith(CLEANUP_PREFIX)]
        self._are_cleanups |= self._with_step("cancelled", prefixed)
        ended = {row.serial: self._links.with_history(row) for row in sources}
        failed = {cleanup_id(row.task_id): serial for serial, row in ended.items() if row.state in FAILED}
        if not failed:
            return
        named = tasks.named(tx, failed)
        self._begun.update(failed[each] for each in removed_tasks.named(tx, failed.keys() - named.keys()))
        self._links.load(row.serial for row in named.values())
        current = {failed[task_id]: self._links.current(row.serial) for task_id, row in named.items()}
        serials = [row.serial for row in current.values()]
        cleaning = self._with_step("cleaning", serials)
        self._begun.update(serial for serial, row in current.items() if row.serial in cleaning)
        self._current |= current
        if cleaning:
            owners = {row.serial: serial for serial, row in current.items()}
            for call in tx.all("cleanup_calls", serials=json_text(sorted(cleaning)), started='%"started"%'):
                self._calls[owners[call.serial]][_discarded(call)] = None

    def check(
        self, source: TaskRow, selected: Container[int], *, from_scratch: bool, from_failure: bool
    ) -> None:
        """Raise `InvalidState` if `source` cannot be requeued along with the lineages in `selected`."""
        if source.cancel_reason == SUPERSEDED or source.serial in self.superseded:
            raise InvalidState(f"this clean-up task cannot run again: {SUPERSEDED}")
        if from_scratch and source.serial in self._are_cleanups:
            raise InvalidState("a clean-up task needs its recorded steps: requeue it without `from_scratch`")
        cleanup = self._current.get(source.serial)
        is_requeued = cleanup is not None and self._links.lineages.origin(cleanup.serial) in selected
        if from_scratch or not (is_requeued or self.has_begun(source)):
            return
        if not from_failure:
            raise InvalidState(
                "the task's clean-up may have undone its steps, so it cannot continue: requeue it with "
                "`from_scratch` (`--from-scratch`), or with `from_failure` (`--from-failure`) if the steps "
                "are still valid"
            )
        if cleanup is not None and (is_requeued or cleanup.state not in ENDED):
            raise InvalidState(f"the task's clean-up has not ended: wait for {cleanup.task_id}, or cancel it")

    def has_begun(self, source: TaskRow) -> bool:
        """Return True if the task's clean-up may have had an effect."""
        return source.serial in self._begun

    def plan(self, source: TaskRow) -> Plan:
        """Return the plan that discards the calls of a task's clean-up, unless retention has removed them."""
        return Plan([*self._calls[source.serial]])

    def supersede(self, source: TaskRow) -> None:
        """Record that `source` continues, so that its clean-up task must not run."""
        cleanup = self._current.get(source.serial)
        if cleanup is not None:
            self.superseded[cleanup.serial] = cleanup

    def _with_step(self, key: str, serials: list[int]) -> set[int]:
        rows = self._tx.all("with_step", serials=json_text(serials), key=key) if serials else []
        return {row.value for row in rows}


def _discarded(call: RecordedCall) -> Item:
    match json.decode(call.detail):
        case {"call": {"key": str(key)}}:
            return Item(call.name, discarded=key)
    return Item(call.name, discarded="unknown")  # a large detail is stored with the output
