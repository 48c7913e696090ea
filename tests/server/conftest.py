"""Fixtures for a shared service and for one that a test may disrupt."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.server.running import FOREVER_SECONDS, RunningService, serving, with_limits


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service for the module, and check afterwards that its log has no tracebacks."""
    with serving(tmp_path_factory.mktemp("service")) as running:
        yield running
        assert running.process.poll() is None
        assert "Traceback" not in running.log.read_text()


@pytest.fixture(scope="module")
def patient_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningService]:
    """Run a service that lets requests wait for `FOREVER_SECONDS`, so that they end only if woken."""
    program = with_limits(WAIT_SECONDS_MAX=FOREVER_SECONDS, TOOL_WAIT_SECONDS_MAX=FOREVER_SECONDS)
    with serving(tmp_path_factory.mktemp("patient"), program=program) as running:
        yield running
        assert "Traceback" not in running.log.read_text()


@pytest.fixture
def own_service(tmp_path: Path) -> Iterator[RunningService]:
    """Run a service for one test."""
    with serving(tmp_path) as running:
        yield running
