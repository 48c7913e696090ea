"""Read and verify an agent's history of sent messages, validating every file in its ledger.

A read never writes. It raises `LedgerDamaged` if any file is missing, unexpected, substituted, corrupt or
unreadable.

The messages are streamed, so that memory does not grow with the ledger. To find stray files without
remembering every name, a checksum of the names in each directory is compared with one of the expected names.

`ledger.py` describes the files. A row is the saved copy of a message, a receipt maps its idempotency key to
it, and the `Intent` is the saved state of an unfinished send.
"""

from __future__ import annotations

import hashlib
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.messages import file_lock, ledger_documents, legacy_identities, message_text, naming
from tessera.messages.address_book import RESOURCES, SENT, Catalog, Subject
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
from tessera.messages.ledger_documents import Index, Record

_TRIES: Final = 3  # Attempts at an unlocked read that races with ledger creation.
_LABELS: Final = {MESSAGES: "sent record", COMMITS: "hash chain entry", KEYS: "idempotency key file"}
Summary = TypeVar("Summary")


@dataclass(frozen=True, slots=True)
class History(Generic[Summary]):
    """A summary of an agent's sent messages.

    `coverage` says when the recording of sent messages began, and whether an unfinished send may be missing.
    """

    coverage: Coverage
    summary: Summary


def read(
    catalog: Catalog, subject: Subject, summarize: Callable[[Iterable[Record]], Summary]
) -> History[Summary]:
    """Validate an agent's ledger, and pass its messages to `summarize`, starting with the last one sent.

    `summarize` may be called again if a writer interferes. Raises `LedgerDamaged`, or `Unavailable` on a lock
    timeout.
    """
    try:
        with catalog.directory(subject) as home:
            return _read_home(catalog, home, summarize) or History(Unavailable(), summarize(()))
    except OSError as error:
        named = f" {error.filename}" if error.filename else ""
        detail = f"the sent ledger of {subject.agent.shown} is unreadable:{named} {error.strerror}"
        raise LedgerDamaged(detail) from error


class AgentReport(Struct, frozen=True):
    """The result of checking one agent's history of sent messages for damage.

    `coverage` says whether the history is complete. An interrupted send makes it `partial`, which is not
    damage: the agent recovers automatically before its next message.
    """

    id: str
    address: str | None
    ok: bool
    coverage: Coverage | None
    messages: int
    error: str | None


class Report(Struct, frozen=True):
    """The result of checking all agents' sent messages, as printed by `verify --json`."""

    ok: bool
    agents: list[AgentReport]
    faults: list[str]


def verify(catalog: Catalog, subjects: Iterable[Subject]) -> Iterator[AgentReport]:
    """Check the sent-message files of each agent in `subjects`, and yield one report per agent."""
    contested = catalog.contested()
    for subject in subjects:
        yield _report(catalog, subject, contested)


def _read_home(
    catalog: Catalog, home: Directory, summarize: Callable[[Iterable[Record]], Summary]
) -> History[Summary] | None:
    resources = home.sub_or_none(RESOURCES)
    if resources is None:
        return None
    with resources:
        sent = resources.sub_or_none(SENT)
    if sent is None:
        return None
    with sent:
        for _ in range(_TRIES):
            with file_lock.shared(sent, catalog.runtime) as held, Ledger(sent) as ledger:
                try:
                    return _walk(ledger, summarize)
                except LedgerDamaged:
                    if held or not sent.has(file_lock.NAME):
                        raise  # Otherwise a writer started during the read, so retry.
    raise LedgerDamaged(
        f"could not read the sent messages, because the lock file {sent.where(file_lock.NAME)} kept "
        "changing: try again"
    )


