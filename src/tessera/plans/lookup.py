"""Find the task of a plan item by the name that a person types: its `id=`, or its number in the preview."""

from __future__ import annotations

import re
import string
from typing import Final

from tessera.changes.names import original_id
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.library import Tessera
from tessera.plans import numbering
from tessera.plans.identity import ID_PREFIX, number_in, source_in
from tessera.plans.matching import StoredTasks
from tessera.queue.models import TaskView

_ITEM_KEY: Final = re.compile(r"^Item: #?(\d+)$", re.MULTILINE)  # in a task's instructions


def task_ids_by_name(store: Tessera, name: str) -> list[str]:
    """Return the newest task of each item that `name` may mean. An `id=` takes precedence.

    A number may be written as `#8` or `8`. The latter raises `NotFound` if it could mean something else.
    """
    tasks = [
        task
        for queue in store.queues()
        if store.find_tasks(limit=1, queue=queue.name, id_prefix=ID_PREFIX).tasks
        for task in StoredTasks(store, queue.name).by_id.values()
    ]
    items = [(task, source) for task in tasks if (source := source_in(task.brief))]
    if named := {source.id: task.task_id for task, source in items if source.key == name}:
        return list(named.values())
    number = name.removeprefix("#")
    numbered = {  # moving an item changes its id, but not its title
        (task.queue, source.title): task.task_id
        for task, source in items
        if source.number and str(source.number) == number and original_id(task.task_id) == task.task_id
    }
    if not numbered:
        return []
    advice = f"For the task that the plan's preview calls #{number}, write '#{number}' with the quotes"
    if name == number and any(_counts_differently(task, number) for task, _ in items):
        raise NotFound(f"{number} is ambiguous, because a plan has numbers of its own. {advice}")
    if name == number and _has_numeric_ids(store):
        raise NotFound(f"the task does not exist: no task has the id {number}. {advice}")
    return [
        *numbered.values(),
        *(each.task_id for each in tasks if each.task_id.endswith(f"-issue-{number}")),
    ]


def number_names(task: TaskView) -> tuple[str, ...]:
    """Return the ways to write the number of a plan item's task, if it has one."""
    number = str(number_in(task.brief))
    if number == "0":
        return ()
    return (f"#{number}",) if _counts_differently(task, number) else (f"#{number}", number)


def _has_numeric_ids(store: Tessera) -> bool:
    """Return True if the id of any task is a number, such as that of an order."""
    return any(
        task.task_id.isdecimal()
        for digit in string.digits
        for page in all_pages(store.find_tasks, id_prefix=digit, limit=PAGE_MAX)
        for task in page.tasks
    )


def _counts_differently(task: TaskView, number: str) -> bool:
    """Return True if an item has two different numbers, one of which is `number`."""
    text = str(task.brief.get("do"))
    source = source_in(task.brief)
    key = source.key if source else ""
    own = [key, numbering.parts(text.partition("\n")[0]).value, *_ITEM_KEY.findall(text)]
    numbers = {str(number_in(task.brief)), *(each.lstrip("0") for each in own if each.isdecimal())}
    return number in numbers and len(numbers) > 1
