"""Measure a JSON message from its bytes, before anything is decoded."""

from __future__ import annotations

from itertools import accumulate
from typing import Final

from tessera.core.errors import InvalidRequest

JSON_BODY_BYTES_MAX: Final = 4 << 20
# Arrays and objects in a JSON body. This is more than the number of coordinate pairs that fit in 1 MiB.
PARTS_PER_BODY_MAX: Final = 200_000
_OTHER_BYTES: Final = bytes(set(range(256)) - set(b'"[]{}'))


def check_container_count(body: bytes) -> None:
    """Raise `InvalidRequest` if a JSON body has too many arrays and objects.

    Brackets inside strings do not count.

    Decoding blocks the event loop, and arrays and objects are much slower to decode than text. Even a body
    within the size limit could stall the service if it is full of tiny arrays. Decoding in a thread would not
    help, because it would still hold the GIL.
    """
    if _count_opening(body) > PARTS_PER_BODY_MAX and _count_opening(_brackets(body)) > PARTS_PER_BODY_MAX:
        raise InvalidRequest(
            f"the body contains more than {PARTS_PER_BODY_MAX:,} lists and objects in total; "
            "split the request"
        )


def is_deeper(body: bytes, levels: int) -> bool:
    """Return True if a JSON body has more than `levels` arrays and objects inside each other."""
    if _count_opening(body) <= levels:
        return False
    steps = (1 if bracket in b"[{" else -1 for bracket in _brackets(body))
    return any(level > levels for level in accumulate(steps))


def _count_opening(body: bytes) -> int:
    return body.count(b"[") + body.count(b"{")


def _brackets(body: bytes) -> bytes:
    """Return the brackets of a JSON body that are not inside strings."""
    # Keep only brackets and unescaped quotes. Dropping `""` just shortens the split below.
    bare = body.replace(rb"\\", b"").replace(rb"\"", b"").translate(None, _OTHER_BYTES).replace(b'""', b"")
    return b"".join(bare.split(b'"')[::2])  # every second piece is inside a string
