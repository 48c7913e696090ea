"""Prepare code for a reviewer: escape invisible characters, and highlight syntax and changed words."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import accumulate, groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from tessera.changes.reviews.diffs import Line

TAB_WIDTH: Final = 4
# Python counts these fillers and variation selectors as printable, but they have no glyph.
_BLANK: Final = re.compile(
    "[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\ufe00-\ufe0d\uffa0\U000e0100-\U000e01ef]"
)
LINE_CHARS_MAX: Final = 300  # a longer line is not highlighted
BLOCK_LINES_MAX: Final = 200  # nor are the words of a larger block of changed lines
SIMILARITY_MIN: Final = 0.6  # of two lines that count as versions of each other
_CLASSES: Final = {("Keyword",): "keyword", ("Literal",): "literal", ("Comment",): "comment"}
_WORD: Final = re.compile(r"\w+|\s+|.")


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


class Span(NamedTuple):
    """A part of a line. `syntax` is "keyword", "literal", "comment" or empty."""

    text: str
    is_changed: bool
    syntax: str


def highlighted(lines: Iterable[Line], path: str = "") -> Iterator[tuple[Line, list[Span]]]:
    """Yield each line with its text split into spans. `path` chooses the syntax, if any.

    Each line is lexed on its own, because a hunk may begin inside a string or a comment.
    """
    lexer = _lexer(path.rpartition(".")[2]) if path else None
    for _, run in groupby(lines, lambda line: line.kind in ("added", "removed", "note")):
        block = list(run)
        changed = _changed_words(block)
        for line in block:
            is_code = line.number and len(line.text) <= LINE_CHARS_MAX
            tokens = lexer.get_tokens_unprocessed(f"{line.text}\n") if lexer and is_code else ()
            classes = [_CLASSES.get(kind[:1], "") for _, kind, text in tokens for _ in text]
            yield line, _spans(line.text, changed.get(line, set()), dict(enumerate(classes)))


def _spans(text: str, changed: set[int], classes: dict[int, str]) -> list[Span]:
    """Split a line where its style changes. `changed` and `classes` refer to characters by position."""
    if not (changed or any(classes.values())):
        return [Span(text, is_changed=False, syntax="")]
    styles = groupby(enumerate(text), lambda at: (at[0] in changed, classes.get(at[0], "")))
    return [Span("".join(char for _, char in part), *style) for style, part in styles]


def _changed_words(block: Sequence[Line]) -> dict[Line, set[int]]:
    """Pair removed lines with similar added lines, and return the positions at which they differ."""
    from rapidfuzz import process  # deferred: most commands never show a diff
    from rapidfuzz.distance import Indel

    lines = [line for line in block if len(line.text) <= LINE_CHARS_MAX and len(block) <= BLOCK_LINES_MAX]
    added = {line: line.text for line in lines if line.kind == "added"}
    changed = {}
    for old in (line for line in lines if line.kind == "removed"):
        scorer = Indel.normalized_similarity
        if match := process.extractOne(old.text, added, scorer=scorer, score_cutoff=SIMILARITY_MIN):
            _, _, new = match  # the text, the score and the key
            before = _WORD.findall(old.text)
            after = _WORD.findall(added.pop(new))
            edits = Indel.editops(before, after)
            changed[old] = _positions(before, {edit.src_pos for edit in edits if edit.tag == "delete"})
            changed[new] = _positions(after, {edit.dest_pos for edit in edits if edit.tag == "insert"})
    return changed


def _positions(words: Sequence[str], indexes: set[int]) -> set[int]:
    """Return the positions of the characters of the words that have the given indexes."""
    starts = list(accumulate(map(len, words), initial=0))
    return {position for index in indexes for position in range(starts[index], starts[index + 1])}


@lru_cache
def _lexer(extension: str) -> Any:
    from rich.syntax import Syntax

    return Syntax("", extension).lexer
