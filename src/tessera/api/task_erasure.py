"""The `Tessera` method that erases tasks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from tessera import models
from tessera.core.progress import ProgressCallback, ignore_progress


class TaskErasureMethods:
    """The method of `Tessera` that erases tasks on request."""

    _call: Callable[..., Any]

    def erase_tasks(
        self,
        task_ids: Sequence[str] | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        dry_run: bool = False,
        purge: bool = True,
        progress: ProgressCallback = ignore_progress,
    ) -> models.ErasedTasks:
        """Permanently erase finished tasks, with their children, retries, reruns and clean-up tasks.

        Their ids, receipts and costs remain. If the call is interrupted, repeat it. Requires admin permission
        for all queues.

        Args:
            task_ids: The ids of up to 1,000 tasks.
            labels: Instead of ids, erase the tasks that have all of these labels.
            dry_run: Report what would be erased, and change nothing.
            purge: Finish by rewriting a SQLite store's file. In a series of erasures, only the last needs to.
            progress: Called with "tasks", the number erased so far and the total.

        Returns:
            The numbers of tasks found (`total`) and `erased`, and the `related` tasks and `schedules` that
            stay. `warning` is set if bytes may remain in a SQLite file.

        Raises:
            NotFound: No task has ever had one of the ids.
            InvalidState: A task is unfinished, or unfinished work needs it.
        """
        request = dict(task_ids=task_ids, labels=labels, dry_run=dry_run, purge=purge)
        first = response = self._call("erase_tasks", **request)
        erased = first.erased
        progress("tasks", erased, first.total)
        while response.more:
            response = self._call("erase_tasks", after=response.next, **request)
            erased += response.erased
            progress("tasks", erased, max(erased, first.total))
        return replace(
            first, erased=erased, more=False, next=None, purged=response.purged, warning=response.warning
        )
