"""Describe what applying an edited plan would do to its stored tasks."""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from tessera.core.credentials.redaction import redact
from tessera.core.text.safe_text import shortened, visible
from tessera.plans import identity, preview
from tessera.plans.comparison import WRITTEN, Counts, Status
from tessera.plans.model import Item
from tessera.plans.tasks import PlannedTask
from tessera.queue.models import TaskView

NEW_RULES: Final = "its dependencies or options differ"
_CHANGES_MAX: Final = 20  # that are shown for each action
_DETAILS_MAX: Final = 6  # lines for one change
_LINE_CHARS_MAX: Final = 160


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
    free = (task.item for task in planned if not task.request.get("depends_on") and not task.is_join)
    queued = [item for item in free if item in counts.unstarted and item in counts.numbers]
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
    name = preview._task_name(task.task_id, identity.number_in(task.brief))
    details = ("its agent is working on it",) if task.state == "leased" else ()
    return Change("cancel", task.task_id, f"{name} {preview.title_of(task)} ({why})", details)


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
