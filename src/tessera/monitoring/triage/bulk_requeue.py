"""The client's side of a requeue of many tasks: preview it, and split it into transactions.

A requeue replaces each failed task with a new task. If task A waits for task B (a child or dependency), B
must be requeued before A or in the same transaction. If A came first, a worker could run the new A before the
new B exists.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from graphlib import TopologicalSorter
from itertools import groupby
from typing import Any, NamedTuple

from msgspec import UNSET

from tessera.core.grouping import group_by
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.monitoring.triage.models import HandledFailure, Requeued


class BulkRequeue:
    """Requeues any number of tasks in batches, and combines the responses.

    To use it, send each request that `next_request()` returns, and pass the response to `record`. The class
    does no I/O, so that the library, the async client and the web UI can share it.
    """

    def __init__(
        self,
        task_ids: Sequence[str],
        change_id: str | None = None,
        *,
        downstream: bool = False,
        from_scratch: bool = False,
        from_failure: bool = False,
        on_change: str | None = None,
    ) -> None:
        self._on_change = on_change
        self._from_failure = from_failure
        self.change_id = change_id
        self.requeued: dict[str, str] = {}
        self.passed_over: dict[str, str] = {}
        self._warnings: dict[str, str] = {}
        self._failed: dict[str, list[str]] = {}  # each task to requeue, with its failed prerequisites
        self._requests = self._plan(list(dict.fromkeys(task_ids)), downstream, from_scratch)

    def next_request(self) -> dict[str, Any] | None:
        """Return the arguments for the next `requeue_tasks` call, or None if no more calls are needed."""
        request = next(self._requests, None)
        if request is None:
            return None
        request |= {"from_failure": self._from_failure, "on_change": self._on_change}
        return {name: value for name, value in request.items() if value} | {"change_id": self.change_id}

    def record(self, response: Requeued) -> None:
        """Add the response of a `requeue_tasks` call to the combined result."""
        self.change_id = response.change_id
        self._failed |= response.failed_prerequisites or {}
        self._warnings |= response.warnings or {}
        self.requeued |= response.requeued
        self.passed_over |= response.passed_over

    def result(self) -> Requeued:
        """Return the combined result of all the `requeue_tasks` responses passed to `record`."""
        warnings = {task_id: text for task_id, text in self._warnings.items() if task_id not in self.requeued}
        passed_over = {
            task_id: reason for task_id, reason in self.passed_over.items() if task_id not in self.requeued
        }
        return Requeued(self.change_id or "", self.requeued, passed_over, warnings or UNSET)

    def _plan(self, task_ids: list[str], downstream: bool, from_scratch: bool) -> Iterator[dict[str, Any]]:
        """Yield the requests. If the tasks need several batches, preview them first to learn their order."""
        if len(task_ids) <= TASKS_PER_CHANGE_MAX:
            yield from _batches(task_ids, from_scratch=from_scratch, downstream=downstream)
            return
        yield from _batches(task_ids, from_scratch=from_scratch, downstream=downstream, preview=True)
        # By the time this generator resumes, `record` has stored the previews' results in `_failed`.
        named = set(task_ids)
        self._failed = {task_id: [] for task_id in task_ids} | self._failed
        ordered = self._prerequisites_first()
        for restarts, group in groupby(ordered, key=lambda task_id: from_scratch and task_id in named):
            yield from _batches(list(group), from_scratch=restarts)

    def _prerequisites_first(self) -> list[str]:
        sorter = TopologicalSorter[str](dict.fromkeys(self._failed, ()))
        for task_id, prerequisites in self._failed.items():
            sorter.add(task_id, *(each for each in prerequisites if each in self._failed))
        return list(sorter.static_order())


def previews(task_ids: Sequence[str], **options: bool) -> Iterator[dict[str, Any]]:
    """Yield the arguments of the `requeue_tasks` calls that preview a requeue with `options`."""
    return _batches(list(task_ids), preview=True, **{name: True for name in options if options[name]})


def _batches(task_ids: list[str], **options: bool) -> Iterator[dict[str, Any]]:
    for start in range(0, len(task_ids), TASKS_PER_CHANGE_MAX):
        yield {"task_ids": task_ids[start : start + TASKS_PER_CHANGE_MAX], **options}


class HandledSummary(NamedTuple):
    """A task, the number of others whose handlers did the same, and the names of those steps as text."""

    first: HandledFailure
    others: int
    steps: str


def summarize_handled(failures: Iterable[HandledFailure]) -> list[HandledSummary]:
    """Group tasks by what their handlers did. No step's name is left out."""
    groups = group_by(failures, lambda failure: (failure.warning, _step_names(failure.steps)))
    return [HandledSummary(group[0], len(group) - 1, steps) for (_, steps), group in groups.items()]


def _step_names(steps: list[str] | None) -> str:
    if steps is None:
        return "unknown"
    counts = Counter(steps).items()
    return ", ".join(name if count == 1 else f"{name} ({count:,} times)" for name, count in counts) or "none"
