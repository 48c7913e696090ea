"""Invariants after a chaos run: nothing is lost or duplicated, and every receipt can be verified."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

import tessera
from conformance.audit import audit
from conformance.backend import Backend
from conformance.bench import Bench
from conformance.receipts import receipt
from tessera.library import Tessera
from tessera.queue.models import Event
from tests.system.chaos.deployment import Deployment
from tests.system.chaos.worker import QUEUE, TALLIES, TALLY


class OpenStoreBackend(Backend):
    """Adapts an open store to the backend interface of the conformance audit."""

    def __init__(self, client: Tessera) -> None:
        self.client = client


def assert_consistent(deployment: Deployment) -> None:
    """Assert that the store is consistent and agrees with every response that a client received."""
    with tessera.open(deployment.store) as store:
        verified = store.verify()
        assert verified.ok, verified.findings
        _check_tasks_done(store, deployment)
        _check_unique_leases(deployment)
        _check_receipts(store, deployment)
        _check_steps(store, deployment)
        _check_batching(deployment)
        _check_event_reader(store, deployment)
        _check_tallies(store, deployment)
        bench = Bench(OpenStoreBackend(store), "storm")
        bench.began_after = 0
        bench.queues = [QUEUE]
        audit(bench)
    for node in deployment.nodes:
        assert "Traceback" not in node.log.read_text(), node.log


def _check_tasks_done(store: Tessera, deployment: Deployment) -> None:
    """Check that every enqueued task and all its children are done."""
    counts = store.counts(recount=True)
    assert counts.agree
    states = counts.queues[QUEUE]
    assert (states.ready, states.leased, states.waiting, states.dead, states.cancelled) == (1, 0, 0, 0, 0)
    assert len(set(deployment.enqueued)) == len(deployment.enqueued)
    ends = Counter(store.task(task_id).state for task_id in deployment.enqueued)
    assert ends == {"done": len(deployment.enqueued)}


def _check_steps(store: Tessera, deployment: Deployment) -> None:
    """Check that every acknowledged step is stored."""
    steps = [step for responses in deployment.journal_entries("step") for step in responses]
    assert steps
    for task_id, key in steps:
        assert key in [step.key for step in store.steps(task_id).steps]


def _check_unique_leases(deployment: Deployment) -> None:
    """Check that no fencing token was issued to two workers."""
    given = Counter(
        lease
        for responses in deployment.journal_entries("lease")
        for lease in {tuple(response) for response in responses}
    )
    assert given
    assert max(given.values()) == 1


def _check_receipts(store: Tessera, deployment: Deployment) -> None:
    """Check that every acknowledged submit is stored once and that its receipt can be recomputed."""
    acknowledged = [response for responses in deployment.journal_entries("receipt") for response in responses]
    assert acknowledged
    assert len({tuple(receipt_row[:2]) for receipt_row in acknowledged}) == len(acknowledged)
    for task_id, token, ok, sha256 in acknowledged:
        (result,) = [result for result in store.results(task_id) if result.fencing_token == token]
        assert (result.ok, result.sha256) == (ok, sha256)
        assert sha256 == receipt(task_id, token, ok, result.output, result.error)


def _check_batching(deployment: Deployment) -> None:
    """Check that the run included requests with several results and a claim."""
    assert any(size != 1 for sizes in deployment.journal_entries("batch") for size in sizes)


def _check_event_reader(store: Tessera, deployment: Deployment) -> None:
    """Check that the reader paging with `after=` received every event once, in order."""
    all_events: list[Event] = []
    while page := store.events(after=all_events[-1].seq if all_events else 0, limit=10_000):
        all_events += page
    assert [event.seq for event in deployment.followed] == [event.seq for event in all_events]
    assert deployment.followed == all_events
    assert all(earlier.at <= later.at for earlier, later in pairwise(all_events))


def _check_tallies(store: Tessera, deployment: Deployment) -> None:
    """Check that two records always written together have equal versions, with no lost or duplicate write."""
    versions = [store.get_record(TALLY, key).version for key in TALLIES]
    assert versions[0] == versions[1]
    acknowledged = [
        version
        for responses in deployment.journal_entries("tally")
        for both in responses
        for version in {*both}
    ]
    assert len(set(acknowledged)) == len(acknowledged)
    assert (
        len(acknowledged)
        <= versions[0]
        <= sum(len(attempts) for attempts in deployment.journal_entries("tally_attempt"))
    )
