"""The compare-and-set check for versioned records and objects."""

from __future__ import annotations

from tessera.core.errors import VersionConflict


def next_version(current: int | None, expected: int | None, what: str, erased: int = 0) -> int:
    """Return the next version number, or raise `VersionConflict` if `current` differs from `expected`.

    A version of None means that the item does not exist yet. `what` names the item in the error message.
    A new item continues after `erased`, the last version of an erased item with the same key.
    """
    if current != expected:
        state = "does not exist" if current is None else f"is at version {current}"
        cause = (
            f"but the write was for a new {what}: to replace it, pass that number as the expected version"
            if expected is None
            else f"but the write expected version {expected}: check the current version, then retry"
        )
        raise VersionConflict(f"the {what} {state}, {cause}", current_version=current)
    return erased + 1 if current is None else current + 1
