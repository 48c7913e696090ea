"""submit, submit_batch: hand in what came of leases. Written once, for any number.

Why: docs/decisions/leases-and-claims.md#batches
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import canonical, json_text, receipt_hash
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import IdempotencyConflict, InvalidRequest, NotFound, StaleLease, TesseraError
from tessera.core.limits import ERROR_BYTES_MAX, OUTPUT_BYTES_MAX
from tessera.core.many_callers import only, refusal_or
from tessera.core.states import ENDED, STATES
from tessera.core.timestamps import rfc3339
from tessera.queue import dependencies, event_log, failures, leases, removed_tasks, tasks, transitions
from tessera.queue.failures import Failure
from tessera.queue.models import Receipt, Submit, SubmitBatch, Submitted
from tessera.queue.rows import ResultRow, TaskRow
from tessera.storage.port import Overdue, Settle, Transaction


class Ending(Struct, frozen=True):
    """A lease that a submit ends: who hands in, the task before and after, and what is stored."""

    key_id: str | None
    before: TaskRow
    after: TaskRow
    failure: Failure | None
    result: ResultRow


NOT_OK = json_text({"ok": False})
_OTHERS_KEY = "the idempotency key was used for another task: choose another"


class Endings:
    """The tasks and results that some submits name, and what the submits before this one have decided: an
    earlier one counts as stored.
    """

    def __init__(self, tx: Transaction, asks: Sequence[tuple[Caller, Submit]]) -> None:
        self.ended: list[Ending] = []
        self.handed_in: set[int] = set()  # tasks, by serial
        task_ids, keys = [], []
        for _, ask in asks:
            task_ids.append(ask.task_id)
            if ask.idempotency_key is not None:
                keys.append(ask.idempotency_key)
        self.tasks = tasks.each_known(tx, task_ids)  # those that exist, by id
        self.results = _results(tx, keys)  # by idempotency key
        new = [key for key in keys if key not in self.results] if self.results else keys
        self.removed = removed_tasks.under_keys(tx, new)  # results of tasks that are no more, by their keys

    def add(self, ending: Ending) -> None:
        """Count one more as stored."""
        self.ended.append(ending)
        self.results[ending.result.idempotency_key] = ending.result
        self.handed_in.add(ending.before.serial)


def submits(
    tx: Transaction, runtime: Runtime, asks: Sequence[tuple[Caller, Submit]]
) -> list[Receipt | TesseraError]:
    """Several callers' submits, in order, each standing alone: one that is refused leaves the others be."""
    endings = Endings(tx, asks)
    outcomes: list[Receipt | TesseraError] = []
    lapsed: list[Settle] = []
    for caller, ask in asks:
        try:
            outcomes.append(refusal_or(_decide, tx, runtime, caller, ask, endings))
        except Overdue as overdue:  # collected, so that the batch is rerun once instead of once per lease
            lapsed.append(overdue.settle)
    if lapsed:
        raise Overdue(*lapsed)
    ended = endings.ended
    waiters = dependencies.awaiting(tx, [one.after for one in ended if one.after.state in ENDED])
    runtime.reach("submit.read")

    if ended:
        _write(tx, ended)
        dependencies.release(tx, waiters)
    runtime.reach("submit.written")
    return outcomes


def submit(tx: Transaction, runtime: Runtime, caller: Caller, ask: Submit) -> Receipt:
    """Store an outcome and end the lease: the task is done, will be tried again, or is dead. The same
    idempotency key gets the first receipt, whatever has become of the lease.
    """
    return only(submits(tx, runtime, [(caller, ask)]))


def submit_batch(tx: Transaction, runtime: Runtime, caller: Caller, ask: SubmitBatch) -> Submitted:
    """Hand in several outcomes, in order. One that is refused does not affect the others."""
    outcomes = submits(tx, runtime, [(caller, one) for one in ask.submits])
    return Submitted(results=[one.problem() if isinstance(one, TesseraError) else one for one in outcomes])


def _decide(tx: Transaction, runtime: Runtime, caller: Caller, ask: Submit, endings: Endings) -> Receipt:
    """The receipt of one submit, noted in `endings` if it ends its lease; or a refusal."""
    key = ask.idempotency_key
    if key is None:
        raise InvalidRequest(
            "idempotency_key: missing; choose one per submit and keep it for retries (of a single submit "
            "over HTTP it is the header idempotency-key)"
        )
    text_sizes.refuse_longer(ask.error, "error", ERROR_BYTES_MAX)
    output = canonical(ask.output, "output", OUTPUT_BYTES_MAX)
    task = endings.tasks.get(ask.task_id)
    if task is None:
        return removed_tasks.replayed(tx, caller, ask, is_taken=key in endings.results)
    queue = tasks.queue_of(tx, task)
    if not grants.sees_workspace(caller, queue.workspace_id):
        raise NotFound("no such task")
    grants.covers_task(caller, queue.name, task.kind)
    if (first := endings.results.get(key)) is not None:
        return _replayed(task, first)
    if key in endings.removed:
        raise IdempotencyConflict(_OTHERS_KEY)
    if task.serial in endings.handed_in:
        raise StaleLease
    leases.is_live(tx, caller, task, ask.fencing_token)
    failure = None if ask.ok else failures.foreseen(tx, runtime, task, ask.error)
    after = transitions.done(task, tx.now) if failure is None else failure.after
    assert task.worker is not None
    result = ResultRow(
        result=0,  # the database numbers it
        idempotency_key=key,
        serial=task.serial,
        fencing_token=ask.fencing_token,
        worker=task.worker,
        ok=ask.ok,
        output=output,
        error=ask.error,
        sha256=receipt_hash(task.task_id, ask.fencing_token, ask.ok, output, ask.error),
        submitted_at=tx.now,
        state=after.state,
    )
    endings.add(Ending(caller.key_id, task, after, failure, result))
    return _receipt(task, result, replayed=False)


def _results(tx: Transaction, keys: Sequence[str]) -> dict[str, ResultRow]:
    """What is stored under some idempotency keys."""
    if len(keys) == 1:
        only = tx.one("result_keyed", idempotency_key=keys[0])
        return {} if only is None else {keys[0]: only}
    return {row.idempotency_key: row for row in tx.all("results_keyed", keys=json_text(keys))}


def _write(tx: Transaction, endings: list[Ending]) -> None:
    results, before, after, key_ids = [], [], [], []
    for ending in endings:
        results.append(ending.result)
        if ending.failure is None:
            before.append(ending.before)
            after.append(ending.after)
            key_ids.append(ending.key_id)
    tx.save_all("insert_result", results)
    if after:
        tasks.move_all(tx, before, after, "submitted", key_ids, ok=True)
    for ending in endings:
        if ending.failure is not None:
            event_log.note(tx, "submitted", ending.before, ending.key_id, NOT_OK)
            failures.write(tx, ending.failure, ending.key_id)


def _replayed(task: TaskRow, first: ResultRow) -> Receipt:
    """The receipt that this key got before. A key that served another task is a conflict."""
    if first.serial != task.serial:
        raise IdempotencyConflict(_OTHERS_KEY)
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
