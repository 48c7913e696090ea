"""JSON documents one after another, or in one array, read a piece at a time."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from tessera.core.exact_json import decoder
from tessera.core.limits import DOCUMENT_FILE_BYTES_MAX

_SPACE: Final = re.compile(r"[ \t\r\n]*")
_ENDS_ITSELF: Final = '}]"'  # a number may go on in the next piece


def documents(read: Callable[[], str]) -> Iterator[tuple[int, Any]]:
    """The documents of a text, each with the line on which it begins; of an array its items. `read` gives the
    next piece, empty at the end. Raises ValueError, with the line, at what is no JSON.
    """
    return _Documents(read).each()


class _Documents:
    """A text with a buffer from which whole documents are taken."""

    def __init__(self, read: Callable[[], str]) -> None:
        self._next_piece = read
        self._buffer = ""
        self._at = 0
        self._line = 1

    def each(self) -> Iterator[tuple[int, Any]]:
        """One after another."""
        if self._next() == "[":
            yield from self._items()
        while self._next():
            yield self._document()

    def _items(self) -> Iterator[tuple[int, Any]]:
        self._at += 1
        if self._next() != "]":
            yield self._document()
            while self._next() == ",":
                self._at += 1
                self._next()
                yield self._document()
        if self._next() != "]":
            raise ValueError(f"line {self._line}: the array goes on without a comma, or does not end")
        self._at += 1
        if self._next():
            raise ValueError(f"line {self._line}: something stands after the array")

    def _next(self) -> str:
        """The next character that is no white space, which stays; none at the end."""
        while True:
            space = _SPACE.match(self._buffer, self._at)
            assert space is not None  # it matches nothing, too
            self._go_to(space.end())
            if self._at < len(self._buffer) or not self._read():
                return self._buffer[self._at : self._at + 1]

    def _document(self) -> tuple[int, Any]:
        begins = self._line
        while True:
            try:
                value, end = decoder.raw_decode(self._buffer, self._at)
            except json.JSONDecodeError as error:
                if len(self._buffer) - self._at <= DOCUMENT_FILE_BYTES_MAX and self._read():
                    continue
                at = error.pos if error.pos < len(self._buffer.rstrip()) else self._at
                line = begins + self._buffer.count("\n", self._at, at)
                raise ValueError(f"line {line}: {error.msg}") from error
            except ValueError as error:
                raise ValueError(f"line {begins}: {error}") from error
            if end < len(self._buffer) or self._buffer[end - 1] in _ENDS_ITSELF or not self._read():
                self._go_to(end)
                return begins, value

    def _go_to(self, end: int) -> None:
        self._line += self._buffer.count("\n", self._at, end)
        self._at = end

    def _read(self) -> bool:
        """Read on: as much as there is already, so that a long document is tried a few times only."""
        pieces = [self._buffer[self._at :]]
        wanted = 2 * len(pieces[0])
        while piece := self._next_piece():
            pieces.append(piece)
            if sum(map(len, pieces)) >= wanted:
                break
        self._buffer, self._at = "".join(pieces), 0
        return len(pieces) > 1
