"""Decode user-supplied text files, detecting their encoding and dropping the byte order mark.

The `setting()` function also strips whitespace and quotes from an environment variable's value.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator
from typing import BinaryIO, Final

_MARKS: Final = (  # UTF-32 comes first, because its little-endian mark starts with UTF-16's
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_QUOTES: Final = ("'", '"')


_ADVICE: Final = "save the text as UTF-8"
_WORKBOOKS: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # the signatures of .xlsx/.ods and of .xls
_PIECE_BYTES: Final = 256 << 10
_LINE_CHARS_MAX: Final = 64 << 20


class NotText(ValueError):
    """The bytes cannot be decoded as text. `where` describes the problem and its position."""

    def __init__(self, where: str, advice: str = "") -> None:
        super().__init__(f"{where}: {advice}" if advice else where)
        self.where = where


class TooLong(NotText):
    """The text exceeds a size limit."""


def encoding_of(beginning: bytes) -> str:
    """Detect a text's encoding from its first four bytes, and return the codec's name.

    If there is a byte order mark, it determines the encoding, and the codec drops the mark when decoding.
    Without a mark, the text is UTF-16 if every other byte is zero, and UTF-8 otherwise.
    """
    for mark, name in _MARKS:
        if beginning.startswith(mark):
            return name
    is_zero = [byte == 0 for byte in beginning[:4]]
    if is_zero == [False, True, False, True]:
        return "utf-16-le"
    return "utf-16-be" if is_zero == [True, False, True, False] else "utf-8"


def decoded(data: bytes) -> str:
    """Decode bytes as Unicode text and drop the byte order mark. Raises `NotText` if they are invalid.

    Legacy code pages are never guessed, because they cannot be told apart.
    """
    encoding = encoding_of(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise NotText(
            f"not {_display_name(encoding)} at byte {error.start}, in line {line}", _ADVICE
        ) from error


def encoded_like(text: str, before: bytes) -> bytes:
    """Encode text with the same encoding and byte order mark as `before`."""
    encoding = encoding_of(before)
    mark = next((mark for mark, _ in _MARKS if before.startswith(mark)), b"")
    if encoding in ("utf-16", "utf-32"):
        encoding += "-le" if mark.startswith(codecs.BOM_UTF16_LE) else "-be"
    return mark + text.encode(encoding.removesuffix("-sig"))


def _display_name(encoding: str) -> str:
    return encoding.upper().removesuffix("-SIG")


def strip_bom(data: bytes) -> bytes:
    """Strip a UTF-8 byte order mark, which JSON parsers may ignore (RFC 8259 §8.1)."""
    return data.removeprefix(codecs.BOM_UTF8)


def read(file: BinaryIO, bytes_max: int) -> str:
    """Read and decode an open file.

    Raises `NotText` if it cannot be decoded, and `TooLong` as soon as more than `bytes_max` bytes are read.
    """
    data = bytearray()
    while piece := file.read(min(1 << 20, bytes_max + 1 - len(data))):
        data += piece
        if len(data) > bytes_max:
            raise TooLong(f"the text is too long: more than {bytes_max:,} bytes")
    return decoded(bytes(data))


class TextReader:
    """An incremental reader for large text files.

    The encoding is detected unless one is given. Invalid bytes raise `NotText` with their line number.
    """

    def __init__(self, file: BinaryIO, encoding: str | None = None) -> None:
        beginning = file.read(_PIECE_BYTES)
        if beginning.startswith(_WORKBOOKS):
            raise ValueError(
                "this is a workbook or an archive, not text: save the sheet as an .xlsx or CSV file"
            )
        self._file = file
        self._encoding = encoding or encoding_of(beginning)
        self._decoder = codecs.getincrementaldecoder(self._encoding)()
        self._line = 1
        self.bytes_read = 0
        self.beginning = self._decoded(beginning)  # the first `read` also returns this text
        self._started = False

    def read(self) -> str:
        """Return the next chunk of text, or an empty string at the end of the file."""
        if not self._started:
            self._started = True
            if self.beginning:
                return self.beginning
        while data := self._file.read(_PIECE_BYTES):
            if piece := self._decoded(data):
                return piece
        return self._decoded(b"")

    def lines(self) -> Iterator[str]:
        """Yield each line with its original line ending."""
        rest = ""
        length = 0
        partial: list[str] = []  # the pieces of a long line, joined once so that the cost stays linear
        while piece := self.read():
            *whole, rest = io.StringIO(rest + piece, newline="").readlines()  # the last may be incomplete
            if whole:
                whole[0] = "".join([*partial, whole[0]])
                partial = []
                length = 0
                yield from whole
            if not rest.endswith(("\r", "\n")):
                partial.append(rest)
                length += len(rest)
                rest = ""
            if length > _LINE_CHARS_MAX:
                raise TooLong(f"line {self._line} is too long: more than {_LINE_CHARS_MAX:,} characters")
        if last := "".join([*partial, rest]):
            yield last

    def _decoded(self, data: bytes) -> str:
        self.bytes_read += len(data)
        try:
            piece = self._decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            valid = error.object[: error.start].decode(self._encoding, errors="ignore")
            line = self._line + valid.count("\n")
            raise NotText(f"not {_display_name(self._encoding)} in line {line}", _ADVICE) from error
        self._line += piece.count("\n")
        return piece


def setting(value: str) -> str:
    """Strip surrounding whitespace and one pair of quotes from an environment variable's value.

    Some programs load `.env` files verbatim, leaving quotes and Windows line endings in the values.
    """
    value = value.strip()
    if len(value) > 1 and value[0] in _QUOTES and value[0] == value[-1]:
        return value[1:-1].strip()
    return value
