"""Fixtures for the alert tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.monitoring.alerts.receiver import Receiver


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    """A webhook receiver that accepts every message."""
    receiver = Receiver()
    yield receiver
    receiver.close()
