"""Redact secrets from text that arrives in chunks, and truncate long text in the middle.

A secret is recognized only when it is whole. An incomplete line is therefore held back until the rest
arrives. Truncation can also split a secret, so the edges of the omitted text are searched too.
"""

from __future__ import annotations

import os
from codecs import getincrementaldecoder
from typing import Final, NamedTuple

from tessera.core.credentials.redaction import Redactor, excerpt, unfinished_key
from tessera.core.text.safe_text import strip_escapes

KEPT_CHARS: Final = 16_000  # at each end of a long text
MARGIN_CHARS: Final = 8_000  # more than the longest secret
WINDOW_CHARS: Final = KEPT_CHARS + MARGIN_CHARS


class Piece(NamedTuple):
    """Redacted text, and the number of bytes that were omitted before it."""

    text: str
    omitted_bytes: int = 0


class TextBuffer:
    """Collects chunks of text and redacts their secrets, even a secret that is split between chunks.

    If too much is written between calls of `take`, the middle is dropped.
    """

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self._taken = ""  # the end of the earlier text, in which a secret may have begun
        self._head: str | None = None  # the text before the gap, if there is one
        self._gap_bytes = 0
        self._text = ""

    def write(self, text: str) -> None:
        """Append `text` to the buffer."""
        self._text += text
        if len(self._text) > 2 * WINDOW_CHARS:
            tail = self._text[-WINDOW_CHARS:]
            self._text = self._text[:-WINDOW_CHARS]
            self.skip(0)
            self._text = tail

    def skip(self, size: int) -> None:
        """Record that `size` bytes were omitted before the next `write`."""
        if self._head is None:
            self._head = self._text[:WINDOW_CHARS]
            self._text = self._text[WINDOW_CHARS:]
        self._gap_bytes += size + size_of(self._text)
        self._text = ""

    def take(self, *, is_final: bool) -> list[Piece]:
        """Remove and return the buffered text, with secrets redacted.

        An incomplete last line stays in the buffer, because it may hold the start of a secret. If `is_final`
        is True, everything is returned.
        """
        pieces = []
        omitted = 0
        text = self._taken + _plain(self._text)
        start = len(self._taken)
        if self._head is not None:
            head = _plain(self._head)
            text = text[start:]
            end = head.rfind("\n", len(head) // 2, len(head) * 2 // 3) + 1 or len(head) * 2 // 3
            pieces.append(Piece(self._redacted(self._taken + head, start, start + end)))
            start = text.find("\n", len(text) // 3, len(text) // 2) + 1 or len(text) // 3
            omitted = size_of(head[end:]) + self._gap_bytes + size_of(text[:start])
        end = len(text)
        if not is_final:
            end = max(text.rfind("\n", 0, unfinished_key(text)) + 1, end - MARGIN_CHARS, start)
        pieces.append(Piece(self._redacted(text, start, end), omitted))
        self._taken = text[max(0, end - MARGIN_CHARS) : end]
        self._text = _unread(self._text, text, end)
        self._head = None
        self._gap_bytes = 0
        return [piece for piece in pieces if piece.text or piece.omitted_bytes]

    def _redacted(self, text: str, start: int, end: int) -> str:
        spans = self._redactor.spans(text) if start < end else []
        start = next((last for first, last in spans if first < start < last), start)  # is marked or omitted
        return excerpt(text, spans, start, end) if start < end else ""


class FileReader:
    """Reads the text that other processes append to an open file, without moving its shared offset."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.offset = 0
        self._decoder = getincrementaldecoder("utf-8")(errors="replace")

    def read_into(self, buffer: TextBuffer) -> None:
        """Write the file's new text into `buffer`. If there is a lot of new text, skip its middle."""
        size = os.fstat(self._descriptor).st_size
        self.offset = min(self.offset, size)  # `> /dev/stdout` truncates the file
        if size - self.offset > 2 * WINDOW_CHARS:
            self._read(buffer, WINDOW_CHARS)
            buffer.skip(size - WINDOW_CHARS - self.offset)
            self.offset = size - WINDOW_CHARS
        self._read(buffer, size - self.offset)

    def _read(self, buffer: TextBuffer, size: int) -> None:
        data = os.pread(self._descriptor, size, self.offset)
        self.offset += len(data)
        buffer.write(self._decoder.decode(data))


def size_of(text: str) -> int:
    """Return the size of `text` in bytes, when encoded as UTF-8."""
    return len(text) if text.isascii() else len(text.encode(errors="replace"))


def _plain(text: str) -> str:
    """Remove terminal escape sequences, NUL characters and invalid Unicode from `text`.

    An escape sequence in the middle of a secret would defeat redaction. NUL characters and invalid Unicode
    cannot be stored.
    """
    return strip_escapes(text).replace("\0", "").encode(errors="replace").decode()


def _unread(raw: str, plain: str, start: int) -> str:
    """Return the text to keep in the buffer after the first `start` characters of `plain` are read.

    `plain` is `raw` without terminal escape sequences. If `raw` ends in the middle of an escape sequence,
    that fragment is kept too, so that the next write can complete it.
    """
    _, escape, rest = raw[-100:].rpartition("\x1b")
    is_incomplete = escape and not strip_escapes(f"{escape}{rest}m").endswith("m")
    return plain[start:].removesuffix(escape) + escape + rest if is_incomplete else plain[start:]
