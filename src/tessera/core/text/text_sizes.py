"""Measure and slice text in UTF-8 bytes. The length limits on model fields count characters instead."""

from __future__ import annotations

import codecs
from collections.abc import Iterable

from tessera.core.errors import InvalidRequest


def check_text_size(text: str | None, where: str, bytes_max: int) -> None:
    """Raise `InvalidRequest` if the text is longer than `bytes_max` bytes. `where` names the field."""
    if text is not None and len(text.encode()) > bytes_max:
        raise InvalidRequest(f"{where}: larger than {bytes_max:,} bytes")


def fitting(sizes: Iterable[int], bytes_max: int) -> int:
    """Return how many items, taken in order, fit in `bytes_max` bytes, given their `sizes`.

    For example, sizes 4, 5 and 3 with a limit of 10 give 2. The first item always counts, even if it is too
    large.
    """
    number = 0
    for size in sizes:
        bytes_max -= size
        if number and bytes_max < 0:
            break
        number += 1
    return number


def decode_slice(data: bytes, length: int, first: int) -> str:
    """Decode up to `length` bytes of `data` as UTF-8, stopping at a character boundary.

    If `length` is smaller than the first character, that character is still returned whole.

    The `first` argument is the byte offset of `data` within the whole text. Raises `InvalidRequest` if that
    offset is in the middle of a character, or if `data` is not UTF-8.
    """
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(data[:length])
        return text or codecs.getincrementaldecoder("utf-8")().decode(data)[:1]
    except UnicodeDecodeError as error:
        if first and error.start == 0 and data[0] & 0xC0 == 0x80:  # a UTF-8 continuation byte
            raise InvalidRequest(
                "the starting byte offset (`first`) is in the middle of a UTF-8 character: "
                "move it back by 1 to 3 bytes"
            ) from error
        raise InvalidRequest("the content is not UTF-8 text: use get_object to read its bytes") from error
