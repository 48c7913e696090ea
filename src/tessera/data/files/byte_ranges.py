"""Parse and build HTTP `Range` headers (RFC 9110 §14).

A single range is supported: `bytes=a-b`, `bytes=a-` or `bytes=-n`. As the RFC allows, the whole content is
served if the header is malformed, uses another unit or lists several ranges. `bytes=-n` is also ignored if
the content is empty.
"""

from __future__ import annotations

import re

from tessera.core.errors import RangeNotSatisfiable

_RANGE = re.compile(r"bytes=(?:(?P<first>[0-9]+)-(?P<last>[0-9]*)|-(?P<suffix>[0-9]+))", re.IGNORECASE)
_DIGITS_MAX = 18  # longer numbers exceed any blob's size, and `int` rejects very long ones
_BEYOND = 10**_DIGITS_MAX


def parse_range(header: str | None, size: int) -> tuple[int, int] | None:
    """Return the offset and length that a `Range` header selects, or None for the whole content.

    Raises `RangeNotSatisfiable` if the range starts at or after `size`, or asks for the last 0 bytes. If the
    content is empty, a suffix range (`bytes=-n`) is ignored, because no `Content-Range` header could describe
    the result.
    """
    match = None if header is None else _RANGE.fullmatch(header)
    if match is None:
        return None
    suffix = match["suffix"]
    if suffix is not None:
        length = min(_number(suffix), size)
        if _number(suffix) == 0:
            raise _unsatisfiable(size)
        return (size - length, length) if size else None
    first = _number(match["first"])
    last = _number(match["last"]) if match["last"] else size - 1
    if match["last"] and last < first:
        return None
    if first >= size:
        raise _unsatisfiable(size)
    return first, min(last, size - 1) - first + 1


def header_for(start: int | None, stop: int | None) -> str | None:
    """Build the `Range` header for a Python-style slice, or return None for the whole content.

    A negative `start` counts from the end. Raises `ValueError` if no header can express the slice.
    """
    if not start and stop is None:
        return None
    start = start or 0
    if start < 0 and stop is None:
        return f"bytes={start}"
    if start < 0 or (stop is not None and stop <= start):
        raise ValueError(
            f"invalid byte range (start={start}, stop={stop}): use 0 <= start < stop, or omit `stop`"
        )
    return f"bytes={start}-" if stop is None else f"bytes={start}-{stop - 1}"


def _number(digits: str) -> int:
    significant = digits.lstrip("0")
    return _BEYOND if len(significant) > _DIGITS_MAX else int(significant or "0")


def _unsatisfiable(size: int) -> RangeNotSatisfiable:
    return RangeNotSatisfiable(f"the range selects none of the content's {size:,} bytes", size=size)
