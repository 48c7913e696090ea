"""Send a message: build its record, detect a duplicate, and publish it.

Each send first completes the sender's interrupted send, if there is one. One that cannot be completed blocks
the sender's later messages, until `abandon` gives up on it.

Mail is kept in files under one directory, the `Catalog`. A `Subject` is an agent with its directory there,
and a `Book` lists all agents. To publish a message is to deliver it and add its `Record` to the sender's
ledger of sent messages, by the steps in `publish.py`.

Why: docs/decisions/messages.md#choices-that-the-format-leaves-open
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from msgspec import UNSET, Struct

from tessera.core import limits
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState, NotFound, Unavailable
from tessera.messages import file_lock, ledger_documents, legacy_identities, message_text, naming, publish
from tessera.messages.address_book import RESOURCES, SENT, Book, Catalog, Subject, owner_tag
from tessera.messages.errors import LedgerDamaged, PendingStuck, Unattributed
from tessera.messages.ledger import ABANDONED, ACTIVE, PENDING, SUFFIX, Ledger, receipt_name
from tessera.messages.ledger_documents import Index, Record
from tessera.messages.mailboxes import Boxes
from tessera.messages.publish import recover

MESSAGE_TAGS_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Draft:
    """The unvalidated content of a message to send."""

    body: str
    subject: str | None = None
    in_reply_to: str | None = None
    tags: Sequence[str] = ()
    idempotency_key: str | None = None

    def validate(self) -> None:
        """Raise `InvalidRequest` if a header value is invalid or a size limit is exceeded."""
        naming.require_key(self.idempotency_key)
        naming.require_line(self.subject, "subject")
        naming.require_line(self.in_reply_to, "in_reply_to")
        if len(self.tags) > MESSAGE_TAGS_MAX:
            raise InvalidRequest(f"tags: more than {MESSAGE_TAGS_MAX} tags were given")
        for position, tag in enumerate(self.tags):
            naming.require_line(tag, f"tags[{position}]")
            if "," in tag or not tag.strip():
                raise InvalidRequest(f"tags[{position}]: a tag cannot be blank or contain a comma")
        try:
            size = len(self.body.encode())
        except UnicodeEncodeError as error:
            raise InvalidRequest("body: contains a lone surrogate, which is not valid Unicode") from error
        if size > limits.MESSAGE_BODY_BYTES_MAX:
            raise InvalidRequest(f"body: larger than {limits.MESSAGE_BODY_BYTES_MAX:,} bytes")

    def render(self, from_: str, from_id: str | None) -> str:
        """Return the text to deliver, given the sender's address and id."""
        return message_text.render(
            from_,
            self.body,
            from_id=from_id,
            subject=self.subject,
            in_reply_to=self.in_reply_to,
            tags=[tag.strip() for tag in self.tags],
            idempotency_key=self.idempotency_key,
        )


@dataclass(frozen=True, slots=True)
class Sender:
    """The sender of a message, with its record of sent messages (`ledger`) locked for writing."""

    catalog: Catalog
    subject: Subject
    ledger: Ledger
    index: Index
    contested: legacy_identities.Contested = field(default_factory=dict)  # old names that agents shared


def send(catalog: Catalog, book: Book, sender: Subject, to: Subject, draft: Draft) -> str:
    """Deliver a message from one agent to another and return its filename.

    Repeating a send with the same idempotency key returns the original filename and sends nothing. Reusing a
    key for different content raises `IdempotencyConflict`. Without a key, a retry is recognized only while
    the original message is still in `pending/`.

    Raises `Unavailable` after a disk error, in which case it is safe to send again. May also raise
    `PendingStuck`, `LedgerDamaged` or `MessageCollision`.
    """
    for subject in (sender, to):
        _require_current(subject)
    try:
        with (
            _locked_sender(catalog, book, sender) as (locked, recovered),
            catalog.directory(to, catalog.temps_of(sender)) as home,
            Boxes.make(home) as boxes,
        ):
            record = _record(locked, to, draft, boxes)
            earlier = _duplicate_of(locked, record, recovered)
            if earlier is not None:
                return earlier
            _publish(locked, record, boxes)
            return record.filename
    except OSError as error:
        detail = f"the message may not have been sent: {error.strerror}; send it again to resume"
        raise Unavailable(detail) from error