def _walk(ledger: Ledger, summarize: Callable[[Iterable[Record]], Summary]) -> History[Summary] | None:
    """Validate a ledger, whose lock the caller holds. Return None if it has no index."""
    index = ledger.index()
    if index is None:
        ledger.require_empty()
        return None
    intent = ledger.intent()
    intent.require_consistent()
    chain = _Chain(ledger, index, intent)
    rows = chain.rows()
    summary = summarize(rows)
    deque(rows, maxlen=0)  # exhaust the iterator, to validate the rows that `summarize` did not read
    is_cleanup = _only_cleanup_remains(ledger, intent, chain)
    _check_intent(intent, chain)
    chain.check_directories()
    partial = intent.open and not is_cleanup
    return History(Partial(index.since, pending=1) if partial else Since(index.since), summary)


class _Chain:
    """One pass over the hash chain, which links each sent message to its predecessor.

    Attributes:
        newest: The last message that was recorded as sent, or None if there is none.
        has_active: True if the chain includes the message that `active.json` marks as being sent.
    """

    def __init__(self, ledger: Ledger, index: Index, intent: Intent) -> None:
        self._ledger = ledger
        self._index = index
        self._intent = intent
        self._checksums = dict.fromkeys(_LABELS, 0)
        self.newest: Record | None = None
        self.has_active = False

    def rows(self) -> Iterator[Record]:
        """Yield the messages, newest first."""
        active = self._intent.active
        for name, row in _entries(self._ledger, self._index):
            self.newest = self.newest or row
            if active is not None and active.filename == row.filename:
                self.has_active = True
            for directory, stem in self._files(name, row):
                self._checksums[directory] += _checksum(stem)
            yield row

    def check_directories(self) -> None:
        """Check that each file belongs to a sent message or to the one being sent. Call it after `rows`."""
        unfinished = self._unfinished_files()
        for directory, label in _LABELS.items():
            stems = (
                stem for stem in self._ledger.stems(directory, label) if stem != unfinished.get(directory)
            )
            if sum(map(_checksum, stems)) != self._checksums[directory]:
                raise LedgerDamaged(self._difference(directory, unfinished.get(directory)))

    def _files(self, name: str, row: Record) -> Iterator[tuple[str, str]]:
        """Yield the directory and the name of each file of a message, whose chain entry is `name`."""
        yield COMMITS, name
        yield MESSAGES, row.filename
        if row.idempotency_key is not None and _has_receipt(self._ledger, self._intent, row):
            yield KEYS, receipt_name(row)

    def _unfinished_files(self) -> dict[str, str]:
        """Return, by directory, the files that an interrupted send may have added beside the chain."""
        active = self._intent.active
        if active is None or self.has_active or (extra := self._ledger.row(active.filename)) is None:
            return {}
        if ledger_documents.digest(extra) != active.record_digest:
            raise LedgerDamaged(
                f"the files of an interrupted send disagree: {self._ledger.sent.path}/active.json does not "
                f"match the partly sent message in messages/{active.filename}.json"
            )
        return {MESSAGES: active.filename, COMMITS: ledger_documents.digest(next_node(self._index, extra))}

    def _difference(self, directory: str, unfinished: str | None) -> str:
        """Describe how a directory differs from the chain. This holds the directory's names in memory."""
        ledger = self._ledger
        path = f"{ledger.sent.path}/{directory}"
        files = (file for entry in _entries(ledger, self._index) for file in self._files(*entry))
        expected = Counter(stem for place, stem in files if place == directory)
        if repeated := [stem for stem, times in expected.items() if times > 1]:
            return f"the history of sent messages is damaged, because it lists a message twice: {repeated[0]}"
        on_disk = ledger.stems(directory, _LABELS[directory])
        stray = min((stem for stem in on_disk if stem not in expected and stem != unfinished), default=None)
        if stray is None:
            return f"the files in {path} changed while they were read: try again"
        if directory == MESSAGES:
            return (
                f"the history of sent messages does not list message {stray}, although {path}/{stray}.json "
                "exists: if index.json was replaced by an older copy, restore the newest one"
            )
        if directory == KEYS:
            ledger.receipt(stray)  # raises if the file is also damaged
            return (
                f"unexpected file {path}/{stray}.json: it records an idempotency key for a message that is "
                "not in the agent's history"
            )
        return f"unexpected file {path}/{stray}.json: it is not part of the agent's history of sent messages"


