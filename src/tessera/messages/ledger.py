"""Read and validate an agent's ledger, the tamper-evident record of the messages that it sent.

The ledger is the agent's `resources/sent` directory:

- `index.json`: the start time, the message count and the newest entry of the hash chain
- `active.json`: the filename and hash of the message that is being sent
- `pending/`: the content of the message that is being sent
- `messages/`: a copy of each sent message
- `commits/`: the hash chain, with one entry per sent message
- `keys/`: one file per idempotency key, which points to the message sent with that key

In the code, a file in `messages/` is a row, one in `commits/` is a node, and one in `keys/` is a receipt. The
tip is the newest node, and the `Intent` is what `active.json` and `pending/` hold.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from tessera.messages import ledger_documents, naming
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged
from tessera.messages.ledger_documents import Active, Index, Node, Receipt, Record

INDEX: Final = "index.json"
ACTIVE: Final = "active.json"
PENDING: Final = "pending"
MESSAGES: Final = "messages"
COMMITS: Final = "commits"
KEYS: Final = "keys"
ABANDONED: Final = "abandoned"
SUFFIX: Final = ".json"


@dataclass(frozen=True, slots=True)
class Intent:
    """What is saved on disk about a send in progress, so that it can be resumed after a crash.

    Attributes:
        active: The message's filename and hash, or None if `active.json` is absent.
        record: The full message, or None if `pending/` is empty.
    """

    active: Active | None = None
    record: Record | None = None

    @property
    def open(self) -> bool:
        """True if a send has started and not finished."""
        return self.active is not None or self.record is not None

    def require_consistent(self) -> None:
        """Raise `LedgerDamaged` if the two files that track an unfinished send disagree.

        One file holds the message, and the other holds its filename and hash. Does nothing if either is
        absent.
        """
        if self.active is not None and self.record is not None and self.active != as_active(self.record):
            raise LedgerDamaged(
                "the files of an interrupted send disagree: active.json does not match the pending message "
                f"in pending/{ledger_documents.digest(self.record)}.json"
            )


class Ledger:
    """An agent's sent-message ledger: the files that record each message it has sent.

    `sent` is the directory that holds these files. Reading never creates anything in it.
    """

    def __init__(self, sent: Directory) -> None:
        self.sent = sent
        self._open: dict[str, Directory] = {}
        self._stack = ExitStack()

    def __enter__(self) -> Ledger:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def make(self) -> None:
        """Create any missing subdirectories. Raises `OSError`."""
        for name in (PENDING, MESSAGES, COMMITS, KEYS):
            if name not in self._open:
                self._open[name] = self._stack.enter_context(self.sent.make_sub(name))

    def directory(self, name: str) -> Directory | None:
        """Return a subdirectory, or None if it does not exist yet. Raises `OSError`."""
        if name not in self._open:
            directory = self.sent.sub_or_none(name)
            if directory is None:
                return None
            self._open[name] = self._stack.enter_context(directory)
        return self._open[name]

    def made(self, name: str) -> Directory:
        """Return the subdirectory `name`, which an earlier call to `make` must have opened."""
        return self._open[name]

    def index(self) -> Index | None:
        """Read `index.json`, or return None if it does not exist. Raises `LedgerDamaged` or `OSError`."""
        raw = self.sent.read_or_none(INDEX)
        return (
            None
            if raw is None
            else ledger_documents.parse(Index, raw, f"ledger index {self.sent.where(INDEX)}")
        )

    def require_empty(self) -> None:
        """Raise `LedgerDamaged` if the ledger has any message files. May raise `OSError`.

        Call this when `index.json` is missing, because a ledger without an index must be empty.
        """
        if self.intent().open or any(self.names(name) for name in (MESSAGES, COMMITS, KEYS)):
            raise LedgerDamaged(
                f"the index of the agent's sent messages is missing: {self.sent.path} has message files but "
                "no index.json"
            )

    def intent(self) -> Intent:
        """Read the saved state of the send in progress, from `active.json` and `pending/`.

        Return an empty `Intent` if no send is in progress. Raises `LedgerDamaged` or `OSError`.
        """
        raw = self.sent.read_or_none(ACTIVE)
        where = f"in-flight message {self.sent.where(ACTIVE)}"
        active = None if raw is None else ledger_documents.parse(Active, raw, where)
        names = self.names(PENDING)
        if len(names) > 1:
            raise LedgerDamaged(
                "more than one message is pending, but only one send can be in progress: "
                f"{self.sent.path}/pending contains {', '.join(names)}"
            )
        return Intent(active, self._pending(names[0]) if names else None)

    def _pending(self, name: str) -> Record:
        stem = _stem(name, "pending message")
        if not naming.is_digest(stem):
            raise LedgerDamaged(
                f"unexpected file {self.sent.path}/pending/{name}: files in this directory must be named "
                "after their SHA-256 hash"
            )
        record = self._parsed(PENDING, name, Record, "pending message")
        assert record is not None
        if ledger_documents.digest(record) != stem:
            raise LedgerDamaged(
                f"{self.sent.path}/pending/{name} is damaged: its content does not match its hash"
            )
        return record

    def row(self, filename: str) -> Record | None:
        """Return the stored record of a sent message, or None. Raises `LedgerDamaged` or `OSError`."""
        row = self._parsed(MESSAGES, filename + SUFFIX, Record, "sent record")
        if row is not None and row.filename != filename:
            raise LedgerDamaged(
                f"{self.sent.path}/messages/{filename}.json is damaged: it contains a different message, "
                f"{row.filename}"
            )
        return row

    def node(self, name: str) -> Node | None:
        """Return the hash chain entry whose digest is `name`, or None if it does not exist.

        Raises `LedgerDamaged` or `OSError`.
        """
        node = self._parsed(COMMITS, name + SUFFIX, Node, "hash chain entry")
        if node is not None and ledger_documents.digest(node) != name:
            raise LedgerDamaged(
                f"{self.sent.path}/commits/{name}.json is damaged: its content does not match the hash in "
                "its file name"
            )
        return node

    def receipt(self, name: str) -> Receipt | None:
        """Look up which message was sent with an idempotency key. Return None if the key is unused.

        `name` is the hash of the pair `[recipient, key]`. Raises `LedgerDamaged` or `OSError`.
        """
        receipt = self._parsed(KEYS, name + SUFFIX, Receipt, "idempotency key file")
        if receipt is not None and ledger_documents.key_digest(receipt.to, receipt.key) != name:
            raise LedgerDamaged(
                f"{self.sent.path}/keys/{name}.json is damaged: it contains the wrong recipient or "
                "idempotency key"
            )
        return receipt

    def names(self, directory: str) -> list[str]:
        """List a subdirectory, excluding temporary files. Raises `LedgerDamaged` or `OSError`."""
        opened = self.directory(directory)
        return [] if opened is None else opened.names()

    def stems(self, directory: str, label: str) -> Iterator[str]:
        """Yield the filenames in a subdirectory in any order, without their `.json` suffix.

        Raises `LedgerDamaged` if a filename lacks the suffix.
        """
        opened = self.directory(directory)
        return (_stem(name, label) for name in (() if opened is None else opened.scan()))

    def tip(self, index: Index) -> tuple[Node, Record] | None:
        """Return the newest hash chain entry and its message record, or None if the ledger is empty.

        Older entries are not validated. Raises `LedgerDamaged` or `OSError`.
        """
        if index.tip is None:
            return None
        node = self.node(index.tip)
        if node is None:
            raise LedgerDamaged(
                f"the history of sent messages is damaged: {self.sent.path}/commits/{index.tip}.json is "
                "missing"
            )
        if node.ordinal != index.count:
            raise LedgerDamaged(
                f"the history of sent messages is damaged: {self.sent.path}/commits/{index.tip}.json says "
                f"that the last message is number {node.ordinal}, but index.json counts {index.count}"
            )
        return node, self.committed_row(node)

    def committed_row(self, node: Node) -> Record:
        """Return the sent message that `node`, an entry in the ledger's hash chain, refers to.

        Raises `LedgerDamaged` if the message's record is missing or does not match the digest in `node`.
        """
        row = self.row(node.filename)
        if row is None:
            raise LedgerDamaged(
                f"the saved copy of a sent message is missing: {self.sent.path}/messages/{node.filename}.json"
            )
        if ledger_documents.digest(row) != node.row_digest:
            raise LedgerDamaged(
                f"a sent message does not match its hash in the ledger: {node.filename}.json in "
                f"{self.sent.path}/messages"
            )
        return row

    def _parsed(
        self, directory: str, name: str, kind: type[ledger_documents.Kind], label: str
    ) -> ledger_documents.Kind | None:
        opened = self.directory(directory)
        raw = None if opened is None else opened.read_or_none(name)
        return None if raw is None else ledger_documents.parse(kind, raw, f"{label} {name}")


def _stem(name: str, label: str) -> str:
    if not name.endswith(SUFFIX):
        raise LedgerDamaged(
            f"unexpected {label} {name!r} under the agent's resources/sent directory: not a .json file"
        )
    return name.removesuffix(SUFFIX)


def require_newest(record: Record, newest: Record | None) -> None:
    """Raise `LedgerDamaged` unless `record` equals `newest`, the most recently sent message.

    `record` is a message that a crash left in the `pending/` directory. Each send clears that directory
    first, so an older message cannot be there.
    """
    if newest is None or newest.filename != record.filename:
        raise LedgerDamaged(
            "the agent's history of sent messages is damaged: "
            f"pending/{ledger_documents.digest(record)}.json marks {record.filename} as unfinished, but it "
            "is not the latest message"
        )
    if newest != record:
        raise LedgerDamaged(
            "the two saved copies of the last sent message differ, so one is damaged: "
            f"pending/{ledger_documents.digest(record)}.json and messages/{record.filename}.json"
        )


def as_active(record: Record) -> Active:
    """Build the contents of `active.json`, which marks `record` as the message being sent."""
    return Active(version=1, filename=record.filename, record_digest=ledger_documents.digest(record))


def next_node(index: Index, record: Record) -> Node:
    """Build the entry that appends `record` to the hash chain of sent messages."""
    return Node(
        version=1,
        ordinal=index.count + 1,
        previous=index.tip,
        filename=record.filename,
        row_digest=ledger_documents.digest(record),
    )


def as_receipt(record: Record) -> Receipt:
    """Build the `Receipt` that maps a sent message's idempotency key to the message.

    `record` must have an idempotency key.
    """
    assert record.idempotency_key is not None
    return Receipt(
        version=1,
        to=record.to,
        key=record.idempotency_key,
        filename=record.filename,
        record_digest=ledger_documents.digest(record),
    )


def receipt_name(record: Record) -> str:
    """Return the filename, without `.json`, under which `record`'s idempotency key is stored."""
    assert record.idempotency_key is not None
    return ledger_documents.key_digest(record.to, record.idempotency_key)
