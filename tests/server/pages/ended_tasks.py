"""Create done and dead tasks for the pages to show."""

from __future__ import annotations

from typing import Any

from tests.server.running import RunningService


def submit(service: RunningService, lease: dict[str, Any], **fields: Any) -> None:
    """Submit a result for a lease."""
    body = {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"], **fields}
    key = f"{lease['task_id']}-{lease['fencing_token']}"
    reply = service.post("/v1/tasks/submit", body, headers={"idempotency-key": key})
    assert reply.status == 200, reply.body


def fail(service: RunningService, queue: str, error: str, **fields: Any) -> str:
    """Create a dead task with the given error, in a queue that allows one attempt."""
    task_id = service.enqueue(queue, **fields)
    submit(service, service.claim(queue).json, ok=False, error=error)
    return task_id
