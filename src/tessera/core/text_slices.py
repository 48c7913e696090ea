"""Decode byte slices of UTF-8 text without splitting a character."""

from __future__ import annotations

import codecs

from tessera.core.errors import InvalidRequest


def decode_slice(data: bytes, length: int, first: int) -> str:
    """Decode the first `length` bytes of `data` as UTF-8, dropping an incomplete character at the end.

    At least one character is returned, even if `length` is too small for it. `first` is the byte offset of
    `data` within the whole text. Raises `InvalidRequest` if that offset is in the middle of a character, or
    if `data` is not UTF-8.
    """
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(data[:length])
        return text or codecs.getincrementaldecoder("utf-8")().decode(data)[:1]
    except UnicodeDecodeError as error:
        if first and error.start == 0 and data[0] & 0xC0 == 0x80:  # a UTF-8 continuation byte
            raise InvalidRequest("the offset `first` is in the middle of a UTF-8 character") from error
        raise InvalidRequest("the content is not UTF-8 text: use get_object to read its bytes") from error
