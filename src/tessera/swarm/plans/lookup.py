"""Find the task of a plan item by the name that a person types: its `id=`, or its number in the preview."""

from __future__ import annotations

from tessera.library import Tessera
from tessera.swarm.plans.identity import ID_PREFIX, source_in
from tessera.swarm.plans.matching import StoredTasks


def task_ids(store: Tessera, name: str) -> list[str]:
    """Return the newest task of each item that `name` may mean. A number may be written as `8` or `#8`."""
    number = name.removeprefix("#")
    items: dict[object, str] = {}
    issues = []
    for queue in store.queues():
        if not store.find_tasks(limit=1, queue=queue.name, id_prefix=ID_PREFIX).tasks:
            continue
        for task in StoredTasks(store, queue.name).by_id.values():
            source = source_in(task.brief)
            if source and source.number and str(source.number) == number:
                items[queue.name, source.title] = task.task_id  # moving an item changes `source.id`
            elif source and source.key == name:
                items[source.id] = task.task_id
            elif task.task_id.endswith(f"-issue-{number}"):
                issues.append(task.task_id)
    return [*items.values(), *issues] if items else []  # an issue's number makes the name ambiguous
