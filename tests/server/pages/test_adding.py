"""Adding a task in words."""

import html
import re
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.core import text_tasks
from tessera.monitoring.triage.agent_list import PROGRAMS
from tests.server.pages.every_page import signed_in
from tests.server.pages.ui_client import Page

ADD = "/admin/add-task"


def tasks_in(service, queue):
    with tessera.open(service.store) as store:
        return [store.task(task.task_id) for task in store.tasks(queue).tasks]


def offers(ui, path):
    return any(link["href"].startswith(ADD) for link in ui.get(path).named("a"))


def test_a_form_adds_one_task_however_often_it_is_sent(service, queue, ui_client):
    ui = ui_client(service.key(queues=[queue]))
    assert all(offers(ui, path) for path in ("/admin", "/admin/tasks", f"/admin/queues/{queue}"))
    assert [option["value"] for option in ui.get(ADD).named("option")] == ["", *PROGRAMS, queue]
    form = {**ui.get(ADD).form(ADD), "queue": queue, "text": "Summarise\r\n第三季度"}
    (path,) = {ui.post(ADD, form).headers["location"] for _ in range(2)}

    (task,) = tasks_in(service, queue)
    assert (task.kind, text_tasks.words_of(task.brief, task.labels)) == ("task", "Summarise\n第三季度")
    assert "Summarise\n第三季度" in ui.get(path).text
    for page in (path, "/admin/tasks"):
        assert f"{text_tasks.LABEL}=" not in ui.get(page).text
    ui.send(ADD, ADD, queue=queue, text=form["text"])
    assert len(tasks_in(service, queue)) == 2


def test_a_task_can_wait_for_others(service, queue, ui_client):
    ui = ui_client(service.key(queues=[queue]))
    with tessera.open(service.store) as store:
        earlier = store.enqueue(queue, "Back up")
        ui.send(ADD, ADD, queue=queue, text="Purge", needs=earlier)
        ui.send(ADD, ADD, queue=queue, text="Tidy", after=f" {earlier}, ")
        assert [task.state for task in tasks_in(service, queue)] == ["ready", "waiting", "waiting"]
        store.cancel(earlier)
    assert [task.state for task in tasks_in(service, queue)] == ["cancelled", "waiting", "ready"]


@pytest.mark.parametrize(
    "grant",
    [{"scopes": ["view"]}, {"kinds": ["other"]}, {"effect_classes": ["write-repo"]}, {"queues": ["absent"]}],
    ids=str,
)
def test_a_key_that_may_not_add_is_not_offered_to(service, queue, ui_client, grant):
    ui = ui_client(service.key(**grant))
    assert not any(offers(ui, path) for path in ("/admin", "/admin/tasks"))
    token = ui.get(ADD, 403).form("/admin/sign-out")["form"]
    ui.post(ADD, {"form": token, "queue": queue, "text": "Hello"}, 403)
    assert tasks_in(service, queue) == []


@pytest.mark.parametrize(
    ("fields", "status"),
    [({}, 400), ({"new_queue": "a b"}, 400), ({"new_queue": "needs-admin"}, 403), ({"queue": "absent"}, 403)],
)
def test_an_error_keeps_the_words(service, queue, ui_client, fields, status):
    page = ui_client(service.key()).send(ADD, ADD, status, text="<Hello>", **fields).text
    assert "&lt;Hello&gt;</textarea>" in page
    assert 'role="alert"' in page


def marked_field(response):
    (alert,) = (tag for tag in Page(response.text).named("p") if tag.get("id") == "refusal")
    return alert["data-field"]


def test_a_new_queue_needs_a_valid_name_and_no_other_queue(service, queue, ui_client):
    ui = ui_client(service.admin)
    for fields in ({"new_queue": "My Reports"}, {"new_queue": "reports", "queue": queue}):
        assert marked_field(ui.send(ADD, ADD, 400, text="Hello", **fields)) == "new_queue"


