"""Combine the failure groups of several pages or queues."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from tessera.monitoring.triage.models import FailureGroup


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
        queues = {**known.queues}
        for name, count in group.queues.items():
            queues[name] = queues.get(name, 0) + count
        by_cause[group.cause] = replace(
            known,
            count=known.count + group.count,
            queues=queues,
            first_at=min(known.first_at, group.first_at),
            last_at=max(known.last_at, group.last_at),
        )
    return sorted(by_cause.values(), key=lambda group: (-group.count, group.error))
