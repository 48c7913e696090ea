"""The `submit` and `submit_batch` operations, which share one implementation.

A submit reports a task's result and ends its lease. The response is a *receipt*, which has a hash of the
result. `plan` validates a batch of submits without writing, and `SubmitGroup.write` saves the accepted ones.

Why: docs/decisions/leases-and-claims.md#batches
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from tessera.access.grants import Caller, require_task_access, sees_workspace
from tessera.core.batch_outcomes import only, result_or_error, with_problems
from tessera.core.canonical_json import canonical, json_text, receipt_hash
from tessera.core.errors import IdempotencyConflict, InvalidRequest, NotFound, StaleLease, TesseraError
from tessera.core.limits import ERROR_BYTES_MAX, OUTPUT_BYTES_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import endings, failures, leases
from tessera.queue.limits import held_locks
from tessera.queue.models import Receipt, Submit, SubmitBatch, Submitted
from tessera.queue.rows import ResultRow, TaskRow
from tessera.queue.state import event_log, removed_tasks, tasks, transitions
from tessera.storage.port import Overdue, OverdueStep, Transaction


class PlannedSubmit(Struct, frozen=True):
    """A task result that has been validated but not saved yet, with the task's old and new rows."""

    key_id: str | None
    before: TaskRow
    after: TaskRow
    failure: failures.Failure | None
    result: ResultRow


NOT_OK = json_text({"ok": False})
_KEY_CONFLICT = "the idempotency key was used for another task: choose a different key"


class SubmitGroup:
    """A batch of task results that workers are submitting in one transaction.

    Accepted results are kept here until they are saved, so that duplicates within the batch are detected.
    """

    def __init__(self, tx: Transaction, requests: Sequence[tuple[Caller, Submit]]) -> None:
        self.outcomes: list[Receipt | TesseraError] = []  # one per request
        self.ended: list[PlannedSubmit] = []
        self.endings = endings.NONE  # the changes to the relatives of the ended tasks
        self.submitted: set[int] = set()  # serials of the tasks submitted so far
        self.permitted: tuple[Caller, int, str] | None = (
            None  # the last (caller, queue, kind) that was allowed
        )
        task_ids = []
        keys = []
        for _, request in requests:
            task_ids.append(request.task_id)
            if request.idempotency_key is not None:
                keys.append(request.idempotency_key)
        self.tasks = tasks.tasks_by_id(tx, task_ids)  # existing tasks by id
        self.results = _results(tx, keys)  # by idempotency key
        new = [key for key in keys if key not in self.results] if self.results else keys
        self.removed = removed_tasks.under_keys(tx, new)  # results of removed tasks by idempotency key

    def add(self, planned: PlannedSubmit) -> None:
        """Remember an accepted submit, so that later submits in this transaction can see its result."""
        self.ended.append(planned)
        self.results[planned.result.idempotency_key] = planned.result
        self.submitted.add(planned.before.serial)

    def write(self, tx: Transaction, runtime: Runtime) -> None:
        """Save the validated results, and unblock the parents and dependents of the finished tasks."""
        if self.ended:
            _write(tx, self.ended)
            endings.write(tx, self.endings)
        runtime.crash_point("submit.written")


def submits(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Submit]]
) -> list[Receipt | TesseraError]:
    """Process submit requests from several callers in order. A rejection does not affect the others."""
    group = plan(tx, runtime, requests)
    group.write(tx, runtime)
    return group.outcomes


def plan(tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Submit]]) -> SubmitGroup:
    """Validate each submit request and work out its changes, without writing anything."""
    group = SubmitGroup(tx, requests)
    expiry_steps: list[OverdueStep] = []
    for caller, request in requests:
        try:
            group.outcomes.append(result_or_error(_decide, tx, runtime, caller, request, group))
        except Overdue as overdue:  # collected, so that the batch is rerun once instead of once per lease
            expiry_steps.append(overdue.settle)
    if expiry_steps:
        raise Overdue(*expiry_steps)
    group.endings = endings.plan(tx, [planned.after for planned in group.ended])
    runtime.crash_point("submit.read")
    return group


def submit(tx: Transaction, runtime: Runtime, caller: Caller, request: Submit) -> Receipt:
    """Submit a task's result and end its lease.

    On success the task is done. On failure it is retried, or dead-lettered if this was its last attempt or
    `retry` is false. Repeating a request with the same idempotency key returns the original receipt, even
    after the lease has ended.
    """
    return only(submits(tx, runtime, [(caller, request)]))


