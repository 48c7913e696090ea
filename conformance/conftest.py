"""Fixtures: the backend that `BACKEND` selects, and a bench for each test."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from conformance import backends, lock
from conformance.backend import Backend
from conformance.bench import Bench


def pytest_configure() -> None:
    """Exit if the suite's files do not match the lock file."""
    found = lock.drift()
    if found.refused:
        pytest.exit(lock.error_message(found), returncode=1)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    """Skip collecting the tests in `service/` unless the backend is a service."""
    only_services = collection_path.name == "service" and collection_path.parent == Path(__file__).parent
    return True if only_services and backends.name() not in backends.SERVICES else None


def pytest_report_header() -> list[str]:
    """List the files that are not in the lock file. Their tests still run."""
    return [f"conformance, not locked: {path}" for path in lock.drift().added]


@pytest.fixture(scope="session")
def backend() -> Iterator[Backend]:
    """Yield one backend for the whole session. Tests must not assume an empty store."""
    opened = backends.chosen()
    yield opened
    opened.close()


@pytest.fixture
def bench(backend: Backend, request: pytest.FixtureRequest) -> Bench:
    """Return a bench that creates this test's own queues on the backend."""
    return Bench(backend, label=request.path.name.split("_")[1])
