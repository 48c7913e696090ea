"""The `abandon` operation, which gives up on an interrupted send that cannot be completed.

Such a send blocks the sender's later messages until it is abandoned.
"""

from __future__ import annotations

from contextlib import suppress

from msgspec import Struct

from tessera.core.errors import InvalidState, NotFound, Unavailable
from tessera.messages import file_lock, ledger_documents, sending
from tessera.messages.address_book import RESOURCES, SENT, Catalog
from tessera.messages.agents import Subject
from tessera.messages.errors import Unattributed
from tessera.messages.ledger import ABANDONED, ACTIVE, PENDING, SUFFIX, Ledger
from tessera.messages.mailboxes import Boxes


class AbandonedMessage(Struct, frozen=True):
    """The result of `abandon`: the message whose send was interrupted.

    The interruption may have come after delivery. `delivered` says whether the recipient has the message, and
    is None if the recipient's mailboxes cannot be checked.
    """

    filename: str
    to: str
    subject: str | None
    body: str
    delivered: bool | None


def abandon(catalog: Catalog, sender: Subject, *, dry_run: bool = False) -> AbandonedMessage:
    """Move the sender's unfinished message to `sent/abandoned` and return the message's details.

    With `dry_run`, nothing is moved. A copy that was already delivered stays with the recipient.

    Raises `NotFound` if there is no unfinished message. Raises `InvalidState` if the message was already
    delivered and saved as sent. May also raise `LedgerDamaged` or `Unavailable`.
    """
    try:
        with (
            catalog.directory(sender, catalog.temps_of(sender)) as home,
            home.sub(RESOURCES) as resources,
            resources.sub(SENT) as sent,
            file_lock.exclusive_lock(sent, catalog.runtime),
            Ledger(sent) as ledger,
        ):
            record = _in_flight(ledger)
            delivered = _delivered(catalog, record)
            if not dry_run:
                _move(ledger, record)
                catalog.runtime.reach("message.abandoned")
            return AbandonedMessage(record.filename, record.to, record.subject, record.body, delivered)
    except FileNotFoundError as error:
        raise NotFound(f"nothing to abandon: agent {sender.agent.shown} has never sent anything") from error
    except OSError as error:
        raise Unavailable(f"could not abandon the interrupted send: {error.strerror}") from error


def _in_flight(ledger: Ledger) -> ledger_documents.Record:
    intent = ledger.intent()
    if intent.record is None:
        raise NotFound("nothing to abandon: the agent has no partly sent message")
    intent.require_consistent()
    if ledger.row(intent.record.filename) is not None:
        raise InvalidState(
            f"there is no need to abandon message {intent.record.filename}: it was already delivered"
        )
    return intent.record


def _delivered(catalog: Catalog, record: ledger_documents.Record) -> bool | None:
    with suppress(LookupError, InvalidState, Unattributed, OSError):
        to = sending.recipient_of(record, catalog.book(), catalog.contested(), catalog.path)
        with catalog.directory(to) as home, Boxes.open(home) as boxes:
            return boxes.has(record.filename)
    return None


def _move(ledger: Ledger, record: ledger_documents.Record) -> None:
    """Delete `active.json`, then move `record` from the `pending` directory to `abandoned`.

    In the opposite order, a crash could leave `active.json` pointing to a missing file.
    """
    pending = ledger.directory(PENDING)
    assert pending is not None
    ledger.sent.remove(ACTIVE)
    with ledger.sent.make_sub(ABANDONED, sync=True) as abandoned:
        pending.move_to(ledger_documents.digest(record) + SUFFIX, abandoned)
