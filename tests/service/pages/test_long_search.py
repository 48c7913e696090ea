"""The task list searches past the end of one scan."""

from __future__ import annotations

from tessera.core.limits import TASKS_SCANNED_MAX
from tests.service.running import RunningService


def test_an_old_task_is_found_counted_and_can_be_changed(
    service: RunningService, queue: str, ui_client
) -> None:
    service.enqueue(queue, task_id="old", priority=9)
    batch = {"tasks": [{"queue": queue, "kind": "k", "brief": {}}] * 1_000}
    for _ in range(TASKS_SCANNED_MAX // 1_000 + 1):
        assert service.post("/v1/tasks/batch", batch).status == 201

    page = ui_client(service.admin, "/admin").get("/admin/tasks?min_priority=9")

    assert [box["value"] for box in page.named("input") if box.get("name") == "task"] == ["old"]
    assert "1 task\n" in page.text
    assert "Cancel all 1\n" in page.text
    assert "among the" not in page.text
