"""The `/admin` pages: access control, task details and actions."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import Any

import tessera
from tests.service.pages.browsing import Visitor
from tests.service.running import Running

Visit = Callable[..., Visitor]


def submit(service: Running, lease: dict[str, Any], **fields: Any) -> None:
    """Submit a result for a lease."""
    body = {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"], **fields}
    key = f"{lease['task_id']}-{lease['fencing_token']}"
    reply = service.post("/v1/tasks/submit", body, headers={"idempotency-key": key})
    assert reply.status == 200, reply.body


def fail(service: Running, queue: str, error: str, **fields: Any) -> str:
    """Create a dead task with the given error, in a queue that allows one attempt."""
    task_id = service.enqueue(queue, **fields)
    submit(service, service.claim(queue).json, ok=False, error=error)
    return task_id


def test_whoever_may_only_look(service: Running, visit: Visit) -> None:
    """A key without the admin scope can read its queues' pages, sees no buttons, and cannot change
    anything.
    """
    queue = service.queue("looked-at", max_attempts=1)
    dead, ready = fail(service, queue, "no"), service.enqueue(queue)
    visitor = visit(service.key(queues=[queue], kinds=["none"]), "/admin")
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
        page = visitor.get(f"/admin{path}")
        forms = [form["action"] for form in page.forms if form.get("method") == "post" and form["fields"]]
        assert [action for action in forms if action not in ("/admin/sign-out", "/admin/changes")] == []
        assert [given for given in page.named("button") if given.get("name")] == []
        assert [given for given in page.named("input") if given.get("name") == "task"] == []
    assert "needs an admin key" in visitor.get("/admin/keys", status=403).text
    form = {"form": visitor.get("/admin").form("/admin/sign-out")["form"], "reason": "r", "task": dead}
    for path in (f"queues/{queue}/pause", f"tasks/{dead}/requeue", f"tasks/{ready}/cancel", "keys/k/revoke"):
        visitor.post(f"/admin/{path}", form, status=403)
    for act in ("requeue", "requeue-all", "cancel", "cancel-all"):
        visitor.post("/admin/changes", {**form, "act": act}, status=403)

    assert service.claim(queue).json["task_id"] == ready
    assert service.get(f"/v1/task-search?queue={queue}").json["tasks"][1]["requeued_as"] is None


def test_finds_tasks(service: Running, queue: str, visit: Visit) -> None:
    """The task list is newest first, filters and paginates. An invalid filter shows an error and is kept."""
    tasks = [service.enqueue(queue, kind=kind) for kind in ["l"] * 2 + ["k"] * 50]
    service.claim(queue, kinds=["l"], worker="anna")
    visitor = visit(service.admin, "/admin")

    def listed(**fields: str) -> list[str]:
        page = visitor.get("/admin/tasks?" + "&".join(f"{name}={value}" for name, value in fields.items()))
        return [given["value"] or "" for given in page.named("input") if given.get("name") == "task"]

    assert listed(queue=queue) == tasks[:1:-1]
    assert listed(queue=queue, after=tasks[2]) == [tasks[1], tasks[0]]
    assert listed(queue=queue, kind="l") == [tasks[1], tasks[0]]
    assert listed(queue=queue, kind="l", state="leased", within="1h") == [tasks[0]]
    assert listed(queue=queue, worker="anna", text=tasks[0]) == [tasks[0]]
    assert listed(queue=queue, kind="l", sort="oldest") == [tasks[0], tasks[1]]
    assert listed(queue=queue, min_priority="1") == []
    assert listed(queue=queue, kind="", state="done") == []
    following = [given.get("href") for given in visitor.get(f"/admin/tasks?queue={queue}").named("a")]
    assert f"/admin/tasks?queue={queue}&after={tasks[2]}" in following
    visitor.get("/admin/tasks?state=asleep", status=400)
    page = visitor.get("/admin/tasks?queue=no-such-queue&text=words", status=404)
    assert "no queue no-such-queue" in page.text
    assert {"no-such-queue", "words"} <= {given.get("value") for given in page.named("input")}
    visitor.get("/admin/tasks?order=1", status=400)


def test_requeues_all_that_failed_alike(service: Running, visit: Visit) -> None:
    """The overview groups dead tasks by cause. Requeuing a group skips later failures and can be undone."""
    queue = service.queue("alike", max_attempts=1)
    for number in range(3):
        fail(service, queue, f"quota of {number} used up")
    other = fail(service, queue, "no disk")
    visitor = visit(service.key(queues=[queue], scopes=["admin"]), "/admin")
    page = visitor.get("/admin")
    assert "quota of 2 used up" in page.text
    [form] = [form["fields"] for form in page.forms if "quota" in str(form) or form["fields"].get("cause")][
        :1
    ]
    later = fail(service, queue, "quota of 9 used up")
    there = visitor.post("/admin/changes", {**form, "act": "requeue-all"}).headers["location"]
    told = visitor.get(there)
    assert "3 tasks requeued." in told.text
    search = f"/v1/task-search?queue={queue}&state=dead&unresolved=true"
    assert {task["task_id"] for task in service.get(search).json["tasks"]} == {other, later}

    [undo] = {form["action"] for form in told.forms if form["action"].endswith("/undo")}
    there = visitor.post(undo, told.forms[[form["action"] for form in told.forms].index(undo)]["fields"])

    assert "3 tasks reverted." in visitor.get(there.headers["location"]).text
    assert len(service.get(search).json["tasks"]) == 5
    visitor.post("/admin/changes", {**form, "act": "dismiss-all"})
    assert {task["task_id"] for task in service.get(search).json["tasks"]} == {other, later}


def test_changes_the_tasks_that_were_picked(service: Running, queue: str, visit: Visit) -> None:
    """Cancelling requires both a selection and a reason."""
    tasks = [service.enqueue(queue) for _ in range(3)]
    tasks.append(service.enqueue(queue, depends_on=tasks[2:]))  # or the end of the one would start the other
    visitor = visit(service.admin, "/admin")
    form = visitor.get(f"/admin/tasks?queue={queue}").form("/admin/changes")
    visitor.post("/admin/changes", {**form, "act": "cancel", "reason": "why"}, status=400)
    visitor.post("/admin/changes", {**form, "act": "cancel", "reason": " ", "task": tasks[:2]}, status=400)
    visitor.post("/admin/changes", {**form, "act": "sell", "task": tasks[:2]}, status=400)
    edit = {**visitor.get(f"/admin/tasks/{tasks[2]}").form("/admin/changes"), "act": "edit"}
    visitor.post("/admin/changes", edit, status=400)  # nothing is to change
    visitor.post("/admin/changes", {**edit, "new_delay": "soon"}, status=400)
    terms = {"new_priority": "7", "new_delay": "0", "new_end": "2d", "new_brief": '{"n": 3}'}
    there = visitor.post("/admin/changes", {**edit, **terms}).headers["location"]
    assert "1 task edited." in visitor.get(there).text
    assert service.get(f"/v1/tasks/{tasks[2]}").json["brief"] == {"n": 3}
    picked = {**form, "act": "cancel", "reason": "not needed", "task": tasks[:2]}
    there = visitor.post("/admin/changes", picked).headers["location"]
    assert there.startswith(f"/admin/tasks?queue={queue}&")
    assert "2 tasks cancelled." in visitor.get(there).text
    left = visitor.get(f"/admin/tasks?queue={queue}").text
    assert "Cancel all 2" in left  # of four tasks two have ended
    visitor.post("/admin/changes", {**form, "act": "cancel-all", "reason": "all of it"})

    states = [service.get(f"/v1/tasks/{one}").json["cancel_reason"] for one in tasks]
    assert states == ["not needed", "not needed", "all of it", "all of it"]


def test_who_works_and_what_it_costs(service: Running, queue: str, visit: Visit) -> None:
    """The workers page shows who holds which task. The costs page groups by queue, worker, model and day."""
    task_id = service.enqueue(queue, brief={"title": "Dig a well"})
    service.claim(queue, worker="digger")
    job = {"task_id": task_id, "fencing_token": 1, "job_id": f"job-{queue}", "model": "a-model"}
    service.post("/v1/jobs", job)
    service.post(f"/v1/jobs/job-{queue}", {"cost_usd": 1.5})
    beat = {"task_id": task_id, "fencing_token": 1, "progress": "at 4 of 9 metres", "fraction": 0.44}
    assert service.post("/v1/tasks/heartbeat", beat).status == 200
    page = f"/admin/tasks/{task_id}"
    visit(service.admin, "/admin").send(page, f"{page}/note", text="mind the pipes")
    visitor = visit(service.key(queues=[queue]), "/admin")
    assert "mind the pipes" in visitor.get(page).text
    assert task_id in visitor.http.get(f"/admin/tasks?queue={queue}&text=pipes").text
    told = visitor.get("/admin/workers").text
    assert all(said in told for said in ("digger", "Dig a well", queue, "at 4 of 9 metres"))
    assert all(said in visitor.get("/admin/costs").text for said in ("digger", "a-model", "$1.50", queue))
    assert "$1.50" in visitor.get(f"/admin/tasks/{task_id}").text
    visitor.get("/admin/costs?within=ever", status=400)


def test_a_key_sees_its_queues(service: Running, queue: str, visit: Visit) -> None:
    """Queues outside an admin key's grant appear on no page and in no graph."""
    other = service.queue(f"{queue}-hidden")
    secret = service.enqueue(other, kind="secret")
    task_id = service.enqueue(queue, depends_on=[secret])
    visitor = visit(service.key(queues=[queue], scopes=["admin"]), "/admin")
    assert other not in visitor.get("/admin").text
    assert secret not in visitor.get("/admin/tasks").text
    visitor.get(f"/admin/tasks/{secret}", status=403)
    page = visitor.get(f"/admin/tasks/{task_id}")

    assert secret[-12:] not in page.text
    assert "your API key cannot access" in page.text


