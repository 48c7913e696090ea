"""A task stays on its sender's list until the sender has read its ending."""

import pytest

import tessera
from tests.queue.addresses.conftest import on_every_engine
from tests.support.refusals import refused

pytestmark = pytest.mark.costly


def listed(store, sender=None):
    return [task.task_id for task in store.sent_tasks(sender).tasks]


@on_every_engine
def test_a_sender_follows_its_tasks_until_it_has_read_them(team):
    store = team.store
    team.ok(team.leased(sender="lead", task_id="done"))
    team.dead(sender="lead", task_id="dead")
    for task_id in ("parked", "cancelled"):
        store.park(task_id, team.leased(sender="lead", task_id=task_id).fencing_token, "Which?")
    store.cancel("cancelled", "not needed")
    team.enqueue(sender="other", task_id="other")
    team.enqueue(task_id="plain")

    page = store.sent_tasks("lead", 3)
    rest = store.sent_tasks("lead", 3, page.next)
    assert [(task.state, task.worker, task.question, task.reason) for task in page.tasks + rest.tasks] == [
        ("done", "w", None, None),
        ("dead", "w", None, "it failed"),
        ("waiting", None, "Which?", None),
        ("cancelled", None, None, "not needed"),
    ]
    everything = [*listed(store), "plain", "unknown"]
    assert store.mark_sent_tasks("other", everything, unread=False) == []
    assert store.mark_sent_tasks("lead", everything, unread=False) == ["cancelled", "dead", "done"]
    assert listed(store) == ["parked", "other"]
    store.mark_sent_tasks("heir", ["done", "parked", "plain"], unread=True)
    assert listed(store, "heir") == ["done", "parked"]
    assert listed(store, "lead") == []


@on_every_engine
def test_a_successor_replaces_a_requeued_task(team):
    store = team.store
    read = team.dead(sender="lead")
    adopted = team.dead(sender="lead")
    store.mark_sent_tasks("lead", [read], unread=False)
    store.mark_sent_tasks("heir", [adopted], unread=True)

    assert [store.requeue(adopted)] == listed(store, "heir")
    assert [store.requeue(read), store.rerun(read)] == listed(store, "lead")


def test_a_key_reaches_only_its_queues_and_kinds(harness):
    hidden = [harness.enqueue(harness.queue("r"), sender="lead"), harness.enqueue(kind="l", sender="lead")]
    key = harness.key(queues=["q"], kinds=["k"])
    own = key.enqueue("q", "k", {}, sender="lead")

    assert [task.task_id for task in key.sent_tasks(limit=1).tasks] == [own]
    assert key.mark_sent_tasks("heir", [own], unread=True) == [own]
    for task_id in hidden:
        refused(harness, "forbidden", key.mark_sent_tasks, "heir", [task_id], unread=True)
    refused(harness, "invalid_request", key.mark_sent_tasks, "", [own], unread=True)
    refused(harness, "invalid_request", key.sent_tasks, limit=0)


@on_every_engine
def test_retention_waits_until_a_result_is_read(team):
    store = team.store
    team.ok(team.leased(sender="lead", task_id="t"), "found")
    team.world.pass_seconds(61)
    store.set_retention("outputs", "q", 0)
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    assert store.results("t")[0].output == "found"

    store.mark_sent_tasks("lead", ["t"], unread=False)
    team.world.pass_seconds(86_400)
    store.remove_expired()
    assert store.count_tasks() == 0


@on_every_engine
def test_addresses_survive_import_and_export(team, tmp_path):
    with tessera.open(str(tmp_path / "source.db"), runtime=team.world.runtime()) as source:
        source.define_queue("r")
        for task_id in ("read", "unread", "ready"):
            source.enqueue("r", {}, task_id=task_id, sender="lead", recipient="codex")
        source.cancel_tasks(["read", "unread"], "not needed")
        source.mark_sent_tasks("lead", ["read"], unread=False)
        source.mark_sent_tasks("heir", ["unread"], unread=True)
        team.store.import_lines(source.export())
        assert team.store.sent_tasks() == source.sent_tasks()

    header, *entries = team.store.export()
    assert header["format"] == 9
    assert [entry.get("unread_by") for entry in entries if "brief" in entry] == [None, "heir", "lead"]
    assert team.store.claim("r", "w") is None
    assert team.claim("r", addresses=["codex"]).task_id == "ready"


@on_every_engine
@pytest.mark.parametrize("uses", [[], ["db"]])
def test_a_claim_skips_by_the_current_sender(team, uses):
    store = team.store
    team.enqueue(sender="lead", task_id="free", uses=uses)
    team.enqueue(sender="lead", task_id="addressed", recipient="heir", uses=uses)
    store.mark_sent_tasks("heir", ["free", "addressed"], unread=True)

    assert [lease.task_id for lease in store.claim_batch("q", "w", 2, addresses=["heir"])] == ["addressed"]
    assert store.claimable("q", addresses=["heir"]) == []
    assert team.claim(addresses=["lead"]).task_id == "free"


@on_every_engine
def test_a_task_reports_the_questions_of_its_descendants(team):
    store = team.store
    store.split(team.leased(sender="lead").task_id, 1, [{"brief": {}}])
    store.split(team.claim().task_id, 1, [{"brief": {}}] * 2)
    store.ask(team.claim().task_id, 1, "Which year?")
    store.park(team.claim().task_id, 1, "Which month?")

    for question in ("Which month?", "Which year?"):
        (task,) = store.sent_tasks("lead").tasks
        assert task.question == question
        store.answer(task.question_id, "The last")
    assert store.sent_tasks("lead").tasks[0].question is None


def test_a_key_sees_no_question_of_a_descendant_that_it_cannot_access(harness, store):
    child = {"brief": {}, "kind": "l", "queue": harness.queue("r")}
    store.split(harness.leased(sender="lead").task_id, 1, [child])
    store.park(harness.claim("r").task_id, 1, "Which?")

    keys = store, harness.key(queues=["q"]), harness.key(queues=["q", "r"], kinds=["k"])
    assert [key.sent_tasks().tasks[0].question for key in keys] == ["Which?", None, None]
