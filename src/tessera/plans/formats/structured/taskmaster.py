"""Read the `tasks.json` file of the Taskmaster planning tool.

The layout is `{"TAG": {"tasks": […]}}`, where a tag is a named task list, or the legacy `{"tasks": […]}`.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.records import Record, objects
from tessera.plans.model import DONE, Item, Place, Plan

TASKMASTER: Final = "taskmaster"
_TASKMASTER_OWN_FIELDS: Final = frozenset({"dependencies", "subtasks", "testStrategy", "details"})


def is_taskmaster(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is a Taskmaster `tasks.json` file, with or without tags."""
    tasks = [
        task for tag in _taskmaster_tags(document).values() for task in tag["tasks"] if isinstance(task, dict)
    ]
    if not tasks:
        return "master" in _taskmaster_tags(document)
    return any(
        task.keys() >= {"id", "title", "status"} and task.keys() & _TASKMASTER_OWN_FIELDS for task in tasks
    )


def read_taskmaster(documents: list[Any], file: str) -> Plan:
    """Build a plan from the tasks and subtasks in all of the file's tags (named task lists)."""
    builder = Builder(TASKMASTER)
    tags = [
        tag for document in objects(documents, Place(file, 1)) for tag in _taskmaster_tags(document).items()
    ]
    if not tags:
        raise InvalidRequest(f"{file}:1: not a Taskmaster file: the array 'tasks' is missing")
    for name, tag in tags:
        for task in tag.records("tasks"):
            _add_taskmaster_task(builder, task, name)
    plan = builder.finish()
    in_use = list(dict.fromkeys(item.headings for item in plan.items if not item.skipped))
    if len(in_use) > 1:
        names = ", ".join(headings[0] if headings else "master" for headings in in_use)
        builder.warn(Place(file, 1), f"several tags have open tasks, and all of them are read: {names}")
    return plan


def _taskmaster_tags(document: dict[str, Any]) -> dict[str, Any]:
    tags = {"master": document} if isinstance(document.get("tasks"), list) else {}
    for name, tag in document.items():
        if isinstance(tag, dict) and isinstance(tag.get("tasks"), list):
            tags[f"{name} (tag)" if name in tags else name] = tag
    return tags


def _add_taskmaster_task(
    builder: Builder, task: Record, tag: str, parent: Item | None = None, siblings: Container[str] = ()
) -> None:
    """Add a task and its subtasks to `builder`.

    Task ids are unique only within a tag (a named task list), and subtask ids only within their parent. Keys
    are therefore qualified, as in "backend/3.1".
    """
    prefix = "" if tag == "master" else f"{tag}/"

    def key(reference: str) -> str:
        is_sibling = parent is not None and reference in siblings and "." not in reference
        return f"{parent.key}.{reference}" if parent and is_sibling else prefix + reference

    item = Item(
        task.place,
        task.text("title", "description"),
        key=key(task.text("id")) if task.text("id") else None,
        body=body(task.text("description"), task.sections("details", "acceptanceCriteria", "testStrategy")),
        headings=(tag,) if prefix else (),
        skipped=builder.skipped(task.place, task.text("status")),
        parent=parent,
        priority=parent.priority if parent else 0,
    )
    if parent and parent.skipped and not item.skipped:
        if parent.skipped == DONE:
            builder.warn(task.place, "subtasks that are open under a done task are skipped")
        item.skipped = parent.skipped
    builder.add(
        Entry(
            item,
            after=[key(str(other)) for other in task.values_of("dependencies")],
            priority=task.text("priority"),
        )
    )
    subtasks = task.records("subtasks")
    ids = {subtask.text("id") for subtask in subtasks}
    for subtask in subtasks:
        _add_taskmaster_task(builder, subtask, tag, item, ids)
