"""The compare-and-set check for versioned records and objects."""

from __future__ import annotations

from tessera.core.errors import VersionConflict


def next_version(current: int | None, expected: int | None, what: str) -> int:
    """Return the next version number, or raise `VersionConflict` if `current` differs from `expected`.

    A version of None means that the item does not exist yet. `what` names the item in the error message.
    """
    if current != expected:
        state = "does not exist" if current is None else f"is at version {current}"
        raise VersionConflict(
            f"the {what} {state}, but the write expected a different version: "
            "check the current version, then retry",
            current_version=current,
        )
    return 1 if current is None else current + 1
