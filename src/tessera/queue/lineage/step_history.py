"""Decide which recorded steps a durable task keeps when it is requeued.

A durable task records the result of each *call* (a step, a wait or a child task), and reuses them when it
runs again. Requeuing creates a new task, the *successor*, with a copy of all these records.

With `from_failure`, the failed calls must run again, and those of the exception handlers must be forgotten.
Only the worker knows which they are, so it records them as a *retry plan* when the task fails. `plans_of`
reads the plan, and `withdrawals` builds the extra steps that tell the successor to ignore those records.

A cancelled or crashed task runs its `finally` blocks in a separate *clean-up task*, which continues from the
same steps. `Cleanups` ensures that the clean-up and the successor do not both run.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
Why: docs/decisions/waits.md#clean-up-is-a-separate-task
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
        items: The calls to run again or to discard.
        retried: The children of the failed calls. Each is the serial (row number) of the original child,
            even if that was requeued since.
        dropped: The children that the handlers started, identified in the same way.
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
    # `event` is an SQL `LIKE` pattern for the entries of a task's history, whose `detail` has a "type".
    for row in tx.all("retry_plans", serials=json_text(serials), event='%"type"%'):
        outputs[row.serial].append(row.output)
    plans = {}
    for serial, texts in outputs.items():
        if items := _last_complete_plan(texts):
            retried = _children_in_groups(tx, serial, [item.group for item in items if not item.discarded])
            dropped = _children_in_groups(tx, serial, [item.group for item in items if item.discarded])
            plans[serial] = Plan(items, retried, dropped)
    return plans


def predates_plans(task: TaskRow) -> bool:
    """Return True if a worker of version 0.4 or 0.5 has reported that the task's failure is permanent."""
    advice = f"To start the task again, run `tessera retry {task.task_id} --from-scratch`"
    return advice in (task.last_error or "")


def withdrawals(task_id: str, plan: Plan) -> Iterator[SimpleNamespace]:
    """Yield the steps that apply a plan to the successor `task_id`.

    Even an empty plan yields one step. It marks the successor as a retry from the failure, so that the retry
    can be undone by cancelling the successor before it starts.
    """
    for part in split(plan.items or [Item()]):
        key = f"discarded:{part.number}:{task_id}"
        entries = [item.entry for item in part.items if item.entry]
        calls = [item.discarded for item in part.items if item.discarded]
        detail = json_text({"type": "withdrawn", "keys": entries, "discarded": calls})
        yield _step(task_id, key, "withdrawn", detail, "null")


def decision(task_id: str, on_change: str) -> SimpleNamespace:
    """Return the step that tells the successor `task_id` what to do if its code and its steps differ."""
    return _step(task_id, DECISION_PREFIX + task_id, "decision", "null", json_text(on_change))


def _step(task_id: str, key: str, name: str, detail: str, output: str) -> SimpleNamespace:
    """Return the column values of a step that the store itself adds to a task."""
    documents = b"[]", detail.encode(), output.encode()
    size = sum(map(len, documents)) + STEP_OVERHEAD_BYTES
    sha256 = step_hash(key, *documents)
    return SimpleNamespace(
        task_id=task_id, key=key, name=name, size=size, sha256=sha256, detail=detail, output=output
    )


def _last_complete_plan(outputs: list[str]) -> list[Item]:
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


def _children_in_groups(tx: Transaction, serial: int, groups: list[str]) -> frozenset[int]:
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
        self._calls: defaultdict[int, dict[Item, None]] = defaultdict(dict)  # its calls, as an ordered set
        self._are_cleanups: set[int] = set()  # the loaded tasks that are themselves clean-up tasks
        self.superseded: dict[int, TaskRow] = {}  # the clean-up tasks that must no longer run, by serial

    def load(self, sources: Sequence[TaskRow]) -> None:
        """Read the clean-up tasks of finished tasks."""
        tx = self._tx
        lineages = self._links.lineages
        original_ids = {row.serial: lineages.original_id(row) for row in sources}
        prefixed = [serial for serial, task_id in original_ids.items() if task_id.startswith(CLEANUP_PREFIX)]
        self._are_cleanups |= self._with_step("cancelled", prefixed)
        history_owners = {row.serial: self._links.with_history(row) for row in sources}
        owner_by_cleanup_id = {
            cleanup_id(row.task_id): serial for serial, row in history_owners.items() if row.state in FAILED
        }
        if not owner_by_cleanup_id:
            return
        stored_cleanups = tasks.named(tx, owner_by_cleanup_id)
        # A clean-up task that retention has removed may have run.
        self._begun.update(
            owner_by_cleanup_id[removed_id]
            for removed_id in removed_tasks.named(tx, owner_by_cleanup_id.keys() - stored_cleanups.keys())
        )
        self._links.load(row.serial for row in stored_cleanups.values())
        current = {
            owner_by_cleanup_id[task_id]: self._links.current(row.serial)
            for task_id, row in stored_cleanups.items()
        }
        serials = [row.serial for row in current.values()]
        cleaning = self._with_step("cleaning", serials)
        self._begun.update(serial for serial, row in current.items() if row.serial in cleaning)
        self._current |= current
        if cleaning:
            owners = {row.serial: serial for serial, row in current.items()}
            # `started` is an SQL `LIKE` pattern for a step's `detail`.
            for call in tx.all("cleanup_calls", serials=json_text(sorted(cleaning)), started='%"started"%'):
                self._calls[owners[call.serial]][_discarded_item(call)] = None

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
        """Return those of `serials` whose task has recorded a step with this key."""
        rows = self._tx.all("with_step", serials=json_text(serials), key=key) if serials else []
        return {row.value for row in rows}


def _discarded_item(call: RecordedCall) -> Item:
    match json.decode(call.detail):
        case {"call": {"key": str(key)}}:
            return Item(call.name, discarded=key)
    return Item(call.name, discarded="unknown")  # a large detail is stored with the output