def test_a_function_is_started_only_if_a_running_worker_has_it(service, queue, ui_client):
    with tessera.open(service.store) as store:
        store.announce_worker("app", [queue], 1, kinds=["refund", "ship"])
    ui = ui_client(service.key(queues=[queue]))
    assert {"refund", "ship"} <= {option["value"] for option in ui.get(ADD).named("option")}
    assert "ship" not in ui_client(service.key(queues=[service.queue(f"{queue}-2")])).http.get(ADD).text
    refused = ui.send(ADD, ADD, 400, queue=queue, kind="refnud", text='{"order": 78}')
    assert (marked_field(refused), "one of: refund, ship" in refused.text) == ("kind", True)
    for text in ("order 78", "[78]", '{"order": 1234567890.123456789012}'):
        assert marked_field(ui.send(ADD, ADD, 400, queue=queue, kind="refund", text=text)) == "text"

    ui.send(ADD, ADD, queue=queue, kind="refund", text='{"order": 78}')
    (task,) = tasks_in(service, queue)
    assert (task.kind, task.brief, bool(task.labels)) == ("refund", {"order": 78}, False)
    ui.send(ADD, ADD, queue=queue, text="Hello")  # for an agent, which announces no kinds


def test_a_queued_task_suggests_a_worker_only_if_that_would_help(service, queue, ui_client):
    ui = ui_client(service.admin)
    path = ui.send(ADD, ADD, queue=queue, text="Hello").headers["location"]
    assert "tessera work" in ui.get(path).text
    with tessera.open(service.store) as store:
        later = store.enqueue(queue=queue, kind="task", delay_seconds=7_000, **text_tasks.fields("Later"))
        delayed = ui.get(f"/admin/tasks/{later}").text
        store.announce_worker("app", [queue], 1, kinds=["refund"])
    assert ("in 1 h 56 min" in delayed, "tessera work" in delayed) == (True, False)
    unhandled = ui.get(path).text
    assert "no running worker has a function or handler named 'task'" in unhandled
    assert "tessera work" not in unhandled
    assert "will appear" not in unhandled


def test_a_task_is_cancelled_without_a_reason(service, queue, ui_client):
    ui = ui_client(service.admin)
    path = f"/admin/tasks/{service.enqueue(queue)}"
    assert not any("required" in tag for tag in ui.get(path).named("input") if tag["name"] == "reason")
    ui.send(path, f"{path}/cancel")
    assert tasks_in(service, queue)[0].state == "cancelled"


def test_a_team_gets_a_coding_task_and_its_helper_queues_get_none(service, queue, ui_client):
    service.queue(queue, coding_agents=True)
    landing = service.queue(f"{queue}.landing")
    ui = ui_client(service.admin)
    ui.send(ADD, ADD, queue=queue, text="Fix it")
    ui.send(ADD, ADD, 403, new_queue=landing, text="Fix it")
    (task,) = tasks_in(service, queue)
    assert (task.kind, task.brief, bool(task.labels)) == ("code", {"do": "Fix it"}, False)
    assert not offers(ui, f"/admin/queues/{landing}")


def test_words_are_edited_as_words(service, queue, ui_client):
    ui = ui_client(service.admin)
    path = ui.send(ADD, ADD, queue=queue, text="One").headers["location"]
    ui.send(path, "/admin/changes", act="edit", new_words="Two\r\nlines")
    assert tasks_in(service, queue)[0].brief == {"do": "Two\nlines"}


@pytest.mark.costly
def test_the_commands_on_an_empty_stores_pages_work(tmp_path):
    script = tmp_path / "script"
    script.write_text("#!/bin/sh\ntr a-z A-Z\n")
    script.chmod(0o755)
    url = str(tmp_path / "tessera.db")
    environment = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "HOME": str(tmp_path)}
    with signed_in(url, tmp_path) as ui, tessera.open(url) as store:
        pages = "".join(ui.http.get(f"/admin{path}").text for path in ("", "/tasks", "/queues", "/workers"))
        commands = set(re.findall("<code>(tessera .*?)</code>", html.unescape(pages)))
        enqueue, work = sorted(commands - {"tessera work MODULE:APP"})
        for command in (enqueue, work.replace(" -- ", " --drain -- ")):
            subprocess.run(["sh", "-c", command], cwd=tmp_path, env=environment, check=True, timeout=120)
        (task,) = store.tasks("jobs").tasks
        assert "SUMMARISE THE Q3 REPORT" in ui.get(f"/admin/tasks/{task.task_id}").text
        assert "No tasks yet" not in ui.get("/admin").text
