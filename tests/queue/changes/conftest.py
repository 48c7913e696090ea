"""A store on each engine with the coding queue `q`, and shortcuts that play its workers."""

from pathlib import Path

import pytest

import tessera
from tessera.changes import events
from tessera.changes.change import Work
from tessera.changes.stored import Landed
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.testing import World
from tests.erasure.conftest import url  # noqa: F401
from tests.support.harness import StoreHarness

on_every_engine = pytest.mark.parametrize("url", ["sqlite", "postgres", "d1"], indirect=True)
on_sqlite = pytest.mark.parametrize("url", ["sqlite"], indirect=True)
WORK = Work("agent/a", "abcd")
LANDED = Landed("beef", "main", "agent/a")
LANDER = {"addresses": [DEFAULT_LANDER], "only_addressed": ["q"]}


class Team(StoreHarness):
    """Plays an agent's worker and the merge worker."""

    def report(self, lease, event, output=None):
        return self.store.advance_code_change(lease.task_id, event, lease.fencing_token, output)

    def submit(self, lease, **output):
        return self.report(lease, events.Submitted(WORK, lands=True), output or {"answer": "done"})

    def claim_landing(self):
        return self.claim(worker="merger", **LANDER)

    def landing(self, task_id, **fields):
        """Add a change, finish its agent's round, and return the merge worker's lease."""
        self.submit(self.leased(task_id=task_id, **fields))
        return self.claim_landing()

    def land(self, lease):
        return self.report(lease, events.Merged(LANDED))

    def retry(self, task_id, **options):
        return self.store.requeue_tasks([task_id], **options).requeued[task_id]


@pytest.fixture
def team(url):  # noqa: F811
    """A harness whose store must pass verification afterwards."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        harness = Team(world, Path(url), store)
        harness.queue("q", coding_agents=True)
        yield harness
        assert store.verify().findings == []
