"""The issue that a task was made from."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Struct

ORIGIN: Final = "forge_issue"  # the key of `Origin` in a brief


class Origin(Struct, frozen=True):
    """An issue, as it is stored in a task's brief."""

    repository: str  # OWNER/NAME
    number: int
    url: str


def origin_in(brief: Any) -> Origin | None:
    """Return the issue that a task's brief names, if any."""
    try:
        return msgspec.convert(brief[ORIGIN], Origin)
    except (KeyError, TypeError, msgspec.ValidationError):
        return None
