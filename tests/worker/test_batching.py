"""A worker combines claims, results and heartbeats, and each task still gets its own outcome."""

from __future__ import annotations

import asyncio
import json
import threading
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

import pytest
from msgspec.structs import replace

import tessera
from tessera.core.errors import Unavailable
from tessera.core.trace_context import current
from tessera.library import Door, Tessera
from tessera.worker import Context, Worker
from tessera.worker.worker import wake_on_arrival
from tests.worker.conftest import RecordingListener

TIMEOUT_SECONDS = 120
SUBMITS = ("submit", "submit_batch", "submit_and_claim")


class Tap:
    """A transport that records requests. A test can replace `around` to disturb them."""

    def __init__(self, store: Tessera) -> None:
        self._transport: Door = store.door
        self.requests: list[tuple[str, dict[str, Any]]] = []
        self.around: Callable[[str, Callable[[], Any]], Any] = lambda verb, send: send()
        self.listener = RecordingListener()

    def call(self, verb: str, ask: bytes, body: Any = b"") -> Any:
        self.requests.append((verb, json.loads(ask)))
        return self.around(verb, lambda: self._transport.call(verb, ask, body))

    def sent(self, *verbs: str) -> list[dict[str, Any]]:
        """Return the requests for some operations."""
        return [fields for verb, fields in self.requests if verb in verbs]

    def worker(self, parallel: int) -> Worker:
        """Create a worker that uses this transport."""
        return Worker("q", Tessera(self), parallel=parallel, poll_seconds=0.01, listener=self.listener)

    def words(self) -> dict[str, int]:
        """Count the reported outcomes."""
        return Counter(report.word for report in self.listener.reports)


@pytest.fixture
def tap(store: Tessera) -> Tap:
    store.define_queue("q", heartbeat_seconds=600, max_attempts=1)
    return Tap(store)


def enqueue(store: Tessera, count: int, **fields: Any) -> list[str]:
    """Enqueue numbered tasks."""
    return store.enqueue_batch([dict(queue="q", kind="k", brief={"n": n}, **fields) for n in range(count)])


async def echo(lease, context) -> int:
    """Return the task's number."""
    return lease.brief["n"]


def test_a_batch_has_at_most_half_of_the_slots(store, tap) -> None:
    enqueue(store, 40)
    worker = tap.worker(40)
    together = asyncio.Barrier(40)

    @worker.handles()
    async def finish_together(lease, context):
        await together.wait()

    worker.run(drain=True)
    assert [len(request["submits"]) for request in tap.sent("submit_and_claim")] == [20, 20]


def test_overlapping_batches_on_postgres_run_each_task_once(dsn) -> None:
    with tessera.open(dsn) as store:
        store.define_queue("q")
        task_ids = enqueue(store, 400)
        seen = []
        worker = Worker("q", store, parallel=64)

        @worker.handles()
        async def record(lease, context):
            seen.append(lease.task_id)

        worker.run(drain=True)
        assert sorted(seen) == sorted(task_ids)
        assert store.counts(recount=True).agree


def test_tasks_share_requests_within_the_limits(store, tap) -> None:
    """Claims start small, batches have at most 100 entries, and no more is leased than can run."""
    enqueue(store, 600)
    worker = tap.worker(250)
    leased = []
    started = []
    full = asyncio.Event()
    inherited: ContextVar[int | None] = ContextVar("inherited", default=None)

    def count_leases(verb: str, send: Callable[[], Any]) -> Any:
        response = send()
        leased.append(store.counts().queues["q"].leased)
        return response

    @worker.handles()
    async def wait_until_full(lease, context):
        assert inherited.get() is None
        inherited.set(1)
        started.append(lease)
        if len(started) == 250:
            full.set()
        await full.wait()

    tap.around = count_leases
    worker.run(drain=True)

    assert tap.words() == {"done": 600}
    assert max(leased) == 250
    claims = [claim for claim in tap.sent("claim_batch") if claim.get("kinds") != []]  # not the watchdog's
    assert [claim["limit"] for claim in claims][:9] == [1, 2, 4, 8, 16, 32, 64, 100, 23]
    assert max(len(request["submits"]) for request in tap.sent("submit_and_claim")) == 100
    assert len(tap.sent(*SUBMITS)) < 30


