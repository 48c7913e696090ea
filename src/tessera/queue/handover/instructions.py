"""Operations that set and get the instructions for a queue's workers."""

from __future__ import annotations

from tessera.access.grants import Caller, require_admin
from tessera.core.limits import INSTRUCTIONS_BYTES_MAX
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.queue.handover.models import AskInstructions, QueueInstructions, SetInstructions
from tessera.queue.leasing import handover
from tessera.queue.models import Instructions
from tessera.queue.rows import InstructionsRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def set_instructions(
    tx: Transaction, runtime: Runtime, caller: Caller, request: SetInstructions
) -> Instructions:
    """Set the instructions for a queue's workers, either for all tasks or for one task kind.

    A worker receives the text with its next lease, and again only when the text changes. An empty text
    removes the instructions. Setting the same text again has no effect.
    """
    require_admin(caller)
    text_sizes.check_text_size(request.text, "text", INSTRUCTIONS_BYTES_MAX)
    queue = tasks.accessible_queue(tx, caller, request.queue)
    kind = request.kind or ""
    rows: list[InstructionsRow] = tx.all("instructions_of", queue=queue.queue, kind=kind)
    before = next((row for row in rows if row.kind == kind), None)
    version = 1 if before is None else before.version + 1
    runtime.reach("set_instructions.read")
    if before is not None and before.text == request.text:
        return handover.instructions(queue, before)

    values = dict(queue=queue.queue, kind=kind, version=version, text=request.text, key_id=caller.key_id)
    tx.write("insert_instructions", now=tx.now, **values)
    caller.record(tx, "instructions_set", queue.queue, kind=request.kind, version=version)
    runtime.reach("set_instructions.written")
    return handover.instructions(queue, InstructionsRow(kind, version, request.text, caller.key_id, tx.now))


def instructions(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AskInstructions
) -> QueueInstructions:
    """Get a queue's instructions: first the general instructions, then those for individual task kinds."""
    queue = tasks.accessible_queue(tx, caller, request.queue)
    return QueueInstructions(handover.all_instructions(tx, queue))
