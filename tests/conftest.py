"""Shared fixtures: a simulated clock, a temporary store, and PostgreSQL."""

from __future__ import annotations

import fcntl
import gc
import os
import resource
import signal
import socket
import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from psycopg.conninfo import conninfo_to_dict

import tessera
from tessera.agent_programs import marker_in
from tessera.server import lifecycle
from tessera.testing import World, temporary_store
from tessera.testing.postgres import Server, database
from tests.support import (
    installed_programs,  # noqa: F401 - extends PATH
    tiers,
)
from tests.support.long_runs import LONG
from tests.support.preloaded import fork_python, new_interpreters  # noqa: F401
from tests.support.simulation.cluster import Cluster, simulated

os.environ["TESSERA_WAKE_FIND"] = "none"  # keep wake services from discovering real agents on this machine
while marker := marker_in(os.environ):  # the tests act as the user, even if an agent runs them
    del os.environ[marker]
if LONG:
    os.environ.setdefault("PYTEST_TIMEOUT", "3600")

# Disable Hypothesis's time limits, so that a busy machine cannot fail a test.
settings.register_profile(
    "patient", deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=500 if LONG else 40
)
settings.load_profile("patient")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=["first", "rest"], help="only the tests of `make test`, or the others")


def pytest_configure(config: pytest.Config) -> None:
    """Point XDG_STATE_HOME at a temporary directory, so that no test writes to the user's own state."""
    directory = tempfile.TemporaryDirectory(prefix="state-", ignore_cleanup_errors=True)
    config.add_cleanup(directory.cleanup)
    os.environ["XDG_STATE_HOME"] = directory.name
    config.pluginmanager.register(tiers)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Pause garbage collection while the tests are collected, since nearly everything created is kept."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Import a test file in one process at a time, so that the others reuse its bytecode.

    Parallel processes collect the same files in the same order. In a new checkout, each would otherwise
    rewrite the assertions of every file.
    """
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_finish() -> None:
    """Exclude the collected tests from garbage collection, which would otherwise rescan them constantly."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def default_signals() -> Iterator[None]:
    """Start child processes with the default handling of SIGINT and SIGHUP, even under `nohup … &`.

    A child inherits an ignored signal, but not a handler. A handler that does nothing therefore resets the
    signal for children and still protects this process.
    """
    ignored = [one for one in (signal.SIGINT, signal.SIGHUP) if signal.getsignal(one) is signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    yield
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)


@pytest.fixture
def many_files() -> Iterator[None]:
    """Raise the soft limit on open files for one test. The others run with the user's own limit."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    lifecycle.raise_open_files_limit()
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.fixture
def closed_port() -> Iterator[int]:
    """A reserved loopback port on which nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.fixture
def unreachable_url(closed_port: int) -> str:
    """The URL of a service that refuses connections."""
    return f"http://127.0.0.1:{closed_port}"


@pytest.fixture
def world() -> World:
    """A simulated clock that advances only on request."""
    return World()


@pytest.fixture
def store(world: World) -> Iterator[tessera.Tessera]:
    """A new store on the simulated clock. Its counts are verified afterwards."""
    with temporary_store(world) as store:
        yield store


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A new store in a simulation, which includes the test's threads and event loops."""
    with simulated(str(tmp_path / "cluster.db")) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def postgres() -> Iterator[str]:
    """The DSN of a PostgreSQL server: TESSERA_TEST_DSN, or else a server started for this process."""
    if given := os.environ.get("TESSERA_TEST_DSN"):
        yield given
        return
    with Server() as server:
        yield server.dsn


@pytest.fixture(scope="session")
def template_database(postgres: str) -> Iterator[str]:
    """The name of a database with a new store. Copying it is faster than creating the schema."""
    with database(postgres) as dsn:
        tessera.open(dsn, runtime=World().runtime()).close()
        yield str(conninfo_to_dict(dsn)["dbname"])


@pytest.fixture
def dsn(postgres: str, template_database: str, request: pytest.FixtureRequest) -> Iterator[str]:
    """The DSN of a new store. If the test is marked `empty_database`, the database has no tables."""
    template = "template0" if request.node.get_closest_marker("empty_database") else template_database
    with database(postgres, template=template) as dsn:
        yield dsn
