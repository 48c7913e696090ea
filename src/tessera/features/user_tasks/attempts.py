"""The ids of competing attempts: changes with the same text, of which the user picks one to land."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from tessera.core.names import DELEGATED_PREFIX

ATTEMPTS_MAX: Final = 5
DROPPED: Final = "Dropped, because the user has picked another attempt"  # the reason for a cancellation
_ID: Final = re.compile(rf"({DELEGATED_PREFIX}[0-9a-f]{{12}})-(\d)")


class Position(NamedTuple):
    """Where an attempt stands among those of one call."""

    group: str
    number: int  # from 1


def ids_for(group: str, count: int) -> list[str]:
    """Return the ids of the first tasks of `count` attempts."""
    return [f"{group}-{number}" for number in range(1, count + 1)]


def position_of(first_id: str) -> Position | None:
    """Return the position of an attempt, given the id of its first task. Return None for other tasks."""
    found = _ID.fullmatch(first_id)
    return Position(found[1], int(found[2])) if found else None
