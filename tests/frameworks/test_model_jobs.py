"""The example that cancels a dead worker's background response, with the real OpenAI SDK."""

import subprocess
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Thread
from types import SimpleNamespace

import pytest
from openai import OpenAI

import tessera
from examples.model_jobs.sweeper import Sweeper
from examples.model_jobs.worker import MODEL, research
from tessera.durable.costs import model_calls
from tessera.errors import StaleLease
from tessera.testing import World
from tests.frameworks.background_server import KEY, Provider
from tests.server.running import serving
from tests.support.waiting import until

TOKENS = {"input_tokens": 1000, "cache_read_tokens": 400, "output_tokens": 500}
PRICE = model_calls.list_price(MODEL, **TOKENS)
EXPIRY_SECONDS = 601


@pytest.fixture
def provider(monkeypatch):
    with Provider() as provider:
        Thread(target=provider.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("OPENAI_BASE_URL", f"http://127.0.0.1:{provider.server_port}/v1")
        monkeypatch.setenv("OPENAI_API_KEY", KEY)
        yield provider
        provider.shutdown()


@pytest.fixture
def openai(provider):
    with OpenAI(max_retries=0) as openai:
        yield openai


@pytest.fixture
def sweep(store, world, openai):
    """A function that advances the clock by each number of seconds, and sweeps each time."""
    sweeper = Sweeper(store, openai)

    def sweep(*pauses):
        for seconds in pauses:
            world.pass_seconds(seconds)
            sweeper.sweep(datetime.fromtimestamp(world.now_us / 1e6, UTC))

    return sweep


@contextmanager
def running(name):
    """Run one of the example's programs, and end it with SIGKILL."""
    command = [sys.executable, "-m", f"examples.model_jobs.{name}"]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2]) as process:
        try:
            yield process
        finally:
            process.kill()


def claim(store):
    store.define_queue("research")
    store.define_budget("tenant", "ann", usd=1)
    store.enqueue(queue="research", kind="k", brief={"question": "Why?"}, labels={"tenant": "ann"})
    return store.claim("research", "w")


def start_job(store, provider, lease, model=MODEL, **fields):
    job_id = provider.create(model, background=True, **fields)
    store.register_job(lease.task_id, lease.fencing_token, job_id, model)
    return job_id


def recorded(store):
    return [(job.status, job.cost_usd) for job in store.jobs().jobs]


def attempt(store, lease, wait):
    """Run the example's handler, with `wait` in place of its pauses."""
    return research(lease, SimpleNamespace(store=store, lease=lease, wait=wait, progress=lambda: None))


def test_a_truncated_answer_is_kept(store, provider):
    def truncate(seconds):
        (response,) = provider.responses.values()
        provider.finish(response["id"])
        response["status"] = "incomplete"

    assert attempt(store, claim(store), truncate) == "Because."
    assert recorded(store) == [("incomplete", PRICE)]


