"""The `Tessera` class, and its methods for queues, tasks and leases.

Arguments are encoded as JSON and validated by the same models as HTTP requests, so every interface accepts
and rejects the same input. Responses are the models in `tessera.models`, with JSON documents (such as task
inputs and outputs) decoded to Python values.

The other methods come from the mixins in this package. Each method names an operation, and `_call` sends it
through a transport (a `Door`) to a local store or a service. A lease is a worker's exclusive right to a task
until a deadline, and its fencing token identifies it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, BinaryIO, Literal, NoReturn, Protocol, Unpack

from msgspec.structs import asdict

from tessera import models
from tessera.api.blobs import BlobMethods
from tessera.api.changes import ChangeMethods
from tessera.api.claims import LiteMethods
from tessera.api.durable_tasks import DurableTaskMethods
from tessera.api.erasure import ErasureMethods
from tessera.api.handover import HandoverMethods
from tessera.api.keys import KeyMethods
from tessera.api.limits import LimitMethods
from tessera.api.maintenance import ExportMethods, MaintenanceMethods
from tessera.api.records import RecordMethods
from tessera.api.results import QueueResults, ReceiptsAndLeases, results_of, with_values
from tessera.api.schedules import ScheduleMethods
from tessera.api.statistics import StatisticsMethods
from tessera.api.task_arguments import (
    CANCEL_REASON,
    batch_fields,
    task_fields,
    with_briefs,
    with_definition,
    with_proof,
)
from tessera.api.triage import TriageMethods
from tessera.api.typed_arguments import QueueSettings, TaskFields
from tessera.core import limits
from tessera.core.canonical_json import encode_with_models, request_json
from tessera.core.errors import NotFound, TaskFailed, TesseraError, from_problem
from tessera.core.loggers import logger
from tessera.core.purposes import Purpose, Subject
from tessera.core.runtime import runtime_of
from tessera.core.states import ENDED_STATES, state_word, stored_state
from tessera.queue.state import stored_results


class Door(Protocol):
    """The interface for sending operations to a store, either in this process or through a service."""

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run an operation.

        Args:
            verb: The operation's name, as listed in `tessera.api.operations.OPERATIONS`.
            ask: The request, encoded as JSON.
            body: The content, for operations that upload bytes.

        Returns:
            The response model. JSON fields, such as a task's input and output, are not decoded.

        Raises:
            TesseraError: The operation failed.
        """

    def as_key(self, secret: str) -> Door:
        """Return another interface to the same store, whose calls authenticate with an API key.

        Args:
            secret: The API key.

        Returns:
            The new interface, which shares this object's connections.
        """

    def close(self) -> None:
        """Close the connections to the store."""


