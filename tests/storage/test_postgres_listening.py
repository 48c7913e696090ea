"""Tests for the PostgreSQL notification listener."""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import psycopg
import pytest
from msgspec.structs import replace

from tessera.core.runtime import real_runtime
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.connection import ENGINE
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.listener import Listener
from tessera.storage.postgres.notifications import encoded
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.pool import Pool
from tessera.storage.postgres.prepared import Prepared
from tests.support.waiting import until

FILES = 1_100  # more than `select` supports
NOTIFICATION = CommitSummary(ready=frozenset({"q"}))


@contextmanager
def many_open_files() -> Iterator[None]:
    """Open so many files that every new descriptor is above 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, FILES + 100), hard))
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for _ in range(FILES):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield


def is_notified(dsn: str, received: list[CommitSummary]) -> bool:
    """Send notifications, and return True if the listener receives one before the timeout."""
    runtime = real_runtime()
    until = runtime.elapsed_us() + 120_000_000
    with psycopg.connect(dsn, autocommit=True) as other:
        while runtime.elapsed_us() < until:
            other.execute("select pg_notify('tessera', %s)", (encoded(NOTIFICATION, "another node"),))
            if NOTIFICATION.ready in [summary.ready for summary in received]:
                return True
            runtime.sleep(0.05)
    return False


def test_the_listener_works_with_many_open_files(dsn: str, store: object) -> None:
    """The listener works in a process with more than 1,024 open files."""
    pool = Pool(Database(Dsn(dsn), real_runtime()))
    received = list[CommitSummary]()
    with many_open_files():
        listener = Listener(pool, received.append)
        assert is_notified(dsn, received)
        listener.close()
    pool.close()


def test_a_notification_during_the_listeners_own_query_is_reported(dsn: str, store: object) -> None:
    """The query reads it from the socket, which is then no longer readable."""
    pool = Pool(Database(Dsn(dsn), real_runtime()))
    received = list[CommitSummary]()
    with psycopg.connect(dsn, autocommit=True) as other:

        def callback(summary: CommitSummary) -> None:
            received.append(summary)
            if len(received) == 1:
                other.execute("select pg_notify('tessera', '')")

        class Notified(Listener):
            def _maintain(self, pipeline: Pipeline) -> None:
                if len(received) == 2:
                    notify = replace(ENGINE["listen"], name="notify", text="select pg_notify('tessera', $1)")
                    pipeline.run(Prepared(notify), (encoded(NOTIFICATION, "other"),))

        with closing(pool), closing(Notified(pool, callback)):
            until(lambda: any(summary.ready for summary in received))


def test_the_listener_recovers_from_any_error(
    dsn: str, store: object, caplog: pytest.LogCaptureFixture
) -> None:
    """After an unexpected error, the listener logs it and reconnects."""
    pool = Pool(Database(Dsn(dsn), real_runtime()))
    received = list[CommitSummary]()
    failures = iter([ZeroDivisionError("unforeseen")])

    def callback(summary: CommitSummary) -> None:
        if summary.ready and (failure := next(failures, None)) is not None:
            raise failure
        received.append(summary)

    listener = Listener(pool, callback)
    assert is_notified(dsn, received)
    listener.close()
    pool.close()
    assert "not listening: unforeseen" in caplog.text
