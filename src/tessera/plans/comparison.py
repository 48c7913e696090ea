"""The input and the result of comparing a plan with its stored tasks."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from tessera.plans.model import Item
from tessera.queue.models import TaskView

UNSTARTED: Final = ("ready", "waiting")


class Status(StrEnum):
    """The result of comparing a plan item with its stored task. The values are shown to the user."""

    NEW = "new"
    DONE = "already done"
    QUEUED = "already queued"
    UPDATED = "updated"  # its text or priority is edited in place
    REPLACED = "replaced"  # the store cannot edit dependencies, locks or the effect class
    FAILED = "failed earlier"
    CANCELLED = "cancelled earlier"
    MISSING = "not in the target"
    UNKNOWN = "of unknown outcome"
    AGAIN = "to run again"
    HELD = "held back"  # it needs an item that is not done and has no task, so it gets none either


ENQUEUED: Final = (Status.NEW, Status.REPLACED, Status.AGAIN)
WRITTEN: Final = (*ENQUEUED, Status.UPDATED)
NOT_RUN: Final = (Status.DONE, Status.FAILED, Status.CANCELLED, Status.MISSING, Status.UNKNOWN, Status.HELD)


@dataclass
class History:
    """What is known about a plan's items beyond the states of their stored tasks.

    Attributes:
        statuses: The items that are not done, although their tasks are done or have been removed.
        holding: Those of them whose dependents must not be enqueued.
        ticked: The items that run again although the file marks them as done.
        dropped: The ids of the tasks to cancel, because the user has removed their items.
        landing: The ids of the tasks whose work is on its way to the target.
    """

    statuses: dict[Item, Status] = field(default_factory=dict)
    holding: set[Item] = field(default_factory=set)
    ticked: set[Item] = field(default_factory=set)
    dropped: set[str] = field(default_factory=set)
    landing: set[str] = field(default_factory=set)


@dataclass
class Counts:
    """The result of comparing a plan with the tasks in a queue.

    Attributes:
        statuses: The status of each unfinished plan item, such as new or already queued.
        unmatched: Unfinished tasks in the queue that came from a plan but are not in this one.
        unmatched_landings: Such tasks whose work only has to land.
        closed: The tasks that are cancelled because their items are no longer open, by id.
        numbers: The number by which commands know an item's task, if it has one.
        unstarted: The items whose tasks have yet to start.
        outdated: The stored task of each item that is updated or replaced.
        refused: The plan's warnings about edits that cannot be applied.
    """

    statuses: dict[Item, Status] = field(default_factory=dict)
    unmatched: list[TaskView] = field(default_factory=list)
    unmatched_landings: list[TaskView] = field(default_factory=list)
    closed: dict[str, TaskView] = field(default_factory=dict)
    numbers: dict[Item, int] = field(default_factory=dict)
    unstarted: set[Item] = field(default_factory=set)
    outdated: dict[Item, TaskView] = field(default_factory=dict)
    refused: list[str] = field(default_factory=list)

    @property
    def unlisted(self) -> list[TaskView]:
        """The tasks in `unmatched` that are not running."""
        return [task for task in self.unmatched if task.state in UNSTARTED]

    @property
    def has_changes(self) -> bool:
        """True if storing the plan enqueues, edits or cancels a task."""
        return bool(self.closed) or any(status in WRITTEN for status in self.statuses.values())

    @property
    def totals(self) -> Counter[Status]:
        """The number of plan items with each status, such as new or done."""
        return Counter(self.statuses.values())
