"""Escape invisible and control characters in code, so that they cannot mislead a reviewer."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import groupby
from typing import Final

TAB_WIDTH: Final = 4
# Python counts these fillers and variation selectors as printable, but they have no glyph.
_BLANK: Final = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\ufe00-\ufe0d\uffa0\U000e0100-\U000e01ef]"
)


def segments(text: str) -> Iterator[tuple[str, bool]]:
    """Split `text` into visible and invisible parts, and yield `(part, is_escaped)` pairs.

    Invisible characters are replaced by escape sequences. Tabs and newlines are kept.
    """
    if text.isascii() and text.isprintable():
        yield text, False
        return
    for is_hidden, run in groupby(text, _is_hidden):
        joined = "".join(run)
        yield joined.encode("unicode_escape").decode() if is_hidden else joined, is_hidden


def revealed(text: str) -> str:
    """Return a text with its invisible characters escaped, and its tabs expanded."""
    return "".join(part for part, _ in segments(text)).expandtabs(TAB_WIDTH)


def one_line(text: str) -> str:
    """Escape the invisible characters, tabs and newlines in `text`, so that it prints as one line."""
    return revealed(text.replace("\n", "\\n").replace("\t", "\\t"))


def _is_hidden(char: str) -> bool:
    return char not in "\t\n" and (not char.isprintable() or _BLANK.match(char) is not None)
