"""Recognize an agent program's error about an overloaded, failing or unreachable LLM provider."""

from __future__ import annotations

import re
from typing import Final

LAST_LINES: Final = 3  # earlier lines may be the output of the project's own code
_OUTAGE: Final = re.compile(
    # Claude Code
    r"API Error: (5\d\d\b|Repeated 529|Overloaded|Connection |Unable to connect|Request timed out)"
    r"|Internal error: Request timed out"
    # Codex
    r"|(unexpected status|exceeded retry limit, last status:) 5\d\d\b|stream disconnected before completion"
    r"|currently experiencing high demand|Selected model is at capacity|Connection failed: error sending"
)


def is_outage(error: str) -> bool:
    """Return True if an agent program's error message ends with a report of a provider outage."""
    lines = error.strip().splitlines()
    return bool(_OUTAGE.match(error)) or any(map(_OUTAGE.search, lines[-LAST_LINES:]))


def begins_with_outage(error: str) -> bool:
    """Return True if an error of any origin is such a report. Another error may merely quote one."""
    return bool(_OUTAGE.match(error) or _OUTAGE.match(re.sub(r"^(Internal error|ERROR): ", "", error)))
