"""`Tessera` methods for searching tasks and changing them in bulk.

The API calls a permanently failed task `dead`. To requeue one is to retry it as a new task, its successor. A
bulk change has an id with which it can be undone, and lists the tasks that it skipped in `passed_over`.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal, Unpack

from tessera import models
from tessera.api.task_arguments import CANCEL_REASON, brief_or_input
from tessera.api.typed_arguments import TaskFilterFields
from tessera.core.errors import InvalidRequest
from tessera.core.limits import TASKS_PER_CHANGE_MAX


class TriageMethods:
    """The methods of `Tessera` for operators: search, bulk changes, workers and costs."""

    _call: Callable[..., Any]

    def find_tasks(
        self,
        *,
        sort: str = "newest",
        limit: int = 100,
        after: str | None = None,
        outputs: bool = False,
        **which: Unpack[TaskFilterFields],
    ) -> models.FoundTasks:
        """Search for tasks and return one page of summaries.

        One call examines at most 10,000 tasks, so a page can be short or empty and still have a `next`
        cursor.

        Args:
            sort: "newest", "oldest", "changed" (most recently changed first) or "priority" (highest first).
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            outputs: Include the output of each done task as `output_json`, unless it exceeds 16 KiB.
            **which: Any of the following filters. A task must match all that are given.
                queue: Only tasks in this queue.
                kind: Only tasks of this kind.
                state: Only tasks in this state. One of "cancelled", "dead", "done", "leased", "ready",
                    "waiting".
                effect_class: Only tasks of this effect class (allowed side effects). One of "public", "read",
                    "write-internal", "write-repo".
                worker: The worker that holds the task or submitted its last result.
                error: Text to find in the last error. Case-insensitive.
                text: Words that must all appear in the brief, output, error, notes or ids. Case-insensitive.
                cause: The id of a group of similar failures, as listed by `failures`.
                since: Only tasks last changed at or after this time (RFC 3339).
                until: Only tasks last changed at or before this time (RFC 3339).
                unresolved: Exclude dead tasks that were requeued or dismissed. Default: False.
                min_priority: Only tasks with at least this priority. From -1000 to 1000.
                max_priority: Only tasks with at most this priority. From -1000 to 1000.
                id_prefix: Only tasks whose id starts with this text. They are listed in id order.
                labels: Only tasks with all these labels. In a URL, write `tenant=acme,user=7` or a JSON
                    object.
                runs: List each workflow once: omit children, clean-up tasks, and tasks that a requeue has
                    replaced. Default: False.
                as_shown: Let `state` match as in the web UI, where a `ready` task with a `wait_reason` is
                    `waiting`. Default: False.

        Returns:
            The `tasks` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The queue does not exist.

        Example:
            page = store.find_tasks(queue="mail", state="failed", error="timeout", unresolved=True)
            store.requeue_tasks(task.task_id for task in page.tasks)
        """
        return self._call("find_tasks", sort=sort, limit=limit, after=after, outputs=outputs, **which)

    def count_tasks(self, **which: Unpack[TaskFilterFields]) -> int:
        """Count the tasks that match a search.

        Args:
            **which: The filters of `find_tasks`, such as `queue`, `state`, `kind`, `error` and `since`.

        Returns:
            The total number of matching tasks.

        Raises:
            NotFound: The queue does not exist.
        """
        part = self._call("count_tasks", **which)
        count = part.count
        while part.next is not None:
            part = self._call("count_tasks", beyond=part.next, **which)
            count += part.count
        return int(count)

    def failures(self, queue: str | None = None) -> list[models.FailureGroup]:
        """Group dead tasks by the cause of their failure. Requeued and dismissed tasks are excluded.

        Args:
            queue: Only tasks in this queue.

        Returns:
            The groups, largest first. Pass a group's `cause` to `find_tasks` to list its tasks.

        Raises:
            NotFound: The queue does not exist.
        """
        part = self._call("failures", queue=queue)
        groups = part.failures
        while part.next is not None:
            part = self._call("failures", queue=queue, beyond=part.next)
            groups += part.failures
        from tessera.monitoring.triage.paging import (
            merge_failure_groups,  # imported lazily: few programs need it
        )

        return merge_failure_groups(groups)

    def requeue_tasks(
        self,
        task_ids: Iterable[str],
        *,
        change_id: str | None = None,
        downstream: bool = False,
        from_scratch: bool = False,
        from_failure: bool = False,
        on_change: Literal["reuse", "rerun"] | None = None,
        progress: Callable[[int], object] | None = None,
    ) -> models.Requeued:
        """Retry any number of dead or cancelled tasks, by creating a successor (a new task) for each.

        The ids can be in any order. Each transaction handles up to 200 tasks. Requires admin permission.

        Args:
            task_ids: The tasks' ids.
            change_id: The `change_id` that an earlier call returned. Both calls can then be undone together.
            downstream: Also requeue parents and dependents that died because these tasks failed.
            from_scratch: Restart the tasks in `task_ids` from the beginning. They do not keep their
                checkpoints, their steps, their children, or the inputs that they were resumed with.
            from_failure: Discard the steps that a durable task's `except`, `finally` and `with` blocks ran
                after the failure, also in its failed children. `preview_requeue` lists them.
            on_change: For a durable task that has stopped with `CodeChanged`, "reuse" continues with the
                recorded result. "rerun" runs the step again, which repeats its effects.
            progress: Called after each transaction with the number of tasks handled so far.

        Returns:
            A summary with the `change_id`. `requeued` maps each old task id to its successor's id.
            `passed_over` gives the reason for each skipped task. `warnings` reports tasks that are still
            missing the result of a child or dependency.
        """
        from tessera.monitoring.triage.bulk_requeue import (
            BulkRequeue,  # imported lazily: few programs need it
        )

        bulk = BulkRequeue(
            _listed_ids(task_ids),
            change_id,
            downstream=downstream,
            from_scratch=from_scratch,
            from_failure=from_failure,
            on_change=on_change,
        )
        while (request := bulk.next_request()) is not None:
            bulk.record(self._call("requeue_tasks", **request))
            if progress is not None and (handled := len(bulk.requeued) + len(bulk.passed_over)):
                progress(handled)
        return bulk.result()

    def preview_requeue(
        self, task_ids: Iterable[str], *, downstream: bool = False, from_failure: bool = False
    ) -> list[models.HandledFailure]:
        """List the steps that exception handlers ran in the tasks that `requeue_tasks` would retry.

        Nothing changes. Requires admin permission.

        Args:
            task_ids: The ids of dead or cancelled tasks.
            downstream: Include parents and dependents that died because these tasks failed.
            from_failure: Include the children that only a retry from the failure runs again.

        Returns:
            The tasks, including children, for which `from_failure` makes a difference.
        """
        from tessera.monitoring.triage.bulk_requeue import previews  # imported lazily: few programs need it

        found: dict[str, models.HandledFailure] = {}
        for request in previews(_listed_ids(task_ids), downstream=downstream, from_failure=from_failure):
            preview = self._call("requeue_tasks", **request)
            found |= {each.task_id: each for each in preview.handled_failures or ()}
        return list(found.values())

    def cancel_tasks(
        self,
        task_ids: Iterable[str],
        reason: str = CANCEL_REASON,
        *,
        change_id: str | None = None,
        unstarted: bool = False,
    ) -> models.CancelledTasks:
        """Cancel any number of tasks and their unfinished descendants, 200 per transaction.

        Requires admin permission.

        Args:
            task_ids: The tasks' ids.
            reason: Why the tasks are cancelled.
            change_id: The `change_id` that an earlier call returned. Pass it to make both calls one change,
                which `undo_change` reverts as a whole.
            unstarted: Cancel only the tasks that have never been claimed.

        Returns:
            The `cancelled` ids, the number of cancelled `descendants`, the reason for each skipped task in
            `passed_over`, and the `change_id` for `undo_change`.
        """
        cancelled: list[str] = []
        passed_over: dict[str, str] = {}
        descendants = 0
        for batch in _batches(task_ids):
            response = self._call(
                "cancel_tasks", task_ids=batch, reason=reason, change_id=change_id, unstarted=unstarted
            )
            change_id = response.change_id
            cancelled += response.cancelled
            descendants += response.descendants
            passed_over |= response.passed_over
        return models.CancelledTasks(
            change_id=change_id or "", cancelled=cancelled, descendants=descendants, passed_over=passed_over
        )

    def dismiss_tasks(
        self, task_ids: Iterable[str], *, dismissed: bool = True, change_id: str | None = None
    ) -> models.Dismissed:
        """Mark any number of dead tasks as needing no action, which hides them from `failures`.

        Requires admin permission.

        Args:
            task_ids: The tasks' ids.
            dismissed: False removes the mark.
            change_id: The `change_id` that an earlier call returned. Pass it to make both calls one change,
                which `undo_change` reverts as a whole.

        Returns:
            The changed ids in `dismissed`, the reason for each skipped task in `passed_over`, and the
            `change_id` for `undo_change`.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for batch in _batches(task_ids):
            response = self._call("dismiss_tasks", task_ids=batch, dismissed=dismissed, change_id=change_id)
            change_id = response.change_id
            done += response.dismissed
            passed_over |= response.passed_over
        return models.Dismissed(change_id=change_id or "", dismissed=done, passed_over=passed_over)

    def edit_tasks(
        self,
        task_ids: Iterable[str],
        *,
        brief: Mapping[str, Any] | None = None,
        input: Mapping[str, Any] | None = None,
        title: str | None = None,
        priority: int | None = None,
        queue: str | None = None,
        delay_seconds: float | None = None,
        cancel_after_seconds: float | None = None,
        undo: str | None = None,
        change_id: str | None = None,
    ) -> models.Edited:
        """Edit any number of ready or waiting tasks. Omitted fields are unchanged.

        Requires admin permission.

        Args:
            task_ids: The tasks' ids.
            brief: The new input.
            input: Another name for `brief`.
            title: The new title.
            priority: The new priority.
            queue: The queue to move the tasks to.
            delay_seconds: Seconds from now until the tasks can be claimed. 0 removes the delay.
            cancel_after_seconds: Seconds from now until the tasks are cancelled. 0 means never.
            undo: For internal use. To revert an edit, call `undo_change` instead.
            change_id: The `change_id` that an earlier call returned. Pass it to make both calls one change,
                which `undo_change` reverts as a whole.

        Returns:
            The `edited` ids, the reason for each skipped task in `passed_over`, and the `change_id` for
            `undo_change`.

        Raises:
            NotFound: The target queue does not exist.
        """
        done: list[str] = []
        passed_over: dict[str, str] = {}
        for batch in _batches(task_ids):
            response = self._call(
                "edit_tasks",
                task_ids=batch,
                brief=brief_or_input(brief, input),
                title=title,
                priority=priority,
                queue=queue,
                delay_seconds=delay_seconds,
                cancel_after_seconds=cancel_after_seconds,
                undo=undo,
                change_id=change_id,
            )
            change_id = response.change_id
            done += response.edited
            passed_over |= response.passed_over
        return models.Edited(change_id=change_id or "", edited=done, passed_over=passed_over)

    def change(self, change_id: str) -> models.Change:
        """Get the tasks affected by a bulk change. Requires admin permission.

        Args:
            change_id: The id returned by `requeue_tasks`, `cancel_tasks`, `dismiss_tasks` or `edit_tasks`.

        Returns:
            The ids of the `cancelled`, `dismissed` and `edited` tasks. `requeued` maps the id of each
            requeued task to the id of the new task that replaced it.
        """
        part = self._call("change", change_id=change_id)
        requeued = part.requeued
        cancelled = part.cancelled
        dismissed = part.dismissed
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
        """Revert a bulk change as far as possible. Requires admin permission.

        The undo is not atomic. Its effect depends on the original change:

        - Undoing a requeue cancels the new tasks, unless a worker has already claimed them.
        - Undoing a cancellation requeues the tasks.
        - Undoing `dismiss_tasks` puts the tasks back on the list of failed tasks.
        - Undoing an edit restores the old values.

        Args:
            change_id: The id returned by `requeue_tasks`, `cancel_tasks`, `dismiss_tasks` or `edit_tasks`.

        Returns:
            The affected tasks, in `cancelled`, `requeued`, `recalled` (no longer dismissed) and `restored`.
            `passed_over` gives the reason for each skipped task.
        """
        done = self.change(change_id)
        cancellation = self.cancel_tasks(done.requeued.values(), f"undone: {change_id}", unstarted=True)
        requeue = self.requeue_tasks(done.cancelled)
        recalled = self.dismiss_tasks(done.dismissed, dismissed=False)
        restored = self.edit_tasks(done.edited, undo=change_id)
        return models.Undone(
            cancelled=cancellation.cancelled,
            requeued=requeue.requeued,
            recalled=recalled.dismissed,
            passed_over={
                **cancellation.passed_over,
                **requeue.passed_over,
                **recalled.passed_over,
                **restored.passed_over,
            },
            restored=restored.edited,
            warnings=requeue.warnings,
        )

    def workers(self) -> list[models.WorkerView]:
        """List the workers that hold a lease now, and the workers whose lease expired within the last hour.

        Returns:
            The workers, sorted by name. Each lists the tasks that it holds and when it claimed them.
        """
        page = self.workers_page()
        found = page.workers
        while page.next is not None:
            page = self.workers_page(page.next)
            found += page.workers
        return list(found)

    def workers_page(self, beyond: str | None = None) -> models.Workers:
        """List one page of up to 1,000 workers.

        A worker is listed if it holds a lease now, or if one of its leases expired within the last hour.

        Args:
            beyond: The `next` cursor of the previous page.

        Returns:
            The `workers` and the `next` cursor, which is None on the last page.
        """
        return self._call("workers", beyond=beyond)

    def joined_agents(self) -> list[models.AgentView]:
        """List the agents that have joined queues in the last week, on all machines.

        Returns:
            The agents, sorted by name. One that has not reported for five minutes has the state `gone`.
        """
        return self._call("joined_agents").agents

    def agents_and_workers(self) -> models.JoinedAgents:
        """List the joined agents and the running workers, with one request.

        Returns:
            The `agents` of the last week, and the `workers` that have announced themselves in the last
            minute.
        """
        return self._call("joined_agents")

    def announce_agent(
        self,
        name: str,
        queues: list[str],
        program: str,
        state: str,
        machine: str,
        *,
        pid: int = 0,
        directory: str = "",
        takes_tasks: bool = True,
        problem: str | None = None,
    ) -> models.Announced:
        """Report the state of a joined agent. Its MCP server does this automatically.

        Args:
            name: The agent's worker name.
            queues: The queues that it has joined.
            program: Its program, such as `codex`.
            state: `busy`, `idle`, `blocked`, `detached`, `unknown` or `gone`.
            machine: An id that agents have in common if they can mail each other.
            pid: The process id of its MCP server.
            directory: Its working directory.
            takes_tasks: Whether it is meant to be woken for tasks.
            problem: Why it is not working, as the rest of a sentence about it.

        Returns:
            The interval after which to repeat an unchanged report.

        Raises:
            NotFound: A queue does not exist.
        """
        return self._call(
            "announce_agent",
            name=name,
            queues=queues,
            program=program,
            state=state,
            machine=machine,
            pid=pid,
            directory=directory,
            takes_tasks=takes_tasks,
            problem=problem,
        )

    def costs(
        self,
        queue: str | None = None,
        since: str | None = None,
        until: str | None = None,
        *,
        labels: Mapping[str, str] | None = None,
        by_label: str | None = None,
    ) -> models.Costs:
        """Sum the cost of recorded LLM calls.

        Args:
            queue: Only calls in this queue.
            since: Only calls from this time on (RFC 3339).
            until: Only calls from before this time (RFC 3339).
            labels: Only calls of tasks with all these labels.
            by_label: A label's key, such as "tenant". The result's `labels` then has the cost of each value.

        Returns:
            `total_usd`, and the cost by queue, worker, model and day. `whole` is False if only the newest
            50,000 calls were counted.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call("costs", queue=queue, since=since, until=until, by_label=by_label, labels=labels)


def _listed_ids(task_ids: Iterable[str]) -> list[str]:
    if isinstance(task_ids, str):
        raise InvalidRequest("task_ids: expected a list of ids, not a string")
    return list(task_ids)


def _batches(task_ids: Iterable[str]) -> list[list[str]]:
    """Split task ids into batches that each fit in one transaction."""
    ids = _listed_ids(task_ids)
    return [ids[start : start + TASKS_PER_CHANGE_MAX] for start in range(0, len(ids), TASKS_PER_CHANGE_MAX)]
