"""Decode byte slices of UTF-8 text without splitting a character."""

from __future__ import annotations

import codecs

from tessera.core.errors import InvalidRequest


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
