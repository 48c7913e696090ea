"""Check who holds a lease, and load the data that the worker receives with it.

The `read_lease` operation returns the same data in slices, for workers that cannot take it in one response.

A *fencing token* is a number that increases with each lease of a task, so it identifies the current one. A
task's *brief* is its input, and `parks` counts how often it has stopped to wait for a person's input.
"""

from __future__ import annotations

from functools import partial

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from tessera.access.grants import Caller, owns_lease, require_task_access
from tessera.core.errors import StaleLease
from tessera.core.limits import LEASE_OUTPUTS_BYTES_MAX
from tessera.core.models import NULL
from tessera.core.names import EFFECT_CLASSES
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED, STATES
from tessera.core.task_addresses import without_delegation
from tessera.core.text import label_text, text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import handover, overdue
from tessera.queue.models import Handover, Input, Lease, LeaseText, Outcome, ReadLease
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import OutcomeRow, QueueRow, TaskRow
from tessera.queue.state import briefs, lease_terms, lineages, removed_tasks, stored_results, tasks
from tessera.storage.port import Overdue, Transaction


class Contents(Struct, frozen=True):
    """The data that a worker receives with a lease.

    Attributes:
        brief: The input that the task was enqueued with.
        children: The results of the task's children.
        dependencies: The results of the task's dependencies.
        inputs: The answers that the task has received through `resume`.
    """

    brief: briefs.Brief
    parent_id: str | None
    children: list[Outcome] = []
    dependencies: list[Outcome] = []
    inputs: list[Input] = []
    handover: Handover | UnsetType = UNSET


def require_held(
    tx: Transaction, caller: Caller, task_id: str, fencing_token: int, row: TaskRow | None = None
) -> tuple[TaskRow, QueueRow]:
    """Check that the caller holds a task's live lease, and return the task and its queue.

    The first check that fails decides the error: the task must exist, the caller must have access to it, and
    the lease must be valid. Pass the task's `row` if it is already loaded.
    """
    task = row
    if task is None or not tasks.is_visible(tx, caller, task):
        task = tasks.get_task(tx, caller, task_id, reject_removed=removed_tasks.reject_stale_lease)
    queue = tasks.queue_of(tx, task)
    require_task_access(caller, queue.name, task.kind)
    require_live(tx, caller, task, fencing_token)
    return task, queue


def require_live(tx: Transaction, caller: Caller, task: TaskRow, fencing_token: int) -> None:
    """Raise `StaleLease` unless `fencing_token` belongs to the task's current lease.

    The caller must also own the lease. If the lease has expired but that is not recorded yet, raise
    `Overdue`, an internal signal to record the expiry and retry the operation.
    """
    if task.state != LEASED or task.fencing_token != fencing_token:
        raise StaleLease
    owns_lease(caller, task.key_id)
    assert task.expires_at is not None
    if tx.now >= task.expires_at:
        raise Overdue(partial(overdue.process_task, task.serial))


def to_model(queue: QueueRow, task: TaskRow, contents: Contents) -> Lease:
    """Build the `Lease` response for a leased task. `contents` is the data to send to its worker."""
    assert task.worker is not None
    assert task.claimed_at is not None
    assert task.expires_at is not None
    assert task.hard_expires_at is not None
    terms = lease_terms.of(queue, task.app_attempts)
    counts_crashes = lease_terms.crashes_use_attempts(queue, task)
    return Lease(
        task_id=task.task_id,
        queue=queue.name,
        kind=task.kind,
        effect_class=EFFECT_CLASSES[task.effect],
        priority=task.priority,
        brief=Raw(contents.brief.text.encode()),
        worker=task.worker,
        fencing_token=task.fencing_token,
        attempts=task.attempts,
        failures=task.failures,
        parks=task.parks,
        claimed_at=rfc3339(task.claimed_at),
        expires_at=rfc3339(task.expires_at),
        hard_expires_at=rfc3339(task.hard_expires_at),
        heartbeat_seconds=terms.heartbeat_seconds,
        parent_id=contents.parent_id,
        depth=task.depth,
        traceparent=contents.brief.traceparent,
        children=contents.children,
        dependencies=contents.dependencies,
        inputs=contents.inputs,
        handover=contents.handover,
        has_budget=task.budget is not None or task.labels is not None or UNSET,
        labels=_labels(task.labels) if task.labels else UNSET,
        layout=contents.brief.layout or UNSET,
        is_requeued=task.requeued_from is not None or UNSET,
        max_attempts=UNSET if task.app_attempts is None else terms.max_attempts,
        crashes=lease_terms.attempts_lost(queue, task) if counts_crashes else UNSET,
    )


