"""A service whose store has data of every type, with three kinds of API key."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.server.running import RunningService, serving

QUEUE = "review"
KIND = "code"
READY = 80
LEASED = 24
UNKNOWN = ("Bearer tessera_of_nobody", "Basic dXNlcjpwYXNz", "Bearer ", "")


@dataclass
class PopulatedService:
    """The service, its existing values by field name, and its API keys by kind."""

    service: RunningService
    known: dict[str, list[Any]]
    keys: dict[str, list[str]]


@contextmanager
def populated_service(directory: Path) -> Iterator[PopulatedService]:
    """Run a populated service, and check afterwards that it had no internal errors."""
    with serving(directory) as service:
        yield _populate(service)
        assert service.process.poll() is None
        assert "Traceback" not in service.log.read_text()


def _populate(service: RunningService) -> PopulatedService:
    service.queue(QUEUE, max_attempts=1)
    worker = service.key(name="worker", queues=[QUEUE], kinds=[KIND])
    leased = [_leased(service, worker) for _ in range(LEASED)]
    parked = leased.pop()
    dead = leased.pop()
    done = leased.pop()
    _act(service, worker, "park", {"task_id": parked, "fencing_token": 1, "reason": "why"})
    for task_id, ok in ((dead, False), (done, True)):
        _act(service, worker, "submit", {"task_id": task_id, "fencing_token": 1, "ok": ok}, task_id)
    job = {"task_id": leased[0], "fencing_token": 1, "job_id": "job-1", "model": "m"}
    assert service.post("/v1/jobs", job, key=worker).status == 201
    question = {"task_id": leased[0], "fencing_token": 1, "question": "Which one?"}
    question_id = service.post("/v1/questions", question, key=worker).json["question_id"]
    ready = [service.enqueue(QUEUE, kind=KIND) for _ in range(READY)]
    assert service.post("/v1/stores/notes/records/a-key", {"value": 1}).status == 200
    assert service.post("/v1/feeds/news", {"payload": 1}).status == 201
    blob = service.post("/v1/blobs", b"some bytes").json["sha256"]
    assert service.post("/v1/buckets/nouns/objects/a-key", b"some bytes").status == 201
    victim = service.post("/v1/admin/keys", {}).json["grant"]["key_id"]
    known = {
        "queue": [QUEUE],
        "queues": [[QUEUE]],
        "name": [QUEUE],
        "kind": [KIND],
        "kinds": [[KIND]],
        "task_id": [*leased, parked, dead, done, *ready[:8]],
        "fencing_token": [1],
        "job_id": ["job-1"],
        "question_id": [question_id],
        "store": ["notes"],
        "bucket": ["nouns"],
        "key": ["a-key"],
        "feed": ["news"],
        "sha256": [blob],
        "key_id": [victim],
        "expected_version": [1, 2],
        "version": [1],
        "effect_classes": [["read"]],
        "Range": ["bytes=0-3", "bytes=99-"],
        "If-None-Match": [f'"{blob}"'],
        "brief": [{}],
    }
    keys = {
        "admin": [f"Bearer {service.admin}"],
        "worker": [f"Bearer {worker}"],
        "none": [*UNKNOWN, f"Bearer {_expired(service)}"],
    }
    return PopulatedService(service, known, keys)


def _leased(service: RunningService, worker: str) -> str:
    task_id = service.enqueue(QUEUE, kind=KIND)
    body = {"queue": QUEUE, "worker": "w"}
    assert service.post("/v1/tasks/claim", body, key=worker).json["task_id"] == task_id
    return task_id


def _act(
    service: RunningService, key: str, operation: str, body: dict[str, Any], idempotency: str = "none"
) -> None:
    reply = service.post(f"/v1/tasks/{operation}", body, key=key, headers={"idempotency-key": idempotency})
    assert reply.status == 200, reply.body


def _expired(service: RunningService) -> str:
    secret = service.key(name="expired")
    connection = sqlite3.connect(service.store)
    with connection:
        connection.execute("update keys set expires_at = 1 where name = 'expired'")
    connection.close()
    return secret
