"""note, notes: what workers and people tell each other about a task or a queue."""

from __future__ import annotations

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import NOTE_BYTES_MAX, NOTES_SHOWN_MAX
from tessera.core.paging import page_of
from tessera.core.states import LEASED
from tessera.core.timestamps import rfc3339
from tessera.handover.models import AddNote, AskInstructions, ListNotes, Notes
from tessera.queue import handover, tasks
from tessera.queue.models import Note
from tessera.queue.rows import NoteRow
from tessera.storage.port import Transaction


def note(tx: Transaction, runtime: Runtime, caller: Caller, ask: AddNote) -> Note:
    """Leave a note on a task, also one that has ended, or on a queue. It comes with the next leases of the
    task, or of all the queue's tasks.
    """
    text_sizes.refuse_longer(ask.text, "text", NOTE_BYTES_MAX)
    if (ask.task_id is None) == (ask.queue is None):
        raise InvalidRequest("task_id: give either task_id or queue")
    serial, worker = None, ask.worker
    if ask.task_id is not None:
        task = tasks.known(tx, caller, ask.task_id)
        queue = tasks.queue_of(tx, task)
        grants.covers_task(caller, queue.name, task.kind)
        serial = task.serial
        if worker is None and task.state == LEASED and task.key_id == caller.key_id:
            worker = task.worker
    else:
        assert ask.queue is not None
        queue = tasks.queue_known(tx, caller, ask.queue)
        grants.covers_queue(caller, queue.name)
    note_id = runtime.new_id("n_")
    runtime.reach("note.read")

    left = dict(queue=queue.queue, serial=serial, worker=worker, key_id=caller.key_id, text=ask.text)
    tx.write("insert_note", note_id=note_id, now=tx.now, **left)
    data = json_text({"note_id": note_id})
    tx.event("noted", queue.queue, ask.task_id, worker, key_id=caller.key_id, data=data)
    runtime.reach("note.written")
    return Note(note_id, queue.name, ask.task_id, worker, caller.key_id, ask.text, rfc3339(tx.now))


def notes_on_queue(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskInstructions) -> list[Note]:
    """The newest notes on a queue itself, oldest first, as its page shows them."""
    queue = tasks.queue_known(tx, caller, ask.queue)
    grants.covers_queue(caller, queue.name)
    rows = tx.all("newest_notes", serials="[]", queue=queue.queue, limit=NOTES_SHOWN_MAX)
    return [handover.note(row) for row in rows]


def notes(tx: Transaction, runtime: Runtime, caller: Caller, ask: ListNotes) -> Notes:
    """A page of the notes on a task, or of all in the queues that the caller covers, oldest first."""
    queues = tasks.covered(tx, caller, ask.queue)
    last = 0
    if ask.after:
        found = tx.one("note_numbered", note_id=ask.after, queues=queues)
        if found is None:
            raise NotFound("no such note")
        last = found.value
    rows: list[NoteRow]
    if ask.task_id is None:
        which = dict(after=last, limit=ask.limit + 1)
        if queues is None:
            rows = tx.all("notes_page", **which)
        else:
            rows = tx.all("notes_page_of", queues=queues, **which)
    else:
        task = tasks.known(tx, caller, ask.task_id)
        grants.covers_queue(caller, tasks.queue_of(tx, task).name)
        rows = tx.all("notes_of_task", serial=task.serial, after=last, limit=ask.limit + 1)
    page, after = page_of(rows, ask.limit, "note_id")
    return Notes([handover.note(row) for row in page], after)
