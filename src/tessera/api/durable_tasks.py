"""`Tessera` methods for durable tasks: their steps, streams, messages and budgets, and running them again.

A durable task is a Python function whose steps are recorded, so that a later attempt replays their results
instead of repeating them. A doubt is a stored warning that such a replay may have been inexact. A permit is a
running step's place under a concurrency limit.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from tessera import models
from tessera.api.blobs import _joined
from tessera.core.canonical_json import ordered_json
from tessera.core.errors import Forbidden, InvalidRequest, NotFound
from tessera.core.limits import PAGE_DEFAULT, PAGE_MAX
from tessera.core.names import DEFAULT_MAILBOX


class DurableTaskMethods:
    """The methods of `Tessera` that record a task's steps, and those behind the methods of `Handle`."""

    _transport: Any
    _call: Callable[..., Any]
    _call_raw: Callable[..., Any]
    _put: Callable[..., Any]

    # Durable steps

    def record_steps(
        self, task_id: str, fencing_token: int, steps: Iterable[Mapping[str, Any]]
    ) -> models.StepsRecorded:
        """Record the results of steps, so that a later attempt can replay them.

        If a step's key is already recorded, the new data is ignored. A step's tokens and cost are included in
        the store's cost reports.

        A step has these optional fields:

        - `output`: The result, as up to 256 KiB of JSON. It is stored verbatim.
        - `blobs`: For a larger result, the hashes from `put_step_blob`, instead of `output`.
        - `kind`: "step", "sleep" or "internal".
        - `detail`: Up to 8 KiB of JSON metadata.
        - `input`: The step's arguments, as up to 16,000 characters for people to read.
        - `permit`: The name that `start_step` was given.
        - `stream_end`: A dict with the id of a `step` in the stream, and whether it was `stopped`.
        - `error`, `duration_seconds`, `model`, `input_tokens`, `output_tokens` and `cost_usd`.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            steps: 1 to 100 steps. Each needs a `name`, and a `key` that is unique within the task.

        Returns:
            A response whose `existing` field lists the keys that were already recorded.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        fields = {"task_id": task_id, "fencing_token": fencing_token, "steps": [dict(step) for step in steps]}
        recorded: models.StepsRecorded = self._transport.call("record_steps", ordered_json(fields))
        return recorded

    def steps(
        self,
        task_id: str,
        after: int = 0,
        limit: int = 100,
        from_last: str | None = None,
        *,
        inputs: bool = False,
    ) -> models.Steps:
        """Read one page of a task's steps, in the order in which they were recorded.

        Args:
            task_id: The task's id.
            after: The `cursor` of the previous page.
            limit: The maximum number of items per page, up to 1,000. A page also ends after about 2 MiB.
            from_last: Start at the step with the greatest key that has this prefix, if there is one.
            inputs: Include each step's recorded `input`. A page then has at most 100 steps.

        Returns:
            The `steps`, the `cursor` from which to continue, and whether there are `more`.

        Raises:
            NotFound: The task does not exist.
            Forbidden: The API key is a tenant's (workspace) key and does not hold the task's lease.
            Unavailable: A stored step is corrupt.
        """
        return self._call(
            "steps", task_id=task_id, after=after, limit=limit, from_last=from_last, inputs=inputs
        )

    def doubts(self, task_id: str) -> models.Doubts:
        """List the steps that kept a result despite a difference, or whose changes or costs may be lost.

        Args:
            task_id: The task's id.

        Returns:
            The first 100 `doubts`, and whether there are `more`.

        Raises:
            NotFound: The task does not exist.
            Forbidden: The API key is a tenant's (workspace) key and does not hold the task's lease.
        """
        return self._call("doubts", task_id=task_id)

    def doubt_groups(self) -> models.DoubtGroups:
        """Count the tasks with doubts that have not been dismissed, grouped by cause.

        Returns:
            The `groups`, largest first, and the `count` of tasks.
        """
        return self._call("doubt_groups")

    def doubted_tasks(
        self, cause: str | None = None, limit: int = PAGE_DEFAULT, after: int | None = None
    ) -> models.DoubtedTasks:
        """List the tasks with doubts that have not been dismissed, newest first.

        Args:
            cause: Only the doubts of this group. A page may then be empty although another follows.
            limit: The maximum number of tasks.
            after: The previous page's `next`.

        Returns:
            A page of `tasks`, and the cursor `next` if another follows.
        """
        return self._call("doubted_tasks", cause=cause, limit=limit, after=after)

    def dismiss_doubts(
        self, task_ids: Sequence[str], *, cause: str | None = None, until: str | None = None
    ) -> list[str]:
        """Mark the doubts of some tasks as needing no attention. `doubts` still lists them.

        Args:
            task_ids: The ids of up to 1,000 tasks.
            cause: Only the doubts of this group.
            until: Only the doubts that were recorded up to this RFC 3339 time.

        Returns:
            The ids of the tasks that had such doubts.

        Raises:
            ScopeDenied: The API key is not an admin key.
        """
        return self._call("dismiss_doubts", task_ids=task_ids, cause=cause, until=until).task_ids

    def put_step_blob(self, task_id: str, fencing_token: int, data: bytes) -> str:
        """Upload one chunk of a large step output.

        Use this when an output is too large for `record_steps`. The chunk is deleted after an hour, unless a
        recorded step refers to it.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            data: Up to 16 MiB.

        Returns:
            The chunk's SHA-256 in hex. List it in the step's `blobs` field when calling `record_steps`.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        blob: models.Blob = self._put("put_step_blob", data, task_id=task_id, fencing_token=fencing_token)
        return blob.sha256

    def step_blob(self, task_id: str, sha256: str) -> bytes:
        """Read part of a large step output, as stored by `put_step_blob`, and verify its hash.

        Args:
            task_id: The task's id.
            sha256: A hash from a step's `blobs`.

        Returns:
            The bytes.

        Raises:
            NotFound: The task does not exist, or does not have the blob.
            Forbidden: The caller uses a tenant's API key, and the task is not leased to that caller.
            Unavailable: The stored bytes are corrupt.
        """
        return _joined(self._call_raw("step_blob", task_id=task_id, sha256=sha256))

    def record_costs(
        self,
        task_id: str,
        fencing_token: int,
        costs: Iterable[Mapping[str, Any]] = (),
        *,
        hold: str | None = None,
    ) -> models.StepsRecorded:
        """Record what steps have spent, even after their lease has ended. This is safe to repeat.

        Args:
            task_id: The task's id.
            fencing_token: The token of the lease under which the steps started.
            costs: Dicts with a `key`, and optionally `model`, `input_tokens`, `output_tokens`, `cost_usd`
                and `permit`, as for `record_steps`.
            hold: A permit whose step is still running. It counts for another `heartbeat_seconds`.

        Returns:
            The keys that were already charged, in `existing`.

        Raises:
            NotFound: The task does not exist.
        """
        rows = [dict(cost) for cost in costs]
        return self._call("record_costs", task_id=task_id, fencing_token=fencing_token, costs=rows, hold=hold)

    def update_waits(
        self,
        task_id: str,
        fencing_token: int,
        *,
        children: Iterable[Mapping[str, Any]] = (),
        cancel: Iterable[str] = (),
        groups: Iterable[str] = (),
        questions: Iterable[Mapping[str, Any]] | None = None,
        mailboxes: Iterable[Mapping[str, Any]] = (),
        await_budget: bool = False,
        await_limit: bool = False,
        reset_failures: bool = False,
        suspend: bool = False,
        wake_in: float | None = None,
        wake_on_all: bool = False,
        needs_cleanup: bool = False,
        traceparent: str | None = None,
    ) -> models.Waits:
        """Change what a leased task waits for, and report which waits are over. This is safe to repeat.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            children: Up to 1,000 dicts as for `split`, each with a `task_id` and a `group` name. A child that
                the task already has only moves to that group.
            cancel: The groups whose unfinished children to cancel. New `children` in them are not created.
            groups: The groups that the task waits for.
            questions: All questions that the task waits for, or None to leave them unchanged. Each is a dict
                with a unique `key`, a `text`, and optionally a JSON `schema` and `expires_in` seconds.
            mailboxes: The mailboxes that the task waits for. Each is a dict with a `name`, the number of the
                last message received from it as `after`, and optionally a JSON `schema`.
            await_budget: With `suspend`, wait only until a person has raised the task's spent budget.
            await_limit: With `suspend`, also wake the task for its turn in a line that it has joined.
            reset_failures: Set the task's failure count to 0.
            suspend: End the lease without counting a failure. The task becomes ready when one of `groups` has
                no unfinished child, a question is answered, or `wake_in` has passed.
            wake_in: The longest suspension in seconds, up to 30 days.
            wake_on_all: Wait for all of `groups` instead of the first.
            needs_cleanup: Enqueue a clean-up task if the task is cancelled during this suspension.
            traceparent: The W3C trace context for new children. Default: the current one, or else the task's.

        Returns:
            The store's time, the state of each of `groups`, the answers to the questions, and the next
            message of each mailbox.

        Raises:
            NotFound: The task or a child's queue does not exist.
            StaleLease: The lease has ended or the token is outdated.
            InvalidRequest: A child's id belongs to another task, or a schema is invalid.
            ScopeDenied: A child's `effect_class` allows more side effects than its parent's.
        """
        return self._call(
            "update_waits",
            task_id=task_id,
            fencing_token=fencing_token,
            children=[dict(child) for child in children],
            cancel=list(cancel),
            groups=list(groups),
            questions=None if questions is None else [dict(question) for question in questions],
            mailboxes=[dict(mailbox) for mailbox in mailboxes],
            await_budget=await_budget,
            await_limit=await_limit,
            reset_failures=reset_failures,
            suspend=suspend,
            wake_in=wake_in,
            wake_on_all=wake_on_all,
            needs_cleanup=needs_cleanup,
            traceparent=traceparent,
        )

    def group_results(
        self, task_id: str, groups: Iterable[str], after: int = 0, limit: int = 1000
    ) -> models.GroupResults:
        """Read one page of the children in some of a task's groups, with their outputs.

        Args:
            task_id: The parent task's id.
            groups: Up to 1,000 group names, as given to `update_waits`.
            after: The `cursor` of the previous page.
            limit: The maximum number of items per page, up to 1,000. A page of large outputs has fewer.

        Returns:
            The `children` in order of creation, the `cursor` from which to continue, and whether there are
            `more`.

        Raises:
            NotFound: The task does not exist.
            Forbidden: The API key cannot access a child's queue and does not hold the task's lease.
        """
        return self._call("group_results", task_id=task_id, groups=list(groups), after=after, limit=limit)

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


