"""A tamper-evident record of the results of deleted tasks, stored as a Merkle tree.

Each leaf holds one receipt, which is the hash of a result. Leaves are only ever appended, by `ReceiptWriter`.
The `removed_task` operation proves that a receipt is in the tree, and `receipt_problems` checks the whole
tree for `tessera verify`.

Why: docs/decisions/retention.md#receipts-form-a-signed-merkle-tree
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller, require_queue_access
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import VERIFY_ROWS_PAGE
from tessera.core.rows import Text
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.timestamps import rfc3339
from tessera.queue.rows import LeafRow
from tessera.queue.state import removed_tasks
from tessera.retention import merkle
from tessera.retention.merkle import LEVEL_BITS, Root, Tree
from tessera.retention.models import KeptReceipt, RemovedRef, RemovedTaskView
from tessera.retention.rows import NodeRow, ReceiptLog
from tessera.storage.port import Transaction

_ROOT: Final = "signed root"
_NO_RECEIPT: Final = "-"  # replaces the receipt of a task that ended without a result


def removed_task(tx: Transaction, runtime: Runtime, caller: Caller, request: RemovedRef) -> RemovedTaskView:
    """Return the receipts of a task that retention has removed.

    Each receipt comes with a Merkle proof that it has not changed. Anyone can check the proofs offline with
    the script that `tessera retention verifier` prints.
    """
    rows = removed_tasks.visible(tx, caller, request.task_id)
    if not rows:
        raise NotFound(
            "cannot create a proof: proofs exist only for tasks that retention has removed; check the task id"
        )
    require_queue_access(caller, rows[-1].queue_name)
    log: ReceiptLog = tx.one("receipt_log")
    nodes = _NodeReader(tx, log.size)
    if request.size is not None:
        if request.size > log.size:
            raise NotFound(
                f"size: exceeds the {log.size} entries in this store's log of removed tasks. Check that "
                "this is the right store and not an old copy, or omit `size` (`--root` on the command line)"
            )
        rows = [row for row in rows if row.leaf < request.size]
        if not rows:
            raise NotFound(
                "size: you asked for a proof from an earlier version of the log of removed tasks, but this "
                "task was removed later. To use the current log, omit `size` (`--root` on the command line)"
            )
        peaks = b"".join(nodes.node(*peak) for peak in merkle.peaks_of(request.size))
        log = replace(log, size=request.size, peaks=peaks)
    root, key = sign_root(tx, log)
    return RemovedTaskView(
        task_id=request.task_id,
        queue=rows[-1].queue_name,
        kind=rows[-1].kind,
        removed_on=removed_tasks.day_text(rows[-1].removed_on),
        receipts=[
            KeptReceipt(
                fencing_token=row.fencing_token,
                state=STATES[row.state],
                at=rfc3339(row.at),
                sha256=None if row.sha256 is None else row.sha256.hex(),
                leaf=row.leaf,
                proof=[digest.hex() for digest in merkle.proof(row.leaf, log.size, nodes.node)],
            )
            for row in rows
        ],
        size=log.size,
        signed_root=root,
        public_key=key,
    )


def receipt_problems(
    tx: Transaction, roots: Sequence[str], on_progress: Callable[[int], None]
) -> Iterator[tuple[str, str]]:
    """Yield the inconsistencies in the Merkle tree of receipts, including any mismatch with `roots`.

    Each of `roots` is an earlier output of `tessera retention root` that the user saved. Raises
    `InvalidRequest` if one of them was not signed by this store. `on_progress` receives the number of leaves
    checked so far.
    """
    log: ReceiptLog | None = tx.one("receipt_log")
    if log is None:
        if roots:
            raise InvalidRequest(
                "cannot check the saved root hash: it is a hash of removed tasks, but this store has never "
                "removed any. Check that this is the right store and not an old copy"
            )
        return
    saved_roots = sorted(
        (merkle.verified_root(note, log.secret) for note in roots), key=lambda root: root.size
    )
    tree = Tree()
    while rows := tx.all("receipt_leaves", first=tree.size, until=tree.size + VERIFY_ROWS_PAGE):
        nodes: list[NodeRow] = []
        for row in rows:
            if row.leaf != tree.size:
                yield f"leaf {tree.size}", "is missing"
                return
            nodes += [NodeRow(*node) for node in tree.add(_leaf_bytes_of_row(row))]
            while saved_roots and saved_roots[0].size == tree.size:
                if saved_roots.pop(0).hash != tree.root():
                    yield (
                        _ROOT,
                        f"of {tree.size} leaves does not match: receipts have changed since it was signed",
                    )
        yield from _check_nodes(tx, nodes)
        on_progress(tree.size)
    if (tree.size, b"".join(tree.peaks)) != (log.size, log.peaks):
        yield "tree", f"has {tree.size} leaves that do not match its stored root of {log.size} leaves"
    for root in saved_roots:
        yield (
            _ROOT,
            f"covers {root.size} leaves, but the store has {tree.size}: it is an old copy or lost data",
        )


def _check_nodes(tx: Transaction, nodes: Sequence[NodeRow]) -> Iterator[tuple[str, str]]:
    for level in sorted({node.level for node in nodes}):
        computed = {node.place: node.hash for node in nodes if node.level == level}
        stored: list[NodeRow] = tx.all(
            "receipt_nodes", level=level, first=min(computed), until=max(computed) + 1
        )
        if {node.place: node.hash for node in stored} != computed:
            yield f"nodes of level {level}", f"from index {min(computed)} do not match their leaves"


class KeptTask(Struct, frozen=True):
    """A row of the `removed_tasks` table, which keeps the hash of a deleted task's result."""

    leaf: int
    task: str
    lane: int
    fencing_token: int
    state: int
    at: int
    sha256: str | None
    removed_on: int
    has_own_key: int


