"""Record a store's round trips to PostgreSQL."""

from contextlib import contextmanager

import pytest

import tessera
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.testing import World
from tests.storage.verified_store import QUEUE

SHARED_WRITES = {
    "keep_instant",
    "change_counts",
    "leave_mark",
    "append_event",
    "single_append_event",
    "charge_budget",
}


@pytest.fixture
def trips(monkeypatch):
    """The statements of each round trip. No shared row may be written in one that does not commit."""
    found = []
    holding = []
    flush = Pipeline.flush

    def noted(self):
        if names := [each.statement.name for each in self._expected if isinstance(each, PendingResult)]:
            found.append(names)
            holding.extend(() if "commit" in names else SHARED_WRITES.intersection(names))
        flush(self)

    monkeypatch.setattr(Pipeline, "flush", noted)
    yield found
    assert holding == []


def record(store, lease, key, **fields):
    return store.record_steps(
        lease.task_id, lease.fencing_token, [dict(key=key, name=key, **fields)]
    ).existing


@contextmanager
def simulated(dsn):
    world = World()
    with tessera.open(dsn, runtime=world.runtime()) as store:
        store.define_queue("q", **QUEUE)
        yield world, store
