"""Which error an operation returns when a request has several problems."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse

# For each lease operation: valid and invalid arguments, apart from the task id and the fencing token.
LEASE_OPERATIONS: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "heartbeat": ({}, {"spare": 1}),
    "submit": ({"output": 1, "idempotency_key": "i"}, {"output": 1, "idempotency_key": ""}),
    "split": ({"children": [{"brief": {}}]}, {"children": [{"brief": []}]}),
    "park": ({"reason": "r"}, {"reason": "é" * 5_000}),
    "release": ({}, {"delay_seconds": -1}),
    "register_job": ({"job_id": "j", "model": "m"}, {"job_id": "j", "model": ""}),
}


@pytest.fixture
def populated(harness: StoreHarness) -> StoreHarness:
    """A harness with a task `t` of kind `k`, leased with an API key."""
    harness.queue("other")
    key = harness.key()
    harness.enqueue(task_id="t", effect_class="read")
    key.claim("q", "w")
    return harness


def call(store: Any, operation: str, task_id: str, token: object, *, bad: bool = False) -> Any:
    """Call a lease operation with a raw JSON body, which is invalid if `bad` is set."""
    fields = LEASE_OPERATIONS[operation][bad]
    request = {"task_id": task_id, "fencing_token": token, **fields}
    return store._transport.call(operation, json.dumps(request).encode())


@pytest.mark.parametrize("operation", LEASE_OPERATIONS)
def test_the_key_then_the_body_then_the_task(populated: StoreHarness, operation: str) -> None:
    """The key is checked first, then the body, then that the task exists, then the key's grant."""
    unknown_key = populated.store.as_key("nobody's")
    wrong_queue = populated.key(queues=["other"])
    refused(populated, "unauthorized", call, unknown_key, operation, "none", 9, bad=True)
    refused(populated, "invalid_request", call, wrong_queue, operation, "none", 9, bad=True)
    refused(populated, "invalid_request", call, wrong_queue, operation, "t", 1, bad=True)
    refused(populated, "not_found", call, wrong_queue, operation, "none", 9)


@pytest.mark.parametrize("operation", LEASE_OPERATIONS)
def test_the_grant_then_the_lease(populated: StoreHarness, operation: str) -> None:
    """Queue and kind access is checked before the fencing token, and the token before the lease holder."""
    wrong_queue = populated.key(queues=["other"])
    wrong_kind = populated.key(kinds=["x"])
    for key in (wrong_queue, wrong_kind):
        refused(populated, "forbidden", call, key, operation, "t", 1)
        refused(populated, "forbidden", call, key, operation, "t", 9)
    other = populated.key()
    refused(populated, "stale_lease", call, other, operation, "t", 9)
    refused(populated, "scope_denied", call, other, operation, "t", 1)


@pytest.mark.costly
@pytest.mark.parametrize("operation", LEASE_OPERATIONS)
def test_the_lease_holder_then_expiry(populated: StoreHarness, operation: str) -> None:
    """The lease holder is checked before expiry, so a call with another key does not expire the lease."""
    populated.world.pass_seconds(LAPSE)
    refused(populated, "scope_denied", call, populated.key(), operation, "t", 1)
    refused_after_lapse(populated, "stale_lease", call, populated.store, operation, "t", 1)


def test_order_of_resume_checks(populated: StoreHarness) -> None:
    """The order is: body, task, queue and kind, effect class, state, who parked, park number, input
    schema.
    """
    populated.store.park("t", 1, "r", input_schema={"type": "string"})
    reader = populated.key(effect_classes=["write-internal"])
    wrong_queue = populated.key(queues=["other"])
    plain = populated.key()
    refused(populated, "invalid_request", wrong_queue.resume, "none", float("nan"))
    refused(populated, "not_found", wrong_queue.resume, "none", 1)
    refused(populated, "forbidden", wrong_queue.resume, "t", 1)
    refused(populated, "scope_denied", reader.resume, "t", 1)
    ready = populated.enqueue()
    refused(populated, "scope_denied", reader.resume, ready, 1)
    refused(populated, "invalid_state", plain.resume, ready, 1)
    refused(populated, "invalid_state", plain.resume, "t", 1, 2)
    refused(populated, "invalid_request", plain.resume, "t", 1, 1)


def test_order_of_enqueue_checks(populated: StoreHarness) -> None:
    """The order is: body, queue exists, queue and kind access, effect class, task id, dependencies."""
    wrong_queue = populated.key(queues=["other"])
    plain = populated.key(queues=["q"], kinds=["k"])
    populated.enqueue("other", task_id="far")
    task = {"queue": "q", "kind": "k", "brief": {}}
    refused(populated, "invalid_request", wrong_queue.enqueue, **{**task, "queue": "none", "brief": []})
    refused(populated, "not_found", wrong_queue.enqueue, **{**task, "queue": "none"})
    refused(populated, "forbidden", wrong_queue.enqueue, **task, effect_class="public", task_id="far")
    broad = {**task, "effect_class": "public", "task_id": "far", "depends_on": ["far", "none"]}
    refused(populated, "scope_denied", plain.enqueue, **broad)
    refused(populated, "idempotency_conflict", plain.enqueue, **{**broad, "effect_class": "read"})
    refused(populated, "forbidden", plain.enqueue, **task, depends_on=["none", "far"])
    refused(populated, "not_found", plain.enqueue, **task, depends_on=["none"])


def test_order_of_cancel_and_claim_checks(populated: StoreHarness) -> None:
    """The order is: body, existence, queue and kind access, effect class, state."""
    wrong_queue = populated.key(queues=["other"])
    refused(populated, "invalid_request", wrong_queue.cancel, "none", "é" * 5_000)
    refused(populated, "not_found", wrong_queue.cancel, "none", "r")
    refused(populated, "forbidden", wrong_queue.cancel, "t", "r")
    refused(populated, "scope_denied", populated.key(effect_classes=["write-repo"]).cancel, "t", "r")
    refused(populated, "invalid_request", wrong_queue.claim, "none", "")
    refused(populated, "not_found", wrong_queue.claim, "none", "w")
    refused(populated, "forbidden", wrong_queue.claim, "q", "w", ["k"], ["public"])
