"""Record which forge issue a task was created from."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Struct

ORIGIN: Final = "forge_issue"  # the key of `Origin` in a brief


class Origin(Struct, frozen=True):
    """A reference to a forge issue, stored in the input of the task that was created from it."""

    repository: str  # OWNER/NAME
    number: int
    url: str


def origin_in(brief: Any) -> Origin | None:
    """Return the issue reference in `brief`, the task's input, or None if there is none."""
    try:
        return msgspec.convert(brief[ORIGIN], Origin)
    except (KeyError, TypeError, msgspec.ValidationError):
        return None
