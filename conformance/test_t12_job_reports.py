"""T12: validation and permissions for registering and updating model jobs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from conformance.audit import audit
from conformance.bench import PAST_SHORT, Bench, code_of, together
from tessera.library import Tessera
from tessera.models import Job, Lease

ENDED = ["completed", "failed", "cancelled", "incomplete"]
RUNNING = ["queued", "in_progress"]
KIB = 1 << 10


def register_job(bench: Bench, lease: Lease) -> Job:
    """Register a new job under a lease."""
    job = bench.client.register_job(lease.task_id, lease.fencing_token, bench.name("job"), "muse")
    assert isinstance(job, Job)
    return job


def leased(bench: Bench, queue: str) -> tuple[Lease, Job]:
    """Enqueue and claim a task, register a job for it, and return the lease and the job."""
    bench.enqueue(queue)
    lease = bench.claim(queue)
    return lease, register_job(bench, lease)


def register(bench: Bench, client: Tessera, task_id: str, token: int) -> Callable[[], object]:
    """Return a callable that registers a new job."""
    return lambda: client.register_job(task_id, token, bench.name("job"), "muse")


@pytest.mark.parametrize("status", ENDED)
def test_finished_job_keeps_its_status(bench: Bench, status: str) -> None:
    """A finished job's status cannot change, but its usage and cost can still be updated."""
    queue = bench.queue()
    lease, job = leased(bench, queue)
    ended = bench.client.update_job(job.job_id, status)
    for other in {*RUNNING, *ENDED} - {status}:
        with bench.refused("invalid_state", lease.task_id):
            bench.client.update_job(job.job_id, other, {"late": True})
    assert bench.client.jobs(lease.task_id).jobs == [ended]
    late = bench.client.update_job(job.job_id, status, {"late": True}, 2)
    assert replace(late, updated_at=ended.updated_at) == replace(ended, usage={"late": True}, cost_usd=2)
    audit(bench)


def test_registering_a_job_requires_a_live_lease(bench: Bench) -> None:
    """Registration fails for unissued, used and expired tokens, and for ready and unknown tasks."""
    queue = bench.queue()
    bench.enqueue(queue)
    lease = bench.claim(queue)
    task_id, token = lease.task_id, lease.fencing_token
    ready = bench.enqueue(queue)
    for code, which in (
        ("stale_lease", (task_id, token + 1)),
        ("stale_lease", (ready, 1)),
        ("not_found", (bench.name("nobody"), 1)),
    ):
        with bench.refused(code, task_id, ready):
            register(bench, bench.client, *which)()
    bench.ok(lease)
    with bench.refused("stale_lease", task_id):
        register(bench, bench.client, task_id, token)()
    lease = bench.claim(queue)
    bench.shorten(lease)
    bench.pass_seconds(PAST_SHORT)
    with bench.refused("stale_lease"):
        register(bench, bench.client, lease.task_id, lease.fencing_token)()
    assert bench.client.jobs(task_id).jobs == bench.client.jobs(ready).jobs == []
    assert (bench.state(ready), bench.task(ready).failures) == ("ready", 1)
    audit(bench)


