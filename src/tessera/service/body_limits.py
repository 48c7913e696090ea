"""A limit on the number of arrays and objects in a JSON body, checked before decoding.

Each array or object blocks the event loop for at least a microsecond while it is decoded, and for several
microseconds over MCP. A byte of text costs a thousand times less, so a limit on bytes alone is not enough.

Why: docs/decisions/json.md#bodies-are-limited-to-200000-containers
"""

from __future__ import annotations

from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import PARTS_PER_BODY_MAX

_OTHER_BYTES: Final = bytes(set(range(256)) - set(b'"[{'))


def check_container_count(body: bytes) -> None:
    """Raise `InvalidRequest` if the body has too many arrays and objects. Brackets in strings do not
    count.
    """
    if (
        _count_brackets(body) > PARTS_PER_BODY_MAX
        and _count_brackets(_without_strings(body)) > PARTS_PER_BODY_MAX
    ):
        raise InvalidRequest(
            f"the body contains more than {PARTS_PER_BODY_MAX:,} lists and objects; split the request"
        )


def _count_brackets(body: bytes) -> int:
    return body.count(b"[") + body.count(b"{")


def _without_strings(body: bytes) -> bytes:
    """Return the `[` and `{` characters of a JSON body that are not inside strings.

    Escaped quotes and backslashes are removed first, then everything except quotes and opening brackets. The
    remaining quotes alternately open and close strings, so the text is split on quotes and every other piece
    is kept. Two adjacent quotes are dropped before splitting, which saves work and does not change the
    result.
    """
    bare = body.replace(rb"\\", b"").replace(rb"\"", b"").translate(None, _OTHER_BYTES).replace(b'""', b"")
    return b"".join(bare.split(b'"')[::2])
