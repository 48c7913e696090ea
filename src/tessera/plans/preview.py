"""Format a plan for display: its task tree, summary and warnings, and what an edit would change.

`Counts` is the result of comparing the plan with the stored tasks. A *join* is a task that only waits for
others, and is shown as their number. A task's instructions are under "do" in its input, the *brief*.
"""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from tessera.core.grouping import group_by
from tessera.core.redaction import redact
from tessera.core.text.safe_text import shortened, visible
from tessera.plans import identity
from tessera.plans.model import Item, Plan, Remark
from tessera.plans.storing import NOT_RUN, WRITTEN, Counts, Status
from tessera.plans.tasks import PlannedTask
from tessera.queue.models import TaskView

WARNINGS_MAX: Final = 10  # in a real run
_NAMED_MAX: Final = 8  # dependencies of one task
_DEPTH_MAX: Final = 12
_TITLE_CHARS_MAX: Final = 200
NEW_RULES: Final = "its dependencies or options differ"
_CHANGES_MAX: Final = 20  # that are shown for each action
_DETAILS_MAX: Final = 6  # lines for one change
_LINE_CHARS_MAX: Final = 160


def tree(plan: Plan, planned: Sequence[PlannedTask], counts: Counts | None = None) -> str:
    """Render the plan's items as an indented tree, followed by all notes and warnings.

    New tasks are numbered in the order in which a single agent would run them, and keep their numbers.
    """
    tasks = {task.item: task for task in planned if not task.is_join}
    numbers = counts.numbers if counts else {item: number for number, item in enumerate(tasks, 1)}
    names = {task.task_id: _task_name(task.task_id, numbers.get(item, 0)) for item, task in tasks.items()}
    sizes: dict[str, int] = {}
    for join in (task for task in planned if task.is_join):
        sizes[join.task_id] = sum(sizes.get(name, 1) for name in join.request["needs"])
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
    independent = sum("needs" not in task.request for task in unfinished)
    if independent > 1:
        line += f"; {independent:,} may run at the same time"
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
    after = [names[name] for name in task.request.get("needs", ()) if name in names]
    more = f" and {len(after) - _NAMED_MAX} more" if len(after) > _NAMED_MAX else ""
    details = [
        f"line {item.place.line}",
        "" if status is Status.NEW else status,
        f"after {', '.join(after[:_NAMED_MAX])}{more}" if after else "",
        f"priority {task.request['priority']}" if item.priority else "",
        *(f"alone={resource}" for resource in item.alone),
        "report=true" if item.is_report else "",
        f"proof=`{item.proof}`" if item.proof else "",
        f"effect={item.effect_class}" if item.effect_class else "",
    ]
    return list(filter(None, details))


def _remark(remark: Remark) -> str:
    return f"{'warning' if remark.is_warning else 'note'}: {remark.place}: {remark.text}"


class Change(NamedTuple):
    """What would happen to one task. `action` is "add", "change" or "cancel"."""

    action: str
    task_id: str
    title: str
    details: tuple[str, ...] = ()


def changes_of(planned: Sequence[PlannedTask], counts: Counts, removed: Sequence[TaskView]) -> list[Change]:
    """Return the changes in `counts`, and a cancellation for each task whose item was `removed`."""
    changes = [_cancellation(task, "no longer open") for task in counts.closed.values()]
    changes += [_cancellation(task, "removed") for task in removed]
    for task in planned:
        item = task.item
        if task.is_join or counts.statuses[item] not in WRITTEN:
            continue
        title = f"#{counts.numbers[item]} {item.title}"
        if old := counts.outdated.get(item):
            changes.append(Change("change", old.task_id, title, tuple(_change_details(old, task, counts))))
        else:
            changes.append(Change("add", task.task_id, title))
    return changes


def out_of_turn(planned: Sequence[PlannedTask], counts: Counts) -> Item | None:
    """Return an item that the file lists before an equal one that was queued earlier, and so starts first."""
    independent = (task.item for task in planned if not task.request.get("needs") and not task.is_join)
    queued = [item for item in independent if item in counts.unstarted and item in counts.numbers]
    for item, later in pairwise(queued):
        if item.priority == later.priority and counts.numbers[item] > counts.numbers[later]:
            return item
    return None


def change_tally(changes: Sequence[Change]) -> str:
    """Return the number of changes of each kind, as in "2 to add, 1 to cancel"."""
    counts = Counter(change.action for change in changes)
    return ", ".join(f"{count:,} to {action}" for action, count in sorted(counts.items()))


def change_lines(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the changes for display, grouped by their action."""
    for action in sorted({change.action for change in changes}):
        group = [change for change in changes if change.action == action]
        for change in group[:_CHANGES_MAX]:
            yield f"  {action:<6}  {_shown(change.title)}"
            yield from (f"{'':12}{_shown(detail)}" for detail in change.details[:_DETAILS_MAX])
            if change.details[_DETAILS_MAX:]:
                yield f"{'':12}…"
        if others := group[_CHANGES_MAX:]:
            yield f"  {action:<6}  {len(others):,} more"


def _cancellation(task: TaskView, why: str) -> Change:
    name = _task_name(task.task_id, identity.number_in(task.brief))
    details = ("its agent is working on it",) if task.state == "leased" else ()
    return Change("cancel", task.task_id, f"{name} {title_of(task)} ({why})", details)


def _change_details(old: TaskView, task: PlannedTask, counts: Counts) -> Iterator[str]:
    if counts.statuses[task.item] is Status.REPLACED:
        yield NEW_RULES
    if task.request["priority"] != old.priority:
        yield f"priority {task.request['priority']} instead of {old.priority}"
    before = str(old.brief.get("do")).splitlines()
    after = task.request["brief"]["do"].splitlines()
    for tag, start, end, new_start, new_end in difflib.SequenceMatcher(None, before, after).get_opcodes():
        if tag != "equal":
            yield from (f"- {line}" for line in before[start:end] if line)
            yield from (f"+ {line}" for line in after[new_start:new_end] if line)


def _shown(text: str) -> str:
    return visible(shortened(redact(text), _LINE_CHARS_MAX))
