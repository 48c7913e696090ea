"""An append-only Merkle tree, as specified in RFC 9162, section 2.1.

The tree is represented by its peaks, which are the root hashes of its complete subtrees, from largest to
smallest. Appending a leaf needs only the peaks, not the earlier leaves. This module does no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

HASH_BYTES: Final = 32
LEVEL_BITS: Final = 8  # a node is stored for every 256 leaves, every 65,536 leaves, and so on

# Given (height, index), returns the hash of that complete subtree of 2**height leaves.
Node = Callable[[int, int], bytes]


def leaf_hash(entry: bytes) -> bytes:
    """Return the hash of a leaf."""
    return hashlib.sha256(b"\0" + entry).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """Return the hash of the parent of two subtrees."""
    return hashlib.sha256(b"\1" + left + right).digest()


class Tree:
    """An append-only Merkle tree, stored as its size and the roots of its complete subtrees (peaks)."""

    __slots__ = ("peaks", "size")

    def __init__(self, size: int = 0, peaks: bytes = b"") -> None:
        self.size = size
        self.peaks = [peaks[start : start + HASH_BYTES] for start in range(0, len(peaks), HASH_BYTES)]

    def add(self, entry: bytes) -> Iterator[tuple[int, int, bytes]]:
        """Append a leaf to the Merkle tree, and yield the inner nodes that the caller should store.

        Each node is `(level, index, hash)`. To save space, a node is yielded only if the number of leaves
        below it is a power of 256.
        """
        digest = leaf_hash(entry)
        height = 0
        while self.size >> height & 1:
            digest = node_hash(self.peaks.pop(), digest)
            height += 1
            if height % LEVEL_BITS == 0:
                yield height // LEVEL_BITS, self.size >> height, digest
        self.peaks.append(digest)
        self.size += 1

    def root(self) -> bytes:
        """Return the root hash."""
        return root_of(self.peaks)


def root_of(peaks: Sequence[bytes]) -> bytes:
    """Return a tree's root hash, given the root hashes of its complete subtrees (`peaks`), largest first."""
    if not peaks:
        return hashlib.sha256(b"").digest()
    *others, digest = peaks
    for peak in reversed(others):
        digest = node_hash(peak, digest)
    return digest


def peaks_of(size: int) -> list[tuple[int, int]]:
    """Split a tree with `size` leaves into complete subtrees.

    Return each one's height and index, largest first.
    """
    return [
        (height, (size >> height) - 1) for height in reversed(range(size.bit_length())) if size >> height & 1
    ]


def proof(leaf: int, size: int, node: Node) -> list[bytes]:
    """Return the proof that `leaf` is included in the tree formed by the first `size` leaves.

    The proof lists the sibling hashes on the path from the leaf up to the root.
    """
    peaks = peaks_of(size)
    own_peak = next(place for place, (height, number) in enumerate(peaks) if leaf >> height == number)
    path = [node(height, leaf >> height ^ 1) for height in range(peaks[own_peak][0])]
    if right := peaks[own_peak + 1 :]:
        path.append(root_of([node(*peak) for peak in right]))
    return path + [node(*peak) for peak in reversed(peaks[:own_peak])]
