"""An append-only log of task claims, kept in the store's own tables.

The message format and hash chain match those of the public Hedera ledger, so the same tools verify both.
Unlike on Hedera, the store's operator could rewrite the log. To detect that, an auditor must have saved an
earlier hash.

A topic is one ordered stream of messages, a `Proof` is a message's position and hash in it, and the payer is
Hedera's name for the sending account. The functions that return `Operation` are generators. They yield steps,
such as a transaction, and receive each step's result (see `storage/operations.py`).
"""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.access.rows import WorkspaceRow
from tessera.claims.claim_message import Commitments
from tessera.claims.models import AppendMessage, Proof, ReadTopic, TopicMessage
from tessera.claims.ordered_log import AppendResult, OrderedLog, check_appendable, wait_for_rows
from tessera.claims.rows import TopicMessageRow, TopicRow
from tessera.claims.running_hash import GENESIS, VERSION, entity, running_hash, timestamp
from tessera.core.errors import InvalidRequest
from tessera.core.grouping import group_by
from tessera.core.limits import CONTESTS_PER_CLAIM, PAGE_MAX
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

ROWS_PER_APPEND_MAX: Final = 256  # topic messages returned with an append; older ones are read separately
MICROSECOND_NS: Final = 1_000


class LocalLog:
    """An append-only log of task claims, kept in the store's own tables.

    The class holds no connection. Its methods are generators that yield database operations for the caller to
    run.
    """

    is_local = True
    contests = CONTESTS_PER_CLAIM

    def append(self, topic_id: str, message: bytes) -> Operation[Proof]:
        """Append a message in its own transaction, and return a verified `Proof` of its position."""
        check_appendable(topic_id, message)
        result: AppendResult = yield VerbStep(_APPEND, AppendMessage(topic_id, message))
        return result[0]

    def is_current(self, topic_id: str, after: int) -> Operation[bool]:
        """Return True, because a local message is readable as soon as it is appended."""
        yield from ()
        return True

    def enter(self, topic_id: str, message: bytes, after: int) -> Operation[AppendResult]:
        """Append `message` to the log `topic_id`, and read the log up to the new message.

        Return `(proof, messages)`. `proof` says where the new message is in the log. `messages` starts after
        the sequence number `after` and ends with the new message.
        """
        check_appendable(topic_id, message)
        result: AppendResult = yield VerbStep(_APPEND, AppendMessage(topic_id, message, after))
        proof, rows = result
        if rows is None:  # Too many to read in the write transaction without delaying other writes.
            rows = yield from wait_for_rows(self, topic_id, after, proof.sequence_number)
        return proof, rows

    def read(self, topic_id: str, after: int = 0, limit: int = PAGE_MAX) -> Operation[list[TopicMessage]]:
        """Return a topic's messages after a sequence number, in order."""
        return (yield ReadStep(_READ, ReadTopic(topic_id, after, limit)))

    def payer(self) -> Operation[str]:
        """Return the sender id stamped on every entry that this store appends, such as `0.0.1234`."""
        return (yield ReadStep(_PAYER, Nothing()))

    def make_topic(self) -> Operation[str]:
        """Raise `InvalidRequest`, because local topics are created automatically on the first append."""
        yield from ()
        raise InvalidRequest(
            "there is no need to create a topic, because the local log creates topics automatically; to "
            "use the Hedera ledger instead, set TESSERA_LITE_LOG=hedera"
        )

    def close(self) -> None:
        """Do nothing, because the local log has no resources apart from the store."""


def append_message(tx: Transaction, runtime: Runtime, caller: Caller, request: AppendMessage) -> AppendResult:
    """Append a message to a topic, creating the topic if needed.

    The message's timestamp (`consensus_timestamp`) is normally the transaction's time. Timestamps must
    increase across all topics, so each is at least one nanosecond after the previous one.
    """
    (result,) = append_messages(tx, runtime, [(caller, request)])
    return result


def append_messages(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, AppendMessage]]
) -> list[AppendResult]:
    """Append several messages in order, batching the reads and writes."""
    by_topic = group_by((request for _, request in requests), lambda request: request.topic_id)
    tails = {topic_id: _TopicTail(tx, topic_id, group) for topic_id, group in by_topic.items()}
    latest_ns = max(tail.latest_ns for tail in tails.values())
    new_rows = []
    for _, request in requests:
        latest_ns = max(tx.now * MICROSECOND_NS, latest_ns + 1)
        new_rows.append(tails[request.topic_id].put(request.message, latest_ns))
    results = [
        (_proof(row), tails[row.topic_id].since(request.after, row.sequence_number))
        for row, (_, request) in zip(new_rows, requests, strict=True)
    ]
    runtime.crash_point("append_message.read")

    for tail in tails.values():
        tail.save(tx)
    tx.save_all("add_topic_message", new_rows)
    runtime.crash_point("append_message.written")
    return results


class _Placed(TopicMessageRow, frozen=True):
    """A new message together with its topic id, ready to be inserted into the database."""

    topic_id: str


