"""Import queue settings and totals from an export file.

This covers instructions for workers, temporary pauses, schedules and the LLM costs of deleted tasks. Existing
data is never overwritten. If it differs from the export, the difference is reported.

An entry is one line of the file. Each `_take_…` method adds an entry's writes to the `Plan` and returns True,
returns False if the store already has it, or raises `LeftOut` to skip it with a reason.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from tessera.access.grants import require_admin_of_all_queues
from tessera.core.canonical_json import canonical, json_text
from tessera.core.limits import BRIEF_BYTES_MAX, INSTRUCTIONS_BYTES_MAX
from tessera.core.text import label_text, text_sizes
from tessera.maintenance.entries import (
    BudgetRuleEntry,
    CostEntry,
    Entry,
    InstructionsEntry,
    NamedBudgetEntry,
    PauseEntry,
    ScheduleEntry,
    Setting,
)
from tessera.maintenance.import_plan import LeftOut, Plan, day, instant, instant_or_none
from tessera.monitoring.statistics.rows import UncountedChange
from tessera.queue.enqueue import queue_for
from tessera.queue.limits import queue_limits
from tessera.queue.limits.named_budgets import rule_row
from tessera.queue.limits.queue_limits import Pause
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.schedules import schedules, slots
from tessera.queue.schedules.rows import ScheduleRow
from tessera.queue.state.removed_tasks import DAY_US
from tessera.retention.rows import CostRow


class Settings:
    """Imports queue-level data from an export: worker instructions, pauses, schedules, costs and budgets."""

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        tx = plan.tx

        def queues(kind: type[CostEntry | InstructionsEntry | PauseEntry]) -> list[int]:
            return [
                row.queue
                for row in plan.covered([entry.queue for entry in entries if isinstance(entry, kind)])
            ]

        self._instructions = {
            (queue, row.kind): row.text
            for queue in queues(InstructionsEntry)
            for row in tx.all("instructions_of", queue=queue, kind=None)
        }
        self._paused: dict[tuple[int, str, str], int] = {}
        if queue_numbers := queues(PauseEntry):
            rows = tx.all("exported_pauses", queues=json_text(queue_numbers), now=0)
            self._paused = {(row.queue, row.resource, row.kind): row.paused_until for row in rows}
        self._costs: dict[tuple[int, int, str, str, str], CostRow] = {}
        if queue_numbers := queues(CostEntry):
            days = [_day_or_zero(entry.day) for entry in entries if isinstance(entry, CostEntry)]
            rows = tx.all("exported_costs", first=min(days), last=max(days), queues=json_text(queue_numbers))
            self._costs = {(row.day, row.queue, row.worker, row.model, row.labels): row for row in rows}
        self._schedules: dict[str, ScheduleRow] = {}
        if names := [entry.name for entry in entries if isinstance(entry, ScheduleEntry)]:
            self._schedules = {row.name: row for row in tx.all("stored_schedules", names=json_text(names))}
        self._budgets: dict[str, BudgetRow | NamedBudgetEntry] = {}
        if ids := [entry.budget for entry in entries if isinstance(entry, NamedBudgetEntry)]:
            self._budgets = {row.budget: row for row in tx.all("budgets_among", ids=json_text(ids))}
        self._rules = {}
        if names := [rule_row(entry).name for entry in entries if isinstance(entry, BudgetRuleEntry)]:
            self._rules = {row.name: row for row in tx.all("budget_rules", names=json_text(names))}
        # By queue name, and then by resource and kind.
        self._new_pauses: dict[str, dict[tuple[str, str], Pause]] = {}

    def take(self, entry: Setting) -> bool:
        """Add an exported setting to the import plan. Return False if the store already has it."""
        match entry:
            case InstructionsEntry():
                return self._take_instructions(entry)
            case PauseEntry():
                return self._take_pause(entry)
            case ScheduleEntry():
                return self._take_schedule(entry)
            case CostEntry():
                return self._take_cost(entry)
            case NamedBudgetEntry():
                return self._take_budget(entry)
            case BudgetRuleEntry():
                return self._take_rule(entry)

    def close(self) -> None:
        """Add the imported pauses to the import plan. Call this after the last `take()`."""
        plan = self._plan
        for name, pauses in self._new_pauses.items():
            plan.then(
                partial(
                    queue_limits.write_pauses, plan.tx, plan.caller, plan.queue(name), list(pauses.values())
                )
            )

    def _take_instructions(self, entry: InstructionsEntry) -> bool:
        plan = self._plan
        kind = entry.kind or ""
        queue = plan.queue(entry.queue).queue
        text = self._instructions.get((queue, kind))
        if text is not None:
            if text != entry.text:
                raise LeftOut(
                    f"queue {entry.queue} already has different instructions for its workers, "
                    "so the exported ones were not imported"
                )
            return False
        text_sizes.check_text_size(entry.text, "text", INSTRUCTIONS_BYTES_MAX)
        plan.add(
            "insert_instructions",
            entry,
            queue=queue,
            kind=kind,
            now=instant_or_none(entry.created_at, "created_at") or plan.tx.now,
        )
        self._instructions[queue, kind] = entry.text
        plan.record("instructions_set", queue, kind=entry.kind, version=entry.version)
        return True

    def _take_pause(self, entry: PauseEntry) -> bool:
        if entry.kind is not None and entry.resource is not None:
            raise LeftOut(
                "resource: cannot be combined with `kind` in a `pause` entry; "
                "remove one of the two from the export file"
            )
        queue = self._plan.queue(entry.queue)
        until = instant(entry.until, "until")
        key = queue.queue, entry.resource or "", entry.kind or ""
        if until <= max(self._paused.get(key, 0), self._plan.tx.now):
            return False
        self._paused[key] = until
        self._new_pauses.setdefault(queue.name, {})[key[1:]] = Pause(*key, until, entry.reason)
        return True

    def _take_schedule(self, entry: ScheduleEntry) -> bool:
        plan = self._plan
        task = canonical(entry.task, "task", BRIEF_BYTES_MAX)
        spec = schedules.validated_spec(task)
        row = ScheduleRow(
            name=entry.name,
            revision=0,
            queue=queue_for(plan.tx, plan.caller, spec).queue,
            task=task,
            cron=entry.cron,
            timezone=entry.timezone,
            every_seconds=entry.every_seconds,
            missed=entry.missed,
            overlap=entry.overlap,
            paused=int(entry.paused),
            settled_at=instant(entry.settled_at, "settled_at"),
            next_at=instant_or_none(entry.next_at, "next_at"),
            last_task_id=entry.last_task_id,
        )
        slots.checked(schedules._times_of(row))
        stored = self._schedules.get(row.name)
        if stored is not None:
            if _definition(stored) != _definition(row):
                raise LeftOut(
                    "the store already has a different schedule with this name; the existing one was kept"
                )
            return False
        plan.add("save_schedule", row)
        self._schedules[row.name] = row
        plan.record("schedule_defined", row.queue, schedule=row.name)
        return True

    def _take_rule(self, entry: BudgetRuleEntry) -> bool:
        require_admin_of_all_queues(self._plan.caller, "a label's budget")
        row = rule_row(entry)
        stored = self._rules.setdefault(row.name, row)
        if stored is row:
            self._plan.add("save_budget_rule", row)
        elif replace(stored, usd_text=None) != row:
            raise LeftOut("the store already has other amounts for this label; the existing ones were kept")
        return stored is row

    def _take_budget(self, entry: NamedBudgetEntry) -> bool:
        queue = None if entry.scope == "label" else self._plan.queue(entry.queue or "").queue
        if queue is None:
            require_admin_of_all_queues(self._plan.caller, "a label's budget")
        owner = entry.queue if entry.scope == "queue" else entry.name
        if not entry.budget.startswith(f"{entry.scope}:{owner}:"):
            raise LeftOut("budget: the id does not match the entry's scope and name; export the queue again")
        stored = self._budgets.setdefault(entry.budget, entry)
        if stored is entry:
            self._plan.add(
                "insert_named_budget", entry, queue=queue, unpriced_tokens=entry.unpriced_tokens or 0
            )
            self._plan.then(partial(self._plan.tx.save_any, "flag_budgets", [SimpleNamespace(queue=queue)]))
        elif (stored.spent_usd, stored.spent_tokens) != (entry.spent_usd, entry.spent_tokens):
            raise LeftOut(
                "the store already has this budget with different totals; the existing one was kept"
            )
        return stored is entry

    def _take_cost(self, entry: CostEntry) -> bool:
        place = day(entry.day, "day"), self._plan.queue(entry.queue).queue, entry.worker, entry.model
        labels = label_text.encode(entry.labels or {}) or ""
        key = (*place, labels)
        row = CostRow(*place, entry.jobs, entry.unpriced, entry.cost_usd, labels)
        stored = self._costs.get(key)
        if stored is not None:
            if stored != row:
                raise LeftOut(
                    "the exported LLM costs were not imported, because the store already has different "
                    "totals for the same day, worker and model"
                )
            return False
        self._plan.add(row.statement, row)
        costs = UncountedChange(row.day * DAY_US, row.queue, row.worker, row.model)
        self._plan.count(replace(costs, jobs=row.jobs, unpriced=row.unpriced, cost_usd=row.cost_usd))
        self._costs[key] = row
        return True


def _definition(row: ScheduleRow) -> tuple[object, ...]:
    return row.task, schedules._times_of(row), row.missed, row.overlap


def _day_or_zero(text: str) -> int:
    try:
        return day(text, "day")
    except LeftOut:  # reported when the entry is imported
        return 0
