"""Rejections, and how waits work with export, retention, alerts and the web UI."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.testing import World, temporary_store
from tests.monitoring.alerts.rules import poll_once
from tests.queue.waits.family import Family, asking
from tests.server.pages.every_page import signed_in
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.support.tables import tables


def test_rejections(harness: StoreHarness) -> None:
    harness.leased(task_id="t")
    store = harness.store
    outsider = harness.key(queues=["other"])
    child = {"brief": {}, "group": "g"}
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


def test_rejected_messages(harness: StoreHarness) -> None:
    store = harness.store
    lease = harness.leased(task_id="t")
    store.send_message("t", 1, key="k")
    refused(harness, "idempotency_conflict", store.send_message, "t", 2, key="k")
    refused(harness, "not_found", store.send_message, "none", 1)
    refused(harness, "forbidden", harness.key(queues=["other"]).send_message, "t", 1)
    refused(harness, "scope_denied", harness.key(effect_classes=["write-internal"]).send_message, "t", 1)
    store.update_waits("t", 1, mailboxes=[{"name": "text", "schema": {"type": "string"}}], suspend=True)
    refused(harness, "invalid_request", store.send_message, "t", 1, mailbox="text")
    store.cancel(lease.task_id, "stop")
    refused(harness, "invalid_state", store.send_message, "t", 1)


def waiting_application(store: tessera.Tessera, world: World, queue: str) -> Family:
    """Return a parent that has streamed and waits for a message. Its child `a` waits for more budget."""
    family = Family(store, world, queue)
    held = {"task_id": family.id, "fencing_token": family.lease.fencing_token}
    family.worker.start_step(**held, budget_usd=1)
    parts = [{"step": "s", "name": "say", "chunks": '["Hello"]'}]
    family.worker.append_streams([held | {"key": "k", "parts": parts}])
    family.record("say", input="a prompt", cost_usd=1.5)
    store.send_message(family.id, "first")
    family.update(children=family.children(g="a"), mailboxes=[{"name": "default", "after": 1}], suspend=True)
    assert store.claim(queue, "w", ["a"]) is None
    return family


def assert_continues(family: Family, store: tessera.Tessera) -> None:
    """Assert that a copy of `waiting_application` has all its data, and that both tasks continue."""
    family.store = family.worker = store
    assert [event.data for event in store.stream(family.id).events] == ["Hello"]
    assert store.steps(family.id, inputs=True).steps[0].input == "a prompt"
    assert store.send_message(family.id, "second").number == 2
    (question_id,) = family.open_questions().values()
    store.answer(question_id, "allow")
    child = family.claim("a")
    assert store.start_step(child.task_id, child.fencing_token).may_start
    assert store.workflow_cost(child.task_id).budget.usd == 2.5
    family.wake()
    assert [each.value for each in family.update(mailboxes=[{"name": "default"}]).messages] == ["first"]


def test_messages_and_budgets_continue_after_an_import_until_they_are_removed(family: Family) -> None:
    store = family.store
    with temporary_store(family.world) as source:
        moved = waiting_application(source, family.world, f"{family.queue}-moved")
        lines = list(source.export([moved.queue]))
    for _ in range(2):
        assert store.import_lines(lines).passed_over == {}
    assert_continues(moved, store)

    moved.submit(moved.lease)
    newer = Family(store, family.world, f"{family.queue}-newer")
    newer.submit(newer.lease)  # the newest task and result are never removed
    store.set_retention("tasks", moved.queue, 0)
    store.remove_expired()
    assert store.tasks(moved.queue).tasks == []


def test_messages_and_budgets_continue_after_a_restore_until_they_are_removed(
    store: tessera.Tessera, world: World, tmp_path: Path
) -> None:
    family = waiting_application(store, world, "q")
    path = str(tmp_path / "restored.db")
    store.backup(tmp_path / "backup.db")
    tessera.restore(tmp_path / "backup.db", path, runtime=world.runtime())
    with tessera.open(path, runtime=world.runtime()) as restored:
        assert_continues(family, restored)

        restored.cancel(family.id, "stop")
        Family(restored, world, "newer")
        restored.set_retention("tasks", "q", 0)
        restored.remove_expired()
        left = tables(restored)
    assert [left[name] for name in ("task_messages", "budgets", "transcripts", "steps")] == [[]] * 4


def test_a_task_asks_again_if_another_ends_with_the_budget_question(harness: StoreHarness) -> None:
    """Children that are requeued after their parent has ended share a budget, but no parent."""
    store = harness.store
    harness.leased(task_id="t", budget_usd=1)
    store.record_steps("t", 1, [{"key": "a", "name": "a", "cost_usd": 1}])
    children = store.split("t", 1, [{"brief": {}}] * 2)
    store.cancel_tasks(children, "stop")
    harness.ok(harness.claim())
    store.requeue_tasks(children)
    assert not store.claim_batch("q", "w", 2)
    (asker,) = store.questions(queue="q", open=True).questions
    store.cancel(asker.task_id, "stop")

    harness.world.pass_seconds(600)
    assert not store.claim_batch("q", "w", 2)
    (other,) = store.questions(queue="q", open=True).questions
    assert other.task_id != asker.task_id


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
    store = family.store
    original = family.id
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


@pytest.mark.costly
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


def test_only_the_queues_keys_list_messages(harness):
    harness.queue("other")
    refused(harness, "forbidden", harness.key(queues=["other"]).task_messages, harness.enqueue())
    refused(harness, "not_found", harness.store.task_messages, "none")
    refused(harness, "invalid_request", harness.store.task_messages, "")
