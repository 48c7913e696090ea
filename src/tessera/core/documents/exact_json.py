"""Parse user-written JSON strictly, as one document or as a stream of documents."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, NoReturn

from tessera.core.documents.exact_numbers import exact_float
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DOCUMENT_FILE_BYTES_MAX

_SPACE: Final = re.compile(r"[ \t\r\n]*")
_TOKEN_CHARS_MAX: Final = 12  # the longest partial token that is an error: an escaped surrogate pair
_CLOSERS: Final = '}]"'  # a number, unlike these, may continue in the next chunk


def document(text: str) -> Any:
    """Parse exactly one JSON document. Raises `ValueError` or `RecursionError` if it is invalid.

    Duplicate keys are an error, because there is no way to know which value the author intended. A number
    that would be rounded raises `InvalidRequest`.
    """
    return decoder.decode(text)


def settings_document(text: str) -> Any:
    """Parse another program's settings as `document` does, but accept numbers with any number of digits."""
    return json.loads(text, parse_constant=_reject_constant, object_pairs_hook=_object)


def json_value(text: str) -> Any:
    """Parse exactly one JSON document. Raises `ValueError` or `RecursionError` if it is invalid.

    This rejects NaN and infinity, but accepts duplicate keys. A number that would be rounded raises
    `InvalidRequest`.
    """
    return json.loads(text, parse_constant=_reject_constant, parse_float=exact_float)


def _reject_constant(word: str) -> NoReturn:
    """Raise `ValueError` for NaN or infinity, which Python's parser would otherwise accept."""
    raise ValueError(f"{word} is not a valid JSON value")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        names = [name for name, _ in pairs]
        duplicate = next(name for name in fields if names.count(name) > 1)
        raise ValueError(f"duplicate key {duplicate[:40]!r}")
    return fields


decoder: Final = json.JSONDecoder(
    parse_constant=_reject_constant, parse_float=exact_float, object_pairs_hook=_object
)


class DocumentTooLarge(ValueError):
    """A document that exceeds the size limit, and may be valid JSON."""


def documents(read: Callable[[], str]) -> Iterator[tuple[int, Any]]:
    """Yield each document, or each item of a top-level array, with its starting line number.

    `read` returns the next chunk of text, or an empty string at the end. Invalid JSON raises `ValueError`
    with the line number, and a number that would be rounded raises `InvalidRequest`.
    """
    return _Documents(read).each()


class _Documents:
    """A buffered reader of complete JSON documents."""

    def __init__(self, read: Callable[[], str]) -> None:
        self._read_chunk = read
        self._buffer = ""
        self._at = 0
        self._line = 1

    def each(self) -> Iterator[tuple[int, Any]]:
        """Yield the documents with their line numbers."""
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
            raise ValueError(f"line {self._line}: expected a comma or the end of the array")
        self._at += 1
        if self._next():
            raise ValueError(f"line {self._line}: unexpected data after the array")

    def _next(self) -> str:
        """Skip whitespace and peek at the next character. Return an empty string at the end."""
        while True:
            space = _SPACE.match(self._buffer, self._at)
            assert space is not None  # the pattern also matches the empty string
            self._advance(space.end())
            if self._at < len(self._buffer) or not self._read():
                return self._buffer[self._at : self._at + 1]

    def _document(self) -> tuple[int, Any]:
        start_line = self._line
        while True:
            try:
                value, end = decoder.raw_decode(self._buffer, self._at)
            except json.JSONDecodeError as error:
                if len(self._buffer) - self._at <= DOCUMENT_FILE_BYTES_MAX and self._read():
                    continue
                if self._is_cut_off(error):
                    raise DocumentTooLarge(
                        f"line {start_line}: the document is too large: over {DOCUMENT_FILE_BYTES_MAX >> 20}"
                        " MiB. Put the items in a top-level array, or on a line each"
                    ) from error
                at = error.pos if error.pos < len(self._buffer.rstrip()) else self._at
                line = start_line + self._buffer.count("\n", self._at, at)
                raise ValueError(f"line {line}: {error.msg}") from error
            except InvalidRequest as error:
                if self._ends_in_number() and self._read():  # its remaining digits may make it exact
                    continue
                raise InvalidRequest(f"line {start_line}: {error.detail}") from error
            except ValueError as error:
                raise ValueError(f"line {start_line}: {error}") from error
            if end < len(self._buffer) or self._buffer[end - 1] in _CLOSERS or not self._read():
                self._advance(end)
                return start_line, value

    def _ends_in_number(self) -> bool:
        is_within_limit = len(self._buffer) - self._at <= DOCUMENT_FILE_BYTES_MAX
        return is_within_limit and self._buffer[-1] in "0123456789eE+-"

    def _is_cut_off(self, error: json.JSONDecodeError) -> bool:
        """Return True if parsing failed only because reading stopped at the size limit."""
        is_at_end = error.pos >= len(self._buffer) - _TOKEN_CHARS_MAX or error.msg.startswith("Unterminated")
        return is_at_end and len(self._buffer) - self._at > DOCUMENT_FILE_BYTES_MAX

    def _advance(self, end: int) -> None:
        self._line += self._buffer.count("\n", self._at, end)
        self._at = end

    def _read(self) -> bool:
        """Read more input into the buffer. Return False at the end of the input.

        The parser restarts an incomplete document after each read. To keep restarts few, this method reads
        until the unparsed text has doubled in size.
        """
        pieces = [self._buffer[self._at :]]
        wanted = 2 * len(pieces[0])
        while piece := self._read_chunk():
            pieces.append(piece)
            if sum(map(len, pieces)) >= wanted:
                break
        self._buffer = "".join(pieces)
        self._at = 0
        return len(pieces) > 1
