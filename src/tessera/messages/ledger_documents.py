"""The JSON file formats of the sent-message ledger, with their digests and a strict parser.

A digest is the SHA-256 of a parsed value, re-encoded in canonical form: compact UTF-8 JSON, with keys in the
order of the class's fields and no trailing newline. A file's own formatting therefore does not affect its
digest.

A ledger is the directory in which an agent records the messages that it sent. See `ledger.py`.
"""

from __future__ import annotations

import hashlib
import json
from typing import Final, TypeVar

import msgspec
from msgspec import UNSET, Struct, UnsetType

from tessera.messages import naming
from tessera.messages.errors import LedgerDamaged

U64_MAX: Final = 2**64 - 1
KINDS: Final = frozenset({"agent", "principal", "external"})
_encode = msgspec.json.Encoder().encode


class Document(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """Base class for the JSON files that record an agent's sent messages."""

    def fault(self) -> str | None:
        """Return a description of the first invalid value, or None if the document is valid."""
        raise NotImplementedError  # A subclass without validation must not pass as valid.


class Index(Document, frozen=True):
    """The contents of `index.json`, which summarizes an agent's sent-message ledger.

    `since` is the ledger's start time in milliseconds, and `count` is the number of messages. `tip` is the
    digest of the newest entry in the ledger's hash chain.
    """

    version: int
    since: int
    count: int
    tip: str | None

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid.

        An empty ledger (`count` is 0) must have no newest entry (`tip`). Any other ledger must have one.
        """
        if self.version != 1:
            return f"unsupported ledger index version {self.version}"
        if (self.count == 0) != (self.tip is None):
            return "the ledger index's count and latest entry disagree"
        if self.tip is not None and not naming.is_digest(self.tip):
            return "invalid latest entry in the ledger index"
        return _range_fault(self.since, self.count)


class Active(Document, frozen=True, rename={"record_digest": "recordDigest"}):
    """The contents of `active.json`, which points to the message that an agent is sending now."""

    version: int
    filename: str
    record_digest: str

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid."""
        if self.version != 1:
            return f"unsupported in-flight message version {self.version}"
        if not naming.is_filename(self.filename):
            return "invalid in-flight message filename"
        return None if naming.is_digest(self.record_digest) else "invalid in-flight message digest"


class Node(Document, frozen=True, rename={"row_digest": "rowDigest"}):
    """One link in the hash chain of sent messages. It hashes a message and the previous link.

    It is stored as `commits/<digest>.json`.
    """

    version: int
    ordinal: int
    previous: str | None
    filename: str
    row_digest: str

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid."""
        if self.version != 1:
            return f"unsupported hash chain entry version {self.version}"
        if not naming.is_filename(self.filename):
            return "invalid hash chain entry filename"
        if self.previous is not None and not naming.is_digest(self.previous):
            return "invalid hash chain entry predecessor"
        return (
            _range_fault(self.ordinal)
            if naming.is_digest(self.row_digest)
            else "invalid message hash in a hash chain entry"
        )


class Receipt(Document, frozen=True, rename={"record_digest": "recordDigest"}):
    """A file that maps an idempotency key to the message sent with that key.

    The file is in `keys/`, and is named after the hash of the recipient (`to`) and `key`.
    """

    version: int
    to: str
    key: str
    filename: str
    record_digest: str

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid."""
        if self.version != 1:
            return f"unsupported idempotency key file version {self.version}"
        if not naming.is_filename(self.filename):
            return "invalid idempotency key file filename"
        return None if naming.is_digest(self.record_digest) else "invalid idempotency key file digest"


_RECORD_NAMES: Final = {
    "from_": "from", "in_reply_to": "inReplyTo", "idempotency_key": "idempotencyKey",
    "rendered_message": "renderedMessage", "from_address": "fromAddress", "to_address": "toAddress",
    "from_kind": "fromKind", "to_kind": "toKind",
}  # fmt: skip


class Record(Document, frozen=True, rename=_RECORD_NAMES):
    """A sent message, stored first as `pending/<digest>.json` and then as `messages/<filename>.json`."""

    version: int
    filename: str
    ts: int
    from_: str
    to: str
    subject: str | None
    in_reply_to: str | None
    tags: list[str]
    priority: str | None
    idempotency_key: str | None
    body: str
    rendered_message: str
    from_address: str | UnsetType | None = UNSET
    to_address: str | UnsetType | None = UNSET
    from_kind: str | UnsetType | None = UNSET
    to_kind: str | UnsetType | None = UNSET

    def fault(self) -> str | None:
        """Return a description of the first invalid field, or None if all are valid.

        `from_kind`, `to_kind`, `from_address` and `to_address` are allowed only if `version` is 2. The two
        kinds are then required.
        """
        kinds = (self.from_kind, self.to_kind)
        if self.version not in (1, 2):
            return f"unsupported sent record version {self.version}"
        if not naming.is_filename(self.filename):
            return "invalid sent record filename"
        if self.version == 1 and {self.from_address, self.to_address, *kinds} != {UNSET}:
            return "version-1 sent record carries version-2 endpoint fields"
        if self.version == 2 and not KINDS.issuperset(kinds):
            return "version-2 sent record is missing an explicit endpoint kind"
        return _range_fault(self.ts)


Kind = TypeVar("Kind", bound=Document)


def canonical_bytes(document: Document) -> bytes:
    """Return the canonical encoding that is written to disk and hashed."""
    return _encode(document)


def digest(document: Document) -> str:
    """Return the SHA-256 of the canonical encoding, in lowercase hex."""
    return hashlib.sha256(_encode(document)).hexdigest()


def key_digest(to: str, key: str) -> str:
    """Hash a recipient and an idempotency key. The digest names the file `keys/<digest>.json`.

    The sender is not included, because each sender has its own ledger.
    """
    return hashlib.sha256(_encode([to, key])).hexdigest()


def parse(kind: type[Kind], raw: bytes, label: str) -> Kind:
    """Parse and validate a document, or raise `LedgerDamaged` with `label` in the message.

    Rejects unknown, missing and duplicate keys, wrong types, out-of-range numbers, a byte-order mark, lone
    surrogates, trailing bytes and unsupported versions.
    """
    try:
        document = msgspec.json.decode(raw, type=kind)
        if _encode(document) != raw:  # Non-canonical input needs the stricter parser.
            document = msgspec.convert(strict_object(raw), kind)
    except (ValueError, RecursionError) as error:  # msgspec's errors subclass ValueError.
        raise LedgerDamaged(f"reading {label}: {error}") from error
    document = _without_nulls(document)
    fault = document.fault()
    if fault is not None:
        raise LedgerDamaged(f"{fault}: {label}")
    return document


def strict_object(raw: bytes) -> object:
    """Parse one JSON value from strict UTF-8, rejecting duplicate keys and non-integer numbers.

    Raises `ValueError` or `RecursionError` for invalid input.
    """
    value = json.loads(
        raw.decode("utf-8"),
        object_pairs_hook=_reject_duplicates,
        parse_float=_reject_number,
        parse_constant=_reject_number,
        parse_int=_integer,
    )
    _encode(value)  # Raises on a lone surrogate.
    return value


def _reject_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("duplicate key")
    return members


def _reject_number(literal: str) -> object:
    raise ValueError(f"{literal} is not an integer")


def _integer(literal: str) -> int:
    if literal.startswith("-") or len(literal) > 20:
        raise ValueError(
            "the file contains an integer that is out of range: it is negative or has more than 20 digits"
        )
    return int(literal)


def _range_fault(*numbers: int) -> str | None:
    return (
        None
        if all(0 <= number <= U64_MAX for number in numbers)
        else "integer out of range: it is negative or exceeds 64 bits"
    )


def _without_nulls(document: Kind) -> Kind:
    """Treat null in a record's optional fields as absent."""
    if not isinstance(document, Record):
        return document
    optional = ("from_address", "to_address", "from_kind", "to_kind")
    nulls = {name: UNSET for name in optional if getattr(document, name) is None}
    return msgspec.structs.replace(document, **nulls) if nulls else document
