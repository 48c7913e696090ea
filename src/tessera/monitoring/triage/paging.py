"""Combine the pages of a task search or of a list of failures, on the side of the client.

One `find_tasks` call scans a bounded number of tasks, so it may return a short or empty page although more
tasks match.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from tessera.monitoring.triage.models import FailureGroup, FoundTasks


def full_page(
    find_tasks: Callable[..., FoundTasks], limit: int, after: str | None = None, **filters: Any
) -> FoundTasks:
    """Call `find_tasks` repeatedly, until `limit` tasks have been found or no tasks are left to scan."""
    page = find_tasks(limit=limit, after=after, **filters)
    while is_short(page, limit):
        page = extended(page, find_tasks(limit=limit - len(page.tasks), after=page.next, **filters))
    return page


def is_short(page: FoundTasks, limit: int) -> bool:
    """Return True if a search stopped early: the page has fewer than `limit` tasks, but more may follow."""
    return page.next is not None and len(page.tasks) < limit


def extended(page: FoundTasks, more: FoundTasks) -> FoundTasks:
    """Return a copy of `page` with the search results in `more` appended."""
    return replace(page, tasks=[*page.tasks, *more.tasks], looked=page.looked + more.looked, next=more.next)


def merge_failure_groups(groups: Iterable[FailureGroup]) -> list[FailureGroup]:
    """Merge the failure groups that have the same cause, and return the merged groups, largest first.

    A merged group keeps the error text of the first group that had its cause. Pass the newest groups first,
    so that the newest error is kept.
    """
    by_cause: dict[str, FailureGroup] = {}
    for group in groups:
        known = by_cause.get(group.cause)
        if known is None:
            by_cause[group.cause] = group
            continue
        by_cause[group.cause] = replace(
            known,
            count=known.count + group.count,
            queues=dict(Counter(known.queues) + Counter(group.queues)),
            first_at=min(known.first_at, group.first_at),
            last_at=max(known.last_at, group.last_at),
        )
    return sorted(by_cause.values(), key=lambda group: (-group.count, group.error))
