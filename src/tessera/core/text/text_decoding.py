"""Decode user-supplied text files, which are UTF-8 unless a byte order mark or the user says otherwise.

The `setting()` function also strips whitespace and quotes from an environment variable's value.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator
from functools import partial
from itertools import chain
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


def encoding_of(beginning: bytes, default: str | None = None) -> str:
    """Return the codec that reads and drops the byte order mark. Without one, return `default` or UTF-8."""
    return next((name for mark, name in _MARKS if beginning.startswith(mark)), default or "utf-8")


def decoded(data: bytes, encoding: str | None = None) -> str:
    """Decode bytes and drop the byte order mark. Raises `NotText` if they are invalid."""
    encoding = encoding_of(data, encoding)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise NotText(
            f"not {_display_name(encoding)} at byte {error.start}, in line {line}", _ADVICE
        ) from error


def decoded_with_replacements(data: bytes) -> str:
    """Decode bytes as `decoded` does, but put U+FFFD in place of invalid ones."""
    return data.decode(encoding_of(data), errors="replace")


def encoded_like(text: str, before: bytes, encoding: str | None = None) -> bytes:
    """Encode text with the byte order mark and the encoding with which `decoded` reads `before`."""
    encoding = encoding_of(before, encoding)
    mark = next((mark for mark, _ in _MARKS if before.startswith(mark)), b"")
    if encoding in ("utf-16", "utf-32"):
        encoding += "-le" if mark.startswith(codecs.BOM_UTF16_LE) else "-be"
    return mark + text.encode(encoding.removesuffix("-sig"))


def _display_name(encoding: str) -> str:
    return encoding.upper().removesuffix("-SIG")


def _without_nul(text: str) -> str:
    """Refuse text that starts with NUL characters, which would otherwise be stored between its letters."""
    if text[:4].count("\0") == 2:
        raise NotText("the text has NUL characters, as UTF-16 without a byte order mark does", _ADVICE)
    return text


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
    return _without_nul(decoded(bytes(data)))


class TextReader:
    """An incremental reader for large text files.

    A byte order mark overrides `encoding`. Invalid bytes raise `NotText` with their line number.
    """

    def __init__(self, file: BinaryIO, encoding: str | None = None) -> None:
        beginning = file.read(_PIECE_BYTES)
        if beginning.startswith(_WORKBOOKS):
            raise ValueError(
                "this is a workbook or an archive, not text: save the sheet as an .xlsx or CSV file"
            )
        self._line = 1
        self.bytes_read = 0
        chunks = chain([beginning], iter(partial(file.read, _PIECE_BYTES), b""))
        pieces = self._decoded(chunks, encoding_of(beginning, encoding))
        self.beginning = _without_nul(next(pieces, ""))  # the first `read` also returns this text
        self._pieces = chain([self.beginning], pieces)

    def read(self) -> str:
        """Return the next chunk of text, or an empty string at the end of the file."""
        return next(self._pieces, "")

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

    def _decoded(self, chunks: Iterator[bytes], encoding: str) -> Iterator[str]:
        try:
            for piece in codecs.iterdecode(map(self._counted, chunks), encoding):
                self._line += piece.count("\n")
                yield piece
        except UnicodeDecodeError as error:
            line = self._line + error.object[: error.start].decode(encoding, errors="ignore").count("\n")
            raise NotText(f"not {_display_name(encoding)} in line {line}", _ADVICE) from error

    def _counted(self, chunk: bytes) -> bytes:
        self.bytes_read += len(chunk)
        return chunk


def setting(value: str) -> str:
    """Strip surrounding whitespace and one pair of quotes from an environment variable's value.

    Some programs load `.env` files verbatim, leaving quotes and Windows line endings in the values.
    """
    value = value.strip()
    if len(value) > 1 and value[0] in _QUOTES and value[0] == value[-1]:
        return value[1:-1].strip()
    return value
