"""Requeuing a workflow from a task's page, and waiting for the successor over HTTP."""

from __future__ import annotations

from tests.service.pages.test_admin import fail, submit
from tests.service.running import BackgroundCall


def test_requeue_with_downstream_tasks(service, ui_client):
    queue = service.queue("workflow", max_attempts=1)
    part = fail(service, queue, "no")
    total = fail(service, queue, "no part", depends_on=[part])
    ui = ui_client(service.admin, "/admin")
    assert "with downstream" not in ui.get(f"/admin/tasks/{total}").text
    assert "with downstream" in ui.get(f"/admin/tasks/{part}").text

    token = ui.get("/admin").form("/admin/sign-out")
    ui.post(f"/admin/tasks/{part}/requeue", {**token, "downstream": "1"})

    waiting = BackgroundCall(service.get, f"/v1/tasks/{total}?follow=true&wait=20")
    submit(service, service.claim(queue).json, output=42)
    lease = service.claim(queue).json
    assert [dependency["output"] for dependency in lease["dependencies"]] == [42]
    submit(service, lease)
    assert (waiting.result().json["task_id"], waiting.result().json["state"]) == (lease["task_id"], "done")
    page = ui.get(f"/admin/tasks/{part}").text
    assert "requeued as" in page
    assert "with downstream" not in page


def test_warnings_are_shown(service, ui_client):
    queue = service.queue("warned", max_attempts=1)
    parts = [fail(service, queue, "no") for _ in range(2)]
    total = fail(service, queue, "no parts", depends_on=parts)
    ui = ui_client(service.admin, "/admin")
    token = ui.get("/admin").form("/admin/sign-out")

    response = ui.post(f"/admin/tasks/{parts[0]}/requeue", token)
    many = ui.post("/admin/changes", {**token, "act": "requeue", "task": parts[1], "next": "/admin"})

    assert "not fully repaired" in ui.get(response.headers["location"]).text
    assert f"Task {total} is already dead" in ui.get(many.headers["location"]).text
