"""The ids of competing attempts: changes with the same text, of which the user picks one to land."""

from __future__ import annotations

import re
from typing import Final

from tessera.core.names import DELEGATED_PREFIX

ATTEMPTS_MAX: Final = 5
DROPPED: Final = "Dropped, because the user has picked another attempt"  # the reason for a cancellation
_ATTEMPT_ID: Final = re.compile(rf"({DELEGATED_PREFIX}[0-9a-f]{{12}})-\d")


def attempt_ids(group: str, count: int) -> list[str]:
    """Return the ids of the first tasks of `count` attempts."""
    return [f"{group}-{number}" for number in range(1, count + 1)]


def attempt_group(first_id: str) -> str:
    """Return what the ids of competing attempts share, given that of a first task, or else ""."""
    found = _ATTEMPT_ID.fullmatch(first_id)
    return found[1] if found else ""
