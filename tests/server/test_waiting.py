"""Long polling for claims, tasks and feeds."""

from __future__ import annotations

import json
import signal
import sqlite3
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.server.throttling import CONCURRENT_CLAIMS
from tests.server.running import FOREVER_SECONDS, BackgroundCall, RunningService, serving, with_limits
from tests.support.waiting import until


@pytest.fixture
def service(patient_service: RunningService) -> RunningService:
    return patient_service


def waiting(service: RunningService, queue: str, place: int = 1, **extra: Any) -> BackgroundCall:
    """Start a claim, and return once it has ended or is waiting at `place` in line."""
    service.until_waiting(place - 1)
    background_call = BackgroundCall(service.claim, queue, wait_seconds=FOREVER_SECONDS, **extra)
    until(lambda: service.is_waiting(place) or not background_call.is_alive())
    return background_call


def test_an_empty_claim_has_retry_after(service: RunningService) -> None:
    """A 204 has `Retry-After` of 1 to 30 seconds until the next task is due, with or without waiting."""
    service.queue("empty")
    assert service.claim("empty").headers["retry-after"] == "30"
    task_id = service.enqueue("empty", delay_seconds=29)
    reply = service.claim("empty", wait_seconds=0.2)

    assert (reply.status, reply.body) == (204, b"")
    due = service.get(f"/v1/tasks/{task_id}").json["not_before"]
    now = service.get("/v1/health").json["time"]
    assert (instant_us(due) - instant_us(now)) // SECOND_US <= int(reply.headers["retry-after"]) <= 29


@pytest.mark.parametrize("path", ["claim", "claim-batch"])
def test_a_waiting_claim_gets_a_new_task(service: RunningService, path: str) -> None:
    """A waiting claim gets a new task immediately."""
    service.queue(f"comes-{path}")
    body = {"queue": f"comes-{path}", "worker": "w", "wait_seconds": FOREVER_SECONDS}
    background_call = BackgroundCall(service.post, f"/v1/tasks/{path}", body)
    service.until_waiting(1)
    task_id = service.enqueue(f"comes-{path}")
    reply = background_call.result()

    lease = reply.json if path == "claim" else reply.json["leases"][0]
    assert (reply.status, lease["task_id"], lease["attempts"]) == (200, task_id, 1)


@pytest.mark.parametrize("how", ["released", "resumed", "retry", "lapse", "delay", "dependency", "unpaused",
                                 "another process"])  # fmt: skip
def test_any_newly_claimable_task_wakes_a_waiting_claim(service: RunningService, how: str) -> None:
    """A waiting claim gets a task made claimable by an operation, by time or by another process."""
    lease = {"heartbeat_seconds": 1, "miss_limit": 1} if how == "lapse" else {}
    name = service.queue(f"wakes-{how.replace(' ', '-')}", backoff_base_seconds=1, **lease)
    actions = {
        "released": lambda: service.post("/v1/tasks/release", held),
        "retry": lambda: service.post(
            "/v1/tasks/submit", {**held, "ok": False}, headers={"idempotency-key": "retry"}
        ),
        "resumed": lambda: service.post("/v1/tasks/resume", {"task_id": held["task_id"], "input": 1}),
        "dependency": lambda: service.post("/v1/tasks/cancel", {"task_id": held["task_id"], "reason": "r"}),
        "unpaused": lambda: service.post("/v1/queues/resume", {"name": name}),
    }
    held: dict[str, Any] = {"task_id": service.enqueue(name), "fencing_token": 1}
    service.claim(name)
    if how == "resumed":
        service.post("/v1/tasks/park", {**held, "reason": "r"})
    if how == "dependency":
        service.enqueue(name, depends_on=[held["task_id"]])
    if how == "unpaused":
        service.post("/v1/queues/pause", {"name": name})
        service.enqueue(name)
    if how in ("delay", "another process"):
        service.post("/v1/tasks/cancel", {"task_id": held["task_id"], "reason": "r"})
    background_call = waiting(service, name)
    if how == "delay":
        service.enqueue(name, delay_seconds=0.5)
    elif how == "another process":
        with tessera.open(str(service.store)) as store:
            store.enqueue(queue=name, kind="k", brief={})
    elif how in actions:
        assert actions[how]().status == 200
    assert background_call.result().status == 200