class _TopicTail:
    """The in-memory state of one topic (message stream) during a batch of appends.

    It holds the topic's latest sequence number and hash, and a cache of recent messages.
    """

    def __init__(self, tx: Transaction, topic_id: str, requests: Sequence[AppendMessage]) -> None:
        head: TopicRow = tx.one("topic_head", topic_id=topic_id)
        self.latest_ns = head.latest_ns or 0
        self._topic_id = topic_id
        self._payer = _account_of(head.store_id)
        self._stored_number = self._number = head.sequence_number or 0
        self._running_hash = head.running_hash or GENESIS
        self._consensus_ns = 0
        wanted = [self._stored_number, *(request.after for request in requests if request.after is not None)]
        self._loaded_after = max(min(wanted), self._stored_number - ROWS_PER_APPEND_MAX)
        self._rows: list[TopicMessage] = []
        if self._loaded_after < self._stored_number:
            self._rows += _read(tx, topic_id, self._loaded_after, ROWS_PER_APPEND_MAX)

    def put(self, message: bytes, consensus_ns: int) -> _Placed:
        """Give `message` the next sequence number and hash, and return the row for the caller to store."""
        payer = entity(self._payer)
        topic = entity(self._topic_id)
        number = self._number + 1
        digest = running_hash(self._running_hash, payer, topic, consensus_ns, number, message)
        row = _Placed(number, consensus_ns, self._payer, message, digest, self._topic_id)
        self._number = number
        self._consensus_ns = consensus_ns
        self._running_hash = digest
        self._rows.append(_message_model(row, self._topic_id))
        return row

    def since(self, after: int | None, through: int) -> list[TopicMessage] | None:
        """Return the messages numbered `after + 1` to `through`, or None if they are not all loaded."""
        if after is None or after < self._loaded_after:
            return None
        return [row for row in self._rows if after < row.sequence_number <= through]

    def save(self, tx: Transaction) -> None:
        """Save the sequence number, timestamp and hash of the newest message to the database."""
        last = dict(
            topic_id=self._topic_id,
            sequence_number=self._number,
            consensus_ns=self._consensus_ns,
            running_hash=self._running_hash,
        )
        if self._stored_number:
            tx.write("move_topic", before=self._stored_number, **last)
        else:
            tx.write("add_topic", **last)


def _proof(row: _Placed) -> Proof:
    stamp = timestamp(row.consensus_ns)
    return Proof(
        status="verified",
        topic_id=row.topic_id,
        sequence_number=row.sequence_number,
        consensus_timestamp=stamp,
        running_hash=b64encode(row.running_hash).decode(),
        transaction_id=f"{row.payer}@{stamp}",
    )


def read_topic(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadTopic) -> list[TopicMessage]:
    """Return a topic's messages after a sequence number, in order. An unknown topic is empty."""
    return _read(tx, request.topic_id, request.after, request.limit)


def own_account(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> str:
    """Return the id (`0.0.N`) that identifies this store as a sender in the log of task claims."""
    return _account_of(tx.one("own_id").value)


@lru_cache(maxsize=64)
def _account_of(store_id: str) -> str:
    """Derive the id that marks a store as the sender of its log entries, such as `0.0.1234`."""
    return f"0.0.{int.from_bytes(hashlib.sha256(store_id.encode()).digest()[:6], 'big')}"


def _message_model(row: TopicMessageRow, topic_id: str) -> TopicMessage:
    """Convert a stored log entry to its response model."""
    return TopicMessage(
        consensus_timestamp=timestamp(row.consensus_ns),
        message=row.message,
        payer_account_id=row.payer,
        running_hash=row.running_hash,
        running_hash_version=VERSION,
        sequence_number=row.sequence_number,
        topic_id=topic_id,
    )


def _read(tx: Transaction, topic_id: str, after: int, limit: int) -> list[TopicMessage]:
    rows: list[TopicMessageRow] = tx.all("topic_messages", topic_id=topic_id, after=after, limit=limit)
    return [_message_model(row, topic_id) for row in rows]


_APPEND = Guarded(append_message, append_messages)
_READ = Guarded(read_topic)
_PAYER = Guarded(own_account)
LOCAL: Final = LocalLog()  # stateless, so all stores share this instance


def is_local_topic(tx: Transaction, workspace_id: str, role_id: str, topic_id: str) -> bool:
    """Return True if the claim log `topic_id` is kept in the store, not on the public Hedera ledger.

    A log is local if its id was derived from `role_id`, or if the store already holds messages for it.
    Settings play no part, so all processes agree even if their settings differ.
    """
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=workspace_id)
    if topic_id == Commitments(bytes.fromhex(workspace.secret)).topic(role_id):
        return True
    head: TopicRow = tx.one("topic_head", topic_id=topic_id)
    return head.sequence_number is not None


def log_for(log: OrderedLog, topic_is_local: bool) -> OrderedLog | None:
    """Return a client that can read a topic (message stream), or None if none is configured.

    A local topic is read from the database. A topic on the Hedera ledger is read through `log`, which must
    then be a Hedera client.
    """
    if topic_is_local:
        return LOCAL
    return None if log.is_local else log
