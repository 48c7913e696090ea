"""Repetition that a tier leaves out: the same test with further seeds, sizes and engines."""

from __future__ import annotations

import os
from collections.abc import Iterable

import pytest

LONG = os.environ.get("TESSERA_LONG") == "1"


def cases(name: str, *values: object, always: int = 1) -> pytest.MarkDecorator:
    """Parametrize a test with the first `always` values, or with all of them if TESSERA_LONG is set."""
    return pytest.mark.parametrize(name, values if LONG else values[:always])


def slow_after(count: int, values: Iterable[object]) -> list[object]:
    """Return the values of a parameter, with all but the first `count` marked as slow."""
    return [
        value if index < count else pytest.param(value, marks=pytest.mark.slow)
        for index, value in enumerate(values)
    ]


def costly_after(count: int, values: Iterable[object]) -> list[object]:
    """Return the values of a parameter, with all but the first `count` marked as costly."""
    return [
        value if index < count else pytest.param(value, marks=pytest.mark.costly)
        for index, value in enumerate(values)
    ]
