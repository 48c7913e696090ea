"""Fixtures for web UI clients of the shared service."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count

import pytest

from tests.server.pages.ui_client import UiClient
from tests.server.running import RunningService

_numbers = count(1)


@pytest.fixture
def queue(service: RunningService) -> str:
    """Create a queue for one test."""
    return service.queue(f"q-{next(_numbers)}")


@pytest.fixture
def ui_client(service: RunningService) -> Iterator[Callable[..., UiClient]]:
    """Create web UI clients, signed in if a key is given."""
    visitors: list[UiClient] = []

    def ui_client(key: str | None = None, area: str = "/work") -> UiClient:
        visitors.append(UiClient(service))
        if key is not None:
            visitors[-1].sign_in(key, area)
        return visitors[-1]

    yield ui_client
    for ui in visitors:
        ui.close()
