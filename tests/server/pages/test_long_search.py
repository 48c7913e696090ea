"""The task list searches past the end of one scan."""

from __future__ import annotations

import pytest

from tessera.core.limits import TASKS_SCANNED_MAX
from tests.server.running import RunningService


@pytest.mark.costly
def test_an_old_task_is_found_counted_and_can_be_changed(
    service: RunningService, queue: str, ui_client
) -> None:
    service.enqueue(queue, task_id="old", priority=9, brief={"text": "needle"})
    batch = {"tasks": [{"queue": queue, "kind": "k", "brief": {}}] * 1_000}
    for _ in range(TASKS_SCANNED_MAX // 1_000 + 1):
        assert service.post("/v1/tasks/batch", batch).status == 201

    client = ui_client(service.admin, "/admin")
    page = client.get("/admin/tasks?min_priority=9")

    assert [box["value"] for box in page.named("input") if box.get("name") == "task"] == ["old"]
    assert "1 task\n" in page.text
    assert "Cancel all 1…\n" in page.text
    assert "among the" not in page.text

    # A search for words is slower, so it stops after one scan until it is asked to continue.
    page = client.get("/admin/tasks?text=needle")
    assert "No matching tasks among the 10,200 searched" in page.text
    (further,) = (link["href"] for link in page.named("a") if "further=1" in link["href"])
    page = client.get(further)
    assert [box["value"] for box in page.named("input") if box.get("name") == "task"] == ["old"]
    assert "1 task among the next 801 searched" in page.text
    assert "Cancel all 1…\n" in page.text
    assert "Continue searching" not in page.text