@pytest.mark.costly
def test_a_bad_result_affects_only_its_task(backend) -> None:
    """Results that finish together keep their own outcomes, and may exceed a request's size together."""
    backend.owner.define_queue("q", heartbeat_seconds=600)
    outputs = [object(), 2**60, "x" * (5 << 20), "cancelled", *["y" * 200_000] * 22, 1, 2]
    ids = enqueue(backend.owner, len(outputs))
    worker = backend.worker(parallel=len(outputs))
    together = asyncio.Barrier(len(outputs))

    @worker.handles()
    async def work(lease, context):
        if lease.failures:
            return None
        if lease.task_id == ids[3]:
            backend.owner.cancel(lease.task_id, "unwanted")
        await together.wait()
        return outputs[lease.brief["n"]]

    worker.run(drain=True)

    words = {each.lease.task_id: each.word for each in worker._listener.reports if not each.lease.failures}
    assert [words[task_id] for task_id in ids] == ["failed"] * 3 + ["lost"] + ["done"] * 24
    assert [backend.owner.results(task_id)[0].output for task_id in ids[4:]] == outputs[4:]


def test_lost_responses_lose_no_lease_and_no_result(store, tap) -> None:
    """Every task runs once although every other claim and submit goes unanswered."""
    ids = enqueue(store, 30)
    calls = Counter[str]()

    def lose(verb: str, send: Callable[[], Any]) -> Any:
        response = send()
        calls[verb] += 1
        if verb in (*SUBMITS, "claim_batch") and calls[verb] % 2:
            raise Unavailable(definite=False)
        return response

    tap.around, worker = lose, tap.worker(8)
    worker.handles()(echo)
    worker.run(drain=True)

    assert calls["submit_and_claim"]
    assert tap.words() == {"done": 30}
    assert {store.task(task_id).attempts for task_id in ids} == {1}


def test_an_unserved_claim_is_repeated_with_its_key(store, tap) -> None:
    """A response that asks for a separate claim may belong to a retry whose first request leased tasks."""
    ids = enqueue(store, 3)
    worker = tap.worker(1)
    tap.around = lambda verb, send: (
        replace(send(), leases=[], retry_after_seconds=0) if verb == "submit_and_claim" else send()
    )
    worker.handles()(echo)
    tap.listener.settled = lambda report: report.lease.task_id == ids[-1] and worker.finish()
    worker.run()

    assert [store.task(task_id).state for task_id in ids] == ["done"] * 3


def test_stopping_worker_releases_the_leases_of_a_lost_response(store, tap) -> None:
    """A task claimed along with a result is released, although the worker never received its lease."""
    ids = enqueue(store, 2)
    worker = tap.worker(1)

    def lose(verb: str, send: Callable[[], Any]) -> Any:
        response = send()
        if verb == "submit_and_claim":
            worker.stop()
            raise Unavailable(definite=False)
        return response

    tap.around = lose
    worker.handles()(echo)
    worker.run()

    assert [(task.state, task.attempts) for task in map(store.task, ids)] == [("done", 1), ("ready", 1)]


def test_listener_can_stop_the_worker_before_the_next_task(store, tap) -> None:
    """The task that was claimed along with a result does not start if the report stops the worker."""
    ids = enqueue(store, 2)
    worker = tap.worker(1)
    started = []
    tap.listener.settled = lambda report: worker.finish()
    worker.handles()(lambda lease, context: started.append(lease.task_id))
    worker.run()

    assert started == ids[:1]
    assert (store.task(ids[1]).state, store.task(ids[1]).failures) == ("ready", 0)


