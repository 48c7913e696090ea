"""Read and validate an agent's sent-message ledger: the files in its `resources/sent` directory.

- `index.json`: the ledger's start time, its message count and the newest entry of its hash chain
- `active.json`: a pointer to the one message that is being sent
- `pending/`: the record of the message that is being sent
- `messages/`: the records of sent messages (called rows)
- `commits/`: the hash chain's entries (called nodes), each linking a row to the previous entry
- `keys/`: one file per idempotency key (called a receipt), mapping the key to a row
"""

from __future__ import annotations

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
    """The two files that describe a message while it is being sent. Either may be absent.

    `record` is the message itself, from the `pending/` directory. `active` is the content of `active.json`,
    which holds that message's filename and hash.
    """

    active: Active | None = None
    record: Record | None = None

    @property
    def open(self) -> bool:
        """True if a send has started and not finished."""
        return self.active is not None or self.record is not None

    def require_consistent(self) -> None:
        """Check that the two files of an unfinished send describe the same message.

        Raises `LedgerDamaged` if the filename or hash in `active` differs from that of `record`. Does nothing
        if either is None.
        """
        if self.active is not None and self.record is not None and self.active != as_active(self.record):
            raise LedgerDamaged("active.json does not match the pending message")


class Ledger:
    """An agent's sent-message ledger: the files that record each message it has sent.

    Subdirectories of `sent` are opened lazily and created only by writers.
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
        """Return the subdirectory `name`, which an earlier call to `make` has created and opened."""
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
            raise LedgerDamaged(f"the sent ledger has files but no index.json: {self.sent.path}")

    def intent(self) -> Intent:
        """Read the files of an unfinished send: `active.json` and at most one pending record.

        Raises `LedgerDamaged` or `OSError`.
        """
        raw = self.sent.read_or_none(ACTIVE)
        where = f"in-flight message {self.sent.where(ACTIVE)}"
        active = None if raw is None else ledger_documents.parse(Active, raw, where)
        names = self.names(PENDING)
        if len(names) > 1:
            raise LedgerDamaged(f"more than one message is pending: {self.sent.where(PENDING)}")
        return Intent(active, self._pending(names[0]) if names else None)

    def _pending(self, name: str) -> Record:
        stem = _stem(name, "pending message")
        if not naming.is_digest(stem):
            raise LedgerDamaged(f"invalid pending message digest {name!r}")
        record = self._parsed(PENDING, name, Record, "pending message")
        assert record is not None
        if ledger_documents.digest(record) != stem:
            raise LedgerDamaged(f"the pending message does not match its hash: {name}")
        return record

    def row(self, filename: str) -> Record | None:
        """Return the stored record of a sent message, or None. Raises `LedgerDamaged` or `OSError`."""
        row = self._parsed(MESSAGES, filename + SUFFIX, Record, "sent record")
        if row is not None and row.filename != filename:
            raise LedgerDamaged(f"a sent message does not match its file name: {filename}{SUFFIX}")
        return row

    def node(self, name: str) -> Node | None:
        """Return the hash chain entry whose digest is `name`, or None if it does not exist.

        Raises `LedgerDamaged` or `OSError`.
        """
        node = self._parsed(COMMITS, name + SUFFIX, Node, "ledger commit")
        if node is not None and ledger_documents.digest(node) != name:
            raise LedgerDamaged(f"a ledger commit does not match its file name: {name}{SUFFIX}")
        return node

    def receipt(self, name: str) -> Receipt | None:
        """Return the receipt that maps an idempotency key to its message, or None.

        `name` is the digest of the recipient and the key. Raises `LedgerDamaged` or `OSError`.
        """
        receipt = self._parsed(KEYS, name + SUFFIX, Receipt, "idempotency key file")
        if receipt is not None and ledger_documents.key_digest(receipt.to, receipt.key) != name:
            raise LedgerDamaged(f"an idempotency key file does not match its name: {name}{SUFFIX}")
        return receipt

    def names(self, directory: str) -> list[str]:
        """List a subdirectory, excluding temporary files. Raises `LedgerDamaged` or `OSError`."""
        opened = self.directory(directory)
        return [] if opened is None else opened.names()

    def stems(self, directory: str, label: str) -> list[str]:
        """Return the filenames in a subdirectory, without their `.json` suffix.

        Raises `LedgerDamaged` if a filename lacks the suffix.
        """
        return [_stem(name, label) for name in self.names(directory)]

    def tip(self, index: Index) -> tuple[Node, Record] | None:
        """Return the newest hash chain entry and its message record, or None if the ledger is empty.

        Both are validated, in constant time. Raises `LedgerDamaged` or `OSError`.
        """
        if index.tip is None:
            return None
        node = self.node(index.tip)
        if node is None:
            raise LedgerDamaged(f"missing ledger commit {index.tip}")
        if node.ordinal != index.count:
            raise LedgerDamaged(f"a ledger commit is out of sequence: {index.tip}")
        return node, self.committed_row(node)

    def committed_row(self, node: Node) -> Record:
        """Return the sent message that `node`, an entry in the ledger's hash chain, refers to.

        Raises `LedgerDamaged` if the message's record is missing or does not match the digest in `node`.
        """
        row = self.row(node.filename)
        if row is None:
            raise LedgerDamaged(f"the ledger lists a missing message {node.filename}")
        if ledger_documents.digest(row) != node.row_digest:
            raise LedgerDamaged(f"a sent message does not match its hash in the ledger: {node.filename}")
        return row

    def _parsed(
        self, directory: str, name: str, kind: type[ledger_documents.Kind], label: str
    ) -> ledger_documents.Kind | None:
        opened = self.directory(directory)
        raw = None if opened is None else opened.read_or_none(name)
        return None if raw is None else ledger_documents.parse(kind, raw, f"{label} {name}")


def _stem(name: str, label: str) -> str:
    if not name.endswith(SUFFIX):
        raise LedgerDamaged(f"unexpected {label} entry {name!r}")
    return name.removesuffix(SUFFIX)


def require_newest(record: Record, newest: Record | None) -> None:
    """Raise `LedgerDamaged` unless `record` equals `newest`, the most recently sent message.

    Call this for a message that was sent but whose working copy is still in `pending/`. Every send first
    cleans up after the previous one, so only the newest message can have such a leftover.
    """
    if newest is None or newest.filename != record.filename:
        raise LedgerDamaged(f"active.json is missing for the committed message: {record.filename}")
    if newest != record:
        raise LedgerDamaged(
            f"the pending message does not match the ledger's latest entry: {record.filename}"
        )


def as_active(record: Record) -> Active:
    """Build the contents of `active.json`, which points to the record that is being sent."""
    return Active(1, record.filename, ledger_documents.digest(record))


def next_node(index: Index, record: Record) -> Node:
    """Build the entry that appends `record` to the hash chain of sent messages."""
    return Node(1, index.count + 1, index.tip, record.filename, ledger_documents.digest(record))


def as_receipt(record: Record) -> Receipt:
    """Build the contents of a file in `keys/`, which points from an idempotency key to its message.

    `record` must have an idempotency key.
    """
    assert record.idempotency_key is not None
    return Receipt(1, record.to, record.idempotency_key, record.filename, ledger_documents.digest(record))


def receipt_name(record: Record) -> str:
    """Return the name of the file that stores a record's idempotency key, without the `.json` suffix."""
    assert record.idempotency_key is not None
    return ledger_documents.key_digest(record.to, record.idempotency_key)
