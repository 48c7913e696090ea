"""read_lease: what came with a lease, piece by piece."""

from __future__ import annotations

import msgspec

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_pieces
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import StaleLease
from tessera.core.states import LEASED
from tessera.queue import briefs, handover, leases, removed_tasks, tasks
from tessera.queue.models import Handover, LeaseText, ReadLease
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


def read_lease(tx: Transaction, runtime: Runtime, caller: Caller, ask: ReadLease) -> LeaseText:
    """A piece of the JSON text of one part of a live lease, for its holder."""
    task = tasks.known(tx, caller, ask.task_id, refuse_removed=removed_tasks.refuse_held)
    grants.covers_task(caller, tasks.queue_of(tx, task).name, task.kind)
    if task.state != LEASED or task.fencing_token != ask.fencing_token:
        raise StaleLease
    grants.owns_lease(caller, task.key_id)
    if task.expires_at is None or tx.now >= task.expires_at:
        raise StaleLease  # whoever writes next settles it

    whole = _part(tx, task, ask.part)
    text = text_pieces.text_in(whole[ask.first :], ask.length, ask.first)
    length = len(text.encode())
    end = ask.first + length
    return LeaseText(ask.part, len(whole), ask.first, length, text, end if end < len(whole) else None)


def _part(tx: Transaction, task: TaskRow, part: str) -> bytes:
    """The whole JSON text of a part."""
    if part in Handover.__struct_fields__:
        queue = tasks.queue_of(tx, task)
        passed_on = handover.of_task(tx, queue, task, handover.all_instructions(tx, queue, task.kind))
        return msgspec.json.encode(getattr(passed_on, part))
    contents = leases.contents(tx, task, briefs.for_holder(tx, task))
    return contents.brief.text.encode() if part == "brief" else msgspec.json.encode(getattr(contents, part))
