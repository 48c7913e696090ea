"""Apply the retry plans of durable tasks that are requeued with `from_failure`, and record `on_change`.

The successor gets a copy of all steps, followed by steps that withdraw those in the plan.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from types import SimpleNamespace

from msgspec import DecodeError, Struct, json

from tessera.core.canonical_json import json_text, step_hash
from tessera.core.limits import STEP_OVERHEAD_BYTES
from tessera.core.names import DECISION_PREFIX
from tessera.queue.lineage.retry_plan import Item, Part, split
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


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
