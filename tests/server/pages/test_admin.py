"""The `/admin` pages: access control, task details and actions."""

from __future__ import annotations

import apsw
import pytest

import tessera
from tests.server.pages.ended_tasks import fail, submit
from tests.server.pages.ui_client import UiClient, UiClientFactory
from tests.server.running import RunningService


def test_a_non_admin_key_is_read_only(service: RunningService, ui_client: UiClientFactory) -> None:
    """A key without the admin scope can read its queues' pages, sees no buttons, and cannot change
    anything.
    """
    queue = service.queue("looked-at", max_attempts=1)
    dead = fail(service, queue, "no")
    ready = service.enqueue(queue)
    ui = ui_client(service.key(queues=[queue], kinds=["none"]), "/admin")
    for path in (
        "",
        "/tasks",
        f"/tasks/{dead}",
        f"/tasks/{ready}",
        "/workers",
        "/queues",
        "/costs",
        "/schedules",
    ):
        page = ui.get(f"/admin{path}")
        forms = [form["action"] for form in page.forms if form.get("method") == "post" and form["fields"]]
        assert [action for action in forms if action not in ("/admin/sign-out", "/admin/changes")] == []
        assert [given for given in page.named("button") if given.get("name")] == []
        assert [given for given in page.named("input") if given.get("name") == "task"] == []
    assert "needs an admin key" in ui.get("/admin/keys", status=403).text
    form = {"form": ui.get("/admin").form("/admin/sign-out")["form"], "reason": "r", "task": dead}
    for path in (f"queues/{queue}/pause", f"tasks/{dead}/requeue", f"tasks/{ready}/cancel", "keys/k/revoke"):
        ui.post(f"/admin/{path}", form, status=403)
    for change in ("requeue", "requeue-all", "cancel", "cancel-all"):
        ui.post("/admin/changes", {**form, "act": change}, status=403)

    assert service.claim(queue).json["task_id"] == ready
    assert service.get(f"/v1/task-search?queue={queue}").json["tasks"][1]["requeued_as"] is None


