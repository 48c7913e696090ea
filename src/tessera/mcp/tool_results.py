"""Build tool results that MCP clients can parse."""

from __future__ import annotations

import json
from typing import Any, Final

from msgspec import Raw

from tessera.mcp.declarations import Result

LEVELS_MAX: Final = 150  # many clients' parsers fail at 200 levels, including the message's envelope


def structured_and_text(document: bytes) -> Result:
    """Return a document as both text and structured content.

    Values that are nested too deeply become null in the structured content. The text is complete.
    """
    text = document.decode()
    return Result(text, _cut(json.loads(text), LEVELS_MAX) if is_deep(document) else Raw(document))


def structured_only(document: bytes) -> Result:
    """Wrap a JSON document in an MCP tool result, as `structuredContent` without a text copy.

    A deeply nested document is the exception, because clients cannot parse it. Its deepest levels are cut
    from `structuredContent`, and the full document is added as text.
    """
    return structured_and_text(document) if is_deep(document) else Result(None, Raw(document))


def is_deep(document: bytes) -> bool:
    """Return True if a document is nested more deeply than clients can parse."""
    if document.count(b"{") + document.count(b"[") <= LEVELS_MAX:
        return False
    value = json.loads(document)
    return bool(_cut(value, LEVELS_MAX) != value)


def _cut(value: Any, levels: int) -> Any:
    if isinstance(value, dict):
        return {name: _cut(item, levels - 1) for name, item in value.items()} if levels else None
    if isinstance(value, list):
        return [_cut(item, levels - 1) for item in value] if levels else None
    return value
