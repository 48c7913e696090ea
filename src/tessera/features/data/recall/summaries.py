"""Build the summary of a search result from up to 150 tokens of excerpts, without an LLM."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from tessera.features.data.recall.index_words import Phrase, folded
from tessera.features.data.recall.plain_text import cut

SCENT_TOKENS_MAX: Final = 150  # a search result's title and summary together
SCENT_TOKEN_BYTES: Final = 4

_BYTES_MAX = SCENT_TOKENS_MAX * SCENT_TOKEN_BYTES
_BEFORE_CHARS = 60  # context shown before a match in a long line


class Scent(Struct, frozen=True):
    """The preview of a search result. `tokens` estimates the size of the result's title and summary."""

    summary: str
    tokens: int
    share: float  # the fraction of query terms that match, from 0 to 1


def scent(title: str, key: str, text: str, terms: Sequence[Phrase]) -> Scent:
    """Build the preview of a search result from the first lines of `text`.

    If the best match for the search `terms` is further down, an excerpt of that line is appended.
    """
    room = _BYTES_MAX - len(title.encode())
    lines = text.split("\n") if text else []
    place, found = _best_line(lines, terms)
    lead = _lead(lines, room)
    if place < len(lines) and lines[place] not in lead[place : place + 1]:
        passage = f"… {_excerpt(lines[place], terms, room // 2)}"
        summary = "\n".join([*_lead(lines[:place], room - len(passage.encode()) - 1), passage])
    else:
        summary = "\n".join(lead)
    summary = cut(summary, room)
    share = _share(f"{title} {key}\n{text}", found, terms) if terms else 0.0
    return Scent(summary, tokens(title, summary), share)


def tokens(title: str, summary: str) -> int:
    """Estimate the token count of a title and summary, at four bytes per token, rounded up."""
    return -(-(len(title.encode()) + len(summary.encode())) // SCENT_TOKEN_BYTES)


def score(share: float, rank: float, best: float) -> float:
    """Score a search result from 0 to 1.

    `share` is the fraction of query terms that the result matches. `rank` is the relevance that the search
    index gave the result (higher is better), and `best` is the highest relevance of any result.
    """
    return round(share * (0.5 + 0.5 * (rank / best if best > 0 else 1.0)), 4)


def _best_line(lines: Sequence[str], terms: Sequence[Phrase]) -> tuple[int, int]:
    """Find the line that matches the most terms, and return `(line index, number of matching terms)`.

    Ties go to the earliest line. The index is `len(lines)` if no line matches.
    """
    place = len(lines)
    most = 0
    for number, line in enumerate(lines):
        normalized = folded(line)
        matches = sum(phrase.within(normalized) for phrase in terms)
        if matches > most:
            place = number
            most = matches
            if matches == len(terms):
                break
    return place, most


def _share(text: str, in_one_line: int, terms: Sequence[Phrase]) -> float:
    """Return the fraction of the search `terms` that occur in `text`, which must be a search hit.

    `in_one_line` is how many of the terms the caller has already found in a single line.
    """
    if in_one_line < len(terms):
        normalized = folded(text)
        # `text` is a search hit, so the index has matched at least one term.
        in_one_line = max(1, sum(phrase.within(normalized) for phrase in terms))
    return in_one_line / len(terms)


def _lead(lines: Sequence[str], room: int) -> list[str]:
    """Return the leading lines that fit in `room` bytes. The last one may be truncated."""
    lead: list[str] = []
    for line in lines:
        excerpt = cut(line, room)
        if not excerpt:
            break
        lead.append(excerpt)
        room -= len(excerpt.encode()) + 1
        if excerpt != line:
            break
    return lead


def _excerpt(line: str, terms: Sequence[Phrase], room: int) -> str:
    """Return up to `room` bytes of a line, around its first matching term."""
    normalized = folded(line)
    places = [place for phrase in terms if (place := normalized.find(phrase.pieces[0])) >= 0]
    first = max(min(places, default=0) - _BEFORE_CHARS, 0) if len(line.encode()) > room else 0
    if first:
        first = line.find(" ", first, first + _BEFORE_CHARS) + 1 or first
    return cut(line[first:], room)