class KeptKey(Struct, frozen=True):
    """A row of the `removed_keys` table: the hash of a removed task's idempotency key."""

    key: str
    leaf: int


class ReceiptWriter:
    """A buffer for the leaves that one transaction appends to the Merkle tree of receipts.

    Call `add` for each leaf, then call `write`.
    """

    def __init__(self, tx: Transaction) -> None:
        self._log: ReceiptLog | None = tx.one("receipt_log")
        self._tree = Tree() if self._log is None else Tree(self._log.size, self._log.peaks)
        self._before = self._tree.size
        self._rows: list[KeptTask] = []
        self._keys: list[KeptKey] = []
        self._nodes: list[NodeRow] = []
        self._day = tx.now // removed_tasks.DAY_US

    def add(
        self,
        task_id: str,
        lane: int,
        fencing_token: int,
        state: int,
        at: int,
        sha256: str | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Add the hash of a task's result (`sha256`) to the tamper-evident log.

        For a task that ended without a result, omit `sha256` to record only its final `state`.
        """
        key_hash = removed_tasks.key_hash(task_id, fencing_token, idempotency_key)
        self.add_kept(task_id, lane, fencing_token, state, at, sha256, key_hash, self._day)

    def add_kept(
        self,
        task_id: str,
        lane: int,
        fencing_token: int,
        state: int,
        at: int,
        sha256: str | None,
        key_hash: str | None,
        removed_on: int,
    ) -> None:
        """Add a deleted task's receipt (result hash) to the log, from values in their stored form.

        `key_hash` is the hash of the idempotency key. `removed_on` is the day the task was deleted, in days
        since 1970. An import uses this method to copy receipts from another store.
        """
        leaf = self._tree.size
        if key_hash is not None:
            self._keys.append(KeptKey(key_hash, leaf))
        task = removed_tasks.packed(task_id).hex()
        self._rows.append(
            KeptTask(leaf, task, lane, fencing_token, state, at, sha256, removed_on, int(bool(key_hash)))
        )
        for level, place, digest in self._tree.add(_leaf_bytes(task_id, fencing_token, state, at, sha256)):
            self._nodes.append(NodeRow(level, place, digest))

    @property
    def event_data(self) -> dict[str, object]:
        """The Merkle tree's size and root hash, for the event that logs a deletion of expired data."""
        return {"receipts": self._tree.size, "root": self._tree.root().hex()}

    def write(self, tx: Transaction) -> None:
        """Save the buffered receipts (hashes of task results) to the store's Merkle tree.

        The transaction fails with a conflict if the tree has changed since it was read.

        Call this method before any other write of the transaction. The method also reads, and a transaction
        must do all of its reads before its first write.
        """
        if not self._rows:
            return
        self._drop_taken_keys(tx)
        if self._log is None:
            tx.write("begin_receipt_log", peaks=b"", secret=merkle.new_secret())
        tx.write(
            "move_receipt_log", before=self._before, size=self._tree.size, peaks=b"".join(self._tree.peaks)
        )
        tx.save_all("keep_removed_task", self._rows)
        if self._keys:
            tx.save_all("keep_removed_key", self._keys)
        if self._nodes:
            tx.save_all("add_receipt_node", self._nodes)

    def _drop_taken_keys(self, tx: Transaction) -> None:
        """Drop duplicate idempotency keys from the batch of receipts that is about to be written.

        A key is a duplicate if its hash is already in the database, which can happen after an import. Its
        receipt is still written, without the key.
        """
        taken = removed_tasks.taken_hashes(tx, [key.key for key in self._keys])
        leaves = {key.leaf for key in self._keys if key.key in taken}
        self._keys = [key for key in self._keys if key.leaf not in leaves]
        self._rows = [replace(row, has_own_key=0) if row.leaf in leaves else row for row in self._rows]


def _leaf_bytes(task_id: str, fencing_token: int, state: int, at: int, sha256: str | None) -> bytes:
    """Encode a receipt as the bytes that are hashed into the Merkle tree.

    The bytes are the task id, fencing token, state, time and result hash, separated by spaces.
    """
    return f"{task_id} {fencing_token} {STATES[state]} {rfc3339(at)} {sha256 or _NO_RECEIPT}".encode()


def _leaf_bytes_of_row(row: LeafRow) -> bytes:
    """Encode the stored receipt in `row` as the bytes that are hashed into the Merkle tree."""
    sha256 = None if row.sha256 is None else row.sha256.hex()
    return _leaf_bytes(removed_tasks.unpacked(row.task), row.fencing_token, row.state, row.at, sha256)


def _origin_of(tx: Transaction) -> str:
    """Return the name under which this store signs its Merkle tree of receipts.

    A store that is restored from a backup gets a new name. The original store's tree may have grown since the
    backup, and two different trees must not be signed under one name.
    """
    store_id: Text = tx.one("own_id")
    epoch: int = tx.one("epoch").value
    return f"tessera/{store_id.value}" + (f"/{epoch}" if epoch else "")


def sign_root(tx: Transaction, log: ReceiptLog) -> tuple[str, str]:
    """Sign the root hash of the Merkle tree of receipts, and return `(signed text, public key)`."""
    origin = _origin_of(tx)
    root = Root(origin, log.size, Tree(log.size, log.peaks).root())
    return merkle.signed_note(root, log.secret), merkle.public_key(log.secret, origin)


class _NodeReader:
    """A caching reader of Merkle tree nodes. Each query loads up to 256 nodes from one level of the tree."""

    def __init__(self, tx: Transaction, size: int) -> None:
        self._tx = tx
        self._size = size
        self._cache: dict[tuple[int, int], bytes] = {}

    def node(self, height: int, place: int) -> bytes:
        """Return the hash of the Merkle tree node at `height` above the leaves and at index `place`."""
        level, above = divmod(height, LEVEL_BITS)
        if above:  # only every eighth height is stored, and the others are computed
            left = self.node(height - 1, 2 * place)
            return merkle.node_hash(left, self.node(height - 1, 2 * place + 1))
        if (level, place) not in self._cache:
            self._read(level, first=place - place % 2**LEVEL_BITS)
        return self._cache[level, place]

    def _read(self, level: int, first: int) -> None:
        nodes_in_level = self._size // 2 ** (level * LEVEL_BITS)
        until = min(first + 2**LEVEL_BITS, nodes_in_level)
        if level == 0:
            rows: Sequence[LeafRow] = self._tx.all("receipt_leaves", first=first, until=until)
            self._cache |= {(0, row.leaf): merkle.leaf_hash(_leaf_bytes_of_row(row)) for row in rows}
        else:
            nodes: Sequence[NodeRow] = self._tx.all("receipt_nodes", level=level, first=first, until=until)
            self._cache |= {(level, row.place): row.hash for row in nodes}
