"""The columns, tabs, excerpts and time filters of the task list, and related rows of the overview."""

from __future__ import annotations

import re

import tessera
from tests.server.pages.ended_tasks import fail
from tests.server.pages.ui_client import UiClientFactory
from tests.server.running import RunningService


def test_a_row_shows_its_cost_and_where_a_search_matched(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    task_id = service.enqueue(queue, brief={"title": "Check the invoice"})
    with tessera.open(str(service.store)) as store:
        store.claim(queue, "w")
        store.register_job(task_id, 1, "job", "model")
        store.update_job("job", "completed", cost_usd=1.25)
        store.submit(
            task_id, 1, {"a": "x " * 200 + "<b>a DUPLICATE</b> charge" + " y" * 200, "b": "Paid"}, "key"
        )
    service.enqueue(queue)
    service.enqueue(service.queue("hidden"))
    ui = ui_client(service.key(queues=[queue]), "/admin")

    html = ui.http.get("/admin/tasks?text=invoice+duplicate").text

    assert "Check the <mark>invoice</mark>" in html
    assert re.search(
        r"Output: <span[^>]*>…[x ]{,40}&lt;b&gt;a <mark>DUPLICATE</mark>&lt;/b&gt;[^<]{,90}…<", html
    )
    assert "$1.25" in html
    assert 'Output: <span dir="auto"><mark>Paid</mark></span>' in ui.http.get("/admin/tasks?text=paid").text
    assert "All 2Queued 1Running 0Waiting 0Done 1Failed 0" in ui.get("/admin/tasks?state=done").text


def test_a_bulk_action_keeps_to_the_listed_period(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    queue = service.queue("period", max_attempts=1)
    for error in ("first", "second", "third"):
        fail(service, queue, error)
    third, second, _ = service.get(f"/v1/task-search?queue={queue}").json["tasks"]
    path = f"/admin/tasks?queue={queue}&state=dead&since={second['updated_at']}&before={third['updated_at']}"
    ui = ui_client(service.admin, "/admin")

    ui.send(path, "/admin/changes", act="dismiss-all")

    left = service.get(f"/v1/failures?queue={queue}").json["failures"]
    assert {group["error"] for group in left} == {"first", "third"}
    assert "expected a time" in ui.get("/admin/tasks?before=yesterday", status=400).text


def test_the_overview_offers_to_resume_a_queue_and_to_open_a_workflow(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    queue = service.queue("family", max_attempts=1)
    with tessera.open(str(service.store)) as store:
        parent = store.enqueue(queue=queue, kind="k", brief={})
        store.claim(queue, "w")
        store.split(parent, 1, [{"kind": "child", "brief": {}}] * 2)
        child = store.claim(queue, "w")
        assert child is not None
        store.submit(child.task_id, 1, None, "child", ok=False, error="boom")
        for name in (queue, service.queue("unseen")):
            store.pause_queue(name)

    page = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin").get("/admin")

    assert page.form(f"/admin/queues/{queue}/resume")["next"] == "/admin"
    assert "unseen" not in page.text
    assert f"/admin/tasks/{child.task_id}/workflow" in [link["href"] for link in page.named("a")]


def test_children_are_listed_only_without_their_parent(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    queue = service.queue("parents")
    other = service.queue("children")
    with tessera.open(str(service.store)) as store:
        parent = store.enqueue(queue=queue, kind="k", brief={"title": "Catalogue"})
        store.claim(queue, "w")
        children = [{"kind": "item", "brief": {"item": number}} for number in range(60)]
        store.split(parent, 1, [*children, {"kind": "item", "brief": {"title": "Apart"}, "queue": other}])
    ui = ui_client(service.key(queues=[queue, other]), "/admin")

    text = ui.get("/admin/tasks").text

    assert all(part in text for part in ("62 tasks", "Catalogue", "61 child tasks", "List them here"))
    assert not any(part in text for part in ("item: ", "Apart"))
    assert "item: 59" in ui.get("/admin/tasks?children=1").text
    assert "Apart" in ui.get(f"/admin/tasks?queue={other}").text