def test_a_killed_workers_response_is_cancelled_and_charged(tmp_path, provider, openai, monkeypatch):
    """The worker has its own API key, and no process survives to expire its lease."""
    with serving(tmp_path) as service:
        service.enqueue(service.queue("research"), brief={"question": "Why?"})
        monkeypatch.setenv("TESSERA_STORE", f"http://127.0.0.1:{service.port}")
        monkeypatch.setenv("TESSERA_KEY", service.key(queues=["research"]))
        with running("worker") as worker:
            until(lambda: worker.poll() or service.get("/v1/jobs").json["jobs"])
    assert provider.statuses() == ["queued"]

    world = World(now_us=time.time_ns() // 1000)
    world.pass_seconds(EXPIRY_SECONDS)
    with tessera.open(str(service.store), runtime=world.runtime()) as store:
        Sweeper(store, openai).sweep(datetime.now(UTC) + timedelta(hours=1))
        assert provider.statuses() == ["cancelled"]
        assert recorded(store) == [("cancelled", PRICE)]
        assert PRICE > 0


def test_both_programs_finish_a_task_whose_last_attempt_left_a_response(tmp_path, provider, monkeypatch):
    monkeypatch.setenv("TESSERA_STORE", str(tmp_path / "store.db"))
    with tessera.open(str(tmp_path / "store.db")) as store:
        lease = claim(store)
        start_job(store, provider, lease)
        store.release(lease.task_id, lease.fencing_token)
        with running("worker") as worker:
            until(lambda: worker.poll() or len(recorded(store)) == 2)
            assert provider.statuses() == ["cancelled", "queued"]
            provider.finish(list(provider.responses)[1])
            assert store.result(lease.task_id, timeout=300) == "Because."
        with running("sweeper") as sweeper:
            until(lambda: sweeper.poll() or recorded(store)[0][1])
        assert recorded(store) == [("cancelled", PRICE), ("completed", PRICE)]


@pytest.mark.parametrize("has_outage", [False, True])
def test_a_live_attempt_keeps_its_response(store, provider, sweep, has_outage):
    lease = claim(store)

    def wait(_):
        held = lease
        if has_outage:
            sweep(EXPIRY_SECONDS // 2, 30)
            held = store.reclaim(lease.task_id, lease.fencing_token)
            assert recorded(store) == [("cancel_requested", None)]
        for _ in range(5):
            sweep(20)
            held = store.heartbeat(held.task_id, held.fencing_token, renew=True)
        assert provider.statuses() == ["queued"]
        provider.finish(*provider.responses)
        sweep(0)

    assert attempt(store, lease, wait) == "Because."
    assert recorded(store) == [("completed", PRICE)]
    assert store.budget("tenant", "ann").spent_usd == pytest.approx(PRICE)


def test_a_stale_attempt_cancels_its_own_response_but_not_its_successors(store, provider):
    lease = claim(store)
    for _ in range(2):
        stale = lease
        store.release(stale.task_id, stale.fencing_token)
        lease = store.claim("research", "w")
    start_job(store, provider, lease)
    with pytest.raises(StaleLease):
        attempt(store, stale, None)
    assert provider.statuses() == ["queued", "cancelled"]


def test_each_job_is_closed_despite_the_problems_of_others(store, provider, sweep, caplog):
    lease = claim(store)
    start_job(store, provider, lease, service_tier="flex")
    start_job(store, provider, lease, "unlisted-model")
    provider.finishing.add(start_job(store, provider, lease))
    provider.rate_limited.add(start_job(store, provider, lease))
    del provider.responses[start_job(store, provider, lease)]
    store.register_job(lease.task_id, lease.fencing_token, "another-provider", MODEL)

    sweep(EXPIRY_SECONDS, 60)
    flex = model_calls.list_price(MODEL, tiers={"service_tier": "flex"}, **TOKENS)
    closed = [("cancelled", flex), ("cancelled", None), ("completed", PRICE)]
    assert recorded(store) == closed + [("cancel_requested", None)] * 3
    provider.rate_limited.clear()
    sweep(30)
    assert recorded(store)[3] == ("cancelled", PRICE)
    assert caplog.text.count("OpenAI does not know") == 1


def test_a_late_sweeper_cancels_once_and_invents_no_cost(store, provider, sweep):
    provider.usage_when_cancelled = None
    lease = claim(store)
    start_job(store, provider, lease)
    store.cancel(lease.task_id, "not needed")
    sweep(7_200, 60, 60)
    assert provider.statuses() == ["cancelled"]
    assert recorded(store) == [("incomplete", None)]
    assert len(provider.requests) == 2


def test_ten_thousand_old_jobs_cost_no_request_to_the_provider(store, provider, sweep):
    lease = claim(store)
    for number in range(10_000):
        store.register_job(lease.task_id, lease.fencing_token, f"resp_old{number}", MODEL)
        store.update_job(f"resp_old{number}", "completed")
    start_job(store, provider, lease)
    sweep(EXPIRY_SECONDS, 60, 60)
    assert provider.statuses() == ["cancelled"]
    assert len(provider.requests) == 3
