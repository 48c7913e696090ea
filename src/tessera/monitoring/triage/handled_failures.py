"""Summarize the preview of a requeue, for the command line and the web UI."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from tessera.monitoring.triage.models import HandledFailure


class HandledSummary(NamedTuple):
    """A task, the number of others whose handlers did the same, and the names of those steps as text."""

    first: HandledFailure
    others: int
    steps: str


def summarize_handled(failures: Iterable[HandledFailure]) -> list[HandledSummary]:
    """Group tasks by what their handlers did. No step's name is left out."""
    groups: defaultdict[tuple[str, str], list[HandledFailure]] = defaultdict(list)
    for failure in failures:
        groups[failure.warning, _step_names(failure.steps)].append(failure)
    return [HandledSummary(group[0], len(group) - 1, steps) for (_, steps), group in groups.items()]


def _step_names(steps: list[str] | None) -> str:
    if steps is None:
        return "unknown"
    counts = Counter(steps).items()
    return ", ".join(name if count == 1 else f"{name} ({count:,} times)" for name, count in counts) or "none"
