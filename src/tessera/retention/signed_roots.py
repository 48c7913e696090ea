"""Sign and verify roots of the Merkle tree that holds the receipts of removed tasks.

The format is that of transparency logs: a checkpoint (C2SP tlog-checkpoint) with an Ed25519 signature (C2SP
signed-note).
"""

from __future__ import annotations

import hashlib
from base64 import b64decode, b64encode
from typing import Final

from msgspec import Struct

from tessera.core.errors import InvalidRequest
from tessera.retention.merkle import HASH_BYTES

_ED25519: Final = b"\1"  # the key type byte, used in key ids and encoded public keys
_DASH: Final = "\u2014"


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