def test_waiters_are_served_in_order_and_by_filter(service: RunningService) -> None:
    """Similar claims are served in order. A claim for another kind keeps waiting and blocks no others."""
    service.queue("order")
    other = waiting(service, "order", kinds=["other"])
    first, second = (waiting(service, "order", place, kinds=["k"]) for place in (2, 3))
    first_task = service.enqueue("order")
    assert first.result().json["task_id"] == first_task
    assert second.is_alive()
    two = service.enqueue("order")
    assert second.result().json["task_id"] == two
    assert other.is_alive()
    service.enqueue("order", kind="other")
    assert other.result().json["kind"] == "other"


def test_a_batch_serves_many_waiters(service: RunningService) -> None:
    """Forty tasks enqueued together go to forty waiting claims, one each."""
    service.queue("many")
    background_calls = [
        BackgroundCall(service.claim, "many", wait_seconds=FOREVER_SECONDS) for _ in range(40)
    ]
    service.until_waiting(40)
    service.post("/v1/tasks/batch", {"tasks": [{"queue": "many", "kind": "k", "brief": {}}] * 40})

    assert len({background_call.result().json["task_id"] for background_call in background_calls}) == 40


def test_a_disconnected_client_claims_nothing(service: RunningService) -> None:
    """Claims from disconnected clients leave no lease and use no attempt of a later task."""
    service.queue("gone")
    body = json.dumps({"queue": "gone", "worker": "w", "wait_seconds": FOREVER_SECONDS}).encode()
    head = (
        f"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {service.admin}\r\n"
        f"content-length: {len(body)}\r\n\r\n"
    ).encode()
    sockets = [service.raw(head + body) for _ in range(20)]
    service.until_waiting(len(sockets))
    for sock in sockets:
        sock.close()
    stayed = waiting(service, "gone")
    task_id = service.enqueue("gone")

    assert stayed.result().json["task_id"] == task_id
    assert stayed.result().json["attempts"] == 1


def test_a_disconnect_right_after_a_claim_releases_the_lease(service: RunningService) -> None:
    """If a client disconnects right after claiming, the lease is released without counting a failure."""
    service.queue("late")
    for _ in range(30):
        service.enqueue("late")
    body = json.dumps({"queue": "late", "worker": "w"}).encode()
    head = (
        f"POST /v1/tasks/claim HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {service.admin}\r\n"
        f"content-length: {len(body)}\r\n\r\n"
    ).encode()
    service.process.send_signal(signal.SIGSTOP)  # so that the response cannot precede the disconnect
    try:
        for _ in range(30):
            service.raw(head + body).close()
    finally:
        service.process.send_signal(signal.SIGCONT)

    until(lambda: any(task["attempts"] for task in service.get("/v1/tasks?queue=late").json["tasks"]))
    until(lambda: service.get("/v1/counts").json["queues"]["late"]["leased"] == 0)
    tasks = service.get("/v1/tasks?queue=late").json["tasks"]
    assert {task["failures"] for task in tasks} == {0}


def test_an_idempotent_claim_survives_a_lost_response(service: RunningService) -> None:
    """With an idempotency key, a disconnected client's lease is kept and returned to its retry."""
    service.queue("keyed")
    task_id = service.enqueue("keyed")
    body = {"queue": "keyed", "worker": "w", "wait_seconds": 5}
    replies = [
        service.post("/v1/tasks/claim", body, headers={"idempotency-key": "claim-1"}) for _ in range(2)
    ]

    assert [reply.json["task_id"] for reply in replies] == [task_id] * 2
    assert replies[1].json["attempts"] == 1


@pytest.mark.costly
def test_pending_claims_are_bounded(tmp_path: Path) -> None:
    """Too many waiting claims give a definite 429 with `Retry-After`. Heartbeats are unaffected."""
    program = with_limits(WAIT_SECONDS_MAX=FOREVER_SECONDS)
    with serving(tmp_path, program=program, TESSERA_MAX_PENDING_CLAIMS="3") as own_service:
        own_service.queue("q")
        task_id = own_service.enqueue("q")
        own_service.claim("q")
        background_calls = [waiting(own_service, "q", place) for place in (1, 2, 3)]
        refused = own_service.claim("q", wait_seconds=3)
        assert (refused.status, refused.code, refused.json["definite"]) == (429, "rate_limited", True)
        assert int(refused.headers["retry-after"]) >= 1
        assert own_service.post("/v1/tasks/heartbeat", {"task_id": task_id, "fencing_token": 1}).status == 200
        assert own_service.claim("q").status == 204
        for background_call in background_calls:
            own_service.enqueue("q")
            assert background_call.result().status == 200