def test_one_tasks_whole_story(service: Running, visit: Visit) -> None:
    """A task's page shows every lease, event, input and result, and verifies the receipts."""
    queue = service.queue("story", backoff_base_seconds=0)
    task_id = service.enqueue(queue, brief={"chapter": 1})
    submit(service, service.claim(queue, worker="first").json, ok=False, error="out of ink")
    lease = service.claim(queue, worker="second").json
    park = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "which ink?"}
    assert service.post("/v1/tasks/park", park).status == 200
    assert service.post("/v1/tasks/resume", {"task_id": task_id, "input": "blue ink"}).status == 200
    lease = service.claim(queue, worker="third").json
    held = visit(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text
    assert "Leased by" in held
    assert "third, fencing token 3" in held
    submit(service, lease, output={"pages": 7})
    text = visit(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text

    for said in (
        '"chapter": 1',
        "out of ink",
        "blue ink",
        '"pages": 7',
        "parked for input",
        "first",
        "second",
    ):
        assert said in text, said
    told = service.get("/v1/events?limit=10000").json["events"]
    for event in (one for one in told if one["task_id"] == task_id):
        assert event["at"] in text
        assert event["type"] in text
    assert text.count("receipt matches") == 2
    assert "Leased by" not in text


def test_a_receipt_that_does_not_match(service: Running, visit: Visit) -> None:
    """A result altered directly in the database is flagged as not matching its receipt."""
    queue = service.queue("forged")
    task_id = service.enqueue(queue)
    submit(service, service.claim(queue).json, output={"paid": 10})
    beside = sqlite3.connect(service.store)
    with beside:
        beside.execute("""update results set output = '{"paid":99}' where output = '{"paid":10}'""")
    beside.close()
    text = visit(service.admin, "/admin").get(f"/admin/tasks/{task_id}").text

    assert "receipt does not match" in text
    assert "receipt matches" not in text


def test_the_family_is_a_picture(service: Running, visit: Visit) -> None:
    """The graph shows related tasks with states and links, and draws dependencies as dashed lines."""
    queue = service.queue("family")
    first = service.enqueue(queue, kind="first")
    task_id = service.enqueue(queue, kind="itself", depends_on=[first])
    after = service.enqueue(queue, kind="after", depends_on=[task_id])
    submit(service, service.claim(queue).json, output=1)
    lease = service.claim(queue).json
    children = [{"brief": {}, "kind": "child-a"}, {"brief": {}, "kind": "child-b", "after": [0]}]
    split = {"task_id": task_id, "fencing_token": lease["fencing_token"], "children": children}
    ids = service.post("/v1/tasks/split", split).json["children"]
    page = visit(service.admin, "/admin").get(f"/admin/tasks/{task_id}")
    links = {given.get("href"): given.get("aria-label") or "" for given in page.named("a")}

    for one, kind, state in (
        (first, "first", "done"),
        (task_id, "itself", "waiting"),
        (ids[0], "child-a", "ready"),
        (ids[1], "child-b", "waiting"),
        (after, "after", "waiting"),
    ):
        label = links[f"/admin/tasks/{one}"]
        assert label.startswith(f"{kind} ")
        assert state in label
    lines = [given.get("class") for given in page.named("path")]
    assert (lines.count("line"), lines.count("line depends")) == (2, 3)


def test_cancels(service: Running, queue: str, visit: Visit) -> None:
    """Cancelling in the UI is recorded like an API call by the same key. A finished task gives 409."""
    task_id = service.enqueue(queue)
    visitor = visit(service.admin, "/admin")
    page, act = f"/admin/tasks/{task_id}", f"/admin/tasks/{task_id}/cancel"
    form = visitor.get(page).form(act)
    there = visitor.post(act, {**form, "reason": "not <needed>"}).headers["location"]
    task = service.get(f"/v1/tasks/{task_id}").json

    assert (task["state"], task["cancel_reason"]) == ("cancelled", "not <needed>")
    assert "not <needed>" in visitor.get(there).text
    visitor.post(act, {**form, "reason": "again"}, status=409)


def test_requeues(service: Running, visit: Visit) -> None:
    """Requeuing a dead task redirects to its successor. An unfinished task gives 409."""
    queue = service.queue("dying", max_attempts=1)
    task_id = service.enqueue(queue, brief={"try": "again"})
    visitor = visit(service.admin, "/admin")
    act = f"/admin/tasks/{task_id}/requeue"
    token = visitor.get("/admin").form("/admin/sign-out")
    visitor.post(act, token, status=409)
    submit(service, service.claim(queue).json, ok=False, error="no")
    there = visitor.send(f"/admin/tasks/{task_id}", act).headers["location"]
    new = service.claim(queue).json

    assert there.startswith(f"/admin/tasks/{new['task_id']}?")
    assert new["brief"] == {"try": "again"}
    assert task_id[-12:] in visitor.get(there).text


def test_pauses_and_resumes_a_queue(service: Running, queue: str, visit: Visit) -> None:
    """A queue paused in the UI grants no leases until it is resumed, and the board shows the pause."""
    service.enqueue(queue)
    visitor = visit(service.admin, "/admin")
    visitor.send("/admin/queues", f"/admin/queues/{queue}/pause")
    assert service.claim(queue).status == 204
    assert "paused" in visitor.get("/board?still=1").text
    visitor.send("/admin/queues", f"/admin/queues/{queue}/resume")

    assert service.claim(queue).status == 200


def test_revokes_a_key(service: Running, visit: Visit) -> None:
    """Revoking a key takes effect immediately. The list shows that, and never shows a secret."""
    issued = service.post("/v1/admin/keys", {"name": "<b>gone</b>"}).json
    visitor = visit(service.admin, "/admin")
    there = visitor.send("/admin/keys", f"/admin/keys/{issued['grant']['key_id']}/revoke").headers["location"]
    assert service.get("/v1/queues", key=issued["key"]).status == 401
    text = visitor.get(there).text

    assert "<b>gone</b>" in text
    assert "revoked 20" in text
    assert issued["key"] not in text


def test_pages_of_keys(own: Running) -> None:
    """The key list paginates after 100 keys, and revoking a key returns to the same page."""
    issued = [own.post("/v1/admin/keys", {"name": f"key {n}"}).json["grant"]["key_id"] for n in range(101)]
    visitor = Visitor(own)
    visitor.sign_in(own.admin, "/admin")
    first = visitor.get("/admin/keys")
    [later] = [given["href"] for given in first.named("a") if "after=" in (given.get("href") or "")]

    assert issued[-1] not in first.text
    sent = visitor.send(str(later), f"/admin/keys/{issued[-1]}/revoke?{str(later).partition('?')[2]}")
    back = visitor.get(sent.headers["location"])
    assert issued[-1] in back.text
    assert issued[0] not in back.text
    assert "API key revoked." in back.text
    visitor.close()


def test_acts_need_the_forms_token(service: Running, queue: str, visit: Visit) -> None:
    """Every admin action without a CSRF token gives 403 and changes nothing."""
    task_id = service.enqueue(queue)
    visitor = visit(service.admin, "/admin")
    for act in (
        f"tasks/{task_id}/cancel",
        f"tasks/{task_id}/requeue",
        f"queues/{queue}/pause",
        f"queues/{queue}/resume",
        "keys/k/revoke",
        "changes",
        "changes/c/undo",
        "sign-out",
    ):
        visitor.post(f"/admin/{act}", {"form": "x", "reason": "r"}, status=403)
        assert visitor.http.get(f"/admin/{act}").status_code == 405

    assert service.claim(queue).json["task_id"] == task_id


def test_limits(service: Running, queue: str, visit: Visit) -> None:
    """An admin can limit a resource, see its use, pause it and remove the limit."""
    for _ in range(3):
        service.enqueue(queue, uses=["account:a"])
    visitor = visit(service.admin, "/admin")
    path = f"/admin/queues/{queue}/limits"
    assert "Limits" in visitor.get(f"/admin/queues/{queue}").text
    visitor.send(path, path, kind="", resource="account:*", at_once="1", per_minute="")
    assert service.claim(queue).status == 200
    assert service.claim(queue).status == 204
    page = visitor.get(path).text
    assert "2 ready tasks held back" in page
    visitor.send(path, f"{path}/remove")
    visitor.send(path, f"{path}/pause")
    assert service.claim(queue).status == 204
    assert "Resume" in visitor.get(path).text
    visitor.send(path, f"{path}/pause")
    assert service.claim(queue).status == 200
    visitor.post(path, {"form": "x", "at_once": "1"}, status=403)


def test_schedules(service: Running, queue: str, visit: Visit) -> None:
    """An admin can define, pause, run and remove a schedule."""
    visitor = visit(service.admin, "/admin")
    fields = {
        "name": "nightly",
        "cron": "0 3 * * *",
        "timezone": "Europe/Berlin",
        "queue": queue,
        "kind": "audit",
    }
    visitor.send("/admin/schedules", "/admin/schedules", **fields, brief='{"n": 1}')
    page = visitor.get("/admin/schedules").text
    assert "At 03:00 every day, Europe/Berlin" in page
    visitor.send("/admin/schedules", "/admin/schedules/nightly/pause")
    (schedule,) = service.get("/v1/schedules").json["schedules"]
    assert (schedule["paused"], schedule["task"]["brief"]) == (True, {"n": 1})
    visitor.send("/admin/schedules", "/admin/schedules/nightly/run")
    assert service.claim(queue).json["brief"] == {"n": 1}
    visitor.send("/admin/schedules", "/admin/schedules/nightly/resume")
    visitor.send("/admin/schedules", "/admin/schedules/nightly/remove")
    assert service.get("/v1/schedules").json["schedules"] == []


def test_a_term_is_tried_and_then_set(service: Running, queue: str, visit: Visit) -> None:
    """A retention period is previewed, then set, and can be removed."""
    service.enqueue(queue)
    service.post("/v1/tasks/cancel", {"task_id": service.enqueue(queue), "reason": "no"})
    visitor = visit(service.admin, "/admin")
    page = f"/admin/retention?what=tasks&name={queue}&days=0"
    assert f"1 task in {queue}" in visitor.get(page).text
    visitor.send(page, "/admin/retention/set")
    assert queue in visitor.get("/admin/retention").text
    visitor.send("/admin/retention", "/admin/retention/drop")
    assert queue not in visitor.get("/admin/retention").text
    visitor.get("/admin/retention?what=tasks&name=nowhere&days=1", status=404)
    visit(service.key(queues=[queue]), "/admin").get("/admin/retention", status=403)


def test_a_queue_has_a_page(service: Running, queue: str, visit: Visit) -> None:
    """A queue's page sets instructions and notes, which the next lease includes, and pauses the queue."""
    service.enqueue(queue)
    page = f"/admin/queues/{queue}"
    visitor = visit(service.admin, "/admin")
    assert page in visitor.http.get("/admin/queues").text
    visitor.send(page, f"{page}/instructions", text="Answer in\r\nEnglish.")
    visitor.send(page, f"{page}/note", text="the disk is full until noon")
    visitor.send(page, f"{page}/pause")
    with tessera.open(str(service.store)) as store:
        store.note("thanks", queue=queue, worker="ann")
    told = visitor.get(page).text
    assert all(said in told for said in ("All kinds", "Answer in\nEnglish.", "until noon", "paused", "ann"))
    sent = visitor.send(page, f"{page}/resume").headers["location"]
    lease = service.claim(queue, handover=True).json

    assert sent == page
    assert lease["handover"]["instructions"][0]["text"] == "Answer in\nEnglish."
    assert [one["text"] for one in lease["handover"]["notes"]] == ["the disk is full until noon", "thanks"]
    visitor.get("/admin/queues/no-such-queue", status=404)
    assert "instructions" not in str(visit(service.key(queues=[queue]), "/admin").get(page).forms)
