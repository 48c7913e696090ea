"""The idempotent steps that deliver a message and record it as sent, and their recovery after a crash.

Order matters. A message's content is durable before the recipient can see it, and it counts as sent only
after delivery. If the process crashes at any point, the next send first completes the interrupted one, using
the saved filename and content. `states.PUBLICATION` lists the transitions.

The steps write to the sender's ledger, whose files `ledger.py` describes. A row is the saved copy of a
message, a node is its entry in the hash chain, and a receipt maps its idempotency key to it.

Why: docs/decisions/messages.md#recovery-repeats-the-send
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Final

from tessera.core.runtime import Runtime
from tessera.core.states import NEW, PUBLICATION, PUBLISHED
from tessera.messages import ledger_documents
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged
from tessera.messages.ledger import (
    ACTIVE,
    COMMITS,
    INDEX,
    KEYS,
    MESSAGES,
    PENDING,
    SUFFIX,
    Intent,
    Ledger,
    as_active,
    as_receipt,
    next_node,
    receipt_name,
    require_newest,
)
from tessera.messages.mailboxes import Boxes

Recipients = Callable[[ledger_documents.Record], AbstractContextManager[Boxes]]


@dataclass(slots=True)
class Publication:
    """A message that is being sent, with the directories that sending writes to.

    `ledger` is the sender's record of sent messages. `recipient` holds the recipient's mailboxes. It is None
    when resuming a send that crashed after the delivery step.
    """

    ledger: Ledger
    index: ledger_documents.Index
    record: ledger_documents.Record
    recipient: Boxes | None


def open_coverage(ledger: Ledger, runtime: Runtime) -> ledger_documents.Index:
    """Start recording an agent's sent messages, unless already started, and return the `Index`.

    The index (`index.json`) holds the time when recording began, the message count and the latest hash.

    Raises `LedgerDamaged` if `ledger` has message files but no index, or if the files of its newest message
    are damaged. May raise `OSError`.
    """
    ledger.make()
    index = ledger.index()
    if index is not None:
        ledger.tip(index)
        return index
    ledger.require_empty()
    index = ledger_documents.Index(version=1, since=runtime.now_us() // 1_000, count=0, tip=None)
    ledger.sent.create(INDEX, ledger_documents.canonical_bytes(index))
    runtime.crash_point("message.coverage")
    return index


def run_steps(publication: Publication, runtime: Runtime, state: str | None = NEW) -> None:
    """Deliver a message and record it as sent. `state` says how far an earlier try got.

    Raises `LedgerDamaged`, `MessageCollision` or `OSError`. Progress is saved on disk, so an interrupted
    delivery resumes when the agent next sends a message.
    """
    while state != PUBLISHED:
        step, after = STEPS[state]
        step(publication)
        runtime.crash_point(PUBLICATION[state, after])
        state = after


def recover(
    ledger: Ledger, index: ledger_documents.Index, recipients: Recipients, owner: str, runtime: Runtime
) -> tuple[ledger_documents.Index, ledger_documents.Record | None]:
    """Complete the sender's interrupted send, if there is one. Every new send calls this first.

    Args:
        recipients: A function that opens the mailboxes of a message's recipient.
        owner: The tag in the names of the sender's temporary files. Leftover ones are deleted.

    Returns:
        `(updated index, completed message)`. The message is None if there was nothing to complete.

    Raises:
        PendingStuck: The recipient cannot be found.

    May also raise `LedgerDamaged`, `MessageCollision` or `OSError`.
    """
    intent = ledger.intent()
    _sweep(ledger, owner, everywhere=intent.open)
    committed = _committed(ledger, index, intent)
    if committed is not None:
        ledger.sent.sync_file(INDEX)  # The writer may have crashed before syncing it.
        run_steps(Publication(ledger, index, committed, recipient=None), runtime, state="committed")
        return index, intent.record
    if intent.record is None:
        return index, None
    intent.require_consistent()
    publication = Publication(ledger, index, intent.record, recipient=None)
    row = ledger.row(intent.record.filename)
    if row is not None:
        if row != intent.record:
            raise LedgerDamaged(
                f"cannot resume an interrupted send: {ledger.sent.path}/messages/{row.filename}.json does "
                "not match the copy of the message in pending/"
            )
        run_steps(publication, runtime)  # The row proves that the message was delivered.
        return publication.index, intent.record
    with recipients(intent.record) as publication.recipient:
        if publication.recipient.inbox is not None:
            publication.recipient.inbox.sweep(owner)
        run_steps(publication, runtime)
    return publication.index, intent.record


def reserve(publication: Publication) -> None:
    """Begin a send by saving the message in `pending/`, so that it can be resumed after a crash.

    From here on, the message's content cannot change.
    """
    name = ledger_documents.digest(publication.record) + SUFFIX
    _ensure_file(
        publication.ledger.made(PENDING),
        name,
        publication.record,
        "the pending message exists with different content",
    )


def activate(publication: Publication) -> None:
    """Write `active.json`, which marks this message as the one being sent."""
    _ensure_file(
        publication.ledger.sent,
        ACTIVE,
        as_active(publication.record),
        "active.json exists with different content",
    )


def deliver(publication: Publication) -> None:
    """Write the message to the recipient's inbox, unless the recipient already has the message."""
    if publication.recipient is not None:
        publication.recipient.deliver(
            publication.record.filename, publication.record.rendered_message.encode()
        )


