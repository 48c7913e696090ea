"""The library's methods for many tasks at once. (`store.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Unpack

from tessera import models
from tessera.core.errors import InvalidRequest
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.library.typed_arguments import TaskFilterFields


class TriageVerbs:
    """What `Tessera` can do for whoever looks after a swarm."""

    _call: Callable[..., Any]

    def find_tasks(
        self,
        *,
        sort: str = "newest",
        limit: int = 100,
        after: str | None = None,
        **which: Unpack[TaskFilterFields],
    ) -> models.FoundTasks:
        """A page of tasks in a few words each; `sort` has the `newest` first, the `oldest`, those that
        `changed` last, or the highest `priority`. They are found by `queue`, `kind`, `state`,
        `effect_class`, `worker`, a part of the last `error`, words of the `text` of brief, output, error and
        notes, the `cause` of a failure, `min_priority` and `max_priority`, and by when they changed last:
        `since` and `until` (RFC 3339).
        `unresolved` leaves out dead tasks whose work goes on. Pass `next` as `after` for the page that
        follows.
        """
        return self._call("find_tasks", sort=sort, limit=limit, after=after, **which)

    def count_tasks(self, **which: Unpack[TaskFilterFields]) -> int:
        """How many tasks `find_tasks` would find."""
        part = self._call("count_tasks", **which)
        count = part.count
        while part.next is not None:
            part = self._call("count_tasks", beyond=part.next, **which)
            count += part.count
        return int(count)

    def failures(self, queue: str | None = None) -> list[models.FailureGroup]:
        """Dead tasks whose work nobody has requeued, by what went wrong, the largest group first."""
        part = self._call("failures", queue=queue)
        groups = part.failures
        while part.next is not None:
            part = self._call("failures", queue=queue, beyond=part.next)
            groups += part.failures
        from tessera.triage.causes import merged  # here, for few programs ask

        return merged(groups)

    def requeue_tasks(
        self,
        task_ids: Iterable[str],
        *,
        change_id: str | None = None,
        downstream: bool = False,
        from_scratch: bool = False,
        progress: Callable[[int], object] | None = None,
    ) -> models.Requeued:
        """Requeue any number of dead or cancelled tasks, in any order, 200 per transaction.

        Args:
            task_ids: The tasks' ids.
            change_id: Add the tasks to this earlier change, so that `undo_change` covers both.
            downstream: Also requeue the parents and dependents that died without their results.
            from_scratch: Do not inherit the named tasks' children, resume inputs or checkpoints.
            progress: Called after each transaction with the number of tasks handled so far.

        Returns:
            The successors' ids by the old ids, the reason for each task that was passed over, the
            `change_id`, and `warnings` about tasks that still miss a result.
        """
        from tessera.triage.bulk_requeue import BulkRequeue  # here, since few programs need it

        bulk = BulkRequeue(_listed_ids(task_ids), change_id, downstream=downstream, from_scratch=from_scratch)
        while (request := bulk.next_request()) is not None:
            bulk.record(self._call("requeue_tasks", **request))
            if progress is not None and (handled := len(bulk.requeued) + len(bulk.passed_over)):
                progress(handled)
        return bulk.result()

    def cancel_tasks(
        self, task_ids: Iterable[str], reason: str, *, change_id: str | None = None, unstarted: bool = False
    ) -> models.CancelledTasks:
        """End tasks and their unfinished descendants, however many: 200 in a transaction. With `unstarted`
        those stay that somebody has ever claimed. The answer is like that of `requeue_tasks`.
        """
        cancelled: list[str] = []
        passed_over: dict[str, str] = {}
        descendants = 0
        for some in _batches(task_ids):
            answer = self._call(
                "cancel_tasks", task_ids=some, reason=reason, change_id=change_id, unstarted=unstarted
            )
            change_id = answer.change_id
            cancelled += answer.cancelled
            descendants += answer.descendants
            passed_over |= answer.passed_over
        return models.CancelledTasks(
            change_id=change_id or "", cancelled=cancelled, descendants=descendants, passed_over=passed_over
        )

    def dismiss_tasks(
        self, task_ids: Iterable[str], *, dismissed: bool = True, change_id: str | None = None
    ) -> models.Dismissed:
        """Note of dead tasks that they need nobody, however many; with `dismissed` False that they need
        somebody again. The answer is like that of `requeue_tasks`.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for some in _batches(task_ids):
            answer = self._call("dismiss_tasks", task_ids=some, dismissed=dismissed, change_id=change_id)
            change_id = answer.change_id
            done += answer.dismissed
            passed_over |= answer.passed_over
        return models.Dismissed(change_id=change_id or "", dismissed=done, passed_over=passed_over)

    def edit_tasks(
        self,
        task_ids: Iterable[str],
        *,
        brief: Mapping[str, Any] | None = None,
        title: str | None = None,
        priority: int | None = None,
        queue: str | None = None,
        delay_seconds: float | None = None,
        cancel_after_seconds: float | None = None,
        undo: str | None = None,
        change_id: str | None = None,
    ) -> models.Edited:
        """Change tasks that are ready or waiting, however many: their brief, title, priority or queue, the
        seconds from now until they may start (0: at once) or end by themselves (0: never). What is left out
        stays. `undo` takes back the edits of an earlier change instead. The answer is like that of
        `requeue_tasks`.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for some in _batches(task_ids):
            answer = self._call(
                "edit_tasks",
                task_ids=some,
                brief=brief,
                title=title,
                priority=priority,
                queue=queue,
                delay_seconds=delay_seconds,
                cancel_after_seconds=cancel_after_seconds,
                undo=undo,
                change_id=change_id,
            )
            change_id = answer.change_id
            done += answer.edited
            passed_over |= answer.passed_over
        return models.Edited(change_id=change_id or "", edited=done, passed_over=passed_over)

    def change(self, change_id: str) -> models.Change:
        """What a change has done: the new tasks by the ids of those that were requeued, the cancelled, the
        dismissed and the edited.
        """
        part = self._call("change", change_id=change_id)
        requeued, cancelled, dismissed = part.requeued, part.cancelled, part.dismissed
        edited = part.edited
        while part.next is not None:
            part = self._call("change", change_id=change_id, beyond=part.next)
            requeued |= part.requeued
            cancelled += part.cancelled
            dismissed += part.dismissed
            edited += part.edited
        return models.Change(
            change_id=change_id,
            requeued=requeued,
            cancelled=cancelled,
            dismissed=dismissed,
            next=None,
            edited=edited,
        )

    def undo_change(self, change_id: str) -> models.Undone:
        """Cancel the new tasks of a change that nobody has claimed, put the work of those that it has
        cancelled on their queues again, recall the dismissed ones, and give the edited ones back what they
        had.
        """
        done = self.change(change_id)
        taken = self.cancel_tasks(done.requeued.values(), f"undone: {change_id}", unstarted=True)
        again = self.requeue_tasks(done.cancelled)
        recalled = self.dismiss_tasks(done.dismissed, dismissed=False)
        restored = self.edit_tasks(done.edited, undo=change_id)
        return models.Undone(
            cancelled=taken.cancelled,
            requeued=again.requeued,
            recalled=recalled.dismissed,
            passed_over={
                **taken.passed_over,
                **again.passed_over,
                **recalled.passed_over,
                **restored.passed_over,
            },
            restored=restored.edited,
            warnings=again.warnings,
        )

    def workers(self) -> list[models.WorkerView]:
        """Who holds which tasks, since when, and whose lease has lapsed within the last hour; by name."""
        page = self.workers_page()
        found = page.workers
        while page.next is not None:
            page = self.workers_page(page.next)
            found += page.workers
        return list(found)

    def workers_page(self, beyond: str | None = None) -> models.Workers:
        """Up to 1,000 of them; pass its `next` as `beyond` for the page that follows."""
        return self._call("workers", beyond=beyond)

    def costs(self, queue: str | None = None, since: str | None = None) -> models.Costs:
        """What model jobs have cost, by queue, worker, model and day; `since` is RFC 3339."""
        return self._call("costs", queue=queue, since=since)


def _listed_ids(task_ids: Iterable[str]) -> list[str]:
    if isinstance(task_ids, str):
        raise InvalidRequest("task_ids: a list of ids")
    return list(task_ids)


def _batches(task_ids: Iterable[str]) -> list[list[str]]:
    """Ids in as many lists as transactions are needed."""
    ids = _listed_ids(task_ids)
    return [ids[place : place + TASKS_PER_CHANGE_MAX] for place in range(0, len(ids), TASKS_PER_CHANGE_MAX)]
