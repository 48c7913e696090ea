"""The pages agree with each other, and show each task once."""

import re
import time

import pytest

import tessera
from tessera.core.limits import DAY_SECONDS
from tessera.core.names import APP_SIGNATURES
from tessera.server.pages.rendering import kind_hint
from tessera.testing import World
from tests.server.pages.every_page import signed_in
from tests.server.pages.retried_tasks import check_counts, fail_next


@pytest.mark.costly
def test_a_retried_task_counts_once(tmp_path):
    url = str(tmp_path / "tessera.db")
    with signed_in(url, tmp_path) as ui, tessera.open(url) as store:
        check_counts(store, ui)


def test_search_shows_one_dead_end_for_each_cause_and_marks_the_words(service, queue, ui_client):
    with tessera.open(service.store) as store:
        store.define_queue(queue, max_attempts=1)
        for _ in range(2):
            task_id = service.enqueue(queue)
            fail_next(store, queue)
            for _ in range(2):
                (task_id,) = store.requeue_tasks([task_id]).requeued.values()
                fail_next(store, queue)
            service.enqueue(queue)
            fail_next(store, queue, f"TaskFailed: task {task_id} is dead: gateway timeout")
    page = ui_client(service.admin).http.get("/admin/store/search?text=Gateway+timeout").text
    assert page.count("Dead end in") == 1
    assert page.count("<mark>gateway</mark>") == 1


@pytest.mark.costly
def test_the_overview_shows_an_expiring_key(tmp_path):
    url = str(tmp_path / "tessera.db")
    world = World(now_us=time.time_ns() // 1_000)
    world.pass_seconds(-9 * DAY_SECONDS)
    with tessera.open(url, runtime=world.runtime()) as store:
        store.define_queue("jobs")
        key = store.issue_key(name="app", days=10).key
    with signed_in(url, tmp_path) as ui:
        assert "Nothing needs attention" in ui.get("/admin").text  # the key is not in use yet
        task = {"queue": "jobs", "kind": "k", "brief": {}}
        ui.http.post("/v1/tasks", json=task, headers={"authorization": f"Bearer {key}"}).raise_for_status()
        page = ui.get("/admin").text
    assert re.search(r"API key 'app' \S+ expires in", page)
    assert "Nothing needs attention" not in page


def test_the_users_record_stores_come_first(service, ui_client):
    with tessera.open(service.store) as store:
        for name in (APP_SIGNATURES, "wiki"):
            store.put_record(name, "key", {})
    assert re.search(
        f"(?s)wiki.*Used by Tessera.*{APP_SIGNATURES}", ui_client(service.admin).get("/admin/store").text
    )


@pytest.mark.parametrize(
    ("kind", "title", "hint"),
    [("index", "index (docs: 3)", ""), ("task", "Hello", ""), ("jobs", "Hello", ""), ("in", "index", "in")],
)
def test_a_row_does_not_repeat_the_kind(kind, title, hint):
    assert kind_hint(kind, title, "jobs") == hint
