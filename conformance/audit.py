"""Invariants that hold for every queue at all times, checked through the public API.

The checks use counts, task views, results and the event log. Tests call `audit` as their last step.
"""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

from conformance.bench import Bench
from conformance.receipts import receipt
from tessera.models import Event, Job, Result, TaskView

# For each event type: the states it may follow, and the states it may lead to. `failing` exists only within
# one transaction, until the next event records a retry or a dead letter.
TRANSITIONS: dict[str, tuple[set[str], set[str]]] = {
    "enqueued": ({"new"}, {"ready", "waiting"}),
    "requeued": ({"new"}, {"ready", "waiting"}),
    "claimed": ({"ready"}, {"leased"}),
    "heartbeat": ({"leased"}, {"leased"}),
    "renewed": ({"leased"}, {"leased"}),
    "submitted": ({"leased"}, {"done", "failing"}),
    "lease_lapsed": ({"leased"}, {"failing"}),
    "retry_scheduled": ({"failing"}, {"ready"}),
    "dead_lettered": ({"failing"}, {"dead"}),
    "released": ({"leased"}, {"ready"}),
    "split": ({"leased"}, {"waiting"}),
    "parked": ({"leased"}, {"waiting"}),
    "held_back": ({"ready"}, {"waiting"}),
    "parent_ready": ({"waiting"}, {"ready"}),
    "dependencies_met": ({"waiting"}, {"ready"}),
    "resumed": ({"waiting"}, {"ready", "waiting"}),
    "park_expired": ({"waiting"}, {"ready", "waiting"}),
    "cancelled": ({"ready", "leased", "waiting"}, {"cancelled"}),
    "job_registered": ({"leased"}, {"leased"}),
}
ENDS_LEASE = {"retry_scheduled", "dead_lettered", "released", "split", "parked", "cancelled"}
BEGINS_LEASE = {"claimed", "renewed"}
LEASE_EVENTS = ENDS_LEASE | {"heartbeat", "submitted", "lease_lapsed", "job_registered"}
JOB_RUNNING = {"queued", "in_progress"}


def audit(bench: Bench) -> None:
    """Check every task in the bench's queues, and that the counts, a recount and the tasks agree."""
    log = bench.log()
    _audit_order(log)
    events: dict[str, list[Event]] = {}
    for event in log:
        if event.task_id is not None and (event.type in TRANSITIONS or event.type == "job_updated"):
            events.setdefault(event.task_id, []).append(event)
    assert bench.queues
    for queue in bench.queues:
        tasks = bench.tasks(queue)
        assert bench.counts(queue) == Counter(task.state for task in tasks)
        for task in tasks:
            _audit_task(task, events[task.task_id], bench.client.results(task.task_id))
            if registered := [event for event in events[task.task_id] if event.type == "job_registered"]:
                _audit_jobs(task, registered, bench.client.jobs(task.task_id, limit=1_000).jobs)


def _audit_order(log: list[Event]) -> None:
    """Check that sequence numbers increase and timestamps never decrease."""
    for earlier, later in pairwise(log):
        assert earlier.seq < later.seq
        assert earlier.at <= later.at


def _audit_task(task: TaskView, events: list[Event], results: list[Result]) -> None:
    kinds = Counter(event.type for event in events)
    assert task.state in _states_after(events), [event.type for event in events]
    _audit_tokens(task, events)
    assert task.failures == kinds["retry_scheduled"] + kinds["dead_lettered"]
    assert task.parks == kinds["parked"] or (task.requeued_from and task.parks > kinds["parked"])  # inherited
    leased, waiting = task.state == "leased", task.state == "waiting"
    assert [task.worker is not None, task.claimed_at is not None, task.expires_at is not None] == [leased] * 3
    assert (task.wait_reason is not None) == waiting
    if task.state != "cancelled":
        assert (task.pending_children > 0) == (task.wait_reason == "children")
        assert (task.pending_deps > 0) == (task.wait_reason == "dependencies")
    _audit_results(task, events, results)


def _states_after(events: list[Event]) -> set[str]:
    """Return the states that the events may leave a task in, checking that each transition is legal."""
    states = {"new"}
    for event in events:
        if event.type == "job_updated":
            if event.data["status"] == "cancelled" and "leased" in states:
                states = states | {"failing"}  # if the job belonged to the current lease
            continue
        possible_from, becomes = TRANSITIONS[event.type]
        assert states & possible_from, [event.type for event in events]
        states = becomes
    return states


def _audit_tokens(task: TaskView, events: list[Event]) -> None:
    """Check that fencing tokens increase, and that each lease event has the lease's token and worker."""
    tokens = [event.fencing_token for event in events if event.type in BEGINS_LEASE]
    assert all(token is not None for token in tokens)
    assert tokens == sorted(set(tokens), key=lambda token: token or 0)
    assert task.attempts == sum(event.type == "claimed" for event in events)
    assert task.fencing_token == (tokens[-1] if tokens else 0)
    lease: Event | None = None
    for event in events:
        if event.type in BEGINS_LEASE:
            lease = event
        elif event.type in LEASE_EVENTS and lease is not None:
            assert (event.fencing_token, event.worker) == (lease.fencing_token, lease.worker), event
        if event.type in ENDS_LEASE:
            lease = None


def _audit_results(task: TaskView, events: list[Event], results: list[Result]) -> None:
    """Check that each submit has one result with a valid receipt, and that at most one succeeded."""
    holders = {event.fencing_token: event.worker for event in events if event.type in BEGINS_LEASE}
    submitted = [event.fencing_token for event in events if event.type == "submitted"]
    assert [result.fencing_token for result in results] == submitted
    assert len(set(submitted)) == len(submitted)
    assert sum(result.ok for result in results) == (task.state == "done")
    for result in results:
        assert result.task_id == task.task_id
        assert result.worker == holders[result.fencing_token]
        assert result.sha256 == receipt(
            task.task_id, result.fencing_token, result.ok, result.output, result.error
        )


def _audit_jobs(task: TaskView, registered: list[Event], jobs: list[Job]) -> None:
    """Check that each job has a registration event, and that a cancelled task has no running jobs."""
    expected = [(event.data["job_id"], event.fencing_token) for event in registered]
    assert [(job.job_id, job.fencing_token) for job in jobs] == expected
    assert {job.task_id for job in jobs} == {task.task_id}
    if task.state == "cancelled":
        assert not any(job.status in JOB_RUNNING for job in jobs)
