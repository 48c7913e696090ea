"""Read the `prd.json` file of the Ralph agent loop, which lists user stories.

Stories run in order of priority, starting with 1.
"""

from __future__ import annotations

import math
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.plans import vocabulary
from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.records import Record, objects
from tessera.plans.model import DONE, Item, Place, Plan, Remark

RALPH: Final = "ralph"
_RALPH_STORIES: Final = ("userStories", "user_stories", "stories")
_RALPH_DEPENDENCIES: Final = ("dependsOn", "depends_on", "dependencies", "blockedBy")
_RALPH_NOT_TEXT: Final = frozenset(
    {"id", "title", "description", "priority", "passes", "status", *_RALPH_DEPENDENCIES}
)


def is_ralph(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is the `prd.json` file of the Ralph agent loop."""
    return _is_story(document) or any(
        isinstance(stories := document.get(name), list)
        and (
            "branchName" in document
            or any(isinstance(story, dict) and "passes" in story for story in stories)
        )
        for name in _RALPH_STORIES
    )


def read_ralph(documents: list[Any], file: str) -> Plan:
    """Build a plan with one item for each user story in a `prd.json` file.

    The stories run one after another by priority, unless the file lists dependencies.
    """
    builder = Builder(RALPH)
    found = objects(documents, Place(file, 1))
    if found and _is_story(found[0]):
        found = [Record(stories=found)]
        found[0].place = Place(file, 1)
    for document in found:
        name = next((name for name in _RALPH_STORIES if name in document), None)
        if name is None:
            raise InvalidRequest(
                f"{document.place}: not a prd.json file of the Ralph agent loop: the array 'userStories' is "
                "missing"
            )
        headings = tuple(filter(None, [" ".join(document.text("project", "name").split())]))
        for story in sorted(document.records(name), key=lambda story: _story_rank(builder, story)):
            details = [field for field in story if field not in _RALPH_NOT_TEXT]
            item = Item(
                story.place,
                story.text("title", "name", "description"),
                key=story.text("id") or None,
                body=body(story.text("description"), story.sections(*details)),
                headings=headings,
                skipped=_ralph_skipped(builder, story),
            )
            builder.add(Entry(item, after=[str(other) for other in story.values_of(*_RALPH_DEPENDENCIES)]))
    plan = builder.finish()
    if not any(item.after for item in plan.items):
        plan.is_sequential = True
        plan.remarks.append(Remark(Place(file, 1), "the stories run one after another, by priority"))
    return plan


def _is_story(document: dict[str, Any]) -> bool:
    """Return True for an element of a file that is only the array of stories."""
    return isinstance(document.get("passes"), bool) and "description" in document and "steps" in document


def _story_rank(builder: Builder, story: Record) -> tuple[float, int]:
    """Return a sort key. Stories without a numeric priority come last."""
    priority = story.text("priority")
    if priority.replace(".", "", 1).isdecimal():
        return float(priority), 0
    return math.inf, -builder.priority(story.place, priority)


def _ralph_skipped(builder: Builder, story: Record) -> str | None:
    passes = story.text("passes").lower()
    status = story.text("status")
    if passes == "true":
        return DONE
    if passes == "false" and vocabulary.state_of(status) == DONE:
        builder.warn(story.place, f"{story.text('id')} is skipped: it is {status}, although it does not pass")
    return builder.skipped(story.place, status if passes in ("false", "") else passes)
