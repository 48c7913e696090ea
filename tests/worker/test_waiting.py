"""How a worker waits for tasks, outages and service restarts."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

import tessera
from tessera.library import Tessera
from tessera.testing import serving
from tessera.worker import Worker
from tessera.worker.link import StoreClock, deadline_us

TIMEOUT_SECONDS = 120


def test_claim_outage_is_reported_and_retried(store, outage) -> None:
    """An unanswered claim is retried with the same idempotency key and costs no attempt."""
    outage.only = ("claim",)
    outage.times = 2
    outage.lose_responses = True
    store.define_queue("q", heartbeat_seconds=600)
    task_id = store.enqueue(queue="q", kind="k", brief={})
    worker = Worker("q", Tessera(outage), listener=CountingListener(), poll_seconds=0.01)
    worker.handles()(lambda lease, context: lease.attempts)

    worker.run(drain=True)

    assert worker._listener.claim_errors == ["unavailable"] * 2
    assert store.results(task_id)[0].output == 1


@pytest.mark.costly
def test_workers_survive_a_service_restart(tmp_path: Path) -> None:
    """Workers continue through a service's crash and restart, and each task is completed once."""
    path = tmp_path / "store.db"
    with tessera.open(str(path)) as owner:
        owner.define_queue("q", heartbeat_seconds=5, backoff_base_seconds=0)
        key = owner.issue_key(queues=["q"], effect_classes=["read"]).key
        ids = [owner.enqueue(queue="q", kind="k", brief={"n": n}) for n in range(60)]
    half = threading.Event()
    settled = []
    with serving(path) as service:
        port = int(service.url.rpartition(":")[2])
        worker = Worker(
            "q", tessera.Client(service.url, key), parallel=4, listener=CountingListener(settled, half)
        )
        worker.handles()(lambda lease, context: lease.brief["n"])
        running = threading.Thread(target=lambda: worker.run(drain=True))
        running.start()
        assert half.wait(TIMEOUT_SECONDS)
        assert service.end(9) == -9
    with serving(path, port=port):
        running.join(TIMEOUT_SECONDS)
        worker.stop(at_once=True)

    assert not running.is_alive()
    worker._store.close()
    with tessera.open(str(path)) as owner:
        outputs = [[result.output for result in owner.results(task_id)] for task_id in ids]
        assert outputs == [[n] for n in range(60)]
        assert owner.counts(recount=True).agree


class CountingListener:
    """A listener that records events and signals when twenty tasks have ended."""

    def __init__(self, settled: list[str] | None = None, half: threading.Event | None = None) -> None:
        self.words = [] if settled is None else settled
        self.claim_errors: list[str] = []
        self._half = half

    def settled(self, report) -> None:
        self.words.append(report.word)
        if self._half is not None and len(self.words) == 20:
            self._half.set()

    def cannot_claim(self, error) -> None:
        self.claim_errors.append(error.code)


@pytest.mark.parametrize(("sent", "deadline"), [(0, 7.2), (-5, 2.2), (3, 10.2)])
def test_a_deadline_counts_from_before_the_request(world, store, sent, deadline) -> None:
    """The deadline counts from when the claim was sent, regardless of response time and clock offset."""
    store.enqueue(queue="q", kind="k", brief={})
    lease = store.claim("q", "w")
    clock = StoreClock()
    assert clock.is_unknown
    clock.observe(sent * 1_000_000, lease.claimed_at)

    assert deadline_us(clock, lease) == int(deadline * 1_000_000)


def test_fastest_response_sets_the_clock_offset(world, store) -> None:
    """The fastest response determines the clock offset, so a long poll does not distort it."""
    store.enqueue(queue="q", kind="k", brief={})
    lease = store.claim("q", "w")
    clock = StoreClock()
    clock.observe(2_000_000, lease.claimed_at)
    clock.observe(-20_000_000, lease.claimed_at)

    assert deadline_us(clock, lease) == 9_200_000


def test_the_clock_offset_is_corrected_after_the_machine_has_slept() -> None:
    clock = StoreClock()
    clock.observe(0, "2026-01-01T00:00:00.000000Z", 1_000)
    clock.observe(1_000_000, "2026-01-01T08:00:00.000000Z", 9_000_000)  # a long poll

    assert clock.local_us("2026-01-01T08:00:10.000000Z") == 18_999_000
