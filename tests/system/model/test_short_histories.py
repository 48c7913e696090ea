"""Short histories for the rules that random histories rarely reach."""

from __future__ import annotations

from typing import Any

import pytest

from tests.system.model.engines import Sqlite
from tests.system.model.search import replay
from tests.system.model.spec.entities import DAY, SECOND

QUEUE = ("define_queue", {"name": "alpha"})
TASK = {"queue": "alpha", "kind": "build", "brief": {}}
CLAIM = ("claim", {"queue": "alpha", "worker": "ann"})
COMPARE = ("compare_everything", {})


def check(*calls: tuple[str, dict[str, Any]]) -> None:
    """Run calls on a store and on the model. "t2" names the task that the second call creates."""
    replay(Sqlite(), 1.0, [(number, *call) for number, call in enumerate(calls, 1)])


def test_a_rate_limit_counts_only_the_starts_made_while_it_applies() -> None:
    limit = {"queue": "alpha", "resource": "account:a"}
    check(
        QUEUE,
        ("define_limit", {**limit, "resource": "account:*", "per_minute": 1}),
        ("enqueue", {**TASK, "uses": ["account:a"]}),
        ("enqueue", {**TASK, "uses": ["account:a"]}),
        ("define_limit", {**limit, "at_once": 1}),
        CLAIM,
        ("define_limit", limit),
        CLAIM,
    )


@pytest.mark.parametrize("age", [30 * DAY - 1, 30 * DAY])
@pytest.mark.parametrize("sweep", ["reap", "remove_expired"])
def test_a_stream_expires_after_30_days_by_default(sweep: str, age: int) -> None:
    parts = [{"step": "x", "name": "x", "chunks": "[1]"}]
    check(
        QUEUE,
        ("enqueue", TASK),
        CLAIM,
        ("append_streams", {"appends": [{"task_id": "t2", "key": "a", "parts": parts}]}),
        ("cancel", {"task_id": "t2", "reason": "stop"}),
        ("pass_time", {"microseconds": age}),
        (sweep, {}),
        COMPARE,
    )


@pytest.mark.parametrize("from_scratch", [False, True])
def test_the_retry_of_a_task_that_has_suspended_continues_to_number_its_parks(from_scratch: bool) -> None:
    check(
        QUEUE,
        ("enqueue", TASK),
        CLAIM,
        ("update_waits", {"task_id": "t2", "suspend": True}),
        CLAIM,
        ("park", {"task_id": "t2", "reason": "Which?"}),
        ("cancel", {"task_id": "t2", "reason": "stop"}),
        ("requeue_tasks", {"task_ids": ["t2"], "from_scratch": from_scratch}),
        CLAIM,
        ("park", {"task_id": "t8", "reason": "Which?"}),
        ("resume", {"task_id": "t8", "input": 1}),
        CLAIM,
        ("park", {"task_id": "t8", "reason": "Why?"}),
        ("cancel", {"task_id": "t8", "reason": "stop"}),
        ("requeue_tasks", {"task_ids": ["t8"]}),
        COMPARE,
    )


def test_a_schedule_catches_up_on_100_slots_including_the_timely_ones() -> None:
    check(
        QUEUE,
        ("define_schedule", {"name": "alpha", "task": TASK, "every_seconds": 30, "missed": "all"}),
        ("pass_time", {"microseconds": DAY}),
        CLAIM,
    )


def test_a_removed_task_keeps_only_its_last_queue() -> None:
    check(
        QUEUE,
        ("define_queue", {"name": "beta"}),
        ("enqueue", {**TASK, "task_id": "a"}),
        ("edit_tasks", {"task_ids": ["a"], "queue": "beta"}),
        ("cancel", {"task_id": "a", "reason": "stop"}),
        ("enqueue", TASK),  # the newest task may always stay
        ("set_retention", {"what": "tasks", "name": "*", "days": 0}),
        ("remove_expired", {}),
        ("enqueue", {**TASK, "task_id": "a"}),
        ("enqueue", {**TASK, "task_id": "a", "queue": "beta"}),
    )


def test_a_scheduled_task_may_inherit_a_dependency_that_ends_in_the_same_reap() -> None:
    run = ("run_schedule", {"name": "alpha"})
    check(
        ("define_queue", {"name": "alpha", "max_attempts": 1, "lease_seconds": 8}),
        ("define_schedule", {"name": "alpha", "task": TASK, "every_seconds": 3_600}),
        run,
        run,
        run,
        CLAIM,
        ("edit_tasks", {"task_ids": ["t4"], "cancel_after_seconds": 5}),
        ("pass_time", {"microseconds": 10 * SECOND}),
        CLAIM,
    )


def test_a_cancelled_task_keeps_its_lock_although_retention_removes_it() -> None:
    locking = ("enqueue", {**TASK, "alone": ["path:src"]})
    check(
        QUEUE,
        locking,
        locking,
        CLAIM,
        ("cancel", {"task_id": "t2", "reason": "stop"}),
        ("set_retention", {"what": "tasks", "name": "*", "days": 0}),
        ("remove_expired", {}),
        CLAIM,
        ("pass_time", {"microseconds": 180 * SECOND}),
        CLAIM,
    )