def submit_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: SubmitBatch) -> Submitted:
    """Submit several results in order. A rejected result does not affect the others."""
    outcomes = submits(tx, runtime, [(caller, item) for item in request.submits])
    return Submitted(results=with_problems(outcomes))


def _decide(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Submit, group: SubmitGroup
) -> Receipt:
    """Validate one `submit` request and return its receipt.

    Nothing is written yet: the task's result is added to `group`, to be saved later. A repeated request just
    gets its original receipt.
    """
    key = request.idempotency_key
    if key is None:
        raise InvalidRequest(
            "idempotency_key: missing; choose one per submit and reuse it for retries (for a single submit "
            "over HTTP, send the idempotency-key header)"
        )
    text_sizes.check_text_size(request.error, "error", ERROR_BYTES_MAX)
    output = canonical(request.output, "output", OUTPUT_BYTES_MAX)
    task = group.tasks.get(request.task_id)
    if task is None:
        return removed_tasks.replayed(tx, caller, request, is_taken=key in group.results)
    access = caller, task.queue, task.kind
    if group.permitted != access:  # consecutive submits usually need the same check
        queue = tasks.queue_of(tx, task)
        if not sees_workspace(caller, queue.workspace_id):
            raise NotFound("the task does not exist")
        require_task_access(caller, queue.name, task.kind)
        group.permitted = access
    earlier = group.results.get(key)
    if earlier is not None:
        return _replayed(task, earlier)
    if key in group.removed:
        raise IdempotencyConflict(_KEY_CONFLICT)
    if task.serial in group.submitted:
        raise StaleLease
    held_locks.note_stop(tx, caller, task, request.fencing_token)
    leases.require_live(tx, caller, task, request.fencing_token)
    failure = None if request.ok else failures.plan(tx, runtime, task, request.error, retry=request.retry)
    after = transitions.done(task, tx.now) if failure is None else failure.after
    assert task.worker is not None
    result = ResultRow(
        result=0,  # assigned by the database
        idempotency_key=key,
        serial=task.serial,
        fencing_token=request.fencing_token,
        worker=task.worker,
        ok=request.ok,
        output=output,
        error=request.error,
        sha256=receipt_hash(task.task_id, request.fencing_token, request.ok, output, request.error),
        submitted_at=tx.now,
        state=after.state,
    )
    group.add(PlannedSubmit(caller.key_id, task, after, failure, result))
    return _receipt(task, result, replayed=False)


def _results(tx: Transaction, keys: Sequence[str]) -> dict[str, ResultRow]:
    """Return the task results that were already submitted under these idempotency keys."""
    if len(keys) == 1:
        result = tx.one("result_keyed", idempotency_key=keys[0])
        return {} if result is None else {keys[0]: result}
    return {row.idempotency_key: row for row in tx.all("results_keyed", keys=json_text(keys))}


def _write(tx: Transaction, ended: list[PlannedSubmit]) -> None:
    results = []
    before = []
    after = []
    key_ids = []
    for planned in ended:
        results.append(planned.result)
        if planned.failure is None:
            before.append(planned.before)
            after.append(planned.after)
            key_ids.append(planned.key_id)
    tx.save_all("insert_result", results)
    if after:
        tasks.move_all(tx, before, after, "submitted", key_ids, ok=True)
    for planned in ended:
        if planned.failure is not None:
            event_log.note(tx, "submitted", planned.before, planned.key_id, NOT_OK)
            failures.write(tx, planned.failure, planned.key_id)


def _replayed(task: TaskRow, first: ResultRow) -> Receipt:
    """Return the original receipt for a repeated submit.

    Raise `IdempotencyConflict` if the idempotency key was used for another task.
    """
    if first.serial != task.serial:
        raise IdempotencyConflict(_KEY_CONFLICT)
    return _receipt(task, first, replayed=True)


def _receipt(task: TaskRow, result: ResultRow, *, replayed: bool) -> Receipt:
    return Receipt(
        task_id=task.task_id,
        fencing_token=result.fencing_token,
        ok=bool(result.ok),
        sha256=result.sha256,
        idempotency_key=result.idempotency_key,
        submitted_at=rfc3339(result.submitted_at),
        replayed=replayed,
        state=STATES[result.state],
    )
