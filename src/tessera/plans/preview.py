"""Format a plan for display: a task tree, a one-line summary and a list of warnings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final

from tessera.core.grouping import group_by
from tessera.core.text.safe_text import visible
from tessera.plans.comparison import NOT_RUN, Counts, Status
from tessera.plans.model import Plan, Remark
from tessera.plans.tasks import PlannedTask
from tessera.queue.models import TaskView

WARNINGS_MAX: Final = 10  # in a real run
_NAMED_MAX: Final = 8  # dependencies of one task
_DEPTH_MAX: Final = 12
_TITLE_CHARS_MAX: Final = 200


def tree(plan: Plan, planned: Sequence[PlannedTask], counts: Counts | None = None) -> str:
    """Render the plan's items as an indented tree, followed by all notes and warnings.

    New tasks are numbered in the order in which a single agent would run them, and keep their numbers.
    """
    tasks = {task.item: task for task in planned if not task.is_join}
    numbers = counts.numbers if counts else {item: number for number, item in enumerate(tasks, 1)}
    names = {task.task_id: _task_name(task.task_id, numbers.get(item, 0)) for item, task in tasks.items()}
    sizes: dict[str, int] = {}
    for join in (task for task in planned if task.is_join):
        sizes[join.task_id] = sum(sizes.get(name, 1) for name in join.request["depends_on"])
        names[join.task_id] = f"{sizes[join.task_id]:,} tasks"
    parts = group_by(reversed(plan.items), lambda item: item.parent)
    lines: list[str] = []
    headings: tuple[str, ...] = ()
    stack = [(item, 0) for item in parts.get(None, ())]
    while stack:
        item, depth = stack.pop()
        if item.is_group and (item.after or item.follows) and not item.skipped and item not in parts:
            continue  # it only marks the end of a phase
        if not depth and item.headings != headings:
            headings = item.headings
            lines += [" > ".join(text[:_TITLE_CHARS_MAX] for text in headings) or "(no heading)"]
        name = (item.title + item.title_end)[:_TITLE_CHARS_MAX]
        if item.key is not None and item.key not in name:
            name = f"{item.key} {name}"
        if task := tasks.get(item):
            status = counts.statuses.get(item, Status.NEW) if counts else Status.NEW
            text = f"{names[task.task_id]} {name}  ({'; '.join(_task_details(task, status, names))})"
        elif item.skipped is not None:
            text = f"- {name}  (line {item.place.line}; skipped: {item.skipped})"
        else:
            text = f"{name}:"
        lines.append("  " * (min(depth, _DEPTH_MAX) + bool(headings)) + text)
        stack += [(part, depth + 1) for part in parts.get(item, ())]
    lines += map(_remark, sorted(dict.fromkeys(plan.remarks)))
    return "\n".join(map(visible, lines))


def summary(
    file: str,
    plan: Plan,
    planned: Sequence[PlannedTask],
    counts: Counts | None = None,
    *,
    advise: bool = False,
) -> str:
    """Return a one-line summary that counts the plan's new, finished and skipped tasks.

    If the plan has no tasks, the summary says why. It also reports how many tasks can run concurrently, if
    there are several. `advise` adds a hint that `--sequential` runs them in order.
    """
    totals = counts.totals if counts else Counter(Status.NEW for task in planned if not task.is_join)
    skipped = Counter(item.skipped for item in plan.items if item.skipped and not item.is_group)
    numbers = [
        f"{totals[status]:,} {status}"
        for status in Status
        if totals[status] or status in (Status.NEW, Status.DONE)
    ]
    line = f"tasks from {file} ({plan.format}): {', '.join(numbers)}, {skipped.total():,} skipped"
    if counts and counts.closed:
        line += f", {len(counts.closed):,} cancelled"
    unfinished = [task for task in planned if not counts or counts.statuses.get(task.item) not in NOT_RUN]
    free = sum("depends_on" not in task.request for task in unfinished)
    if free > 1:
        line += f"; {free:,} may run at the same time"
        line += " (--sequential runs them in order)" if advise else ""
    if planned:
        return visible(line)
    reasons = ", ".join(f"{count:,} {reason}" for reason, count in skipped.most_common(_NAMED_MAX))
    why = f"No item is open: {reasons}" if skipped else "It has no list items, table rows or lines to run"
    return visible(f"{line}. {why}")


def proposal(
    file: str, plan: Plan, planned: Sequence[PlannedTask], counts: Counts, removed: Collection[str]
) -> str:
    """Render all that would run if the plan were stored. `removed` has the tasks whose items have left it."""
    lines = [tree(plan, planned, counts)]
    if removed:
        lines.append(visible(f"Removed from {file}, but still queued:"))
        lines += [f"  {title_of(task)}" for task in counts.unmatched if task.task_id in removed]
    if others := [task for task in counts.unmatched if task.task_id not in removed]:
        lines.append("From other plans, and still queued:")
        lines += [f"  {title_of(task)}" for task in others[:_NAMED_MAX]]
        if len(others) > _NAMED_MAX:
            lines.append(f"  and {len(others) - _NAMED_MAX:,} more")
    lines.append(summary(file, plan, planned, counts))
    return "\n".join(filter(None, lines))


def _task_name(task_id: str, number: int) -> str:
    """Return what commands call a plan item's task: its number if it has one, and otherwise its id."""
    return f"#{number}" if number else task_id


def title_of(task: TaskView) -> str:
    """Return the title of a stored plan item, for display."""
    return visible(str(task.brief.get("do")).partition("\n")[0][:120])


def warnings(plan: Plan) -> list[str]:
    """Return the plan's warnings as lines to print, truncated after `WARNINGS_MAX`.

    If the plan has nothing to run, informational notes are included too, because they explain why.
    """
    is_empty = not any(item.is_open for item in plan.items)
    remarks = sorted(remark for remark in dict.fromkeys(plan.remarks) if remark.is_warning or is_empty)
    lines = [visible(_remark(remark)) for remark in remarks[:WARNINGS_MAX]]
    if len(remarks) > len(lines):
        lines.append(f"and {len(remarks) - len(lines):,} more, which --dry-run lists")
    return lines


def _task_details(task: PlannedTask, status: Status, names: dict[str, str]) -> list[str]:
    item = task.item
    after = [names[name] for name in task.request.get("depends_on", ()) if name in names]
    more = f" and {len(after) - _NAMED_MAX} more" if len(after) > _NAMED_MAX else ""
    details = [
        f"line {item.place.line}",
        "" if status is Status.NEW else status,
        f"after {', '.join(after[:_NAMED_MAX])}{more}" if after else "",
        f"priority {task.request['priority']}" if item.priority else "",
        *(f"alone={resource}" for resource in item.alone),
        "report=true" if item.is_report else "",
        f"effect={item.effect_class}" if item.effect_class else "",
    ]
    return list(filter(None, details))


def _remark(remark: Remark) -> str:
    return f"{'warning' if remark.is_warning else 'note'}: {remark.place}: {remark.text}"
