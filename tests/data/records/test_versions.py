"""The compare-and-set check on version numbers."""

from __future__ import annotations

import pytest

from tessera.core.errors import VersionConflict
from tessera.data.records import versions


def test_the_next_version() -> None:
    """The first version is 1, and each later one is the expected version plus one."""
    assert versions.next_version(None, None, "record") == 1
    assert versions.next_version(7, 7, "record") == 8


@pytest.mark.parametrize(
    ("current", "expected", "words"),
    [(None, 1, "the record does not exist"), (2, None, "the record is at version 2"), (2, 3, "at version 2")],
)
def test_another_version(current: int | None, expected: int | None, words: str) -> None:
    """A wrong expected version is a conflict that reports the current version."""
    with pytest.raises(VersionConflict, match=words) as caught:
        versions.next_version(current, expected, "record")
    assert caught.value.extra == {"current_version": current}
