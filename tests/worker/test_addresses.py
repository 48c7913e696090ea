"""A worker with addresses also takes the tasks that have one of them as their recipient."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

import tessera
from tessera.library import Tessera
from tessera.testing.postgres import database
from tessera.worker import Worker
from tests.support.waiting import until


@pytest.mark.parametrize("parallel", [1, 3])
def test_it_takes_its_own_and_unaddressed_tasks(backend, parallel) -> None:
    taken = [backend.enqueue(), *(backend.enqueue(recipient=to) for to in ["codex", "review"] * 3)]
    other = backend.enqueue(recipient="claude")
    worker = backend.worker(addresses=iter(["codex", "review"]), parallel=parallel)
    worker.handles()(lambda lease, context: None)

    worker.run(drain=True)

    assert {backend.owner.task(each).state for each in taken} == {"done"}
    assert backend.owner.task(other).state == "ready"


def test_draining_waits_for_its_delayed_and_dependent_tasks(backend) -> None:
    delayed = backend.enqueue(recipient="codex", delay_seconds=1)
    dependent = backend.enqueue(recipient="codex", depends_on=[delayed])
    worker = backend.worker(addresses="codex")
    worker.handles()(lambda lease, context: None)

    worker.run(drain=True)

    assert backend.owner.task(dependent).state == "done"


@pytest.mark.parametrize("addresses", [None, [], ["codex"]])
def test_every_claim_has_the_addresses_or_no_such_field(store, outage, addresses) -> None:
    claims = []
    call = outage.call

    def record(verb, ask, body=b""):
        if "claim" in verb:
            claims.append((verb, json.loads(ask).get("addresses", "absent")))
        return call(verb, ask, body)

    outage.call = record
    outage.only = ("submit_and_claim",)
    outage.times = 1
    outage.lose_responses = True
    for _ in range(4):
        store.enqueue({"queue": "q", "kind": "k", "brief": {}})
    worker = Worker("q", Tessera(outage), addresses=addresses, poll_seconds=0.01)
    worker.handles()(lambda lease, context: None)

    worker.run(drain=True)

    assert {verb for verb, _ in claims} >= {"claim", "submit_and_claim"}
    assert all(sent == (addresses or "absent") for _, sent in claims)


@pytest.mark.external
def test_workers_on_postgres_take_their_own_tasks(postgres) -> None:
    with database(postgres) as url, tessera.open(url) as store, ThreadPoolExecutor() as threads:
        store.define_queue("q")
        workers = [Worker("q", url, name=to, addresses=[to], parallel=2) for to in ("claude", "codex")]
        for worker in workers:
            worker.handles()(lambda lease, context: None)
            threads.submit(worker.run)
        try:
            until(lambda: len(store.agents_and_workers().workers or ()) == 2)
            task_ids = {store.enqueue("q", "Review it", recipient=to): to for to in ["codex", "claude"] * 4}
            until(lambda: store.counts().queues["q"].done == len(task_ids))
        finally:
            for worker in workers:
                worker.stop()
        assert {each: store.results(each)[0].worker for each in task_ids} == task_ids
