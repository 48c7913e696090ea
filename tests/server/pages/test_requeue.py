"""Requeuing a workflow from a task's page, and waiting for the successor over HTTP."""

from __future__ import annotations

import tessera
from tests.server.pages.ended_tasks import fail, submit
from tests.server.running import BackgroundCall
from tests.system.durable.invoices import Invoices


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
    assert "retried as" in page
    assert "with downstream" not in page


def test_a_workflow_retries_its_failed_branches(service, ui_client):
    queue = service.queue("branches", max_attempts=1)
    parts = [fail(service, queue, "no") for _ in range(2)]
    total = fail(service, queue, "no parts", depends_on=parts)
    path = f"/admin/tasks/{total}/workflow"
    ui = ui_client(service.admin, "/admin")
    reader = ui_client(service.key(queues=[queue]), "/admin")
    page = ui.get(path)
    read_only = reader.get(path)
    token = page.form("/admin/sign-out")
    assert "Retry all 2" in page.text
    assert [each["value"] for each in page.named("input") if each.get("name") == "task"] == parts * 2
    assert "Retry" not in read_only.text
    reader.post(path, {**read_only.form("/admin/sign-out"), "task": parts[0]}, 403)
    ui.post(path, token, 400)

    first, second = (ui.get(ui.post(path, {**token, "task": part}).headers["location"]) for part in parts)

    assert "not fully repaired" in first.text
    assert "The workflow continues" in second.text
    assert "Before the retry" in second.text  # in the timeline's legend
    for _ in parts:
        submit(service, service.claim(queue).json, output=1)
    assert [dependency["output"] for dependency in service.claim(queue).json["dependencies"]] == [1, 1]


def test_warnings_are_shown(service, ui_client):
    queue = service.queue("warned", max_attempts=1)
    parts = [fail(service, queue, "no") for _ in range(2)]
    total = fail(service, queue, "no parts", depends_on=parts)
    ui = ui_client(service.admin, "/admin")
    token = ui.get("/admin").form("/admin/sign-out")

    response = ui.post(f"/admin/tasks/{parts[0]}/requeue", token)
    many = ui.post("/admin/changes", {**token, "act": "requeue", "task": parts[1], "next": "/admin"})

    assert "not fully repaired" in ui.get(response.headers["location"]).text
    assert f"Task {total} is already failed" in ui.get(many.headers["location"]).text


def test_a_plain_retry_follows_the_warning(service, ui_client, tmp_path):
    with tessera.open(service.store) as store:
        invoices = Invoices(store, tmp_path)
        handle = invoices.fail()
        ui = ui_client(service.admin, "/admin")
        path = f"/admin/tasks/{handle.task_id}/requeue"
        token = ui.get("/admin").form("/admin/sign-out")

        assert "will replay the failure" in ui.post(path, token, 409).text
        ui.post(path, {**token, "start": "plain"})
        assert handle.state() == "ready"
        invoices.work()
        assert handle.state() == "dead"