def test_the_task_list_filters_and_paginates(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """The task list is newest first, filters and paginates. An invalid filter shows an error and is kept."""
    tasks = [service.enqueue(queue, kind=kind) for kind in ["l"] * 2 + ["k"] * 50]
    service.claim(queue, kinds=["l"], worker="anna")
    ui = ui_client(service.admin, "/admin")

    def listed(**fields: str) -> list[str]:
        page = ui.get("/admin/tasks?" + "&".join(f"{name}={value}" for name, value in fields.items()))
        return [given["value"] or "" for given in page.named("input") if given.get("name") == "task"]

    assert listed(queue=queue) == tasks[:1:-1]
    assert listed(queue=queue, after=tasks[2]) == [tasks[1], tasks[0]]
    assert listed(queue=queue, kind="l") == [tasks[1], tasks[0]]
    assert listed(queue=queue, kind="l", state="leased", within="1h") == [tasks[0]]
    assert listed(queue=queue, worker="anna", text=tasks[0]) == [tasks[0]]
    assert listed(queue=queue, kind="l", sort="oldest") == [tasks[0], tasks[1]]
    assert listed(queue=queue, min_priority="1") == []
    assert listed(queue=queue, kind="", state="done") == []
    following = [given.get("href") for given in ui.get(f"/admin/tasks?queue={queue}").named("a")]
    assert f"/admin/tasks?queue={queue}&after={tasks[2]}" in following
    ui.get("/admin/tasks?state=asleep", status=400)
    page = ui.get("/admin/tasks?queue=no-such-queue&text=words", status=404)
    assert "no queue no-such-queue" in page.text
    assert {"no-such-queue", "words"} <= {given.get("value") for given in page.named("input")}
    ui.get("/admin/tasks?order=1", status=400)


def test_dead_tasks_are_requeued_by_cause(service: RunningService, ui_client: UiClientFactory) -> None:
    """The overview groups dead tasks by cause. Requeuing a group skips later failures and can be undone."""
    queue = service.queue("alike", max_attempts=1)
    for number in range(3):
        fail(service, queue, f"quota of {number} used up")
    other = fail(service, queue, "no disk")
    ui = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")
    page = ui.get("/admin")
    assert "quota of 2 used up" in page.text
    [form] = [form["fields"] for form in page.forms if "quota" in str(form) or form["fields"].get("cause")][
        :1
    ]
    later = fail(service, queue, "quota of 9 used up")
    location = ui.post("/admin/changes", {**form, "act": "requeue-all"}).headers["location"]
    summary = ui.get(location)
    assert "3 tasks retried." in summary.text
    search = f"/v1/task-search?queue={queue}&state=dead&unresolved=true"
    assert {task["task_id"] for task in service.get(search).json["tasks"]} == {other, later}

    [undo] = {form["action"] for form in summary.forms if form["action"].endswith("/undo")}
    location = ui.post(undo, summary.forms[[form["action"] for form in summary.forms].index(undo)]["fields"])

    assert "3 tasks reverted." in ui.get(location.headers["location"]).text
    assert len(service.get(search).json["tasks"]) == 5
    ui.post("/admin/changes", {**form, "act": "dismiss-all"})
    assert {task["task_id"] for task in service.get(search).json["tasks"]} == {other, later}


def test_bulk_cancel_needs_a_selection(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """Cancelling requires a selection, but no reason."""
    tasks = [service.enqueue(queue) for _ in range(3)]
    # so that cancelling one task does not unblock the other
    tasks.append(service.enqueue(queue, depends_on=tasks[2:]))
    ui = ui_client(service.admin, "/admin")
    form = ui.get(f"/admin/tasks?queue={queue}").form("/admin/changes")
    ui.post("/admin/changes", {**form, "act": "cancel", "reason": "why"}, status=400)
    ui.post("/admin/changes", {**form, "act": "sell", "task": tasks[:2]}, status=400)
    edit = {**ui.get(f"/admin/tasks/{tasks[2]}").form("/admin/changes"), "act": "edit"}
    ui.post("/admin/changes", edit, status=400)  # the edit changes no field
    ui.post("/admin/changes", {**edit, "new_delay": "soon"}, status=400)
    terms = {"new_priority": "7", "new_delay": "0", "new_end": "2d", "new_brief": '{"n": 3}'}
    location = ui.post("/admin/changes", {**edit, **terms}).headers["location"]
    assert "1 task edited." in ui.get(location).text
    assert service.get(f"/v1/tasks/{tasks[2]}").json["brief"] == {"n": 3}
    picked = {**form, "act": "cancel", "reason": "not needed", "task": tasks[:2]}
    location = ui.post("/admin/changes", picked).headers["location"]
    assert location.startswith(f"/admin/tasks?queue={queue}&")
    assert "2 tasks cancelled." in ui.get(location).text
    left = ui.get(f"/admin/tasks?queue={queue}").text
    assert "Cancel all 2" in left  # two of the four tasks have finished
    ui.post("/admin/changes", {**form, "act": "cancel-all", "reason": " "})

    states = [service.get(f"/v1/tasks/{task}").json["cancel_reason"] for task in tasks]
    assert states == ["not needed", "not needed", *["Cancelled in the web UI"] * 2]


def test_the_workers_and_costs_pages(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """The workers page shows who holds which task. The costs page groups by queue, worker, model and day."""
    task_id = service.enqueue(queue, brief={"title": "Dig a well"})
    service.claim(queue, worker="digger")
    job = {"task_id": task_id, "fencing_token": 1, "job_id": f"job-{queue}", "model": "a-model"}
    service.post("/v1/jobs", job)
    service.post(f"/v1/jobs/job-{queue}", {"cost_usd": 1.5})
    beat = {"task_id": task_id, "fencing_token": 1, "progress": "at 4 of 9 metres", "fraction": 0.44}
    assert service.post("/v1/tasks/heartbeat", beat).status == 200
    page = f"/admin/tasks/{task_id}"
    ui_client(service.admin, "/admin").send(page, f"{page}/note", text="mind the pipes")
    ui = ui_client(service.key(queues=[queue]), "/admin")
    assert "mind the pipes" in ui.get(page).text
    assert task_id in ui.http.get(f"/admin/tasks?queue={queue}&text=pipes").text
    workers_text = ui.get("/admin/workers").text
    assert all(expected in workers_text for expected in ("digger", "Dig a well", queue, "at 4 of 9 metres"))
    assert all(expected in ui.get("/admin/costs").text for expected in ("digger", "a-model", "$1.50", queue))
    assert "$1.50" in ui.get(f"/admin/tasks/{task_id}").text
    ui.get("/admin/costs?within=ever", status=400)


def test_a_key_sees_only_its_queues(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """Queues outside an admin key's grant appear on no page and in no graph."""
    other = service.queue(f"{queue}-hidden")
    secret = service.enqueue(other, kind="secret")
    task_id = service.enqueue(queue, depends_on=[secret])
    ui = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")
    assert other not in ui.get("/admin").text
    assert secret not in ui.get("/admin/tasks").text
    ui.get(f"/admin/tasks/{secret}", status=403)
    page = ui.get(f"/admin/tasks/{task_id}")

    assert secret[-12:] not in page.text
    assert "your API key cannot access" in page.text


def test_the_task_page_shows_the_full_history(service: RunningService, ui_client: UiClientFactory) -> None:
    """A task's page shows every lease, event, input and result, and verifies the receipts."""
    queue = service.queue("story", backoff_base_seconds=0)
    task_id = service.enqueue(queue, brief={"chapter": 1})
    submit(service, service.claim(queue, worker="first").json, ok=False, error="out of ink")
    lease = service.claim(queue, worker="second").json
    park = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "which ink?"}
    assert service.post("/v1/tasks/park", park).status == 200
    assert service.post("/v1/tasks/resume", {"task_id": task_id, "input": "blue ink"}).status == 200
    lease = service.claim(queue, worker="third").json
    held = ui_client(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text
    assert "Worker" in held
    assert "third, fencing token 3" in held
    submit(service, lease, output={"pages": 7})
    text = ui_client(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text

    for expected in (
        '"chapter": 1',
        "out of ink",
        "blue ink",
        '"pages": 7',
        "asked a question",
        "first",
        "second",
    ):
        assert expected in text, expected
    events = service.get("/v1/events?limit=10000").json["events"]
    for event in (event for event in events if event["task_id"] == task_id):
        assert event["at"] in text
        assert event["type"] in text
    assert text.count("receipt matches") == 2
    assert "Leased by" not in text


def test_a_receipt_mismatch_is_flagged(service: RunningService, ui_client: UiClientFactory) -> None:
    """A result altered directly in the database is flagged as not matching its receipt."""
    queue = service.queue("forged")
    task_id = service.enqueue(queue)
    submit(service, service.claim(queue).json, output={"paid": 10})
    connection = apsw.Connection(str(service.store))  # an older SQLite cannot update the search index
    connection.set_busy_timeout(60_000)
    with connection:
        connection.execute("""update results set output = '{"paid":99}' where output = '{"paid":10}'""")
    connection.close()
    text = ui_client(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text

    assert "receipt does not match" in text
    assert "receipt matches" not in text


def test_a_task_can_be_cancelled(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """Cancelling in the UI is recorded like an API call by the same key. A finished task gives 409."""
    task_id = service.enqueue(queue)
    ui = ui_client(service.admin, "/admin")
    page = f"/admin/tasks/{task_id}"
    action = f"/admin/tasks/{task_id}/cancel"
    form = ui.get(page).form(action)
    location = ui.post(action, {**form, "reason": "not <needed>"}).headers["location"]
    task = service.get(f"/v1/tasks/{task_id}").json

    assert (task["state"], task["cancel_reason"]) == ("cancelled", "not <needed>")
    assert "not <needed>" in ui.get(location).text
    ui.post(action, {**form, "reason": "again"}, status=409)


def test_a_dead_task_can_be_requeued(service: RunningService, ui_client: UiClientFactory) -> None:
    """Requeuing a dead task redirects to its successor. An unfinished task gives 409."""
    queue = service.queue("dying", max_attempts=1)
    task_id = service.enqueue(queue, brief={"try": "again"})
    ui = ui_client(service.admin, "/admin")
    action = f"/admin/tasks/{task_id}/requeue"
    token = ui.get("/admin").form("/admin/sign-out")
    ui.post(action, token, status=409)
    submit(service, service.claim(queue).json, ok=False, error="no")
    location = ui.send(f"/admin/tasks/{task_id}", action).headers["location"]
    new = service.claim(queue).json

    assert location == f"/admin/tasks/{new['task_id']}"
    assert new["brief"] == {"try": "again"}
    assert task_id[-12:] in ui.get(location).text


def test_a_queue_can_be_paused_and_resumed(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A queue paused in the UI grants no leases until it is resumed, and the board shows the pause."""
    service.enqueue(queue)
    ui = ui_client(service.admin, "/admin")
    ui.send("/admin/queues", f"/admin/queues/{queue}/pause")
    assert service.claim(queue).status == 204
    assert "paused" in ui.get("/board?still=1").text
    ui.send("/admin/queues", f"/admin/queues/{queue}/resume")

    assert service.claim(queue).status == 200


def test_a_key_can_be_revoked(service: RunningService, ui_client: UiClientFactory) -> None:
    """Revoking a key takes effect immediately. The list shows that, and never shows a secret."""
    issued = service.post("/v1/admin/keys", {"name": "<b>gone</b>"}).json
    ui = ui_client(service.admin, "/admin")
    location = ui.send("/admin/keys", f"/admin/keys/{issued['grant']['key_id']}/revoke").headers["location"]
    assert service.get("/v1/queues", key=issued["key"]).status == 401
    text = ui.get(location).text

    assert "<b>gone</b>" in text
    assert "revoked 20" in text
    assert issued["key"] not in text


@pytest.mark.costly
def test_the_key_list_paginates(own_service: RunningService) -> None:
    """The key list paginates after 100 keys, and revoking a key returns to the same page."""
    issued = [
        own_service.post("/v1/admin/keys", {"name": f"key {n}"}).json["grant"]["key_id"] for n in range(101)
    ]
    ui = UiClient(own_service)
    ui.sign_in(own_service.admin, "/admin")
    first = ui.get("/admin/keys")
    [later] = [given["href"] for given in first.named("a") if "after=" in (given.get("href") or "")]

    assert issued[-1] not in first.text
    sent = ui.send(str(later), f"/admin/keys/{issued[-1]}/revoke")
    back = ui.get(sent.headers["location"])
    assert issued[-1] in back.text
    assert issued[0] not in back.text
    assert "API key revoked." in back.text
    ui.close()


def test_actions_require_a_csrf_token(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """Every admin action without a CSRF token gives 403 and changes nothing."""
    task_id = service.enqueue(queue)
    ui = ui_client(service.admin, "/admin")
    for action in (
        f"tasks/{task_id}/cancel",
        f"tasks/{task_id}/requeue",
        f"queues/{queue}/pause",
        f"queues/{queue}/resume",
        "keys/k/revoke",
        "changes",
        "changes/c/undo",
        "sign-out",
    ):
        ui.post(f"/admin/{action}", {"form": "x", "reason": "r"}, status=403)
        assert ui.http.get(f"/admin/{action}").status_code == 405

    assert service.claim(queue).json["task_id"] == task_id


def test_limits_can_be_managed(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """An admin can limit a resource, see its use, pause it and remove the limit."""
    for _ in range(3):
        service.enqueue(queue, uses=["account:a"])
    ui = ui_client(service.admin, "/admin")
    path = f"/admin/queues/{queue}/limits"
    assert "Limits" in ui.get(f"/admin/queues/{queue}").text
    ui.send(path, path, kind="", resource="account:*", at_once="1", per_minute="")
    assert service.claim(queue).status == 200
    assert service.claim(queue).status == 204
    page = ui.get(path).text
    assert "2 queued tasks held back" in page
    ui.send(path, f"{path}/remove")
    ui.send(path, f"{path}/pause")
    assert service.claim(queue).status == 204
    assert "Resume" in ui.get(path).text
    ui.send(path, f"{path}/pause")
    assert service.claim(queue).status == 200
    ui.post(path, {"form": "x", "at_once": "1"}, status=403)
    ui.send(path, path, kind="", resource="account:a", at_once="2", per_minute="", all_queues="on")
    assert "in all queues together" in ui.get(path).text
    assert service.claim(queue).status == 204
    ui.send(path, f"{path}/unshare")
    assert service.claim(queue).status == 200


def test_schedules_can_be_managed(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """An admin can define, pause, run and remove a schedule."""
    ui = ui_client(service.admin, "/admin")
    fields = {
        "name": "nightly",
        "cron": "0 3 * * *",
        "timezone": "Europe/Berlin",
        "queue": queue,
        "kind": "audit",
    }
    ui.send("/admin/schedules", "/admin/schedules", **fields, brief='{"n": 1}')
    page = ui.get("/admin/schedules").text
    assert "At 03:00 every day, Europe/Berlin" in page
    ui.send("/admin/schedules", "/admin/schedules/nightly/pause")
    (schedule,) = service.get("/v1/schedules").json["schedules"]
    assert (schedule["paused"], schedule["task"]["brief"]) == (True, {"n": 1})
    ui.send("/admin/schedules", "/admin/schedules/nightly/run")
    assert service.claim(queue).json["brief"] == {"n": 1}
    ui.send("/admin/schedules", "/admin/schedules/nightly/resume")
    ui.send("/admin/schedules", "/admin/schedules/nightly/remove")
    assert service.get("/v1/schedules").json["schedules"] == []


def test_a_retention_period_is_previewed_and_set(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A retention period is previewed, then set, and can be removed."""
    service.enqueue(queue)
    service.post("/v1/tasks/cancel", {"task_id": service.enqueue(queue), "reason": "no"})
    ui = ui_client(service.admin, "/admin")
    page = f"/admin/retention?what=tasks&name={queue}&days=0"
    assert f"1 task in {queue}" in ui.get(page).text
    ui.send(page, "/admin/retention/set")
    assert queue in ui.get("/admin/retention").text
    ui.send("/admin/retention", "/admin/retention/drop")
    assert queue not in ui.get("/admin/retention").text
    ui.send(page.replace("tasks", "transcripts"), "/admin/retention/set")
    assert queue in ui.get("/admin/retention").text
    ui.get("/admin/retention?what=tasks&name=nowhere&days=1", status=404)
    ui_client(service.key(queues=[queue]), "/admin").get("/admin/retention", status=403)


def test_the_queue_page_sets_instructions_and_notes(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A queue's page sets instructions and notes, which the next lease includes, and pauses the queue."""
    service.enqueue(queue)
    page = f"/admin/queues/{queue}"
    ui = ui_client(service.admin, "/admin")
    assert page in ui.http.get("/admin/queues").text
    ui.send(page, f"{page}/instructions", text="Answer in\r\nEnglish.")
    ui.send(page, f"{page}/note", text="the disk is full until noon")
    ui.send(page, f"{page}/pause")
    with tessera.open(str(service.store)) as store:
        store.note("thanks", queue=queue, worker="ann")
    queue_text = ui.get(page).text
    assert all(
        expected in queue_text
        for expected in ("All kinds", "Answer in\nEnglish.", "until noon", "paused", "ann")
    )
    sent = ui.send(page, f"{page}/resume").headers["location"]
    lease = service.claim(queue, handover=True).json

    assert sent == page
    assert lease["handover"]["instructions"][0]["text"] == "Answer in\nEnglish."
    assert [note["text"] for note in lease["handover"]["notes"]] == ["the disk is full until noon", "thanks"]
    ui.get("/admin/queues/no-such-queue", status=404)
    assert "instructions" not in str(ui_client(service.key(queues=[queue]), "/admin").get(page).forms)
