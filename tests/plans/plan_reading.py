"""Read a plan as the titles or the instructions of its tasks."""

from __future__ import annotations

from tessera.plans import doubts, importer, tasks


def read(text, name="plan.md", format=None):
    """Return the titles of a plan's tasks, each followed by `<` and the titles of those it waits for."""
    planned = tasks.of(doubts.settled(importer.parse_plan(text, name, format)), "q")
    titles = {task.task_id: task.item.title for task in planned}
    return [
        "<".join([task.item.title, *sorted(titles[name] for name in task.request.get("needs", ()))])
        for task in planned
    ]


def instructions(text):
    return [task.request["brief"]["do"] for task in tasks.of(importer.parse_plan(text, "plan.md"), "q")]