def step_key(store: DurableTaskMethods, task_id: str, name: str) -> str:
    """Return the key of a task's last step with this name or key. Raise `NotFound` if it has none."""
    return _steps_named(store, task_id, name)[-1].key


def rerun_key(store: DurableTaskMethods, task_id: str, name: str) -> str:
    """Return the key of the step from which to run a task again, given that step's name or key.

    Raises:
        NotFound: The task has no such step.
        InvalidRequest: Several calls have the name. Failed tries before the last do not count.
    """
    *earlier, last = _steps_named(store, task_id, name)
    finished = [step for step in earlier if step.error is None]
    if finished:
        raise InvalidRequest(
            f"{len(finished) + 1:,} steps are named {name!r}, so pass a key: {finished[0].key} for the "
            f"first, or {last.key} for the last. See `tessera steps {task_id} --json`"
        )
    return last.key


def _steps_named(store: DurableTaskMethods, task_id: str, name: str) -> list[models.Step]:
    steps = []
    cursor = 0
    more = True
    while more:
        page = store.steps(task_id, after=cursor, limit=PAGE_MAX)
        steps += [step for step in page.steps if step.kind != "internal" and name in (step.name, step.key)]
        cursor = page.cursor
        more = page.more
    if not steps:
        raise NotFound(f"task {task_id} has no step {name!r}: see `tessera steps {task_id}`")
    return steps


def visible_doubts(store: DurableTaskMethods, task_id: str) -> models.Doubts:
    """Return a task's doubts, or none if the task is gone or the key may not see its steps."""
    try:
        return store.doubts(task_id)
    except (NotFound, Forbidden):
        return models.Doubts([], more=False)
