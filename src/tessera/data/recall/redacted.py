"""Remove secrets from a document before its preview is made.

A preview has neither the quotes nor the nesting by which a credential is recognised, and may cut one in two.
"""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from tessera.core.credentials.redaction import MARK, is_suspect, redact
from tessera.core.documents import lenient
from tessera.core.limits import NOUN_TEXT_BYTES_MAX
from tessera.core.text.text_decoding import decoded_with_replacements
from tessera.data.recall import file_ends, plain_text
from tessera.data.recall.plain_text import ExtractedText
from tessera.data.recall.rows import NounRow
from tessera.storage.port import Transaction

_STRING_OR_MARK: Final = re.compile(rf'"(?:[^"\\]++|\\.)*+"?|{re.escape(MARK)}')


def redacted_value(document: str) -> Any:
    """Decode JSON without its secrets. If it is invalid, return its redacted text."""
    text = redact(document)
    quoted = _STRING_OR_MARK.sub(lambda found: f'"{MARK}"' if found[0] == MARK else found[0], text)  # numbers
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
    data = file_ends.of_blob(tx, row.sha256) if row.size <= NOUN_TEXT_BYTES_MAX else b""
    text = decoded_with_replacements(data)
    return text if lenient.decode(text, object) else ""
