"""Sign and verify DSSE envelopes (in-toto's signature format) with one Ed25519 signature.

A signature's `keyid` is the public key itself. A valid signature therefore shows only who signed, and the
caller must decide whether it trusts that key.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec

PAYLOAD_TYPE: Final = "application/vnd.in-toto+json"
PUBLIC_KEY: Final = re.compile(r"ed25519:([0-9a-f]{64})")


class _Signature(msgspec.Struct, frozen=True):
    keyid: str
    sig: bytes


class _Envelope(msgspec.Struct, frozen=True, rename="camel"):
    payload: bytes
    payload_type: str
    signatures: tuple[_Signature]


def public_key(secret: bytes) -> str:
    """Return the public key of a 32-byte private key, as text."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    return f"ed25519:{Ed25519PrivateKey.from_private_bytes(secret).public_key().public_bytes_raw().hex()}"


def pem(key: str) -> str:
    """Convert a public key from the text that `public_key` returns to PEM."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    public = Ed25519PublicKey.from_public_bytes(bytes.fromhex(key.partition(":")[2]))
    return public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def sign(payload: bytes, secret: bytes) -> bytes:
    """Sign the in-toto statement `payload`, and return the DSSE envelope as one line of JSON."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    signature = Ed25519PrivateKey.from_private_bytes(secret).sign(_signed_bytes(payload))
    return _encode(payload, _Signature(public_key(secret), signature))


def open_envelope(content: bytes) -> tuple[bytes, str]:
    """Verify a DSSE envelope's signature, and return its payload and the signer's public key.

    Raise `ValueError` if the envelope is invalid or differs in any byte from what `sign` produced. Even
    reformatted JSON is rejected.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    envelope = _decode(content)
    (signature,) = envelope.signatures
    key = PUBLIC_KEY.fullmatch(signature.keyid)
    # The signature covers only the payload, so compare bytes to detect changes to the rest of the envelope.
    if key is None or content != _encode(envelope.payload, signature):
        raise ValueError("the signed envelope was changed after signing")
    try:
        verifier = Ed25519PublicKey.from_public_bytes(bytes.fromhex(key[1]))
        verifier.verify(signature.sig, _signed_bytes(envelope.payload))
    except InvalidSignature:
        raise ValueError("the signature does not match the signed content") from None
    return envelope.payload, signature.keyid


def without_key_id(content: bytes) -> bytes:
    """Return a copy of an envelope with an empty `keyid`, which the signature does not cover.

    Verifiers that are built on go-securesystemslib skip a signature whose `keyid` is neither empty nor their
    own name for the key. The original must keep its `keyid`, because every release of Tessera requires it.
    """
    envelope = _decode(content)
    return _encode(envelope.payload, _Signature("", envelope.signatures[0].sig))


def unverified_payload(content: bytes) -> bytes:
    """Return an envelope's payload without checking its signature. Raise `ValueError` if there is none."""
    return _decode(content).payload


def _decode(content: bytes) -> _Envelope:
    try:
        return msgspec.json.decode(content, type=_Envelope)
    except (ValueError, msgspec.DecodeError, RecursionError):
        raise ValueError("the file is not a DSSE envelope with one signature") from None


def _encode(payload: bytes, signature: _Signature) -> bytes:
    return msgspec.json.encode(_Envelope(payload, PAYLOAD_TYPE, (signature,))) + b"\n"


def _signed_bytes(payload: bytes) -> bytes:
    """Return the bytes that are signed for `payload` (DSSE's "pre-authentication encoding")."""
    return b"DSSEv1 %d %b %d %b" % (len(PAYLOAD_TYPE), PAYLOAD_TYPE.encode(), len(payload), payload)
