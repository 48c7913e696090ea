"""Report the items of a plan that only seem to be done, and run them again if the user asks.

A *plan* is a checklist of tasks. An item only seems done if its task has ended, but its work is not in the
target branch. `plan_check.Earlier` says how that task ended.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from tessera.changes.state import Status
from tessera.core.text.safe_text import visible
from tessera.library import Tessera
from tessera.plans import matching, storing
from tessera.plans.model import Item, Plan
from tessera.plans.tasks import PlannedTask
from tessera.team.supervisor import last_run, plan_check
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.report import RUN_AGAIN, Row, Run
from tessera.team.supervisor.target_check import Target

ALL_MISSING: Final = "missing"  # as the value of `--rerun`
_PLAN_STATUSES: Final = {
    Status.MISSING: storing.Status.MISSING,
    Status.UNKNOWN: storing.Status.UNKNOWN,
    Status.FAILED: storing.Status.FAILED,
    Status.REJECTED: storing.Status.REJECTED,
    Status.CANCELLED: storing.Status.CANCELLED,
}
_HELD: Final = "needs an item that is not done. Run that item again, or mark it as done in the plan"


class Reruns:
    """Compares a plan with the store and with git, before its tasks are stored.

    Attributes:
        history: What `storing` needs to know about the result.
    """

    def __init__(
        self,
        store: Tessera,
        plan: Plan,
        queue: str,
        target: Target | None,
        advice: Advice,
        arguments: Sequence[str],
        requested: Collection[str] = (),
    ) -> None:
        """Reopen the `requested` items of `plan`, and add a warning for each other item that is not done.

        `arguments` are those of `tessera up` that select the plan. Without them, no rerun is suggested.
        """
        self._queue = queue
        self._advice = advice
        self._arguments = tuple(arguments)
        self.history = storing.History()
        stored = matching.StoredTasks(store, queue)
        if target:
            self.history.merged = plan_check.merged_ids(stored, target)
        self._shown: dict[Item, plan_check.Earlier] = {}
        self._missing_count = 0
        self._superseded: set[str] = set()
        self._unused = set(requested)
        record = last_run.read(target.checkout) if target else None
        for item, earlier in plan_check.undone_items(store, stored, plan, target).items():
            names = {earlier.task_ids[0], *([ALL_MISSING] if earlier.status is Status.MISSING else ())}
            names.update(earlier.numbers)
            if not names.isdisjoint(requested):
                self._unused -= names
                self._superseded.add(earlier.last_id)
                self._reopen(item)
                continue
            self._missing_count += earlier.status is Status.MISSING
            if item.is_open or record is None or earlier.last_id not in record.missing:
                self._report(plan, item, earlier)

    def notices(self) -> Iterator[str]:
        """Yield the lines that follow the plan's warnings."""
        for name in sorted(self._unused):
            yield visible(f"warning: --rerun {name} matches no item that needs it. --dry-run lists those")
        if self._missing_count > 1 and any(
            earlier.status is Status.MISSING for earlier in self._shown.values()
        ):
            command = self._command(ALL_MISSING)
            yield f"To run all {self._missing_count:,} items that are not in the target again: {command}"
            yield "If you have kept or dropped an item's work on purpose, mark the item as done in the plan."

    def run(self, planned: Sequence[PlannedTask], counts: storing.Counts) -> Run:
        """Return what the run's report needs to know about the plan, once that has been stored."""
        shown = self._shown
        rows = [self._row(item, earlier) for item, earlier in shown.items() if not earlier.is_stored]
        held = [
            Row(task.task_id, "", self._queue, task.item.title, Status.BLOCKED, needs_you=True, detail=_HELD)
            for task in planned
            if not task.is_join and counts.statuses[task.item] is storing.Status.HELD
        ]
        missing = frozenset(earlier.task_ids[0] for earlier in shown.values() if earlier.is_stored)
        has_failure = any(row.status is Status.FAILED for row in rows)
        has_loss = any(item.is_open and earlier.is_lost for item, earlier in shown.items())
        return Run(
            plan=self._arguments,
            listed=missing | {task.task_id for task in planned},
            missing=missing,
            unstored=(*rows, *held),
            superseded=frozenset(self._superseded),
            is_incomplete=bool(held) or has_failure or has_loss,
        )

    def _reopen(self, item: Item) -> None:
        self.history.statuses[item] = storing.Status.AGAIN
        if item.skipped:
            self.history.ticked.add(item)
            item.skipped = None

    def _report(self, plan: Plan, item: Item, earlier: plan_check.Earlier) -> None:
        self._shown[item] = earlier
        self.history.statuses[item] = _PLAN_STATUSES[earlier.status]
        if earlier.holds or (earlier.is_lost and item.is_open):
            self.history.holding.add(item)
        if self._arguments:
            advice = f"{RUN_AGAIN}: {self._command(earlier.task_ids[0])}"
        else:
            advice = "Reword it for a new task"
        plan.warn(item, f"{earlier.detail}. {advice}")

    def _row(self, item: Item, earlier: plan_check.Earlier) -> Row:
        task_id = earlier.task_ids[0]
        return Row(
            task_id=task_id,
            last_id=earlier.last_id,
            queue=self._queue,
            title=item.title,
            status=earlier.status,
            detail=earlier.detail,
            commands={RUN_AGAIN: self._command(task_id)},
        )

    def _command(self, name: str) -> str:
        return self._advice.command("up", *self._arguments, "--rerun", name)
