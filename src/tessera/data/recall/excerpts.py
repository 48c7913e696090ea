"""Go back from a search result to its stored document, to redact its text and to locate a passage.

The indexed text is not enough for either. It has neither the quotes nor the nesting by which a credential is
recognised, and may cut one in two. It also lacks the markup, colours and escapes that shift the offsets in
the stored bytes.
"""

from __future__ import annotations

import json
import re
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec

from tessera.core.documents import lenient
from tessera.core.limits import NOUN_TEXT_BYTES_MAX
from tessera.core.redaction import MARK, is_suspect, redact
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.data.recall import index, plain_text, terms
from tessera.data.recall.plain_text import ExtractedText
from tessera.data.recall.rows import NounRow
from tessera.storage.port import Transaction

_STRING_OR_MARK: Final = re.compile(rf'"(?:[^"\\]++|\\.)*+"?|{re.escape(MARK)}')
_PLACES_MAX: Final = 2_000


def redacted_value(document: str) -> Any:
    """Decode JSON without its secrets. If it is invalid, return its redacted text."""
    text = redact(document)
    # A secret that was a number has become a bare `MARK`, which needs quotes to be valid JSON.
    quoted = _STRING_OR_MARK.sub(lambda match: f'"{MARK}"' if match[0] == MARK else match[0], text)
    try:
        return msgspec.json.decode(quoted)
    except (msgspec.DecodeError, RecursionError):
        return text


def redacted_text(tx: Transaction, row: NounRow) -> ExtractedText:
    """Return the title and the text of an indexed record or file, without its secrets."""
    shown = ExtractedText(row.title, row.text)
    if not is_suspect(f"{row.title}\n{row.text}"):
        return shown
    document = _json_of(tx, row)
    if document:
        shown = plain_text.of_value(redacted_value(document), row.key)
    return ExtractedText(redact(shown.title, document), redact(shown.text, document))


def _json_of(tx: Transaction, row: NounRow) -> str:
    """Return the stored document, or an empty string if it was not indexed as JSON."""
    if not row.in_bucket:
        record = tx.one("record_bytes", store=row.place, key=row.key)
        return "" if record is None else record.bytes.decode(errors="replace")
    data = index.ends_of_blob(tx, row.sha256) if row.size <= NOUN_TEXT_BYTES_MAX else b""
    text = decoded_with_replacements(data)
    return text if lenient.decode(text, object) else ""


class _Span(NamedTuple):
    """A place that has the passage's words in order. The best one sorts first."""

    missing_words: int
    length: int
    start: int


def locate(content: bytes, passage: str) -> int:
    """Return the offset at which a passage starts, or 0 if UTF-8 `content` has none of its words."""
    verbatim = content.find(_as_stored(content, passage))
    if verbatim >= 0:
        return verbatim
    stored = (_as_stored(content, word) for word in dict.fromkeys(terms.split(passage)))
    present = [word for word in stored if word in content]
    if not present:
        return 0
    reach = 2 * sum(map(len, present)) + len(passage)
    rarest = present.index(min(present, key=content.count))
    places = islice(re.finditer(re.escape(present[rarest]), content), _PLACES_MAX)
    return min(
        _span(content, place.start(), reach, present[:rarest], present[rarest:]) for place in places
    ).start


def _span(content: bytes, place: int, reach: int, before: list[bytes], after: list[bytes]) -> _Span:
    """Follow the passage's words in both directions from `place`, for at most `reach` bytes."""
    start = end = place
    missing = len(before) + len(after)
    for word in reversed(before):
        if (at := content.rfind(word, max(place - reach, 0), start)) >= 0:
            start = at
            missing -= 1
    for word in after:
        if (at := content.find(word, end, place + reach)) >= 0:
            end = at + len(word)
            missing -= 1
    return _Span(missing, end - start, start)


def _as_stored(content: bytes, text: str) -> bytes:
    """Encode a text as UTF-8 if `content` has it in that form, or else with JSON's escapes."""
    plain = text.encode()
    return plain if plain in content else json.dumps(text)[1:-1].encode()
