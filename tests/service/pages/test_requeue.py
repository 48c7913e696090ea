"""Requeuing a workflow from a task's page, and waiting for the successor over HTTP."""

from __future__ import annotations

from tests.service.pages.test_admin import fail, submit
from tests.service.running import Aside


def test_requeue_with_downstream_tasks(service, visit):
    queue = service.queue("workflow", max_attempts=1)
    part = fail(service, queue, "no")
    total = fail(service, queue, "no part", depends_on=[part])
    visitor = visit(service.admin, "/admin")
    assert "with downstream" not in visitor.get(f"/admin/tasks/{total}").text
    assert "with downstream" in visitor.get(f"/admin/tasks/{part}").text

    token = visitor.get("/admin").form("/admin/sign-out")
    visitor.post(f"/admin/tasks/{part}/requeue", {**token, "downstream": "1"})

    waiting = Aside(service.get, f"/v1/tasks/{total}?follow=true&wait=20")
    submit(service, service.claim(queue).json, output=42)
    lease = service.claim(queue).json
    assert [one["output"] for one in lease["dependencies"]] == [42]
    submit(service, lease)
    assert (waiting.result().json["task_id"], waiting.result().json["state"]) == (lease["task_id"], "done")
    page = visitor.get(f"/admin/tasks/{part}").text
    assert "requeued as" in page
    assert "with downstream" not in page


def test_warnings_are_shown(service, visit):
    queue = service.queue("warned", max_attempts=1)
    parts = [fail(service, queue, "no") for _ in range(2)]
    total = fail(service, queue, "no parts", depends_on=parts)
    visitor = visit(service.admin, "/admin")
    token = visitor.get("/admin").form("/admin/sign-out")

    one = visitor.post(f"/admin/tasks/{parts[0]}/requeue", token)
    many = visitor.post("/admin/changes", {**token, "act": "requeue", "task": parts[1], "next": "/admin"})

    assert "not fully repaired" in visitor.get(one.headers["location"]).text
    assert f"Task {total} is already dead" in visitor.get(many.headers["location"]).text
