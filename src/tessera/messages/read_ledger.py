"""Read an agent's history of sent messages, validating every file in its sent-message ledger.

A read never writes. It raises `LedgerDamaged` if any file is missing, unexpected, substituted, corrupt or
unreadable.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from tessera.messages import file_lock, ledger_documents
from tessera.messages.address_book import RESOURCES, SENT, Catalog
from tessera.messages.agents import Subject
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged
from tessera.messages.json_rows import Coverage, Partial, Since, Unavailable
from tessera.messages.ledger import (
    COMMITS,
    KEYS,
    MESSAGES,
    Intent,
    Ledger,
    as_receipt,
    next_node,
    receipt_name,
    require_newest,
)

_TRIES: Final = 3  # Attempts at an unlocked read that races with ledger creation.


@dataclass(frozen=True, slots=True)
class History:
    """An agent's sent messages, sorted by time and filename.

    `coverage` says when the recording of sent messages began, and whether an unfinished send may be missing
    from `rows`.
    """

    coverage: Coverage
    rows: list[ledger_documents.Record] = field(default_factory=list)


@dataclass(slots=True)
class Chain:
    """An agent's sent messages, as read from the hash chain that links each one to its predecessor.

    Attributes:
        rows: The messages, keyed by filename and newest first.
        nodes: The hashes of the chain's entries.
    """

    rows: dict[str, ledger_documents.Record] = field(default_factory=dict)
    nodes: set[str] = field(default_factory=set)

    @property
    def newest(self) -> ledger_documents.Record | None:
        """The last message that was recorded as sent, or None if there is none."""
        return next(iter(self.rows.values()), None)


def read(catalog: Catalog, subject: Subject) -> History:
    """Read an agent's sent history. Raises `LedgerDamaged`, or `Unavailable` on a lock timeout."""
    try:
        with catalog.directory(subject) as home:
            return _read_home(catalog, home)
    except OSError as error:
        named = f" {error.filename}" if error.filename else ""
        detail = f"the sent ledger of {subject.agent.shown} is unreadable:{named} {error.strerror}"
        raise LedgerDamaged(detail) from error


def _read_home(catalog: Catalog, home: Directory) -> History:
    resources = home.sub_or_none(RESOURCES)
    if resources is None:
        return History(Unavailable())
    with resources:
        sent = resources.sub_or_none(SENT)
    if sent is None:
        return History(Unavailable())
    with sent:
        for _ in range(_TRIES):
            with file_lock.shared(sent, catalog.runtime) as held, Ledger(sent) as ledger:
                try:
                    return walk(ledger)
                except LedgerDamaged:
                    if held or not sent.has(file_lock.NAME):
                        raise  # Otherwise a writer started during the read, so retry.
    raise LedgerDamaged(
        f"could not read the sent messages, because the lock file {sent.where(file_lock.NAME)} kept "
        "changing: try again"
    )


def walk(ledger: Ledger) -> History:
    """Validate an agent's ledger files and return the messages that the agent has sent.

    The caller must hold the ledger's lock. Raises `LedgerDamaged` or `OSError`.
    """
    index = ledger.index()
    if index is None:
        ledger.require_empty()
        return History(Unavailable())
    intent = ledger.intent()
    intent.require_consistent()
    chain = _chain(ledger, index)
    is_cleanup = _is_cleanup(ledger, intent, chain)
    _check_intent(intent, chain)
    _check_rows(ledger, intent, index, chain)
    _check_receipts(ledger, intent, chain)
    rows = sorted(chain.rows.values(), key=lambda row: (row.ts, row.filename))
    partial = intent.open and not is_cleanup
    return History(Partial(index.since, 1) if partial else Since(index.since), rows)


def _chain(ledger: Ledger, index: ledger_documents.Index) -> Chain:
    """Follow the hash chain back from its newest node, checking that it has exactly `index.count` nodes."""
    chain = Chain()
    name = index.tip
    for ordinal in range(index.count, 0, -1):
        if name is None:
            raise LedgerDamaged(
                f"some sent messages are missing: {ledger.sent.path}/index.json counts {index.count}, but "
                f"the history has only {index.count - ordinal}"
            )
        node = ledger.node(name)
        if node is None:
            raise LedgerDamaged(
                f"the history of sent messages is damaged: {ledger.sent.path}/commits/{name}.json is missing"
            )
        if node.ordinal != ordinal:
            raise LedgerDamaged(
                f"the history of sent messages is damaged: {ledger.sent.path}/commits/{name}.json has "
                f"position {node.ordinal}, expected {ordinal}"
            )
        if node.filename in chain.rows:
            raise LedgerDamaged(
                "the history of sent messages is damaged, because it lists a message twice: "
                f"{ledger.sent.path}/commits/{name}.json repeats {node.filename}"
            )
        chain.rows[node.filename] = ledger.committed_row(node)
        chain.nodes.add(name)
        name = node.previous
    if name is not None:
        raise LedgerDamaged(
            "the history of sent messages is damaged: it has more entries than the count in "
            f"{ledger.sent.path}/index.json, including commits/{name}.json"
        )
    return chain