class Tessera(
    ScheduleMethods,
    LimitMethods,
    HandoverMethods,
    ChangeMethods,
    DurableTaskMethods,
    StatisticsMethods,
    KeyMethods,
    RecordMethods,
    BlobMethods,
    LiteMethods,
    TriageMethods,
    ErasureMethods,
    ExportMethods,
    MaintenanceMethods,
):
    """An open store, with one method per operation. Create one with `tessera.open`.

    A store is safe to use from several threads, and works as a context manager. A store that is opened
    directly on a file or database has all permissions. Use `as_key` to get a view with only an API key's
    permissions. Durations are in seconds, and timestamps are RFC 3339 strings in UTC.

    All errors are subclasses of `TesseraError`, defined in `tessera.errors`. Each method lists its specific
    errors. In addition, any method can raise:

    - `InvalidRequest` if an argument has the wrong type or is out of range.
    - `Unauthorized` if the API key is missing, unknown, expired or revoked.
    - `Forbidden` or `ScopeDenied` if the API key does not permit the operation.
    - `Unavailable` or `RateLimited` if the store cannot serve the request right now.

    Example:
        with tessera.open("tessera.db") as store:
            store.define_queue("mail")
            store.enqueue(queue="mail", kind="send", brief={"to": "ada@example.com"})
            lease = store.claim("mail", "worker-1")
            key = f"{lease.task_id}:{lease.fencing_token}"
            store.submit(lease.task_id, lease.fencing_token, {"sent": True}, key)
    """

    def __init__(self, door: Door | str = "") -> None:
        """Wrap a transport. Applications should call `tessera.open` instead.

        Args:
            door: The transport that runs the operations.

        Raises:
            TypeError: `door` is missing, or is the name of a store.
        """
        if isinstance(door, str):
            raise TypeError('to open a store, call tessera.open("tessera.db") instead of Tessera()')
        self._transport = door

    @property
    def door(self) -> Door:
        """The transport that runs this store's operations."""
        return self._transport

    def as_key(self, secret: str) -> Tessera:
        """Return a view of this store that has only an API key's permissions.

        The key is checked on each operation. If the key is not valid, the operation raises `Unauthorized`.

        Args:
            secret: The API key.

        Returns:
            A store that shares this one's connections. Closing either store closes both.
        """
        return Tessera(self._transport.as_key(secret))

    def close(self) -> None:
        """Close the store. Every acknowledged write is already durable."""
        self._transport.close()

    def __reduce__(self) -> NoReturn:
        """Prevent copying and pickling, because connections belong to one process."""
        raise TypeError("an open store cannot be copied or pickled; open it again where it is needed")

    def __enter__(self) -> Tessera:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Queues

    def define_queue(self, name: str, **settings: Unpack[QueueSettings]) -> models.QueueConfig:
        """Create a queue, or update the given settings of an existing one.

        Omitted settings keep their current value, or get their default in a new queue. Requires admin
        permission.

        Args:
            name: The queue's name.
            **settings: Any of the following.
                heartbeat_seconds: How often workers must send a heartbeat. From 1 to 600. Default: 60.
                miss_limit: The number of missed heartbeats after which a lease expires. From 1 to 10.
                    Default: 3.
                lease_seconds: How long a lease can last, even with heartbeats. A change affects only new
                    leases. From 1 to 3600. Default: 600.
                max_attempts: The number of failed attempts before a task fails permanently. From 1 to 20.
                    Default: 3.
                backoff_base_seconds: The longest delay before the first retry. It doubles after each further
                    failure. From 0 to 2592000 (30 days). Default: 30.
                backoff_cap_seconds: The longest delay before any retry. From 0 to 2592000 (30 days). Default:
                    900.
                weight: The queue's relative share of a worker that serves several queues. From 1 to 1000.
                    Default: 1.
                paused: Whether the queue is paused, so that no tasks can be claimed. Default: False.
                max_crashes: The number of crashes without progress before a task fails permanently; 0 counts
                    them as failures. A crash is a lease that is lost to missed heartbeats. From 0 to 20.
                    Default: 0.
                turns_by: A label, such as `tenant`, whose values take turns. This applies to new tasks of
                    equal priority. If it is null, they are claimed oldest first.
                coding_agents: Whether its tasks are changes for coding agents. A team sets this for its
                    queue. Default: False.

        Returns:
            The queue's complete settings.

        Example:
            store.define_queue("mail", max_attempts=5, lease_seconds=120)
        """
        return self._call("define_queue", name=name, **settings)

    def pause_queue(self, name: str) -> models.QueueConfig:
        """Stop a queue's tasks from being claimed. Running tasks and enqueuing are not affected.

        Args:
            name: The queue's name.

        Returns:
            The queue's settings.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call("pause_queue", name=name)

    def resume_queue(self, name: str) -> models.QueueConfig:
        """Allow a paused queue's tasks to be claimed again.

        Args:
            name: The queue's name.

        Returns:
            The queue's settings.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call("resume_queue", name=name)

    def queues(self) -> list[models.QueueConfig]:
        """List all queues.

        Returns:
            The settings of each queue, sorted by name.
        """
        return self._all_pages("queues")

    def queues_page(self, *, limit: int = 100, after: str | None = None) -> models.Queues:
        """List one page of queues, sorted by name.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `queues` and the `next` cursor, which is None on the last page.
        """
        return self._call("queues", limit=limit, after=after)

    def backlog(
        self,
        name: str,
        *,
        outlook: bool = False,
        by_recipient: bool = False,
        obstacles: bool = False,
        by_handler: bool = False,
        all_recipients: bool = False,
    ) -> models.Backlog:
        """Count a queue's unfinished tasks.

        Args:
            name: The queue's name.
            outlook: Also count `needs_person` and `upcoming`, which show whether a worker should wait.
            by_recipient: Also report `recipients` and `only_addressed`, which show whom the tasks are for.
            obstacles: Also count `blocked` and `python_tasks`, which wait for a retry or a Python app.
            by_handler: Also report `unknown_kinds`, which no running worker has a handler for.
            all_recipients: Also report `unfinished_for`, which includes delayed, waiting and running tasks.

        Returns:
            The numbers of `ready`, `leased`, `waiting` (for other tasks) and `parked` tasks.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call(
            "backlog",
            name=name,
            **_only_set(
                outlook=bool(outlook),
                by_recipient=by_recipient,
                obstacles=obstacles,
                by_handler=by_handler,
                all_recipients=all_recipients,
            ),
        )

    # Tasks

    def enqueue(
        self,
        spec: Mapping[str, Any] | str | None = None,
        /,
        *values: Any,
        input: Any = None,
        proof: str | None = None,
        **fields: Unpack[TaskFields],
    ) -> str:
        """Add a task to a queue.

        Pass the queue's name and the task's input: words, or a JSON object. Or pass `queue`, `kind` and
        `brief` (the input) by name. To make the call idempotent, pass a `task_id` or a `unique_key`.
        Inside a task, the new one inherits its labels, unless you pass `labels={}`.

        Args:
            spec: The queue's name, or the fields below as a dict. Keyword arguments override the dict.
            *values: After the queue's name: the input, or the kind and the input. The default kind is "task".
            input: The input by name. Words are stored as `{"do": words}`, and a command reads them as text.
            proof: For a team's coding task: a shell command that must fail without its change, and pass with
                it. Without a sandbox, the task fails before its agent starts.
            **fields: Any of the following.
                queue: The name of an existing queue.
                kind: The type of work. Workers choose tasks and handlers by kind.
                brief: The task's input: a JSON object of up to 1 MiB. In Python, it can be a dict, dataclass
                    or model.
                effect_class: The task's allowed side effects. One of "public", "read", "write-internal",
                    "write-repo". Default: "read".
                priority: Tasks with a higher priority are claimed first. From -1000 to 1000. Default: 0.
                task_id: Your own id for the task; if the queue already has it, nothing changes.
                depends_on: The specification's name for `after`. Up to 100.
                delay_seconds: How long to wait before the task can be claimed. From 0 to 2592000 (30 days).
                    Default: 0.
                cancel_after_seconds: Cancel the task if it has not ended after this long; 0 means never. From
                    0 to 31622400 (366 days). Default: 0.
                traceparent: A W3C trace context to propagate to the worker.
                title: The task's title in lists, by default taken from the brief.
                unique_key: A deduplication key: no task is created while another in the queue holds it.
                unique_until: When the unique key is released: once the task is `claimed`, or has `ended` (the
                    default). One of "claimed", "ended".
                unique_seconds: Seconds for which the task keeps its unique key after it succeeds. From 0 to
                    2592000 (30 days). Default: 0.
                uses: Resources that concurrency and rate limits apply to, such as `account:acme`. Up to 32.
                alone: Resources to lock exclusively while the task runs, such as `path:src`. Up to 32.
                budget_usd: The dollars that a durable task, its children and their retries may spend before a
                    person is asked.
                budget_tokens: The tokens that a durable task, its children and their retries may use before a
                    person is asked.
                labels: Up to 8 fixed pairs, such as `{"tenant": "acme"}`. Its retries and subtasks inherit
                    them.
                sender: The agent that waits for the result and does not claim the task. Shown as the label
                    `tessera:from`.
                recipient: The only agent or program that may claim the task. Shown as the read-only label
                    `tessera:to`.
                needs: The ids of tasks that must succeed before this one starts. Up to 100.
                after: The ids of tasks that must end before this one starts, even if they fail. Up to 100.
                layout: Set by `Task.enqueue`: the key order and time zones of a Python task's arguments.

        Returns:
            The id of the new task, or of the existing task with the same `task_id` or `unique_key`.

        Raises:
            NotFound: The queue or a dependency does not exist.
            IdempotencyConflict: The `task_id` is already used in another queue.

        Example:
            store.enqueue("docs", "Summarise the Q3 report")
            fetch = store.enqueue(queue="docs", kind="fetch", brief={"page": 7})
            store.enqueue(queue="docs", kind="index", brief={}, needs=[fetch])
        """
        keywords = fields if input is None else {**fields, "input": input}
        try:
            return self._call("enqueue", **with_proof(task_fields(spec, values, keywords), proof)).task_id
        except NotFound as error:
            raise with_definition(error) from None

    def enqueue_batch(self, tasks: Iterable[Mapping[str, Any]]) -> list[str]:
        """Add up to 1,000 tasks atomically: either all are added or none.

        Args:
            tasks: One dict per task, with the fields of `enqueue`. A task can depend on an earlier task in
                the batch, if the earlier task has an explicit `task_id`.

        Returns:
            The task ids, in the order given.

        Raises:
            NotFound: A queue or a dependency does not exist.
            IdempotencyConflict: A `task_id` is already used in another queue.
            InvalidRequest: The batch has the same `task_id` twice with different inputs.
        """
        try:
            return self._call("enqueue_batch", tasks=batch_fields(tasks)).task_ids
        except NotFound as error:
            raise with_definition(error) from None

    def task(
        self, task_id: str, *, wait_seconds: float = 0, follow: bool = False, original: bool = False
    ) -> models.TaskView:
        """Get a task, optionally waiting for it to end.

        Args:
            task_id: The task's id.
            wait_seconds: Wait up to this long (0 to 30) for the task to be done, dead or cancelled.
            follow: If the task was requeued, return the task that currently continues its work.
            original: Return `brief`, the task's input, as it was before any edit.

        Returns:
            The task in its current state, even if the wait timed out. Use `result` to wait for its output.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call(
            "task", task_id=task_id, wait=wait_seconds, **_only_set(follow=follow, original=original)
        )

    def result(self, task_id: str, timeout: float | None = None) -> Any:
        """Wait until a task has ended, and return its output.

        Requeuing a task replaces it with a new task. In that case, this waits for the newest replacement.

        Args:
            task_id: The task's id.
            timeout: The longest time to wait, in seconds. Default: unlimited.

        Returns:
            The output of the successful attempt.

        Raises:
            TaskFailed: The task is dead or cancelled, or its output is corrupt or was removed by retention.
            TimeoutError: The task has not ended within `timeout`. It keeps running.
            NotFound: The task does not exist.

        Example:
            output = store.result(task_id, timeout=600)
        """
        elapsed_us = runtime_of(self._transport).elapsed_us
        start_us = elapsed_us()
        left = limits.WAIT_SECONDS_MAX if timeout is None else max(0, timeout)
        while True:
            task = self.task(task_id, wait_seconds=min(left, limits.WAIT_SECONDS_MAX), follow=True)
            if task.state in ENDED_STATES:
                return _output(task, self.results(task.task_id) if task.state == "done" else [])
            if timeout is not None and (left := timeout - (elapsed_us() - start_us) / limits.SECOND_US) <= 0:
                raise TimeoutError(
                    f"task {task.task_id} is still {state_word(task.state)} after {timeout:g} s"
                )

    def child_results(self, task_id: str, after: int = 0, limit: int = 1000) -> models.ChildResults:
        """List one page of a task's children with their outputs, in order of creation.

        For a requeued child, the task that replaced it is listed. A page may have fewer than `limit` children
        if their outputs are large.

        Args:
            task_id: The parent's id.
            after: The `cursor` of the previous page.
            limit: The maximum number of children per page, up to 1,000.

        Returns:
            The `children`, the next `cursor`, and a `more` flag. A child has an `error` if it failed or was
            cancelled, or if its output is corrupt or was removed by retention.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("child_results", task_id=task_id, after=after, limit=limit)

    def tasks(
        self,
        queue: str | None = None,
        state: str | None = None,
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
        labels: Mapping[str, str] | None = None,
        results: bool = False,
    ) -> models.Tasks:
        """List one page of tasks, oldest first.

        A page may have fewer than `limit` tasks if their briefs (inputs) are large.

        Args:
            queue: Only tasks in this queue.
            state: Only tasks in this state: "queued", "running", "waiting", "done", "failed" or "cancelled".
                The names in responses ("ready", "leased" and "dead") work too.
            kind: Only tasks of this kind.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.
            labels: Only tasks with all these labels.
            results: Also return, in `results`, the last result of each task that has one.

        Returns:
            The `tasks` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The queue does not exist.
        """
        fields = dict(queue=queue, state=state, kind=kind, limit=limit, after=after, labels=labels)
        return self._call("tasks", **fields, results=results)

    def results(self, task_id: str) -> list[models.Result]:
        """List every result submitted for a task, including failures. For a queue, use `queue_results`.

        Args:
            task_id: The task's id.

        Returns:
            The results, oldest first. If the task is done, the last result holds the task's `output`.

        Raises:
            NotFound: The task does not exist.
        """
        try:
            return self._call("results", task_id=task_id).results
        except NotFound as error:
            error.add_note(f"For the results of a queue, use queue_results({task_id!r}).")
            raise

    def queue_results(
        self,
        queue: str,
        state: str = "done",
        kind: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> QueueResults:
        """List one page of a queue's tasks with their final output or error, oldest first.

        Args:
            queue: The queue's name.
            state: Only tasks in this state.
            kind: Only tasks of this kind.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `results` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The queue does not exist.
        """
        page = self.tasks(queue, state, kind, limit=limit, after=after, results=True)
        overview = self.overview(
            queue, state, kind, limit=len(page.tasks) if page.next else limit, after=after
        )
        return QueueResults(results_of(page, overview.tasks), page.next)

    def cancel(self, task_id: str, reason: str = CANCEL_REASON) -> models.TaskView:
        """Cancel a task and all of its unfinished descendants.

        A worker that holds one of these tasks gets `StaleLease` on its next heartbeat or submit.

        Args:
            task_id: The task's id.
            reason: Why the task is cancelled, up to 8 KiB.

        Returns:
            The cancelled task.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task has already ended.
        """
        return self._call("cancel", task_id=task_id, reason=reason)

    def retry(
        self,
        task_id: str,
        *,
        downstream: bool = False,
        from_scratch: bool = False,
        from_failure: bool = False,
        on_change: Literal["reuse", "rerun"] | None = None,
    ) -> str:
        """Run a failed task again. This is another name for `requeue`, which has the details.

        Args:
            task_id: The failed task's id.
            downstream: Also retry the parent and dependent tasks that failed because of this task.
            from_scratch: Discard all saved progress.
            from_failure: Discard the steps that a durable task ran after the failure.
            on_change: How a durable task gets past `CodeChanged`.

        Returns:
            The id of the new task, which takes the failed one's place.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task has not failed, or cannot run again.
        """
        options = _only_set(
            downstream=downstream, from_scratch=from_scratch, from_failure=from_failure, on_change=on_change
        )
        return self.requeue(task_id, **options)

    def requeue(
        self,
        task_id: str,
        *,
        downstream: bool = False,
        from_scratch: bool = False,
        from_failure: bool = False,
        on_change: Literal["reuse", "rerun"] | None = None,
    ) -> str:
        """Retry a dead task. This creates a successor: a new task that takes the dead one's place.

        Requires admin permission. Logs a warning in these cases:

        - A parent or dependent task has already continued or ended without this task's result.
        - One of the task's children or dependencies has failed too.

        Args:
            task_id: The dead task's id.
            downstream: Also requeue the parent and dependent tasks that died because this task failed.
            from_scratch: Discard all saved progress: the checkpoint, recorded steps, child tasks and the
                inputs that the task was resumed with.
            from_failure: Discard the steps that a durable task's `except`, `finally` and `with` blocks ran
                after the failure, also in its failed children. `preview_requeue` lists them.
            on_change: For a durable task that has stopped with `CodeChanged`, "reuse" continues with the
                recorded result. "rerun" runs the step again, which repeats its effects.

        Returns:
            The successor's id. While the successor is unfinished, another call returns the same id.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task is not dead, another task holds its unique key, or data that the task needs
                was deleted after its retention period.
        """
        options = _only_set(
            downstream=downstream, from_scratch=from_scratch, from_failure=from_failure, on_change=on_change
        )
        successor = self._call("requeue", task_id=task_id, **options)
        for warning in (successor.warnings or {}).values():
            logger("tessera").warning(warning)
        return successor.task_id

    # Leases

    def claim(
        self,
        queue: str | Iterable[str],
        worker: str,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
        max_attempts: Mapping[str, int] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> models.Lease | None:
        """Lease the next ready task: highest priority first, then oldest.

        The lease is the exclusive right to work on the task until `expires_at`. Extend it with `heartbeat`,
        and end it with `submit`, `split`, `park` or `release`. `Worker` does all of this for you.

        Args:
            queue: The queue to claim from. With several, each queue's `weight` setting decides its share.
            worker: The worker's name, which is recorded in the lease and the event log.
            kinds: Claim only tasks of these kinds.
            effect_classes: Claim only tasks whose `effect_class` (allowed side effects, such as "read") is
                listed. Defaults to all that the API key permits.
            idempotency_key: Makes the request safe to repeat: the same key returns the same lease until that
                lease ends.
            wait_seconds: How long to wait for a task, from 0 to 30.
            handover: Include instructions, notes, answers and the last checkpoint in `lease.handover`.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm", and a Python app's pass "app".
            max_attempts: For an "app": the attempts of some kinds, in place of the queue's.
            only_addressed: In these queues, claim only the tasks that are for one of `addresses`.

        Returns:
            The lease, or None if no task became ready within `wait_seconds`.

        Raises:
            NotFound: A queue does not exist.

        Example:
            lease = store.claim("mail", "worker-1", wait_seconds=20)
            if lease is not None:
                print(lease.task_id, lease.brief)
        """
        response = self.claim_or_wait(
            queue,
            worker,
            kinds,
            effect_classes,
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            handover=handover,
            addresses=addresses,
            runner=runner,
            max_attempts=max_attempts,
            only_addressed=only_addressed,
        )
        return response if isinstance(response, models.Lease) else None

    def claim_or_wait(
        self,
        queue: str | Iterable[str],
        worker: str,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
        max_attempts: Mapping[str, int] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> models.Lease | models.Empty:
        """Lease the next ready task or, if there is none, return when to try again.

        Args:
            queue: The queue to claim from. With several, each queue's `weight` setting decides its share.
            worker: The worker's name, which is recorded in the lease and the event log.
            kinds: Claim only tasks of these kinds.
            effect_classes: Claim only tasks whose `effect_class` (allowed side effects, such as "read") is
                listed. Defaults to all that the API key permits.
            idempotency_key: Makes the request safe to repeat: the same key returns the same lease until that
                lease ends.
            wait_seconds: How long to wait for a task, from 0 to 30.
            handover: Include instructions, notes, answers and the last checkpoint in `lease.handover`.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm", and a Python app's pass "app".
            max_attempts: For an "app": the attempts of some kinds, in place of the queue's.
            only_addressed: In these queues, claim only the tasks that are for one of `addresses`.

        Returns:
            The lease, or `Empty` with `retry_after_seconds` if no task is ready.

        Raises:
            NotFound: A queue does not exist.
        """
        return self._call(
            "claim",
            worker=worker,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            **_queue_field(queue),
            **_only_set(
                handover=handover,
                addresses=_listed(addresses),
                runner=runner,
                max_attempts=max_attempts,
                only_addressed=_listed(only_addressed),
            ),
        )

    def claim_batch(
        self,
        queue: str | Iterable[str],
        worker: str,
        limit: int,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
        max_attempts: Mapping[str, int] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> list[models.Lease]:
        """Lease several ready tasks in one request.

        Args:
            queue: The queue to claim from. With several, each queue's `weight` setting decides its share.
            worker: The worker's name, which is recorded in the lease and the event log.
            limit: The maximum number of tasks, from 1 to 100.
            kinds: Claim only tasks of these kinds.
            effect_classes: Claim only tasks whose `effect_class` (allowed side effects, such as "read") is
                listed. Defaults to all that the API key permits.
            idempotency_key: Makes the request safe to repeat: the same key returns the leases from the first
                request, except any that have ended.
            wait_seconds: How long to wait for a task, from 0 to 30.
            handover: Include instructions, notes, answers and the last checkpoint in `lease.handover`.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm", and a Python app's pass "app".
            max_attempts: For an "app": the attempts of some kinds, in place of the queue's.
            only_addressed: In these queues, claim only the tasks that are for one of `addresses`.

        Returns:
            The leases. The list is empty if no task became ready within `wait_seconds`.

        Raises:
            NotFound: A queue does not exist.
        """
        response = self.claim_batch_or_wait(
            queue,
            worker,
            limit,
            kinds,
            effect_classes,
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            handover=handover,
            addresses=addresses,
            runner=runner,
            max_attempts=max_attempts,
            only_addressed=only_addressed,
        )
        return response.leases if isinstance(response, models.Leases) else []

    def claim_batch_or_wait(
        self,
        queue: str | Iterable[str],
        worker: str,
        limit: int,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        wait_seconds: float = 0,
        handover: bool = False,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
        max_attempts: Mapping[str, int] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> models.Leases | models.Empty:
        """Lease several ready tasks. If none is ready, return the time to wait before trying again.

        Args:
            queue: The queue to claim from. With several, each queue's `weight` setting decides its share.
            worker: The worker's name, which is recorded in the lease and the event log.
            limit: The maximum number of tasks, from 1 to 100.
            kinds: Claim only tasks of these kinds.
            effect_classes: Claim only tasks whose `effect_class` (allowed side effects, such as "read") is
                listed. Defaults to all that the API key permits.
            idempotency_key: Makes the request safe to repeat: the same key returns the leases from the first
                request, except any that have ended.
            wait_seconds: How long to wait for a task, from 0 to 30.
            handover: Include instructions, notes, answers and the last checkpoint in `lease.handover`.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm", and a Python app's pass "app".
            max_attempts: For an "app": the attempts of some kinds, in place of the queue's.
            only_addressed: In these queues, claim only the tasks that are for one of `addresses`.

        Returns:
            `Leases`, or `Empty` with `retry_after_seconds` if no task is ready.

        Raises:
            NotFound: A queue does not exist.
        """
        return self._call(
            "claim_batch",
            worker=worker,
            limit=limit,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            wait_seconds=wait_seconds,
            **_queue_field(queue),
            **_only_set(
                handover=handover,
                addresses=_listed(addresses),
                runner=runner,
                max_attempts=max_attempts,
                only_addressed=_listed(only_addressed),
            ),
        )

    def heartbeat(
        self,
        task_id: str,
        fencing_token: int,
        *,
        progress: str | None = None,
        fraction: float | None = None,
        checkpoint: Any = None,
        renew: bool = False,
    ) -> models.Lease:
        """Extend a lease and optionally report progress.

        Call this at least every `lease.heartbeat_seconds`. A lease also has a hard deadline, the queue's
        `lease_seconds` after the claim. Heartbeats cannot extend the lease past that deadline unless you pass
        `renew`.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            progress: A one-line status, shown in task lists.
            fraction: The completed share of the work, from 0 to 1.
            checkpoint: State from which the next attempt can resume: any JSON value of up to 64 KiB.
            renew: Give the lease a new hard deadline, for work that takes longer than the queue's
                `lease_seconds`. The renewed lease has a new fencing token, which you must use from then on.

        Returns:
            The lease with its new `expires_at`.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated. Stop working on the task.
        """
        return self._call(
            "heartbeat",
            task_id=task_id,
            fencing_token=fencing_token,
            progress=progress,
            fraction=fraction,
            checkpoint=checkpoint,
            **_only_set(renew=renew),
        )

    def reclaim(
        self, task_id: str, fencing_token: int, *, after_deadline: bool = False, after_pause: bool = False
    ) -> models.Lease:
        """Continue a task after its lease expired for missed heartbeats, for example during an outage.

        If the lease is still live, this acts as a heartbeat. It is safe to repeat. It also moves a lease from
        a revoked or expired API key to the caller's key.

        Args:
            task_id: The task's id.
            fencing_token: The token of the caller's last lease.
            after_deadline: Also continue if the lease reached its hard deadline, to save finished work.
            after_pause: The caller was paused. The expiry is no failure, unless it is already recorded as a
                second one.

        Returns:
            The live lease. Use its fencing token from now on.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The task was claimed, edited or ended in the meantime, a limit or lock blocks it, or
                the lease reached its hard deadline. Stop working on the task.
        """
        flags = {"after_deadline": after_deadline, "after_pause": after_pause}
        return self._call("reclaim", task_id=task_id, fencing_token=fencing_token, **flags)

    def claimable(
        self,
        queue: str | None = None,
        kinds: list[str] | None = None,
        effect_classes: list[str] | None = None,
        *,
        limit: int = 1,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
    ) -> list[models.ClaimableTask]:
        """List the tasks that a claim could lease now, without leasing them.

        Args:
            queue: The queue to search. Default: every queue that the API key can access.
            kinds: Only tasks of these kinds.
            effect_classes: Only tasks with these side effects.
            limit: The maximum number of tasks for each queue, up to 100.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm".

        Returns:
            The tasks that no delay, pause, limit or dependency holds back.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call(
            "claimable",
            queue=queue,
            kinds=kinds,
            effect_classes=effect_classes,
            limit=limit,
            **_only_set(addresses=_listed(addresses), runner=runner),
        ).tasks

    def announce_worker(
        self,
        worker: str,
        queues: list[str],
        slots: int,
        *,
        addresses: Iterable[str] | None = None,
        kinds: Iterable[str] | None = None,
        versions: Iterable[str] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> models.Announced:
        """Report that a worker is running. `Worker` does this automatically.

        The web UI then shows whether the worker is alive, and its claims keep crashed tasks apart.

        Args:
            worker: The name that the worker uses in its claims.
            queues: The queues that it serves.
            slots: The number of tasks that it runs concurrently.
            addresses: The addresses that it uses in its claims.
            kinds: The kinds of task that it has handlers for. Default: all.
            versions: For a Python app, the versions of the limits, budgets and schedules that it declares.
            only_addressed: The queues in which it claims only the tasks for its addresses.

        Returns:
            The `interval_seconds` after which to call this again.

        Raises:
            NotFound: A queue does not exist.
        """
        return self._call(
            "announce_worker",
            worker=worker,
            queues=queues,
            slots=slots,
            **_only_set(
                addresses=_listed(addresses),
                kinds=_listed(kinds),
                versions=_listed(versions),
                only_addressed=_listed(only_addressed),
            ),
        )

    def heartbeat_batch(self, heartbeats: Iterable[Mapping[str, Any]]) -> list[models.Lease | TesseraError]:
        """Extend up to 100 leases. Each heartbeat succeeds or fails independently.

        Args:
            heartbeats: One dict per lease, with the arguments of `heartbeat`.

        Returns:
            A lease or a `TesseraError` for each heartbeat, in the order given. These errors are returned, not
            raised.
        """
        return _with_errors(self._call("heartbeat_batch", heartbeats=_listed(heartbeats)).results)

    def submit(
        self,
        task_id: str,
        fencing_token: int,
        output: Any,
        idempotency_key: str,
        ok: bool = True,
        error: str | None = None,
        *,
        retry: bool = True,
    ) -> models.Receipt:
        """Submit a task's result and end the lease.

        A successful result completes the task. After a failure, the task is retried with backoff. Once the
        task has failed `max_attempts` times (a queue setting), it is dead and is not retried.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            output: Any JSON value, dataclass or model of up to 1 MiB.
            idempotency_key: A unique key for this result, conventionally "TASK_ID:FENCING_TOKEN". Submitting
                again with the same key returns the first receipt and stores nothing.
            ok: False if the attempt failed.
            error: What went wrong, up to 8 KiB.
            retry: If False, a failure makes the task dead even if it has attempts left.

        Returns:
            A receipt with the task's new `state` and the result's hash.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated. Nothing was stored.
            IdempotencyConflict: The idempotency key was already used for another task.

        Example:
            key = f"{lease.task_id}:{lease.fencing_token}"
            store.submit(lease.task_id, lease.fencing_token, {"pages": 12}, key)
        """
        return self._call(
            "submit",
            task_id=task_id,
            fencing_token=fencing_token,
            output=output,
            idempotency_key=idempotency_key,
            ok=ok,
            error=error,
            retry=retry,
        )

    def submit_batch(self, submits: Iterable[Mapping[str, Any]]) -> list[models.Receipt | TesseraError]:
        """Submit up to 100 results. Each succeeds or fails independently.

        Args:
            submits: One dict per result, with the arguments of `submit`.

        Returns:
            A receipt or a `TesseraError` for each result, in the order given. These errors are returned, not
            raised.
        """
        return _with_errors(self._call("submit_batch", submits=_listed(submits)).results)

    def submit_and_claim(
        self,
        submits: Iterable[Mapping[str, Any]],
        queue: str | Iterable[str],
        worker: str,
        limit: int,
        kinds: Iterable[str] | None = None,
        effect_classes: Iterable[str] | None = None,
        *,
        idempotency_key: str | None = None,
        handover: bool = False,
        addresses: Iterable[str] | None = None,
        runner: str | None = None,
        max_attempts: Mapping[str, int] | None = None,
        only_addressed: Iterable[str] | None = None,
    ) -> ReceiptsAndLeases:
        """Submit up to 100 results and lease the next tasks, in one request and one commit.

        The results are stored even if the claim fails. The claim does not wait for tasks, and a failed claim
        returns no leases instead of raising an error.

        Args:
            submits: One dict per result, with the arguments of `submit`.
            queue: The queue to claim from. With several, each queue's `weight` setting decides its share.
            worker: The worker's name, which is recorded in the leases and the event log.
            limit: The maximum number of tasks to lease, from 1 to 100.
            kinds: Claim only tasks of these kinds.
            effect_classes: Claim only tasks whose `effect_class` (allowed side effects, such as "read") is
                listed. Defaults to all that the API key permits.
            idempotency_key: Makes the claim safe to repeat: the same key returns the leases from the first
                request, except any that have ended. `claim_batch` accepts the same key.
            handover: Include instructions, notes, answers and the last checkpoint in `lease.handover`.
            addresses: The worker's names. It also gets tasks with such a `recipient`, but none with such a
                `sender`.
            runner: "program" if the worker runs a command or an agent, which gets no Python task that has
                recorded steps. A team's workers pass "swarm", and a Python app's pass "app".
            max_attempts: For an "app": the attempts of some kinds, in place of the queue's.
            only_addressed: In these queues, claim only the tasks that are for one of `addresses`.

        Returns:
            A receipt or a `TesseraError` for each submit, and the new leases. If there are no leases, call
            `claim_batch` after `retry_after_seconds`.
        """
        response = self._call(
            "submit_and_claim",
            submits=_listed(submits),
            worker=worker,
            limit=limit,
            kinds=_listed(kinds),
            effect_classes=_listed(effect_classes),
            idempotency_key=idempotency_key,
            **_queue_field(queue),
            **_only_set(
                handover=handover,
                addresses=_listed(addresses),
                runner=runner,
                max_attempts=max_attempts,
                only_addressed=_listed(only_addressed),
            ),
        )
        results = _with_errors(response.results)
        return ReceiptsAndLeases(results, response.leases, response.retry_after_seconds)

    def split(self, task_id: str, fencing_token: int, children: Iterable[Mapping[str, Any]]) -> list[str]:
        """Split a leased task into child tasks and end the lease.

        The task waits until every child has ended. The task can then be claimed again, with the children's
        outputs in `lease.children`.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            children: 1 to 100 dicts. Each needs a `brief`, the child's input. It may have a `task_id`, a
                `title`, and `after`: the indexes of earlier children to wait for. The `enqueue` options
                `kind`, `queue`, `effect_class`, `priority`, `uses` and `alone` default to the parent's.

        Returns:
            The children's ids, in the order given.

        Raises:
            NotFound: The task or a child's queue does not exist.
            StaleLease: The lease has ended or the token is outdated.
            InvalidRequest: A child's id is in use, `after` is invalid, or tasks would nest too deeply.
            ScopeDenied: A child's `effect_class` allows more side effects than its parent's.
        """
        return self._call(
            "split", task_id=task_id, fencing_token=fencing_token, children=with_briefs(children)
        ).children

    def fan_out(self, task_id: str, fencing_token: int, children: Iterable[Mapping[str, Any]]) -> list[str]:
        """Split a leased task into as many as 10,000 child tasks and end the lease.

        Use this for jobs that are too large for `split`, which allows 100 children per call and 10,000
        unfinished tasks per task tree.

        When the parent is claimed again, `lease.children` holds at most 4 MiB of the children's outputs. Use
        `child_results` to read them all.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            children: 1 to 10,000 dicts, as for `split`. Over HTTP, their total size is limited to 4 MiB.

        Returns:
            The children's ids, in the order given.

        Raises:
            NotFound: The task or a child's queue does not exist.
            StaleLease: The lease has ended or the token is outdated.
            InvalidRequest: A child's id is in use or its `after` field is invalid, or tasks nest too deeply.
            ScopeDenied: A child's `effect_class` allows more side effects than its parent's.
        """
        return self._call(
            "fan_out", task_id=task_id, fencing_token=fencing_token, children=with_briefs(children)
        ).children

    def park(
        self,
        task_id: str,
        fencing_token: int,
        reason: str,
        resume_within: float | None = None,
        *,
        input_schema: Mapping[str, Any] | None = None,
        purpose: Purpose | None = None,
        subject: Subject | None = None,
    ) -> models.TaskView:
        """End a lease and let the task wait for input, without counting a failure.

        Provide the input with `resume` or `answer`. The next worker to claim the task finds the input in
        `lease.inputs`.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            reason: The question, or a description of what the task is waiting for.
            resume_within: Resume automatically after this many seconds, with the input `{"timed_out": true}`.
                By default the task waits indefinitely.
            input_schema: A JSON Schema that the input must satisfy.
            purpose: What the answer decides. Applications omit it: it marks Tessera's own questions.
            subject: What a question with a `purpose` is about.

        Returns:
            The parked task.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "park",
            task_id=task_id,
            fencing_token=fencing_token,
            reason=reason,
            resume_within=resume_within,
            input_schema=input_schema,
            purpose=purpose,
            subject=subject or {},
        )

    def resume(self, task_id: str, input: Any, park: int | None = None) -> models.TaskView:
        """Answer a task that is waiting for input (a "parked" task), and make it ready to run.

        A task cannot be resumed with the API key that parked it, unless that key is an admin key.

        Args:
            task_id: The waiting task's id.
            input: The answer, as any JSON value.
            park: Which of the task's requests for input you are answering: 1 for the first, and so on.
                Pass the `task.parks` value that you read, to avoid answering a later request by mistake.
                If several questions are open, pass a question's `park`. The default is the oldest.

        Returns:
            The resumed task.

        Raises:
            NotFound: The task does not exist.
            InvalidState: The task is not parked, or `park` differs from the task's current `parks` value.
            InvalidRequest: The input does not satisfy the task's `input_schema`.
        """
        return self._call("resume", task_id=task_id, input=input, park=park)

    def read_lease(
        self, task_id: str, fencing_token: int, part: str, first: int = 0, length: int = 4096
    ) -> models.LeaseText:
        """Read one field of an active lease as JSON text, a chunk at a time.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            part: "brief" (the task's input), "inputs" (the values that it was resumed with), "children",
                "dependencies", "instructions", "notes", "questions" or "checkpoint".
            first: The byte offset to start at.
            length: The maximum number of bytes, up to 65,536.

        Returns:
            The `text`, and the `next` offset to pass as `first`, which is None at the end.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "read_lease", task_id=task_id, fencing_token=fencing_token, part=part, first=first, length=length
        )

    def release(
        self,
        task_id: str,
        fencing_token: int,
        delay_seconds: float = 0,
        *,
        pause_seconds: float = 0,
        resource: str | None = None,
    ) -> models.TaskView:
        """End a lease and put the task back in its queue, without counting a failure.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            delay_seconds: How long to wait before the task can be claimed again.
            pause_seconds: Also keep tasks that use the same resources from starting for this long, for
                example after a provider's rate limit error.
            resource: Pause only this resource. By default, all of the task's resources are paused. If the
                task uses no resources, tasks of the same kind are paused instead.

        Returns:
            The released task.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
        """
        return self._call(
            "release",
            task_id=task_id,
            fencing_token=fencing_token,
            delay_seconds=delay_seconds,
            **_only_set(pause_seconds=pause_seconds, resource=resource),
        )

    def reap(self) -> int:
        """Process expired leases, due retries, due schedules and timed-out waits for input.

        A running service does this automatically. Requires admin permission.

        Returns:
            The number of leases, retries and waits that were processed.
        """
        return self._call("reap").reaped

    # Model jobs

    def register_job(self, task_id: str, fencing_token: int, job_id: str, model: str) -> models.Job:
        """Record that an LLM call (a "job") was started for a leased task, to track its cost.

        Repeating the call with the same arguments changes nothing.

        Args:
            task_id: The leased task's id.
            fencing_token: The lease's `fencing_token`.
            job_id: An id for the job, such as the provider's response id.
            model: The model's name.

        Returns:
            The job.

        Raises:
            NotFound: The task does not exist.
            StaleLease: The lease has ended or the token is outdated.
            IdempotencyConflict: The job id is already registered with different details.
        """
        fields = dict(task_id=task_id, fencing_token=fencing_token, job_id=job_id, model=model)
        # the same type for new and existing jobs
        return models.Job(**asdict(self._call("register_job", **fields)))

    def update_job(
        self,
        job_id: str,
        status: str | None = None,
        usage: Mapping[str, Any] | None = None,
        cost_usd: float | None = None,
    ) -> models.Job:
        """Record the status, usage or cost of an LLM call (a "job"). Omitted values are unchanged.

        Each job belongs to one attempt at a task. If that attempt is still running, marking the job as
        cancelled fails the attempt.

        Args:
            job_id: The id given to `register_job`.
            status: "queued", "in_progress", "completed", "failed", "cancelled" or "incomplete".
            usage: A JSON object, such as token counts.
            cost_usd: The cost in US dollars.

        Returns:
            The job. Its status is "cancel_requested" if the job should be stopped.

        Raises:
            NotFound: The job does not exist.
            InvalidState: The job has already ended with a different status.
        """
        return self._call("update_job", job_id=job_id, status=status, usage=usage, cost_usd=cost_usd)

    def jobs(self, task_id: str | None = None, *, limit: int = 100, after: str | None = None) -> models.Jobs:
        """List one page of recorded LLM calls ("jobs"), oldest first.

        Args:
            task_id: Only this task's jobs.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `jobs` and the `next` cursor, which is None on the last page.

        Raises:
            NotFound: The task does not exist.
        """
        return self._call("jobs", task_id=task_id, limit=limit, after=after)

    # Monitoring

    def counts(self, recount: bool = False) -> models.Counts:
        """Count each queue's tasks by state.

        Args:
            recount: Also count the task rows and compare them with the stored counters. This is slower.

        Returns:
            The counts by queue name in `queues`. With `recount`, `agree` is True if the recount matches the
            stored counters.
        """
        return self._call("counts", recount=recount)

    def health(self) -> models.Health:
        """Check that the store responds. Needs no API key.

        Returns:
            The store's version and time, and the backlog of each queue.
        """
        return self._call("health")

    def alerts(self, *, limit: int = 100, after: str | None = None) -> models.Alerts:
        """List one page of open alerts, oldest first. Requires admin permission.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `alerts` and the `next` cursor, which is None on the last page.
        """
        return self._call("alerts", limit=limit, after=after)

    def dismiss_alert(self, alert_id: str) -> models.Alert:
        """Close an alert without changing the tasks or queues that caused it. Requires admin permission.

        Args:
            alert_id: The alert's id.

        Returns:
            The closed alert.

        Raises:
            NotFound: The alert does not exist.
        """
        return self._call("dismiss_alert", alert_id=alert_id)

    def events(self, after: int = 0, limit: int = 100) -> list[models.Event]:
        """Read the event log. Requires admin permission.

        Args:
            after: Return events whose `seq` is greater than this.
            limit: The maximum number of events, up to 10,000.

        Returns:
            The events in order. Pass the last `seq` as `after` to continue.
        """
        return self._call("events", after=after, limit=limit).events

    def _call(self, operation: str, **fields: Any) -> Any:
        return with_values(self._transport.call(operation, _encoded(operation, fields)))

    def _all_pages(self, operation: str) -> list[Any]:
        """Fetch every page of a list operation and return all the items.

        The response must hold its items in a field named after the operation, such as `queues`.
        """
        page = self._call(operation, limit=limits.PAGE_MAX)
        items = getattr(page, operation)
        while page.next is not None:
            page = self._call(operation, limit=limits.PAGE_MAX, after=page.next)
            items += getattr(page, operation)
        return items


def _encoded(operation: str, fields: dict[str, Any]) -> bytes:
    """Encode a request as JSON. Task inputs and outputs may contain dataclasses, models and dates."""
    if "state" in fields and operation in ("tasks", "overview", "find_tasks", "count_tasks"):
        fields = {**fields, "state": stored_state(fields["state"])}
    takes_models = operation.startswith(("enqueue", "submit", "split", "fan_out", "advance_code_change"))
    return encode_with_models(fields) if takes_models else request_json(operation, fields)


def _listed(items: Iterable[Any] | None) -> Any:
    """Convert an iterable to a list.

    Strings and non-iterables are returned unchanged, so that request validation can reject them.
    """
    if items is None or isinstance(items, str) or not isinstance(items, Iterable):
        return items
    return list(items)


def _output(task: models.TaskView, results: list[models.Result]) -> Any:
    """Return the output of a task that has ended, or raise `TaskFailed` if it has none."""
    if task.state != "done":
        reason = task.last_error if task.state == "dead" else task.cancel_reason
        raise TaskFailed(task.task_id, task.state, reason)
    if not results or not results[-1].ok:
        raise TaskFailed(task.task_id, task.state, stored_results.DAMAGED)
    if results[-1].error in (stored_results.DAMAGED, stored_results.REMOVED):
        raise TaskFailed(task.task_id, task.state, results[-1].error)
    return results[-1].output


def _with_errors(results: list[Any]) -> list[Any]:
    """Replace each problem document in the results of a batch with its `TesseraError`."""
    return [from_problem(result) if isinstance(result, dict) else result for result in results]


def _only_set(**fields: Any) -> dict[str, Any]:
    """Drop fields whose value is empty or false, so that the request's defaults apply."""
    return {name: value for name, value in fields.items() if value}


def _queue_field(queue: str | Iterable[str]) -> dict[str, Any]:
    """Return the `queue` or `queues` field of a claim request."""
    return {"queue": queue} if isinstance(queue, str) else {"queues": _listed(queue)}
