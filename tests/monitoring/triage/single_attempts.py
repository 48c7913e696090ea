"""A fixture that gives the queues one attempt for each task."""

from __future__ import annotations

import pytest

from tests.support.harness import StoreHarness


@pytest.fixture
def one_attempt(harness: StoreHarness) -> StoreHarness:
    """A harness whose queues `q` and `other` give up at the first failure."""
    for name in ("q", "other"):
        harness.queue(name, max_attempts=1)
    return harness
