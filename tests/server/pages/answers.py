"""Read the answer that a form has stored."""

from __future__ import annotations

from typing import Any

from tests.server.running import RunningService


def answer(service: RunningService, task_id: str) -> Any:
    """Return the answer as it appears on the task's next lease."""
    state = service.get(f"/v1/tasks/{task_id}").json
    assert state["state"] == "ready"
    lease = service.claim(state["queue"]).json
    assert lease["task_id"] == task_id
    return lease["inputs"][-1]["input"]