def _labels(text: str) -> dict[str, str] | UnsetType:
    """Return a lease's labels, without those that describe a delegation.

    Durable workers copy a lease's labels to the tasks that they create, where those would be wrong.
    """
    return without_delegation(label_text.decode(text)) or UNSET


def heartbeat_contents(tx: Transaction, task: TaskRow, brief: briefs.Brief | None = None) -> Contents:
    """Return the data to send in a heartbeat response: only the task's input and its parent's id."""
    return Contents(brief or briefs.for_holder(tx, task), tasks.id_of(tx, task.parent))


def contents(tx: Transaction, task: TaskRow, brief: briefs.Brief) -> Contents:
    """Load the data that a worker receives with a new lease, such as the outputs of dependencies.

    In the common case of a standalone task that has never waited for input, this runs no queries.
    """
    if not (task.children or task.dependencies or task.parks or task.parent or task.requeued_from):
        return Contents(brief, None)
    room = LEASE_OUTPUTS_BYTES_MAX
    children: list[Outcome] = []
    dependencies: list[Outcome] = []
    inputs: list[Input] = []
    if task.children:
        rows: list[OutcomeRow] = tx.all("children_of", serial=task.serial)
        children, room = _outcomes(lineages.in_place(tx, rows, children=True), room)
    if task.dependencies or task.requeued_from:
        lineage = lineages.Lineages(tx, [] if task.dependencies else [task.serial])
        rows = tx.all("dependencies_of", serial=lineage.with_dependencies(task))
        dependencies, room = _outcomes(lineages.in_place(tx, rows, children=False), room)
    if task.parks:
        # The answers to the store's questions about dependencies are not for the task's own code.
        store_questions = blocked_tasks.questions(
            tx, lineages.history(tx, task) if blocked_tasks.is_marked(task) else []
        )
        hidden = {(question.park, question.resumed_at) for question in store_questions}
        inputs = [
            Input(park=row.park, input=Raw(row.input.encode()), resumed_at=rfc3339(row.resumed_at))
            for row in tx.all("inputs_of", serial=task.serial)
            if (row.park, row.resumed_at) not in hidden
        ]
    return Contents(brief, tasks.id_of(tx, task.parent), children, dependencies, inputs)


def result_id(result: int) -> str:
    """Return the public id of a stored result."""
    return f"r_{result:012x}"


def _outcomes(rows: list[OutcomeRow], room: int) -> tuple[list[Outcome], int]:
    """Convert the rows of a task's children or dependencies to `Outcome` models.

    Return the models and the unused part of `room`, the byte budget for their outputs. An output that is
    corrupt or does not fit is replaced by null, but its hash and result id are still included.
    """
    outcomes = []
    for row in rows:
        output = NULL
        if row.output is not None and len(row.output) <= room and _is_intact(row):
            output = Raw(row.output)
            room = room - len(row.output)
        outcomes.append(
            Outcome(
                task_id=row.task_id,
                kind=row.kind,
                state=STATES[row.state],
                output=output,
                output_sha256=row.sha256,
                result_id=None if row.result is None else result_id(row.result),
            )
        )
    return outcomes, room


def _is_intact(row: OutcomeRow) -> bool:
    assert row.output is not None
    assert row.fencing_token is not None
    return stored_results.is_intact(row.task_id, row.fencing_token, True, row.output, row.error, row.sha256)


def read_lease(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadLease) -> LeaseText:
    """Read a byte range of a large field of a lease, such as the task's input or notes.

    `part` names the field, such as `brief` (the input) or `notes`. The range refers to the field's JSON text.
    Only the lease holder may read it.
    """
    task = tasks.get_task(tx, caller, request.task_id, reject_removed=removed_tasks.reject_stale_lease)
    require_task_access(caller, tasks.queue_of(tx, task).name, task.kind)
    if task.state != LEASED or task.fencing_token != request.fencing_token:
        raise StaleLease
    owns_lease(caller, task.key_id)
    if task.expires_at is None or tx.now >= task.expires_at:
        raise StaleLease  # this is a read-only operation; the next write records the expiry

    whole = _part(tx, task, request.part)
    text = text_sizes.decode_slice(whole[request.first :], request.length, request.first)
    length = len(text.encode())
    end = request.first + length
    return LeaseText(request.part, len(whole), request.first, length, text, end if end < len(whole) else None)


def _part(tx: Transaction, task: TaskRow, part: str) -> bytes:
    """Return the JSON text of the task data that `part` selects, such as the input or the notes."""
    if part in Handover.__struct_fields__:
        queue = tasks.queue_of(tx, task)
        context = handover.of_task(tx, queue, task, handover.all_instructions(tx, queue, task.kind))
        return msgspec.json.encode(getattr(context, part))
    data = contents(tx, task, briefs.for_holder(tx, task))
    return data.brief.text.encode() if part == "brief" else msgspec.json.encode(getattr(data, part))