def test_a_queued_claim_has_a_deadline(tmp_path: Path) -> None:
    """While the store is locked, queued claims get a definite 429 at their deadline. Admitted ones finish
    later.
    """
    with serving(tmp_path, TESSERA_CLAIM_DEADLINE_SECONDS="0.5") as own_service:
        own_service.queue("q")
        own_service.get("/v1/queues")
        other = sqlite3.connect(own_service.store, isolation_level=None)
        other.execute("begin immediate")
        background_calls = [BackgroundCall(own_service.claim, "q") for _ in range(CONCURRENT_CLAIMS + 1)]
        until(lambda: not all(call.is_alive() for call in background_calls))
        other.execute("rollback")
        other.close()
        replies = [call.result() for call in background_calls]

        [refused] = [reply for reply in replies if reply.status != 204]
        assert (refused.status, refused.code, refused.json["definite"]) == (429, "rate_limited", True)
        assert int(refused.headers["retry-after"]) >= 1


def test_the_claim_rate_limit_applies_per_key(tmp_path: Path) -> None:
    """TESSERA_CLAIMS_PER_MINUTE limits each key separately."""
    with serving(tmp_path, TESSERA_CLAIMS_PER_MINUTE="5") as own_service:
        own_service.queue("q")
        assert [own_service.claim("q").status for _ in range(6)] == [204] * 5 + [429]
        body = {"queue": "q", "worker": "w"}
        assert own_service.post("/v1/tasks/claim", body, key=own_service.key()).status == 204


def test_a_long_poll_waits_for_a_task_to_finish(service: RunningService) -> None:
    """`?wait=` returns when the task finishes, immediately if it already has, or else at the timeout."""
    service.queue("ends")
    task_id = service.enqueue("ends")
    assert service.get(f"/v1/tasks/{task_id}?wait=0.2").json["state"] == "ready"
    background_call = BackgroundCall(service.get, f"/v1/tasks/{task_id}?wait={FOREVER_SECONDS}")
    service.until_waiting(1)
    service.claim("ends")
    assert background_call.is_alive()
    done = {"task_id": task_id, "fencing_token": 1}
    service.post("/v1/tasks/submit", done, headers={"idempotency-key": "ends"})
    assert background_call.result().json["state"] == "done"
    assert service.get(f"/v1/tasks/{task_id}?wait={FOREVER_SECONDS}").json["state"] == "done"
    assert service.get(f"/v1/tasks/none?wait={FOREVER_SECONDS}").code == "not_found"


def test_a_shutdown_ends_a_long_poll_with_the_current_state(own_service: RunningService) -> None:
    own_service.queue("q")
    task_id = own_service.enqueue("q")
    background_call = BackgroundCall(own_service.get, f"/v1/tasks/{task_id}?wait=30")
    own_service.until_waiting(1)

    assert own_service.stop() == 0
    assert background_call.result().json["state"] == "ready"


def test_a_long_poll_waits_for_feed_items(service: RunningService) -> None:
    """`?wait=` on a feed returns when there are items, or empty at the timeout. The feed may be new."""
    empty = service.get("/v1/feeds/news?wait=0.2")
    assert (empty.status, empty.json["items"], empty.json["next"]) == (200, [], 0)
    background_call = BackgroundCall(service.get, f"/v1/feeds/news?wait={FOREVER_SECONDS}")
    service.until_waiting(1)
    other = BackgroundCall(service.get, "/v1/feeds/other?wait=1")
    until(lambda: service.is_waiting(2) or not other.is_alive())
    assert service.post("/v1/feeds/news", {"payload": {"a": 1}}).status == 201
    assert [item["payload"] for item in background_call.result().json["items"]] == [{"a": 1}]
    assert service.get(f"/v1/feeds/news?wait={FOREVER_SECONDS}").json["next"] == 1
    assert other.result().json["items"] == []
    assert service.get("/v1/feeds/news?after=1&wait=0.1").json["items"] == []


def test_an_addressed_task_reaches_its_recipient_behind_other_waiting_claims(service: RunningService) -> None:
    service.queue("addressed")
    sender = waiting(service, "addressed", 1, addresses=["lead"])
    plain = waiting(service, "addressed", 2)
    recipient = waiting(service, "addressed", 3, addresses=["codex"])

    for claim, fields in ((recipient, {"recipient": "codex"}), (plain, {"sender": "lead"}), (sender, {})):
        task_id = service.enqueue("addressed", **fields)
        assert claim.result().json["task_id"] == task_id
