"""Check that the receipts of removed tasks have not been altered.

The check recomputes their Merkle tree, and compares it with root hashes that the user saved earlier.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import VERIFY_ROWS_PAGE
from tessera.retention import receipt_log, signed_roots
from tessera.retention.merkle import Tree
from tessera.retention.rows import NodeRow, ReceiptLog
from tessera.storage.port import Transaction

_ROOT: Final = "signed root"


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
        (signed_roots.verified_root(note, log.secret) for note in roots), key=lambda root: root.size
    )
    tree = Tree()
    while rows := tx.all("receipt_leaves", first=tree.size, until=tree.size + VERIFY_ROWS_PAGE):
        nodes: list[NodeRow] = []
        for row in rows:
            if row.leaf != tree.size:
                yield f"leaf {tree.size}", "is missing"
                return
            nodes += [NodeRow(*node) for node in tree.add(receipt_log.entry_of(row))]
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