def _publish(locked: Sender, record: Record, boxes: Boxes) -> None:
    """Deliver a new message and record it as sent.

    A disk error is ignored once the message has left `pending/`. The message is durable by then, and a retry
    without an idempotency key would deliver it twice. The next send finishes the cleanup.
    """
    ledger = locked.ledger
    try:
        publish.run_steps(publish.Publication(ledger, locked.index, record, boxes), locked.catalog.runtime)
    except OSError:
        if ledger.row(record.filename) is None or ledger.intent().record is not None:
            raise


def _require_current(subject: Subject) -> None:
    if subject.agent.id is None:
        raise InvalidState(f"agent {subject.agent.shown} has no id yet: run `tessera mail migrate-ids`")
    if subject.agent.retired:
        raise InvalidState(f"agent {subject.agent.known_id} is retired, so it cannot send or receive mail")


@contextmanager
def _locked_sender(catalog: Catalog, book: Book, sender: Subject) -> Iterator[tuple[Sender, Record | None]]:
    """Context manager that locks the sender's message history and completes any interrupted send.

    Yields `(sender, recovered)`. `recovered` is the interrupted send's message, or None.
    """
    with (
        catalog.directory(sender, catalog.temps_of(sender)) as home,
        home.make_sub(RESOURCES) as resources,
        resources.make_sub(SENT) as sent,
        file_lock.exclusive(sent, catalog.runtime),
        Ledger(sent) as ledger,
    ):
        if ledger.index() is None:  # The process that created these directories may not have synced them.
            home.sync()
            resources.sync()
        contested = catalog.contested()
        recipients = partial(_recipient_boxes, catalog, book, sender, contested)
        index = publish.open_coverage(ledger, catalog.runtime)
        index, recovered = recover(ledger, index, recipients, owner_tag(sender), catalog.runtime)
        yield Sender(catalog, sender, ledger, index, contested), recovered


@contextmanager
def _recipient_boxes(
    catalog: Catalog, book: Book, sender: Subject, contested: legacy_identities.Contested, record: Record
) -> Iterator[Boxes]:
    """Context manager that opens the recipient's mailboxes, to resume an interrupted send.

    Raises `PendingStuck` if the send cannot be resumed because the recipient is unknown or gone.
    """
    try:
        to = _recipient_of(record, book, contested, catalog.path)
    except (LookupError, InvalidState, Unattributed) as error:
        raise _stuck_error(record, str(error)) from error
    try:
        home = catalog.directory(to, catalog.temps_of(sender))
    except FileNotFoundError as error:
        raise _stuck_error(record, f"the recipient's directory {to.place} no longer exists") from error
    with home, Boxes.make(home, sync=True) as boxes:
        yield boxes


def _recipient_of(
    record: Record, book: Book, contested: legacy_identities.Contested, catalog: str
) -> Subject:
    """Return the agent that a message record is addressed to, matched by id.

    Raises:
        LookupError: No agent has the id, or several do.
        InvalidState: The record's `to_kind` is not `agent`.
        Unattributed: The record predates agent ids, and its recipient's name is ambiguous.
    """
    party = legacy_identities.attribute(
        record.to, record.to_kind, record.version, owner=None, contested=contested
    )
    if party.id is None:
        raise Unattributed(
            f"{record.to!r} is an old name that two agents shared, so the recipient is unknown"
        )
    if party.kind != "agent":
        raise InvalidState(f"{record.to!r} is a {party.kind} address, not an agent")
    matches = [subject for subject in book.subjects if subject.agent.known_id == party.id]
    if len(matches) != 1:
        raise LookupError(
            f"expected one agent with the id {party.id!r} in {catalog}, but found {len(matches)}"
        )
    return matches[0]


def _stuck_error(record: Record, reason: str) -> PendingStuck:
    """Build the error for an interrupted send that cannot be finished, with advice on fixing it."""
    return PendingStuck(
        f"an interrupted message {record.filename} to {record.to!r} cannot be finished: {reason}. "
        "Restore its recipient, or abandon it with `tessera mail abandon`"
    )


