"""Repeat a task search until a page of results is full.

One `find_tasks` call scans a bounded number of tasks, so it may return a short or empty page although more
tasks match.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from tessera.monitoring.triage.models import FoundTasks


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