def record_row(publication: Publication) -> None:
    """After delivery, save a copy of the message in the sender's `sent/messages` directory."""
    directory = publication.ledger.made(MESSAGES)
    _ensure_file(
        directory,
        publication.record.filename + SUFFIX,
        publication.record,
        "a sent message exists with different content",
    )


def link_node(publication: Publication) -> None:
    """Write the message's entry in the sender's hash chain of sent messages.

    The entry is a file in `commits/` that points to the message and to the previous entry.
    """
    node = next_node(publication.index, publication.record)
    _ensure_file(
        publication.ledger.made(COMMITS),
        ledger_documents.digest(node) + SUFFIX,
        node,
        "a hash chain entry exists with different content",
    )


def commit_head(publication: Publication) -> None:
    """Mark the message as sent, by making it the newest entry in the sender's `index.json`."""
    node = next_node(publication.index, publication.record)
    if node.ordinal > ledger_documents.U64_MAX:
        raise LedgerDamaged(
            f"{publication.ledger.sent.where(INDEX)} is damaged: its message count would exceed 64 bits"
        )
    publication.index = ledger_documents.Index(
        version=1, since=publication.index.since, count=node.ordinal, tip=ledger_documents.digest(node)
    )
    publication.ledger.sent.replace(INDEX, ledger_documents.canonical_bytes(publication.index))


def publish_receipt(publication: Publication) -> None:
    """If the message has an idempotency key, write the file that maps the key to the message."""
    if publication.record.idempotency_key is not None:
        name = receipt_name(publication.record) + SUFFIX
        receipt = as_receipt(publication.record)
        _ensure_file(
            publication.ledger.made(KEYS),
            name,
            receipt,
            "an idempotency key file exists with different content",
        )


def clear_pending(publication: Publication) -> None:
    """Remove the temporary copy of a sent message from the sender's `pending/` directory."""
    publication.ledger.made(PENDING).remove(ledger_documents.digest(publication.record) + SUFFIX)


def clear_active(publication: Publication) -> None:
    """Finish a send by removing `active.json`, the file that marks the send as in progress.

    The removal is synced to disk, so that the file cannot reappear during the next send.
    """
    publication.ledger.sent.remove(ACTIVE)


# For each state, the step to run next and the state that follows it.
STEPS: Final[dict[str | None, tuple[Callable[[Publication], None], str]]] = {
    NEW: (reserve, "reserved"),
    "reserved": (activate, "active"),
    "active": (deliver, "delivered"),
    "delivered": (record_row, "recorded"),
    "recorded": (link_node, "linked"),
    "linked": (commit_head, "committed"),
    "committed": (publish_receipt, "receipted"),
    "receipted": (clear_pending, "cleared"),
    "cleared": (clear_active, PUBLISHED),
}


def _ensure_file(
    directory: Directory, name: str, document: ledger_documents.Document, collision: str
) -> None:
    """Durably write a document to a new file. If the file exists, check that it is identical and sync it.

    Raises `LedgerDamaged`, with `collision` as the message, if the existing file differs.
    """
    content = ledger_documents.canonical_bytes(document)
    try:
        directory.create(name, content)
    except FileExistsError:
        if directory.read(name) != content:
            raise LedgerDamaged(f"{collision}: {directory.where(name)}") from None
        directory.sync_file(name)


def _committed(
    ledger: Ledger, index: ledger_documents.Index, intent: Intent
) -> ledger_documents.Record | None:
    """If a send crashed after its message was recorded as sent, return that message.

    Only the send's final bookkeeping remains to be done. In all other cases, return None.
    """
    active = intent.active
    record = intent.record
    tip = ledger.tip(index) if intent.open else None
    newest = None if tip is None else tip[1]
    if active is not None and newest is not None and newest.filename == active.filename:
        if ledger_documents.digest(newest) != active.record_digest:
            raise LedgerDamaged(
                f"cannot resume an interrupted send: {ledger.sent.path}/active.json is damaged (it has the "
                f"wrong checksum for message {active.filename})"
            )
        if record is not None and record != newest:
            raise LedgerDamaged(
                f"cannot resume an interrupted send: {ledger.sent.path}/active.json does not match the "
                f"pending message in pending/{ledger_documents.digest(record)}.json"
            )
        return newest
    if active is not None and record is None:
        raise LedgerDamaged(
            f"cannot resume the interrupted send of {active.filename}, because its file in pending/ is "
            f"missing: {ledger.sent.path}/pending/{active.record_digest}.json"
        )
    if active is not None or record is None or ledger.row(record.filename) is None:
        return None
    require_newest(record, newest)
    return newest


def _sweep(ledger: Ledger, owner: str, *, everywhere: bool) -> None:
    """Remove the temporary files that crashed processes left in the sender's ledger.

    The large `messages/`, `commits/` and `keys/` directories are scanned only if `everywhere` is set. Set it
    after an interrupted send, the only case in which those directories can contain temporary files.
    """
    ledger.sent.sweep(owner)
    for name in (PENDING, MESSAGES, COMMITS, KEYS) if everywhere else (PENDING,):
        ledger.made(name).sweep(owner)
