"""The web UI's wording: terms, plurals, durations, counts, empty sections and suggestions."""

from __future__ import annotations

import re

import tessera
from tessera.server.pages.rendering import plural
from tessera.server.pages.time_axis import span
from tests.server.pages.ended_tasks import fail
from tests.server.pages.ui_client import Page, UiClientFactory, parked
from tests.server.running import RunningService


def text_of(page: Page) -> str:
    """Return a page's text with whitespace collapsed."""
    return " ".join(page.text.split())


def test_plurals() -> None:
    """Only a count of one takes the singular."""
    assert [plural(count, "task") for count in (0, 1, 2_000)] == ["0 tasks", "1 task", "2,000 tasks"]


def test_a_span_has_only_adjacent_units() -> None:
    """Seconds are not shown beside hours, nor minutes beside days."""
    spans = [span(seconds) for seconds in (81, 10_821, 10_881, 86_700)]
    assert spans == ["1 min 21 s", "3 h", "3 h 1 min", "1 d"]


def test_the_badge_is_the_sum_of_the_sections(service: RunningService, ui_client: UiClientFactory) -> None:
    """Three dead tasks with one cause and one question make four, in the badge and in the title."""
    queue = service.queue("badge", max_attempts=1)
    for _ in range(3):
        fail(service, queue, "boom")
    parked(service, queue)

    html = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin").http.get("/admin").text

    assert re.findall(r'class="count">(\d+)', html) == ["3", "1"]
    assert '<span>Overview</span> <b class="badge">4</b>' in html
    assert "<title>(4) Overview" in html
    assert re.search(r"\b1 queue<", html)


def test_dead_tasks_are_called_failed(service: RunningService, ui_client: UiClientFactory) -> None:
    """The state `dead` is shown as "failed", and the action as "Retry"."""
    queue = service.queue("terms", max_attempts=1)
    task_id = fail(service, queue, "boom")
    ui = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")

    overview, task = (text_of(ui.get(path)) for path in ("/admin", f"/admin/tasks/{task_id}"))

    assert "Failed tasks 1" in overview
    assert "Retry 1" in overview
    assert not re.search(r"dead|requeue|leased|ready", overview, re.IGNORECASE)
    assert re.search(r"failed (just now|\d+ s ago) Retry", task)
    assert "Attempt 1 failed" in task


def test_waits_do_not_look_like_failures(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    task_id = service.enqueue(queue)
    ui = ui_client(service.admin, "/admin")
    with tessera.open(str(service.store)) as store:
        for token in (1, 2):
            store.claim(queue, "w")
            store.park(task_id, token, reason="May I?")
            store.resume(task_id, True)
        store.claim(queue, "w")
        store.submit(task_id, 3, None, task_id)

    task, listed = (text_of(ui.get(f"/admin/tasks{rest}")) for rest in (f"/{task_id}", f"?queue={queue}"))

    assert re.search(r"Failures ?none continued after 2 waits", task)
    assert re.findall(r"Attempt \d|Continued", task) == ["Attempt 1", "Continued", "Continued"]
    assert "1 + 2 waits" in listed


def test_a_new_task_has_no_empty_sections(
    service: RunningService, ui_client: UiClientFactory, queue: str
) -> None:
    """Sections without content are omitted. An admin still sees the form for notes."""
    path = f"/admin/tasks/{service.enqueue(queue)}"
    reader = ui_client(service.key(queues=[queue]), "/admin")
    admin = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")

    assert re.findall(r"<h2>(.*?)</h2>", reader.http.get(path).text) == ["Input"]
    assert re.findall(r"<h2>(.*?)</h2>", admin.http.get(path).text) == ["Input"]
    assert "<h2>" not in reader.http.get(f"/admin/queues/{queue}").text
    assert "<h2>" not in reader.http.get(f"/admin/queues/{queue}/limits").text
    text = text_of(admin.get(path))
    assert re.search(r"\b1 event\b", text)
    assert "Add note" in text
    assert "Pause updates" in text


def test_a_running_task_shows_a_duration(
    service: RunningService, ui_client: UiClientFactory, queue: str
) -> None:
    """A lease has been held "for 3 s", not "since just now"."""
    task_id = service.enqueue(queue)
    service.claim(queue)
    ui = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")

    for path in ("/admin/workers", f"/admin/tasks/{task_id}"):
        text = text_of(ui.get(path))
        assert re.search(r"for \d+ s", text)
        assert "since" not in text


def test_a_mistyped_queue_gets_a_suggestion(service: RunningService, ui_client: UiClientFactory) -> None:
    """The task list and the queue pages suggest a similar name, as the CLI does."""
    service.queue("invoices")
    ui = ui_client(service.key(scopes=["admin"]), "/admin")

    for path in ("/admin/tasks?queue=invoics", "/admin/queues/invoics", "/admin/queues/invoics/limits"):
        assert "did you mean invoices?" in ui.get(path, 404).text
    assert "did you mean" not in ui.get("/admin/tasks?queue=zzzzzzzz", 404).text


def test_inaccessible_queues_are_not_suggested(service: RunningService, ui_client: UiClientFactory) -> None:
    """A suggestion does not reveal a queue that the key cannot access."""
    service.queue("payrolls")
    ui = ui_client(service.key(queues=["payroll"]), "/admin")

    assert "payrolls" not in ui.get("/admin/tasks?queue=payroll", 404).text
