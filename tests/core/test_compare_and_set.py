"""Compare-and-set on a version's number."""

from __future__ import annotations

import pytest

from tessera.core import compare_and_set
from tessera.core.errors import VersionConflict


def test_the_next_version() -> None:
    """The first is 1, each other is one more than the one that its writer expects."""
    assert compare_and_set.next_version(None, None, "record") == 1
    assert compare_and_set.next_version(7, 7, "record") == 8


@pytest.mark.parametrize(
    ("current", "expected", "words"),
    [(None, 1, "the record does not exist"), (2, None, "the record is at version 2"), (2, 3, "at version 2")],
)
def test_another_version(current: int | None, expected: int | None, words: str) -> None:
    """Any other is a conflict that says which version there is."""
    with pytest.raises(VersionConflict, match=words) as caught:
        compare_and_set.next_version(current, expected, "record")
    assert caught.value.extra == {"current_version": current}