def _is_cleanup(ledger: Ledger, intent: Intent, chain: Chain) -> bool:
    """Return True if a message is recorded as sent, but its copy in `pending/` is not deleted yet."""
    record = intent.record
    if record is None or intent.active is not None or ledger.row(record.filename) is None:
        return False
    require_newest(record, chain.newest)
    return True


def _check_intent(intent: Intent, chain: Chain) -> None:
    """Raise `LedgerDamaged` if the marker of a send in progress does not match a known message.

    The marker (`intent.active`) must refer to the unsent message in `intent.record`, or to the newest message
    in `chain`. The latter happens if a send crashed just before removing the marker.
    """
    active = intent.active
    if active is None:
        return
    if active.filename not in chain.rows:
        if intent.record is None:
            raise LedgerDamaged(
                f"the content of the partly sent message {active.filename} is lost: the file "
                f"pending/{active.record_digest}.json is missing"
            )
        return
    assert chain.newest is not None
    if chain.newest.filename != active.filename:
        raise LedgerDamaged(
            f"the sender's active.json is out of date: it marks {active.filename} as being sent, but that "
            "message and later ones have already been sent"
        )
    if ledger_documents.digest(chain.newest) != active.record_digest:
        raise LedgerDamaged(
            "the sender's active.json is damaged: its hash does not match the sent message in "
            f"messages/{active.filename}.json"
        )


def _check_rows(ledger: Ledger, intent: Intent, index: ledger_documents.Index, chain: Chain) -> None:
    """Check that the sender's `messages/` and `commits/` directories contain no stray files.

    Each file must belong to a sent message (`chain`) or to the message being sent (`intent`).
    """
    explained = chain.nodes
    for filename in ledger.stems(MESSAGES, "sent record"):
        if filename in chain.rows:
            continue
        if intent.active is None or filename != intent.active.filename:
            raise LedgerDamaged(
                f"the history of sent messages does not list message {filename}, although "
                f"{ledger.sent.path}/messages/{filename}.json exists: if index.json was replaced by an "
                "older copy, restore the newest one"
            )
        extra = ledger.row(filename)
        if extra is None or ledger_documents.digest(extra) != intent.active.record_digest:
            raise LedgerDamaged(
                f"the files of an interrupted send disagree: {ledger.sent.path}/active.json does not match "
                f"the partly sent message in messages/{filename}.json"
            )
        explained = explained | {ledger_documents.digest(next_node(index, extra))}
    for name in ledger.stems(COMMITS, "hash chain entry"):
        if name not in explained:
            raise LedgerDamaged(
                f"unexpected file {ledger.sent.path}/commits/{name}.json: it is not part of the agent's "
                "history of sent messages"
            )


def _check_receipts(ledger: Ledger, intent: Intent, chain: Chain) -> None:
    """Check that each idempotency key used by a sent message has a matching file in `keys/`.

    The file may be missing while the message is still being sent. Any other missing, extra or mismatched file
    raises `LedgerDamaged`.
    """
    in_flight = {document.filename for document in (intent.active, intent.record) if document is not None}
    keyed = [row for row in chain.rows.values() if row.idempotency_key is not None]
    expected = {receipt_name(row): row for row in keyed}
    found = set(ledger.stems(KEYS, "idempotency key file"))
    for name in found:
        receipt = ledger.receipt(name)
        if name not in expected:
            raise LedgerDamaged(
                f"unexpected file {ledger.sent.path}/keys/{name}.json: it records an idempotency key for a "
                "message that is not in the agent's history"
            )
        if receipt != as_receipt(expected[name]):
            raise LedgerDamaged(
                f"{ledger.sent.path}/keys/{name}.json is damaged: it does not match the sent message "
                f"{expected[name].filename}"
            )
    for row in keyed:
        name = receipt_name(row)
        if expected[name] is not row or (name not in found and row.filename not in in_flight):
            raise LedgerDamaged(
                f"the file that records the idempotency key of message {row.filename} is missing: expected "
                f"it at {ledger.sent.path}/keys/{name}.json"
            )
