"""The hash chain that makes the log of task claims tamper-evident.

Each message's hash covers the previous hash, so the latest hash reveals whether any earlier message was
changed, removed or reordered.

The algorithm is the running hash (version 3) of Hedera, a public ledger. Hedera serializes the hash's input
with Java's ObjectOutputStream, and the constants below reproduce that format.

References: `ConsensusSubmitMessageHandler.updateRunningHashAndSequenceNumber` in hiero-consensus-node, and
chapter 6 of the Java Object Serialization Specification.
"""

from __future__ import annotations

import hashlib
import struct
from functools import lru_cache
from typing import Final

VERSION: Final = 3
HASH_BYTES: Final = 48
GENESIS: Final = bytes(HASH_BYTES)  # the running hash before a topic's first message
SECOND_NS: Final = 1_000_000_000

_LENGTH = HASH_BYTES.to_bytes(4, "big")
_STREAM = bytes.fromhex("aced 0005")
_BYTE_ARRAY = bytes.fromhex("75 72 0002 5b42 acf317f8060854e0 02 0000 78 70")  # with its class descriptor
_SAME_CLASS = bytes.fromhex("75 71 007e0000")  # a second array, with a back-reference to that descriptor
_NUMBERS = struct.Struct(">qqqqqqqqiq")
_BLOCK = bytes((0x77, _NUMBERS.size))
_HEAD = _STREAM + _BYTE_ARRAY + _LENGTH
_TAIL = _SAME_CLASS + _LENGTH

Entity = tuple[int, int, int]  # shard, realm, number


@lru_cache(maxsize=4_096)
def entity(name: str) -> Entity:
    """Parse an account or topic id such as `0.0.1002`. Raises `ValueError` if it is malformed."""
    parts = name.split(".")
    if len(parts) != 3 or not all(
        part.isascii() and part.isdigit() and str(int(part)) == part for part in parts
    ):
        raise ValueError("an account or topic id must be three numbers separated by dots")
    shard, realm, number = map(int, parts)
    if max(shard, realm, number) >= 1 << 63:
        raise ValueError("each number in an account or topic id must fit in 63 bits")
    return shard, realm, number


def timestamp(consensus_ns: int) -> str:
    """Format nanoseconds since 1970 as a Hedera timestamp, such as `1700000000.000000042`."""
    seconds, nanos = divmod(consensus_ns, SECOND_NS)
    return f"{seconds}.{nanos:09d}"


@lru_cache(maxsize=1_024)
def nanoseconds(stamp: str) -> int:
    """Parse a Hedera timestamp, such as `1700000000.000000042`, into nanoseconds since 1970.

    Raises `ValueError` unless there are exactly nine fractional digits, since fewer would be ambiguous.
    """
    seconds, _, nanos = stamp.partition(".")
    digits = seconds + nanos
    if len(nanos) != 9 or not seconds or not digits.isascii() or not digits.isdigit():
        raise ValueError(
            "a Hedera timestamp must be seconds with exactly nine decimal places, such as "
            "1700000000.000000042"
        )
    return int(digits)


def running_hash(
    previous: bytes, payer: Entity, topic: Entity, consensus_ns: int, sequence_number: int, message: bytes
) -> bytes:
    """Compute the hash that chains `message` to the `previous` hash in its log."""
    seconds, nanos = divmod(consensus_ns, SECOND_NS)
    numbers = _NUMBERS.pack(VERSION, *payer, *topic, seconds, nanos, sequence_number)
    content = hashlib.sha384(message).digest()
    return hashlib.sha384(b"".join((_HEAD, previous, _BLOCK, numbers, _TAIL, content))).digest()
