"""An app may declare `turns_by` while workers of an earlier release are still running."""

import pytest

import tessera
from tests.support.waiting import until


@pytest.mark.costly
def test_an_old_worker_serves_a_queue_with_turns(installations, tmp_path):
    path = str(tmp_path / "store.db")
    installations.run("old", path, "queues", "define", "research")
    installations.run("old", path, "enqueue", "research", "research", '{"number": 0, "steps": 1}')
    installations.start("old", path, "work", "tasks:app", WORKER="old")
    until((tmp_path / "calls").exists)
    with tessera.open(path) as store:
        store.define_queue("research", turns_by="tenant")
        for tenant in "aab":
            brief = {"number": 1, "steps": 1}
            store.enqueue(queue="research", kind="research", brief=brief, labels={"tenant": tenant})
        until(lambda: store.counts().queues["research"].done == 4)
        assert store.verify().findings == []
