"""`tell`, `answer` and `retry` act by what is stored about a task. `tests/team` covers coding tasks."""

import re

import pytest


@pytest.fixture
def token(store):
    """The fencing token of the running task `report`."""
    store.define_queue("q", heartbeat_seconds=600)
    store.enqueue(queue="q", kind="k", brief={}, task_id="report")
    return store.claim("q", "w").fencing_token


def test_text_reaches_a_task_that_has_not_shown_its_kind(any_cli, store, enqueue):
    enqueue(task_id="report")
    any_cli("tell", "rep", " ", code=1)
    any_cli("tell", "rep", "-", input="Use tabs.\n")
    store.cancel("report", "not needed")

    assert "tessera retry" in any_cli("tell", "report", "Too late.", code=1).stderr
    assert [note.text for note in store.notes("report").notes] == ["Use tabs."]
    assert [each.value for each in store.task_messages("report").messages] == ["Use tabs."]


def test_a_task_that_receives_messages_gets_no_note(any_cli, store, token):
    store.update_waits("report", token, suspend=True, mailboxes=[{"name": "payments"}])
    for _ in range(2):
        any_cli("tell", "report", '{"paid": true}', "--mailbox", "payments", "--idempotency-key", "k")

    assert store.task("report").wait_reason is None
    assert [each.value for each in store.task_messages("report").messages] == [{"paid": True}]
    assert not store.notes("report").notes


@pytest.mark.costly
def test_several_questions_are_listed_instead_of_answered(any_cli, store, token):
    store.ask("report", token, "Which port?", answer_schema={"type": "integer"})
    store.park("report", token, "Review: approve this?")

    port, _ = re.findall(r"tessera answer (q_\w+)", any_cli("answer", "report", "80", code=1).stderr)
    assert len(any_cli.json("answer")["questions"]) == 2
    any_cli("answer", port, "eighty", code=2)
    assert any_cli.json("answer", port, "80")["answer"] == 80
    assert "approve this?" in any_cli("answer", "rep").stdout
    any_cli("answer", "report", "approve", "-m", "Fine.", code=2)
    any_cli("answer", "report", "two", "words", code=2)
    any_cli("answer", "report", "null")

    assert store.task("report").state == "ready"
    assert "not waiting" in any_cli("answer", "report", "again", code=1).stderr
    assert "tessera search" in any_cli("answer", "absent", "yes", code=1).stderr


@pytest.mark.parametrize("more", ["other", "--dry-run", "--queue=q", "--from-scratch", "-mAgain"])
def test_a_copy_takes_one_task_and_no_other_option(cli, store, token, more):
    cli("retry", "report", "--copy", more, code=2)
    copy = cli.json("retry", "rep", "--copy")["task_id"]

    assert [task.task_id for task in store.tasks("q").tasks] == ["report", copy]


def test_a_shared_budget_is_raised_through_any_task_that_waits_for_it(any_cli, store, enqueue):
    store.define_queue("q", heartbeat_seconds=600)
    store.define_budget("tenant", usd=1)
    names = [enqueue(labels={"tenant": "acme"}) for _ in range(2)]
    for lease in [store.claim("q", name) for name in names]:
        store.record_costs(lease.task_id, lease.fencing_token, [{"key": "call", "cost_usd": 1}])
        store.update_waits(lease.task_id, lease.fencing_token, suspend=True, await_budget=True)

    answered = any_cli.json("answer", names[1], "allow")

    assert (answered["task_id"], answered["answer"]) == (names[0], "allow")


def test_a_word_for_an_approval_gets_the_valid_answers(cli, store, token):
    store.park("report", token, "Publish?", input_schema={"type": "boolean"})

    assert "expected one of true, false" in cli("answer", "report", "maybe", code=2).stderr


@pytest.mark.parametrize(
    ("kind", "word", "value"),
    [("boolean", "yes", True), ("boolean", "No", False), ("boolean", "True", True), ("string", "no", "no")],
)
def test_only_an_approval_takes_yes_and_no_as_booleans(cli, store, token, kind, word, value):
    store.park("report", token, "Publish?", input_schema={"type": kind})

    assert cli.json("answer", "report", word)["answer"] == value
