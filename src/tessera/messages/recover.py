"""Crash recovery, which determines how far an interrupted send got and completes it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

from tessera.core.runtime import Runtime
from tessera.messages import ledger_documents, publish
from tessera.messages.errors import LedgerDamaged
from tessera.messages.ledger import COMMITS, INDEX, KEYS, MESSAGES, PENDING, Intent, Ledger, require_newest
from tessera.messages.mailboxes import Boxes

Recipients = Callable[[ledger_documents.Record], AbstractContextManager[Boxes]]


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
        ledger.sent.sync_file(INDEX)  # The writer may have crashed before syncing the head.
        publish.run_steps(publish.Publication(ledger, index, committed, None), runtime, "committed")
        return index, intent.record
    if intent.record is None:
        return index, None
    intent.require_consistent()
    publication = publish.Publication(ledger, index, intent.record, None)
    row = ledger.row(intent.record.filename)
    if row is not None:
        if row != intent.record:
            raise LedgerDamaged(
                f"cannot resume an interrupted send: {ledger.sent.path}/messages/{row.filename}.json does "
                "not match the copy of the message in pending/"
            )
        publish.run_steps(publication, runtime)  # The row proves that the message was delivered.
        return publication.index, intent.record
    with recipients(intent.record) as publication.recipient:
        _sweep_inbox(publication.recipient, owner)
        publish.run_steps(publication, runtime)
    return publication.index, intent.record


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


def _sweep_inbox(recipient: Boxes, owner: str) -> None:
    if recipient.inbox is not None:
        recipient.inbox.sweep(owner)
