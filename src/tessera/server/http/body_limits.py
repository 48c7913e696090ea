"""A limit on the number of arrays and objects in a JSON body, checked before decoding.

Decoding blocks the event loop, and arrays and objects are much slower to decode than text. Even a body within
the size limit could stall the service if it is full of tiny arrays. Decoding in a thread would not help,
because it would still hold the GIL.
"""

from __future__ import annotations

from typing import Final

from tessera.core.errors import InvalidRequest

# Arrays and objects in a JSON body. This is more than the number of coordinate pairs that fit in 1 MiB.
PARTS_PER_BODY_MAX: Final = 200_000
_OTHER_BYTES: Final = bytes(set(range(256)) - set(b'"[{'))


def check_container_count(body: bytes) -> None:
    """Raise `InvalidRequest` if a JSON body has too many arrays and objects.

    Brackets inside strings do not count.
    """
    if (
        _count_brackets(body) > PARTS_PER_BODY_MAX
        and _count_brackets(_without_strings(body)) > PARTS_PER_BODY_MAX
    ):
        raise InvalidRequest(
            f"the body contains more than {PARTS_PER_BODY_MAX:,} lists and objects in total; "
            "split the request"
        )


def _count_brackets(body: bytes) -> int:
    return body.count(b"[") + body.count(b"{")


def _without_strings(body: bytes) -> bytes:
    """Return the `[` and `{` characters of a JSON body that are not inside strings."""
    # Keep only opening brackets and unescaped quotes. Dropping `""` just shortens the split below.
    bare = body.replace(rb"\\", b"").replace(rb"\"", b"").translate(None, _OTHER_BYTES).replace(b'""', b"")
    return b"".join(bare.split(b'"')[::2])  # every second piece is inside a string
