"""`Tessera` methods for the streams, messages and budgets of tasks, and for running a task again."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tessera import models
from tessera.core.names import DEFAULT_MAILBOX


class ApplicationMethods:
    """The methods of `Tessera` behind `Handle.stream`, `Handle.send`, `Handle.cost` and `Handle.rerun`."""

    _call: Callable[..., Any]

    # Streams, messages and budgets

    def stream(
        self, task_id: str, after: str | None = None, *, children: bool = False, compact: bool = False
    ) -> models.StreamPage:
        """Read the next events of a task's stream: the chunks that its steps have emitted, and resets.

        Args:
            task_id: The task's id. If it was requeued, the stream continues with its replacement.
            after: The `id` of the last event received, a page's `cursor`, or "latest" for the latest reply.
            children: Include the events of the task's children and of their descendants.
            compact: Join each step's consecutive strings into one chunk, and include `step_end` events.

        Returns:
            The `events`, and the `cursor` from which to continue. Once the task has ended and no events
            remain, `ended` is its state.

        Raises:
            NotFound: The task does not exist.
            InvalidRequest: `after` does not belong to this stream.
        """
        return self._call("stream", task_id=task_id, after=after, children=children, compact=compact)

    def streams(self, streams: Iterable[Mapping[str, Any]]) -> models.StreamPages:
        """Read the next events of several streams in one request.

        Args:
            streams: Up to 200 dicts with the arguments of `stream`.

        Returns:
            The `pages`, in the same order.

        Raises:
            NotFound: A task does not exist.
        """
        return self._call("streams", streams=[dict(each) for each in streams])

    def append_streams(self, appends: Iterable[Mapping[str, Any]]) -> models.StreamsAppended:
        """Append to the streams of leased tasks, atomically. Durable steps call `context.emit` instead.

        Args:
            appends: Up to 200 dicts, each with a `task_id`, a `fencing_token`, a unique `key` and up to 100
                `parts`. A part has a `step` id, its `name`, and `chunks`: the text of a JSON array, or None
                for a reset. An append with the same key as the task's previous one is ignored.

        Returns:
            The number of parts that were `stored`.

        Raises:
            NotFound: A task does not exist.
            StaleLease: A lease has ended or a token is outdated.
        """
        return self._call("append_streams", appends=[dict(each) for each in appends])

    def send_message(
        self, task_id: str, value: Any, *, mailbox: str = DEFAULT_MAILBOX, key: str | None = None
    ) -> models.MessageSent:
        """Send a message to a durable task, which gets it from `context.receive`.

        Args:
            task_id: The task's id. If it was requeued, its replacement gets the message.
            value: Any JSON value of up to 128 KiB.
            mailbox: The name of one of the task's mailboxes.
            key: Identifies the message within its task, so that sending it again adds nothing.

        Returns:
            The message's `number` within the task, and when it was stored.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task has ended, or has 1,000 unread messages.
            InvalidRequest: The task is waiting for a message of another type.
            IdempotencyConflict: The key was used for a different message.
        """
        return self._call("send_message", task_id=task_id, value=value, mailbox=mailbox, key=key)

    def task_messages(
        self, task_id: str, *, after: int = 0, limit: int = 20, unread: bool = False
    ) -> models.TaskMessages:
        """List one page of the messages that were sent to a task, oldest first.

        Args:
            task_id: The task's id. If the task was requeued, its replacement has the messages.
            after: Start after the message with this number.
            limit: The maximum number of messages, up to 20.
            unread: Only the messages that the task has not received.

        Returns:
            The `messages`, the number of the `last` one that was sent, and how many are `unread`.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("task_messages", task_id=task_id, after=after, limit=limit, unread=unread)

    def start_step(
        self,
        task_id: str,
        fencing_token: int,
        *,
        uses: Iterable[str] = (),
        permit: str | None = None,
        budget_usd: float | None = None,
        budget_tokens: int | None = None,
        join_line: bool = False,
        hold: bool = False,
        nested: bool = False,
        ignore_budget: bool = False,
        pass_late: bool = False,
    ) -> models.StepAdmission:
        """Ask whether the workflow's budget and the shared limits let a step start.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            uses: The resources whose shared limits count the step.
            permit: A unique name for this try of the step, if it has `uses`. The step counts as running
                until `record_steps` gets this name, or the lease ends.
            budget_usd: Give the task a budget in dollars, if it has none or has inherited a larger one.
            budget_tokens: Give the task a budget in tokens, if it has none or has inherited a larger one.
            join_line: Take turns with other tasks. `update_waits` can suspend the task until its turn.
            hold: Keep the permit for `heartbeat_seconds` even if the lease ends.
            nested: The step is part of a running step, which the budgets of labels let finish.
            ignore_budget: Start the step even if a budget is spent.
            pass_late: Take the turn of a task that was called over a second ago and has not asked.

        Returns:
            `may_start`, or else `is_over_budget` or the `wait_seconds` until a limit opens, if known.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "start_step",
            task_id=task_id,
            fencing_token=fencing_token,
            uses=list(uses),
            permit=permit,
            **({"join_line": join_line, "hold": hold} if join_line or hold else {}),
            **({"ignore_budget": True} if ignore_budget else {}),
            **({"pass_late": True} if pass_late else {}),
            **({"nested": True} if nested else {}),
            budget_usd=budget_usd,
            budget_tokens=budget_tokens,
        )

    def check_budget(
        self,
        scope: str,
        name: str,
        *,
        period: str = "total",
        usd: float | None = None,
        tokens: int | None = None,
        shared_with: Iterable[str] = (),
    ) -> models.Budget:
        """Return what a queue or an agent's task has spent and may spend. The caller enforces the limit.

        Args:
            scope: "queue", "task", or "family" for a task and its descendants in the same queue.
            name: The queue's name or the task's id.
            period: "total", or for a queue "day" (UTC).
            usd: The dollars that need no approval. Default: unlimited.
            tokens: The tokens that need no approval. Default: unlimited.
            shared_with: Up to 1,000 other tasks or families whose costs and approvals count too.

        Returns:
            What was spent, and the given amounts plus those that people have granted.

        Raises:
            NotFound: The queue or task does not exist.
        """
        return self._call(
            "check_budget",
            scope=scope,
            name=name,
            period=period,
            usd=usd,
            tokens=tokens,
            shared_with=list(shared_with),
        )

    def workflow_waits(
        self, task_id: str, *, limit: int = 100, after: str | None = None
    ) -> models.WorkflowWaits:
        """List what a task, its retries and all their children wait for.

        Args:
            task_id: The task's id.
            limit: The maximum number of unfinished tasks to cover. Each can have several waits, or none.
            after: The `next` of the previous page.

        Returns:
            A page of waits, oldest task first.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("workflow_waits", task_id=task_id, limit=limit, after=after)

    def team_jobs(self, task_id: str | None = None, *, limit: int = 100) -> models.TeamJobs:
        """List the five latest jobs of the team, each as a tree of the tasks that a lead has delegated.

        Args:
            task_id: Return only the job that this task belongs to, if there is one.
            limit: The most tasks to list for each job, besides those above them. The most urgent are chosen.

        Returns:
            The jobs, newest first. Their counts and costs cover all their tasks.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("team_jobs", task_id=task_id, limit=limit)

    def workflow_cost(self, task_id: str) -> models.WorkflowCost:
        """Add up the cost of a task, its retries and all their children.

        Args:
            task_id: The task's id.

        Returns:
            The dollars and tokens, the models without a price, and the `budget`, if there is one.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("workflow_cost", task_id=task_id)

    def rerun(self, task_id: str, from_step: str | None = None, *, new_task_id: str | None = None) -> str:
        """Run a task again as a new, independent task. Requires admin permission.

        Args:
            task_id: The id of a task in any state. That task does not change.
            from_step: The `key` of the first step to run again. The results that were recorded before it
                are reused. Default: reuse none.
            new_task_id: An id for the new task, which makes the call safe to repeat.

        Returns:
            The new task's id.

        Raises:
            NotFound: The task or the step does not exist.
            InvalidState: The task's steps were not recorded by a durable task of this version.
        """
        return self._call("rerun", task_id=task_id, from_step=from_step, new_task_id=new_task_id).task_id