def _record(locked: Sender, to: Subject, draft: Draft, boxes: Boxes) -> Record:
    """Build a message's record, with its sender, recipient, filename and rendered text.

    The fields are parsed back from the rendered text so that they match what the recipient reads.
    """
    agent = locked.subject.agent
    recipient = to.agent
    rendered = draft.render(agent.shown, agent.id)
    parsed = message_text.parse(rendered)
    filename = _unused_filename(locked, boxes)
    return Record(
        version=2,
        filename=filename,
        ts=naming.filename_ms(filename),
        from_=agent.known_id,
        to=recipient.known_id,
        subject=parsed.subject,
        in_reply_to=parsed.in_reply_to,
        tags=parsed.tags,
        priority=parsed.priority,
        idempotency_key=parsed.idempotency_key,
        body=parsed.body,
        rendered_message=rendered,
        from_address=agent.bus_address or UNSET,
        to_address=recipient.bus_address or UNSET,
        from_kind="agent",
        to_kind="agent",
    )


def _unused_filename(locked: Sender, boxes: Boxes) -> str:
    """Generate a timestamped message filename that neither the sender nor the recipient has used."""
    runtime = locked.catalog.runtime
    for _ in range(limits.MESSAGE_NAMES_MAX):
        now_ms = max(runtime.now_us() // 1_000, locked.index.since)
        filename = naming.fresh_filename(now_ms, runtime.token())
        if locked.ledger.row(filename) is None and not boxes.has(filename):
            return filename
    raise Unavailable(
        "the message was not sent, because no unused filename could be found for it: try again",
        definite=True,
    )


def _duplicate_of(locked: Sender, record: Record, recovered: Record | None) -> str | None:
    """If this message was already sent, return the original's filename. Otherwise return None.

    A message with an idempotency key is looked up by that key. A message without one counts as a duplicate
    only if it matches `recovered`, the message of an interrupted send that was just completed.
    """
    if record.idempotency_key is None:
        return recovered.filename if recovered and _is_same_message(locked, recovered, record) else None
    receipt = locked.ledger.receipt(receipt_name(record))
    if receipt is None:
        return None
    row = locked.ledger.row(receipt.filename)
    if row is None or ledger_documents.digest(row) != receipt.record_digest:
        raise LedgerDamaged(
            "cannot check whether this message was already sent: "
            f"{locked.ledger.sent.path}/keys/{receipt_name(record)}.json points to "
            f"messages/{receipt.filename}.json, which is missing or modified"
        )
    if not _is_same_message(locked, row, record):
        raise IdempotencyConflict(
            "the idempotency key was already used for a different message: choose a new key"
        )
    return row.filename


def _is_same_message(locked: Sender, earlier: Record, record: Record) -> bool:
    """Return True if two records have the same sender, recipient and content.

    Agents are compared by id, so a retry still matches after an agent's address changes. The rendered text is
    not compared, because it contains addresses.
    """
    return _compared_fields(locked, earlier) == _compared_fields(locked, record)


def _compared_fields(locked: Sender, record: Record) -> tuple[object, ...]:
    owner = locked.subject.agent.known_id
    contested = locked.contested
    return (
        legacy_identities.attribute(record.from_, record.from_kind, record.version, owner, contested),
        legacy_identities.attribute(
            record.to, record.to_kind, record.version, owner=None, contested=contested
        ),
        record.subject,
        record.in_reply_to,
        record.tags,
        record.priority,
        record.idempotency_key,
        record.body,
    )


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
            file_lock.exclusive(sent, catalog.runtime),
            Ledger(sent) as ledger,
        ):
            record = _in_flight(ledger)
            delivered = _delivered(catalog, record)
            if not dry_run:
                _move_to_abandoned(ledger, record)
                catalog.runtime.crash_point("message.abandoned")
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
        to = _recipient_of(record, catalog.book(), catalog.contested(), catalog.path)
        with catalog.directory(to) as home, Boxes.open(home) as boxes:
            return boxes.has(record.filename)
    return None


def _move_to_abandoned(ledger: Ledger, record: ledger_documents.Record) -> None:
    """Delete `active.json`, then move `record` from the `pending` directory to `abandoned`.

    In the opposite order, a crash could leave `active.json` pointing to a missing file.
    """
    pending = ledger.directory(PENDING)
    assert pending is not None
    ledger.sent.remove(ACTIVE)
    with ledger.sent.make_sub(ABANDONED, sync=True) as abandoned:
        pending.move_to(ledger_documents.digest(record) + SUFFIX, abandoned)
