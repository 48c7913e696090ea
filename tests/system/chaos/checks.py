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
from tests.system.chaos.town import Town
from tests.system.chaos.worker import QUEUE, TALLIES, TALLY


class Opened(Backend):
    """Adapts an open store to the backend interface of the conformance audit."""

    def __init__(self, client: Tessera) -> None:
        self.client = client


def assert_whole(town: Town) -> None:
    """Assert that the store is consistent and agrees with every response that a client received."""
    with tessera.open(town.store) as store:
        verified = store.verify()
        assert verified.ok, verified.findings
        _work_is_done(store, town)
        _leases_are_nobody_elses(town)
        _receipts_are_kept(store, town)
        _log_was_followed(store, town)
        _tallies_agree(store, town)
        bench = Bench(Opened(store), "storm")
        bench.began_after, bench.queues = 0, [QUEUE]
        audit(bench)
    for node in town.nodes:
        assert "Traceback" not in node.log.read_text(), node.log


def _work_is_done(store: Tessera, town: Town) -> None:
    """Check that every enqueued task and all its children are done."""
    counts = store.counts(recount=True)
    assert counts.agree
    states = counts.queues[QUEUE]
    assert (states.ready, states.leased, states.waiting, states.dead, states.cancelled) == (1, 0, 0, 0, 0)
    assert len(set(town.brought)) == len(town.brought)
    ends = Counter(store.task(task_id).state for task_id in town.brought)
    assert ends == {"done": len(town.brought)}


def _leases_are_nobody_elses(town: Town) -> None:
    """Check that no fencing token was issued to two workers."""
    given = Counter(lease for answers in town.told("lease") for lease in {tuple(one) for one in answers})
    assert given
    assert max(given.values()) == 1


def _receipts_are_kept(store: Tessera, town: Town) -> None:
    """Check that every acknowledged submit is stored once and that its receipt can be recomputed."""
    answered = [one for answers in town.told("receipt") for one in answers]
    assert answered
    assert len({tuple(one[:2]) for one in answered}) == len(answered)
    for task_id, token, ok, sha256 in answered:
        (result,) = [one for one in store.results(task_id) if one.fencing_token == token]
        assert (result.ok, result.sha256) == (ok, sha256)
        assert sha256 == receipt(task_id, token, ok, result.output, result.error)


def _log_was_followed(store: Tessera, town: Town) -> None:
    """Check that the reader paging with `after=` received every event once, in order."""
    whole: list[Event] = []
    while page := store.events(after=whole[-1].seq if whole else 0, limit=10_000):
        whole += page
    assert [one.seq for one in town.followed] == [one.seq for one in whole]
    assert town.followed == whole
    assert all(earlier.at <= later.at for earlier, later in pairwise(whole))


def _tallies_agree(store: Tessera, town: Town) -> None:
    """Check that two records always written together have equal versions, with no lost or duplicate write."""
    versions = [store.get_record(TALLY, key).version for key in TALLIES]
    assert versions[0] == versions[1]
    answered = [version for answers in town.told("tally") for both in answers for version in {*both}]
    assert len(set(answered)) == len(answered)
    assert len(answered) <= versions[0] <= sum(len(asked) for asked in town.told("tally_asked"))
