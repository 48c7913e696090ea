"""The `read_lease` operation, which reads a leased task's input and other large data in slices."""

from __future__ import annotations

import msgspec

from tessera.access.grants import Caller, owns_lease, require_task_access
from tessera.core.errors import StaleLease
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED
from tessera.core.text import text_slices
from tessera.queue.leasing import handover, leases
from tessera.queue.models import Handover, LeaseText, ReadLease
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, tasks
from tessera.storage.port import Transaction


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
    text = text_slices.decode_slice(whole[request.first :], request.length, request.first)
    length = len(text.encode())
    end = request.first + length
    return LeaseText(request.part, len(whole), request.first, length, text, end if end < len(whole) else None)


def _part(tx: Transaction, task: TaskRow, part: str) -> bytes:
    """Return the JSON text of the task data that `part` selects, such as the input or the notes."""
    if part in Handover.__struct_fields__:
        queue = tasks.queue_of(tx, task)
        context = handover.of_task(tx, queue, task, handover.all_instructions(tx, queue, task.kind))
        return msgspec.json.encode(getattr(context, part))
    data = leases.contents(tx, task, briefs.for_holder(tx, task))
    return data.brief.text.encode() if part == "brief" else msgspec.json.encode(getattr(data, part))
