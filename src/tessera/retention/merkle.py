"""A tree of hashes over a list that only grows, as RFC 9162 (section 2.1) has it.

Pure: bytes in, bytes out. The list is kept as its peaks, the roots of its full subtrees from the largest to
the smallest, so adding a leaf needs no leaf before it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

HASH_BYTES: Final = 32
LEVEL_BITS: Final = 8  # a node is kept for each 256 leaves, for each 65,536, and so on

# The hash of the full subtree with 2**height leaves that is number `place` of its size.
Node = Callable[[int, int], bytes]


def leaf_hash(entry: bytes) -> bytes:
    """The hash of one leaf."""
    return hashlib.sha256(b"\0" + entry).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """The hash of two subtrees, one beside the other."""
    return hashlib.sha256(b"\1" + left + right).digest()


class Tree:
    """A tree that grows: its size and its peaks."""

    __slots__ = ("peaks", "size")

    def __init__(self, size: int = 0, peaks: bytes = b"") -> None:
        self.size = size
        self.peaks = [peaks[at : at + HASH_BYTES] for at in range(0, len(peaks), HASH_BYTES)]

    def add(self, entry: bytes) -> Iterator[tuple[int, int, bytes]]:
        """Add a leaf. Gives the level, place and hash of each subtree that is full with it and is kept."""
        found, height = leaf_hash(entry), 0
        while self.size >> height & 1:
            found = node_hash(self.peaks.pop(), found)
            height += 1
            if height % LEVEL_BITS == 0:
                yield height // LEVEL_BITS, self.size >> height, found
        self.peaks.append(found)
        self.size += 1

    def root(self) -> bytes:
        """The hash of the whole tree."""
        return root_of(self.peaks)


def root_of(peaks: Sequence[bytes]) -> bytes:
    """The root above some peaks."""
    if not peaks:
        return hashlib.sha256(b"").digest()
    *others, found = peaks
    for peak in reversed(others):
        found = node_hash(peak, found)
    return found


def peaks_of(size: int) -> list[tuple[int, int]]:
    """The height and place of each full subtree of the first `size` leaves, the largest first."""
    return [
        (height, (size >> height) - 1) for height in reversed(range(size.bit_length())) if size >> height & 1
    ]


def proof(leaf: int, size: int, node: Node) -> list[bytes]:
    """The hashes beside the way from a leaf to the root of the first `size` leaves, the lowest first."""
    peaks = peaks_of(size)
    own = next(place for place, (height, number) in enumerate(peaks) if leaf >> height == number)
    found = [node(height, leaf >> height ^ 1) for height in range(peaks[own][0])]
    if right := peaks[own + 1 :]:
        found.append(root_of([node(*peak) for peak in right]))
    return found + [node(*peak) for peak in reversed(peaks[:own])]


def root_by(entry: bytes, leaf: int, size: int, beside: Sequence[bytes]) -> bytes | None:
    """The root that a proof leads to from a leaf's entry; None if it is no proof for that place."""
    found, place, last = leaf_hash(entry), leaf, size - 1
    for one in beside:
        if last == 0:
            return None
        if place & 1 or place == last:
            found = node_hash(one, found)
            while place and not place & 1:
                place, last = place >> 1, last >> 1
        else:
            found = node_hash(found, one)
        place, last = place >> 1, last >> 1
    return found if last == 0 and leaf < size else None
