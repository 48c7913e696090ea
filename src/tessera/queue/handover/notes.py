"""Operations on the texts that are left for workers: notes, and the instructions of a queue.

A *handover* is what a worker receives with a task besides its input. `lifecycle/handover.py` builds it from
these texts, and converts their rows to API models.
"""

from __future__ import annotations

from tessera.access.grants import Caller, require_admin, require_task_access
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import INSTRUCTIONS_BYTES_MAX, NOTE_BYTES_MAX, NOTES_SHOWN_MAX, WORKER_CHARS_MAX
from tessera.core.paging import page_of
from tessera.core.purposes import PERSON_LABEL
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED
from tessera.core.text import text_sizes
from tessera.queue.handover.models import (
    AddNote,
    AskInstructions,
    ListNotes,
    Notes,
    QueueInstructions,
    SetInstructions,
)
from tessera.queue.lifecycle import handover
from tessera.queue.models import Instructions, Note
from tessera.queue.rows import InstructionsRow, NoteRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def note(tx: Transaction, runtime: Runtime, caller: Caller, request: AddNote) -> Note:
    """Add a note to a task, even a finished one, or to a queue.

    Workers that claim the task later receive the note. A note on a queue goes out with every task in that
    queue.
    """
    text_sizes.check_text_size(request.text, "text", NOTE_BYTES_MAX)
    if (request.task_id is None) == (request.queue is None):
        raise InvalidRequest("task_id: specify exactly one of task_id and queue")
    serial = None
    worker = request.worker
    if request.task_id is not None:
        task = tasks.get_task(tx, caller, request.task_id)
        queue = tasks.queue_of(tx, task)
        require_task_access(caller, queue.name, task.kind)
        serial = task.serial
        if worker is None and task.state == LEASED and task.key_id == caller.key_id:
            worker = task.worker
    else:
        assert request.queue is not None
        queue = tasks.accessible_queue(tx, caller, request.queue)
    kind = request.kind or "general"
    if kind == "message":
        name = (request.worker or caller.name or "somebody").removesuffix(PERSON_LABEL)
        worker = name[: WORKER_CHARS_MAX - len(PERSON_LABEL)] + PERSON_LABEL
    note_id = runtime.new_id("n_")
    runtime.crash_point("note.read")

    values = dict(queue=queue.queue, serial=serial, worker=worker, key_id=caller.key_id, text=request.text)
    tx.write("insert_note", note_id=note_id, now=tx.now, kind=kind, subject=request.subject, **values)
    data = json_text({"note_id": note_id})
    tx.event("noted", queue.queue, request.task_id, worker, key_id=caller.key_id, data=data)
    runtime.crash_point("note.written")
    return handover.note(
        NoteRow(
            note=0,
            note_id=note_id,
            queue=queue.name,
            task_id=request.task_id,
            worker=worker,
            key_id=caller.key_id,
            text=request.text,
            created_at=tx.now,
            kind=kind,
            subject=request.subject,
        )
    )


def notes_on_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: AskInstructions) -> list[Note]:
    """Return a queue's latest notes, oldest first, for the web UI. Notes on tasks are not included."""
    queue = tasks.accessible_queue(tx, caller, request.queue)
    rows = tx.all("newest_notes", serials="[]", queue=queue.queue, limit=NOTES_SHOWN_MAX)
    return [handover.note(row) for row in rows]


def notes(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNotes) -> Notes:
    """List the notes on a task, or all notes in the queues that the caller can access, oldest first."""
    queues = tasks.queue_filter(tx, caller, request.queue)
    if request.note_id:
        rows = tx.all("notes_page", after=_number(tx, request.note_id, queues) - 1, limit=1)
        matching = [handover.note(row) for row in rows if row.note_id == request.note_id]
        return Notes(
            [candidate for candidate in matching if request.task_id in (None, candidate.task_id)], None
        )
    last = _number(tx, request.after, queues) if request.after else 0
    paging = dict(after=last, limit=request.limit + 1)
    if request.task_id is not None:
        task = tasks.readable_task(tx, caller, request.task_id)
        rows = tx.all("notes_of_task", serial=task.serial, **paging)
    elif queues is not None:
        rows = tx.all("notes_page_of", queues=queues, **paging)
    else:
        rows = tx.all("notes_page", **paging)
    page, after = page_of(rows, request.limit, "note_id")
    return Notes([handover.note(row) for row in page], after)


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
    runtime.crash_point("set_instructions.read")
    if before is not None and before.text == request.text:
        return handover.instructions(queue, before)

    values = dict(queue=queue.queue, kind=kind, version=version, text=request.text, key_id=caller.key_id)
    tx.write("insert_instructions", now=tx.now, **values)
    caller.record(tx, "instructions_set", queue.queue, kind=request.kind, version=version)
    runtime.crash_point("set_instructions.written")
    return handover.instructions(queue, InstructionsRow(kind, version, request.text, caller.key_id, tx.now))


def instructions(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AskInstructions
) -> QueueInstructions:
    """Get a queue's instructions: first the general instructions, then those for individual task kinds."""
    queue = tasks.accessible_queue(tx, caller, request.queue)
    return QueueInstructions(handover.all_instructions(tx, queue))


def _number(tx: Transaction, note_id: str, queues: str | None) -> int:
    """Return a note's row number, which is its position for paging. `queues` is a JSON array, or None."""
    row = tx.one("note_numbered", note_id=note_id, queues=queues)
    if row is None:
        raise NotFound("the note does not exist")
    return int(row.value)
