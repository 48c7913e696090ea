"""Search an agent session's transcript, such as for the wake-up prompts that the agent has received."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from tessera.agent_programs.record import table
from tessera.wake.limits import TRANSCRIPT_BYTES_MAX
from tessera.wake.message_text import mentioned


def delivered_ids(path: Path) -> list[str]:
    """Return the ids of the wake-up prompts near the end of an agent's JSON Lines transcript.

    The ids are in order, without duplicates. Entries that only record a message being queued are ignored.
    """
    ordered_ids: dict[str, None] = {}
    for line in last_lines(path):
        ids = mentioned(line)
        if ids and _kind(line) != "queue-operation":
            ordered_ids |= dict.fromkeys(ids)
    return list(ordered_ids)


def last_lines(path: Path) -> Iterator[str]:
    """Yield the lines near the end of a transcript. The first may be incomplete."""
    with suppress(OSError), path.open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - TRANSCRIPT_BYTES_MAX))
        yield from file.read(TRANSCRIPT_BYTES_MAX).decode(errors="replace").split("\n")


def _kind(line: str) -> str | None:
    """Return a transcript entry's type, or None if the line is truncated or not a JSON object."""
    try:
        entry: Any = json.loads(line)
    except (ValueError, RecursionError):
        return None
    return str(entry.get("type")) if isinstance(entry, dict) else None


def matching_entries(path: Path, pattern: re.Pattern[str]) -> Iterator[dict[str, Any]]:
    """Yield the complete entries that match a pattern. Unlike `last_lines`, this reads the whole file."""
    with suppress(OSError), path.open(encoding="utf-8", errors="replace") as file:
        for line in filter(pattern.search, file):
            with suppress(ValueError, RecursionError):
                yield dict(table(json.loads(line)))
