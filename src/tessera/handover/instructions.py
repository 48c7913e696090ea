"""set_instructions, instructions: what whoever works on a queue has to know."""

from __future__ import annotations

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import INSTRUCTIONS_BYTES_MAX
from tessera.handover.models import AskInstructions, QueueInstructions, SetInstructions
from tessera.queue import handover, tasks
from tessera.queue.models import Instructions
from tessera.queue.rows import InstructionsRow
from tessera.storage.port import Transaction


def set_instructions(tx: Transaction, runtime: Runtime, caller: Caller, ask: SetInstructions) -> Instructions:
    """Say what whoever works on a queue has to know, or on one kind of its tasks. The text comes with the
    next lease of each worker, once; an empty one takes it back. The same text again changes nothing.
    """
    grants.is_admin(caller)
    text_sizes.refuse_longer(ask.text, "text", INSTRUCTIONS_BYTES_MAX)
    queue = tasks.queue_known(tx, caller, ask.queue)
    grants.covers_queue(caller, queue.name)
    kind = ask.kind or ""
    rows: list[InstructionsRow] = tx.all("instructions_of", queue=queue.queue, kind=kind)
    before = next((row for row in rows if row.kind == kind), None)
    version = 1 if before is None else before.version + 1
    runtime.reach("set_instructions.read")
    if before is not None and before.text == ask.text:
        return handover.instructions(queue, before)

    given = dict(queue=queue.queue, kind=kind, version=version, text=ask.text, key_id=caller.key_id)
    tx.write("insert_instructions", now=tx.now, **given)
    data = json_text({"kind": ask.kind, "version": version})
    tx.event("instructions_set", queue.queue, key_id=caller.key_id, data=data)
    runtime.reach("set_instructions.written")
    return handover.instructions(queue, InstructionsRow(kind, version, ask.text, caller.key_id, tx.now))


def instructions(
    tx: Transaction, runtime: Runtime, caller: Caller, ask: AskInstructions
) -> QueueInstructions:
    """A queue's instructions: those for every kind first, then those for one kind each."""
    queue = tasks.queue_known(tx, caller, ask.queue)
    grants.covers_queue(caller, queue.name)
    return QueueInstructions(handover.all_instructions(tx, queue))