def test_job_belongs_to_the_claiming_key(bench: Bench) -> None:
    """Another API key cannot register or update a job under the lease, even with the `admin` scope."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    mine, other = bench.backend.keyed(queues=[queue]), bench.backend.keyed(queues=[queue], scopes=["admin"])
    outside = bench.backend.keyed(queues=[bench.queue()])
    lease = mine.claim(queue, "mine")
    assert lease is not None
    job = mine.register_job(task_id, lease.fencing_token, bench.name("job"), "muse")
    for code, keyed in (("scope_denied", other), ("forbidden", outside)):
        with bench.refused(code, task_id):
            register(bench, keyed, task_id, lease.fencing_token)()
        with bench.refused(code, task_id):
            keyed.update_job(job.job_id, "cancelled")
    with bench.refused("forbidden"):
        outside.jobs(task_id)
    assert other.jobs(task_id).jobs == [job]
    assert job.job_id not in [item.job_id for item in outside.jobs().jobs]
    assert mine.update_job(job.job_id, "completed").status == "completed"
    audit(bench)


def test_job_registration_is_idempotent(bench: Bench) -> None:
    """Registering a job again returns its current state. A different job with the same id is rejected."""
    queue = bench.queue()
    lease, job = leased(bench, queue)
    task_id, token = lease.task_id, lease.fencing_token
    again = (task_id, token, job.job_id, "muse")
    assert bench.client.register_job(*again) == job
    done = bench.client.update_job(job.job_id, "completed", {"n": 1}, 0.5)
    bench.ok(lease)
    assert bench.client.register_job(*again) == done
    assert bench.story(task_id).count("job_registered") == 1
    other, _ = leased(bench, queue)
    for differing in (
        (task_id, token, job.job_id, "other"),
        (task_id, token + 1, job.job_id, "muse"),
        (other.task_id, other.fencing_token, job.job_id, "muse"),
    ):
        with bench.refused("idempotency_conflict", task_id, other.task_id):
            bench.client.register_job(*differing)
    assert bench.client.jobs(task_id).jobs == [done]
    audit(bench)


def test_concurrent_registrations_create_one_job(bench: Bench) -> None:
    """When 8 threads register the same job, all of them get it and only one is created."""
    queue = bench.queue()
    bench.enqueue(queue)
    lease, job_id = bench.claim(queue), bench.name("job")
    operation = (lease.task_id, lease.fencing_token, job_id, "muse")
    jobs = together(8, lambda _: bench.client.register_job(*operation))
    assert bench.client.jobs(lease.task_id).jobs == [jobs[0]]
    assert jobs == [jobs[0]] * 8
    audit(bench)


def test_job_validation(bench: Bench) -> None:
    """Invalid job ids, model names, usage, costs and statuses are rejected."""
    queue = bench.queue()
    lease, job = leased(bench, queue)
    ids: list[Any] = ["", "a b", "line\n", "x" * 129, 7]
    for job_id in ids:
        with bench.refused("invalid_request", lease.task_id):
            bench.client.register_job(lease.task_id, lease.fencing_token, job_id, "muse")
    for model in ("", "m" * 201):
        with bench.refused("invalid_request", lease.task_id):
            bench.client.register_job(lease.task_id, lease.fencing_token, bench.name("job"), model)
    fits = {"t": "x" * (64 * KIB - len('{"t":""}'))}
    reports: list[dict[str, Any]] = [
        {"usage": []},
        {"usage": "much"},
        {"usage": {"t": fits["t"] + "x"}},
        {"usage": {"n": 2**53}},
        {"cost_usd": -0.01},
        {"cost_usd": float("nan")},
        {"cost_usd": float("inf")},
        {"cost_usd": "1"},
        {"status": "done"},
        {"status": ""},
    ]
    for report in reports:
        with bench.refused("invalid_request", lease.task_id):
            bench.client.update_job(job.job_id, **report)
    with bench.refused("not_found"):
        bench.client.update_job(bench.name("nobody"), "completed")
    assert bench.client.jobs(lease.task_id).jobs == [job]
    assert bench.client.update_job(job.job_id, usage=fits, cost_usd=0).usage == fits
    audit(bench)


def test_jobs_are_paginated(bench: Bench) -> None:
    """Jobs are listed in registration order, and `next` is null on the last page."""
    queue = bench.queue()
    lease, first = leased(bench, queue)
    jobs = [first] + [register_job(bench, lease) for _ in range(6)]
    found, after = [], None
    for _ in jobs:
        page = bench.client.jobs(lease.task_id, limit=3, after=after)
        found += page.jobs
        after = page.next
        if after is None:
            break
    assert found == jobs
    for limit in (0, 1_001):
        with bench.refused("invalid_request"):
            bench.client.jobs(limit=limit)
    with bench.refused("not_found"):
        bench.client.jobs(bench.name("nobody"))
    assert code_of(lambda: bench.client.jobs(after=bench.name("nobody"))) == "not_found"
    audit(bench)


def test_job_events_omit_model_usage_and_cost(bench: Bench) -> None:
    """A job event has the job id, status, task, token and worker, but no model, usage or cost."""
    queue, secret = bench.queue(), bench.name("confidential")
    bench.enqueue(queue)
    lease = bench.claim(queue)
    job_id = bench.name("job")
    bench.client.register_job(lease.task_id, lease.fencing_token, job_id, secret)
    bench.client.update_job(job_id, "completed", {"used": secret}, 0.12345)
    for kind, status in (("job_registered", "queued"), ("job_updated", "completed")):
        event = bench.last(lease.task_id, kind)
        assert (event.queue, event.worker, event.fencing_token) == (queue, lease.worker, lease.fencing_token)
        assert event.data == {"job_id": job_id, "status": status}
    assert not any(secret in repr(event) or "12345" in repr(event.data) for event in bench.log())
    audit(bench)