def test_a_result_overtakes_slow_batches(store, tap) -> None:
    """The third result is accepted while the first two requests are still unanswered."""
    enqueue(store, 3)
    worker = tap.worker(3)
    overtaken = threading.Event()
    turns = threading.Semaphore(1)
    submits = iter(range(3))
    together = threading.Barrier(3)

    def stall(verb: str, send: Callable[[], Any]) -> Any:
        if verb in SUBMITS and next(submits, 2) < 2:
            turns.release()
            assert overtaken.wait(TIMEOUT_SECONDS)
        return send()

    @worker.handles()
    def take_turns(lease, context):
        together.wait(TIMEOUT_SECONDS)
        assert turns.acquire(timeout=TIMEOUT_SECONDS)

    tap.around, tap.listener.settled = stall, lambda report: overtaken.set()
    worker.run(drain=True)

    assert len(tap.sent(*SUBMITS)) == 3
    assert store.counts().queues["q"].done == 3


def test_heartbeats_travel_together(store, tap, caplog, monkeypatch) -> None:
    """Invalid progress costs no lease."""
    monkeypatch.setattr("tessera.worker.lease_state.PROGRESS_SECONDS", 0)
    ids = enqueue(store, 10)
    worker = tap.worker(5)
    together = asyncio.Barrier(5)
    running: list[Context] = []

    @worker.handles()
    async def work(lease, context):
        running.append(context)
        if len(running) % 5 == 0:
            for each in running[-5:]:
                each.progress("half", 7 if each.lease.task_id == ids[5] else 0.5)
        while not (caplog.records if lease.task_id == ids[5] else store.handover(lease.task_id).progress):
            await asyncio.sleep(0.005)
        await together.wait()

    worker.run(drain=True)

    assert tap.words() == {"done": 10}
    assert [len(each["heartbeats"]) for each in tap.sent("heartbeat_batch")] == [5, 5]
    assert len(tap.sent("submit_and_claim")) == 2
    assert [message.split(": ")[:2] for message in caplog.messages] == [
        [ids[5], "the progress report was rejected"]
    ]
    assert tap.listener.claim_errors == []


def test_a_worker_that_must_ask_claims_nothing_ahead(store, tap) -> None:
    """The callback is awaited before each single claim, and after the slot's previous report."""
    enqueue(store, 3)
    worker = tap.worker(1)
    reported = []

    async def permit() -> float:
        reported.append((len(tap.listener.reports), store.counts().queues["q"].leased))
        return 0

    worker.ask_before_claims(permit)
    worker.handles()(echo)
    worker.run(drain=True)

    assert reported == [(0, 0), (1, 0), (2, 0), (3, 0)]
    assert [verb for verb, _ in tap.requests if "claim" in verb] == ["claim"] * 4


@pytest.mark.parametrize(("flags", "verb"), [("01", "submit"), ("00", "submit_and_claim")])
def test_only_a_recorded_trace_is_submitted_alone(store, tap, flags, verb) -> None:
    """Each handler runs in its task's trace, and the next task does not inherit it."""
    traceparent = f"00-{'1' * 32}-{'2' * 16}-{flags}"
    ids = enqueue(store, 1, traceparent=traceparent) + enqueue(store, 1)
    worker = tap.worker(1)
    worker.handles()(lambda lease, context: current())
    worker.run(drain=True)

    assert [name for name, _ in tap.requests if name in SUBMITS] == [verb, "submit_and_claim"]
    assert [store.results(task_id)[0].output for task_id in ids] == [traceparent, None]


def test_a_new_task_can_end_the_pause_of_a_worker_that_must_ask(store) -> None:
    arrivals = []
    worker = Worker("q", store, poll_seconds=600)
    wake_on_arrival(worker, lambda: arrivals.append(True))
    store.define_queue("q")

    async def permit() -> float:
        if not arrivals:
            enqueue(store, 1)
        return 0 if arrivals else 600

    worker.ask_before_claims(permit)
    worker.handles()(echo)
    worker.run(once=True)

    assert store.counts().queues["q"].done == 1
