"""Parse TOML files, whichever line endings they were saved with."""

from __future__ import annotations

import tomllib
from typing import Any


def with_line_feeds(text: str) -> str:
    """Convert CRLF and CR line endings to LF. TOML itself rejects a CR on its own."""
    return text.replace("\r\n", "\n").replace("\r", "\n")


def parse_toml(text: str) -> dict[str, Any]:
    """Parse a TOML document with any line endings. Raises ValueError, with a one-line message, if invalid."""
    try:
        return tomllib.loads(with_line_feeds(text))
    except RecursionError:
        raise ValueError("arrays or tables are nested too deeply") from None
