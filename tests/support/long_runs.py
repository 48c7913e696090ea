"""Repetition that only the `make soak` targets run: the same test with further seeds, sizes and engines."""

from __future__ import annotations

import os

import pytest

LONG = os.environ.get("TESSERA_LONG") == "1"


def cases(name: str, *values: object, always: int = 1) -> pytest.MarkDecorator:
    """Parametrize a test with the first `always` values, or with all of them if TESSERA_LONG is set."""
    return pytest.mark.parametrize(name, values if LONG else values[:always])
