"""The one reader of text that people and their programs save: it finds the encoding and drops the byte order
mark. Settings of the environment lose here what an `.env` file leaves around them.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator
from typing import BinaryIO, Final

_MARKS: Final = (  # that of UTF-16 begins that of UTF-32
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_QUOTES: Final = ("'", '"')


_ADVICE: Final = "save the text as UTF-8"
_WORKBOOKS: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # how .xlsx and .ods begin, and .xls
_PIECE_BYTES: Final = 256 << 10
_LINE_CHARS_MAX: Final = 64 << 20


class NotText(ValueError):
    """Bytes that are no text. The message says `where`, and what to do."""

    def __init__(self, where: str, advice: str = "") -> None:
        super().__init__(f"{where}: {advice}" if advice else where)
        self.where = where


class TooLong(NotText):
    """More bytes than are read."""


def encoding_of(beginning: bytes) -> str:
    """The encoding of a text by its first four bytes: that of its byte order mark; without one UTF-16 if
    every other byte is zero, else UTF-8. Python's codecs of these names drop the mark.
    """
    for mark, name in _MARKS:
        if beginning.startswith(mark):
            return name
    is_zero = [byte == 0 for byte in beginning[:4]]
    if is_zero == [False, True, False, True]:
        return "utf-16-le"
    return "utf-16-be" if is_zero == [True, False, True, False] else "utf-8"


def decoded(data: bytes) -> str:
    """The text of some bytes, without their byte order mark. Refuses with `NotText` what is neither UTF-8 nor
    UTF-16: an old code page cannot be told from another, so none is guessed.
    """
    encoding = encoding_of(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        shown = encoding.upper().removesuffix("-SIG")
        line = data.count(b"\n", 0, error.start) + 1
        raise NotText(
            f"not {shown} at byte {error.start}, in line {line}", "save the text as UTF-8"
        ) from error


def encoded_like(text: str, before: bytes) -> bytes:
    """The bytes of a text that replaces others, in their encoding and with their byte order mark."""
    encoding = encoding_of(before)
    mark = next((mark for mark, _ in _MARKS if before.startswith(mark)), b"")
    if encoding in ("utf-16", "utf-32"):
        encoding += "-le" if mark.startswith(codecs.BOM_UTF16_LE) else "-be"
    return mark + text.encode(encoding.removesuffix("-sig"))


def _shown(encoding: str) -> str:
    return encoding.upper().removesuffix("-SIG")


def without_mark(data: bytes) -> bytes:
    """UTF-8 without its byte order mark, which JSON's standard lets a reader pass over. (RFC 8259 §8.1.)"""
    return data.removeprefix(codecs.BOM_UTF8)


def read(file: BinaryIO, bytes_max: int) -> str:
    """The text of an open file. Refuses what `decoded` refuses, and with `TooLong` what has more bytes than
    these, without reading them.
    """
    data = bytearray()
    while piece := file.read(min(1 << 20, bytes_max + 1 - len(data))):
        data += piece
        if len(data) > bytes_max:
            raise TooLong(f"more than {bytes_max:,} bytes")
    return decoded(bytes(data))


class TextReader:
    """A long text, read a piece at a time. Its encoding is found as `encoding_of` does it unless it is given.
    Reading refuses with `NotText` what is none, naming the line.
    """

    def __init__(self, file: BinaryIO, encoding: str | None = None) -> None:
        beginning = file.read(_PIECE_BYTES)
        if beginning.startswith(_WORKBOOKS):
            raise ValueError('a workbook or an archive, not text: save the sheet as "CSV UTF-8"')
        self._file = file
        self._encoding = encoding or encoding_of(beginning)
        self._decoder = codecs.getincrementaldecoder(self._encoding)()
        self._line = 1
        self.bytes_read = 0
        self.beginning = self._decoded(beginning)  # it comes again with the first `read`
        self._given = False

    def read(self) -> str:
        """The next characters, however many; none at the end."""
        if not self._given:
            self._given = True
            if self.beginning:
                return self.beginning
        while data := self._file.read(_PIECE_BYTES):
            if piece := self._decoded(data):
                return piece
        return self._decoded(b"")

    def lines(self) -> Iterator[str]:
        """The lines with their own ends."""
        rest, length = "", 0
        begun: list[str] = []  # the pieces of a long line, joined once so that the cost stays linear
        while piece := self.read():
            *whole, rest = io.StringIO(rest + piece, newline="").readlines()  # the last may go on
            if whole:
                whole[0], begun, length = "".join([*begun, whole[0]]), [], 0
                yield from whole
            if not rest.endswith(("\r", "\n")):
                begun.append(rest)
                rest, length = "", length + len(rest)
            if length > _LINE_CHARS_MAX:
                raise TooLong(f"more than {_LINE_CHARS_MAX:,} characters in line {self._line}")
        if last := "".join([*begun, rest]):
            yield last

    def _decoded(self, data: bytes) -> str:
        self.bytes_read += len(data)
        try:
            piece = self._decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            sound = error.object[: error.start].decode(self._encoding, errors="ignore")
            line = self._line + sound.count("\n")
            raise NotText(f"not {_shown(self._encoding)} in line {line}", _ADVICE) from error
        self._line += piece.count("\n")
        return piece


def setting(value: str) -> str:
    """A value of the environment without the white space, the Windows line end and the pair of quotes that an
    `.env` file leaves around it where a program takes its lines as they are.
    """
    value = value.strip()
    if len(value) > 1 and value[0] in _QUOTES and value[0] == value[-1]:
        return value[1:-1].strip()
    return value