def _checksum(name: str) -> int:
    return int.from_bytes(hashlib.sha256(name.encode()).digest())


def _entries(ledger: Ledger, index: Index) -> Iterator[tuple[str, Record]]:
    """Yield each chain entry's digest and message, newest first. There must be exactly `index.count`."""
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
        yield name, ledger.committed_row(node)
        name = node.previous
    if name is not None:
        raise LedgerDamaged(
            "the history of sent messages is damaged: it has more entries than the count in "
            f"{ledger.sent.path}/index.json, including commits/{name}.json"
        )


def _only_cleanup_remains(ledger: Ledger, intent: Intent, chain: _Chain) -> bool:
    """Return True if a message is recorded as sent, but its copy in `pending/` is not deleted yet."""
    record = intent.record
    if record is None or intent.active is not None or ledger.row(record.filename) is None:
        return False
    require_newest(record, chain.newest)
    return True


def _check_intent(intent: Intent, chain: _Chain) -> None:
    """Raise `LedgerDamaged` if the marker of a send in progress does not match a known message.

    The marker (`intent.active`) must refer to the unsent message in `intent.record`, or to the newest message
    in `chain`. The latter happens if a send crashed just before removing the marker.
    """
    active = intent.active
    if active is None:
        return
    if not chain.has_active:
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


def _has_receipt(ledger: Ledger, intent: Intent, row: Record) -> bool:
    """Return True if `keys/` has the file for a message's idempotency key.

    The file may be missing only while the message is still being sent. Otherwise, a missing or mismatched
    file raises `LedgerDamaged`.
    """
    name = receipt_name(row)
    receipt = ledger.receipt(name)
    if receipt is None:
        if any(
            unfinished is not None and unfinished.filename == row.filename
            for unfinished in (intent.active, intent.record)
        ):
            return False
        raise LedgerDamaged(
            f"the file that records the idempotency key of message {row.filename} is missing: expected "
            f"it at {ledger.sent.path}/keys/{name}.json"
        )
    if receipt != as_receipt(row):
        raise LedgerDamaged(
            f"{ledger.sent.path}/keys/{name}.json is damaged: it does not match the sent message "
            f"{row.filename}"
        )
    return True


def _report(catalog: Catalog, subject: Subject, contested: legacy_identities.Contested) -> AgentReport:
    agent = subject.agent

    def audited(rows: Iterable[Record]) -> int:
        count = 0
        for row in rows:
            _audit(row, agent.known_id, contested)
            count += 1
        return count

    try:
        history = read(catalog, subject, audited)
    except TesseraError as error:
        return AgentReport(
            agent.known_id, agent.bus_address, ok=False, coverage=None, messages=0, error=error.detail
        )
    return AgentReport(
        agent.known_id,
        agent.bus_address,
        ok=True,
        coverage=history.coverage,
        messages=history.summary,
        error=None,
    )


def _audit(row: Record, owner: str, contested: legacy_identities.Contested) -> None:
    """Raise `LedgerDamaged` if a sent message's metadata is wrong.

    The sender must be `owner`, the time must match the filename, and fields such as the subject must match
    the delivered text.
    """
    parsed = message_text.parse(row.rendered_message)
    sender = legacy_identities.attribute(row.from_, row.from_kind, row.version, owner, contested)
    wrong = [
        name
        for name, agrees in {
            "ts": row.ts == naming.filename_ms(row.filename),
            "from": sender.id == owner,
            "subject": row.subject == parsed.subject,
            "inReplyTo": row.in_reply_to == parsed.in_reply_to,
            "tags": row.tags == parsed.tags,
            "idempotencyKey": row.idempotency_key == parsed.idempotency_key,
            "body": row.body == parsed.body,
        }.items()
        if not agrees
    ]
    if wrong:
        raise LedgerDamaged(
            f"messages/{row.filename}.json is damaged: these fields do not match the message's text, "
            f"filename or sender: {', '.join(wrong)}"
        )
