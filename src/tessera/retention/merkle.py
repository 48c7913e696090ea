"""An append-only Merkle tree (RFC 9162, section 2.1) with signed roots. This module does no I/O.

The tree is represented by its peaks, which are the root hashes of its complete subtrees, from largest to
smallest. Appending a leaf needs only the peaks, not the earlier leaves.

A signed root has the format of transparency logs: a checkpoint (C2SP tlog-checkpoint) with an Ed25519
signature (C2SP signed-note).
"""

from __future__ import annotations

import hashlib
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import Struct

from tessera.core.errors import InvalidRequest

HASH_BYTES: Final = 32
LEVEL_BITS: Final = 8  # a node is stored for every 256 leaves, every 65,536 leaves, and so on
# Given (height, index), returns the hash of that complete subtree of 2**height leaves.
Node = Callable[[int, int], bytes]
_ED25519: Final = b"\1"  # the key type byte, used in key ids and encoded public keys
_DASH: Final = "\u2014"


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
        while self.size >> height & 1:  # each set bit of the size is a peak; merge those of equal height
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
    # At each height, `leaf >> height` is the index of the leaf's ancestor, and `^ 1` gives its sibling.
    leaf_peak = next(place for place, (height, number) in enumerate(peaks) if leaf >> height == number)
    path = [node(height, leaf >> height ^ 1) for height in range(peaks[leaf_peak][0])]
    if later_peaks := peaks[leaf_peak + 1 :]:
        path.append(root_of([node(*peak) for peak in later_peaks]))
    return path + [node(*peak) for peak in reversed(peaks[:leaf_peak])]


class Root(Struct, frozen=True):
    """A snapshot of a Merkle tree for signing: its name, number of leaves and root hash."""

    origin: str
    size: int
    hash: bytes


def new_secret() -> bytes:
    """Generate a 32-byte Ed25519 private key."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return Ed25519PrivateKey.generate().private_bytes_raw()


def public_key(secret: bytes, origin: str) -> str:
    """Return the public key that verifies signed Merkle roots, as `<origin>+<key id>+<key>`.

    `origin` is the name of the Merkle tree.
    """
    public = _public(secret)
    return f"{origin}+{_key_id(origin, public).hex()}+{b64encode(_ED25519 + public).decode()}"


def signed_note(root: Root, secret: bytes) -> str:
    """Sign a Merkle tree's root with the private key `secret`, and return the signed text.

    The text is in the "signed note" format of transparency logs (c2sp.org/signed-note).
    """
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    body = f"{root.origin}\n{root.size}\n{b64encode(root.hash).decode()}\n"
    signature = Ed25519PrivateKey.from_private_bytes(secret).sign(body.encode())
    encoded = b64encode(_key_id(root.origin, _public(secret)) + signature).decode()
    return f"{body}\n{_DASH} {root.origin} {encoded}\n"


def verified_root(note: str, secret: bytes) -> Root:
    """Verify and parse `note`, the signed text of a Merkle tree's root.

    Raise `InvalidRequest` unless it was signed with the private key `secret`.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    public = _public(secret)
    body, _, signatures = note.replace("\r\n", "\n").partition("\n\n")
    try:
        origin, size, digest = body.split("\n")
        root = Root(origin, int(size), b64decode(digest, validate=True))
        for line in signatures.splitlines():
            dash, name, encoded = line.split(" ")
            raw = b64decode(encoded, validate=True)
            if (dash, name, raw[:4]) == (_DASH, origin, _key_id(origin, public)):
                Ed25519PublicKey.from_public_bytes(public).verify(raw[4:], f"{body}\n".encode())
                if len(root.hash) == HASH_BYTES and root.size >= 0:
                    return root
    except (ValueError, InvalidSignature):
        pass
    raise InvalidRequest(
        "the Merkle root is malformed or was not signed by this store: "
        "pass the unmodified output of this store's `tessera retention root`"
    )


def _public(secret: bytes) -> bytes:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return Ed25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw()


def _key_id(origin: str, public: bytes) -> bytes:
    return hashlib.sha256(origin.encode() + b"\n" + _ED25519 + public).digest()[:4]
