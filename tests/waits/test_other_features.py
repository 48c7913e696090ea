"""Rejections, and how waits work with export, retention, alerts and the web UI."""

from __future__ import annotations

from pathlib import Path

import tessera
from tessera.testing import World, temporary_store
from tests.alerts.rules import poll_once
from tests.service.pages.every_page import signed_in
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.waits.family import Family, asking

VERBS = ("update_waits", "group_results")


def test_rejections(harness: StoreHarness) -> None:
    harness.leased(task_id="t")
    store, outsider, child = harness.store, harness.key(queues=["other"]), {"brief": {}, "group": "g"}
    refused(harness, "not_found", store.update_waits, "none", 1)
    refused(harness, "stale_lease", store.update_waits, "t", 2, suspend=True)
    refused(harness, "forbidden", outsider.update_waits, "t", 1)
    refused(harness, "scope_denied", harness.key().update_waits, "t", 1)
    for children in ([child], [{**child, "task_id": harness.enqueue()}], [{**child, "task_id": "c"}] * 2):
        refused(harness, "invalid_request", store.update_waits, "t", 1, children=children)
    for questions in (asking("x", "x"), asking("x", schema={"type": 1})):
        refused(harness, "invalid_request", store.update_waits, "t", 1, questions=questions)
    refused(harness, "not_found", store.group_results, "none", ["g"])
    refused(harness, "forbidden", outsider.group_results, "t", ["g"])
    refused(harness, "invalid_request", store.group_results, "t", ["g"] * 1_001)


def test_waits_continue_after_an_import(family: Family) -> None:
    with temporary_store(family.world) as source:
        old = Family(source, family.world, f"{family.queue}-moved")
        old.update(children=old.children(g="ab"), questions=asking("gone", "x", "y", expires_in=60))
        old.finish("a")
        source.resume(old.id, None, park=2)
        old.submit(old.lease, ok=False)
        source.requeue(old.id)
        old.wake()
        old.update(questions=asking("y"), groups=["g"], suspend=True)
        assert old.id in source.export_entries("tasks", format=4).left_out
        lines = list(source.export([old.queue]))

    for _ in range(2):
        assert family.store.import_lines(lines).passed_over == {}

    copied = family.store.export([old.queue])
    types = ("groups", "question")
    assert [line for line in copied if line["type"] in types] == [
        line for line in lines if line["type"] in types
    ]
    old.store = old.worker = family.store
    old.wake()
    assert [(each.key, each.answer) for each in old.update(questions=asking("x", "y")).answers] == [
        ("x", None)
    ]
    old.update(questions=asking("y"), groups=["g"], suspend=True)
    old.finish("b")
    assert (old.view.state, old.states("g"), list(old.open_questions())) == ("ready", ["done", "done"], ["y"])


def test_retention_can_remove_the_clean_up_task_first(family: Family) -> None:
    store, original = family.store, family.id
    family.record("format")
    family.update(children=family.children(g="a"), questions=asking("x"), suspend=True, needs_cleanup=True)
    dependent = store.enqueue(queue=family.queue, kind="k", brief={}, depends_on=[original])
    store.cancel(original, "stop")
    family.submit(family.claim("parent"))
    newer = Family(store, family.world, f"{family.queue}-newer")
    newer.submit(newer.lease)  # the newest task and result are never removed
    store.set_retention("tasks", family.queue, 0)
    store.remove_expired()
    assert len(store.tasks(family.queue).tasks) == 3

    assert "from_scratch" in store.requeue_tasks([original]).passed_over[original]

    store.cancel(dependent, "stop")
    family.world.pass_seconds(86_400)
    store.remove_expired()
    assert store.tasks(family.queue).tasks == []


def test_each_open_question_has_an_alert(store: tessera.Tessera, world: World) -> None:
    family = Family(store, world, "q")
    for keys in ("xy", "y", "xy", ""):
        family.update(questions=asking(*keys))
        poll_once(store, world.runtime())
        assert len(store.alerts().alerts) == len(keys)


def test_the_web_ui_shows_every_open_question(tmp_path: Path) -> None:
    url = str(tmp_path / "store.db")
    with tessera.open(url) as store, signed_in(url, tmp_path) as ui:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="t")
        store.claim("q", "w")
        questions = asking("Gone?", "First?", "Second?")
        store.update_waits("t", 1, questions=questions)
        store.update_waits("t", 1, questions=questions[1:], suspend=True)
        gone, first, second = (f"/work/questions/{each.question_id}" for each in store.questions().questions)

        for page in (ui.get("/work"), ui.get("/admin/tasks/t")):
            links = {attributes.get("href") for _, attributes in page.tags}
            assert links & {"/work/tasks/t", gone, first, second} == {"/work/tasks/t", second}
        assert "no longer waits" in ui.get(gone).text
        for text in ("First?", "Second?"):
            page = ui.get("/work/tasks/t")
            assert text in page.text
            ui.post("/work/tasks/t", {**page.form("/work/tasks/t"), "input": text})
        assert [each.answer for each in store.questions().questions] == [None, "First?", "Second?"]
