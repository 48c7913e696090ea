"""Tessera's own labels take neither keys nor room from those of users."""

import pytest

import tessera
from tessera.core import text_tasks
from tessera.core.errors import InvalidRequest
from tessera.core.task_addresses import DEPTH, KEYS, ORIGIN
from tessera.team.lead import new_tasks
from tests.queue.addresses.conftest import on_every_engine

pytestmark = pytest.mark.costly

EIGHT = dict.fromkeys("abcdefgh", "x")
NINE = EIGHT | {"i": "x"}
OWN_LABELS = [{DEPTH: "1"}, {ORIGIN: "o"}, EIGHT | {text_tasks.LABEL: text_tasks.TEXT}]


@on_every_engine
def test_keys_that_version_0_6_could_store_mean_nothing(team):
    labels = dict.fromkeys(("tessera.to", "tessera.from", "tessera.origin", "tessera.depth"), "fr")
    team.store.requeue(team.dead(labels=labels))
    team.store.split(team.claim().task_id, 1, [{"brief": {}}])

    assert team.claim().labels == labels
    assert team.store.sent_tasks().tasks == []


@on_every_engine
def test_a_task_with_eight_labels_can_be_delegated(team, tmp_path):
    store = team.store
    fields = new_tasks.task_fields(store, "Review it", "lead", "o", team.leased(labels=EIGHT))
    task = store.task(store.enqueue(**fields, recipient="codex"))
    assert task.labels.keys() == {*EIGHT, *KEYS, text_tasks.LABEL}
    assert store.count_tasks(labels=task.labels) == 1

    team.claim(addresses=["codex"])
    with pytest.raises(InvalidRequest, match="8 labels"):
        store.split(task.task_id, 1, [{"brief": {}, "labels": {"i": "x"}}])
    store.split(task.task_id, 1, [{"brief": {}}])
    assert store.task(team.claim().task_id).labels == EIGHT | {DEPTH: "1"}
    with tessera.open(str(tmp_path / "copy.db"), runtime=team.world.runtime()) as copy:
        copy.import_lines(store.export())
        assert copy.task(task.task_id).labels == task.labels


@pytest.mark.parametrize("labels", [NINE, {"tessera:other": "x"}])
def test_other_labels_stay_invalid(harness, store, labels):
    for task_id in (None, harness.enqueue()):
        with pytest.raises(InvalidRequest, match="labels"):
            harness.enqueue(labels=labels, task_id=task_id)
    with pytest.raises(InvalidRequest, match="labels"):
        store.tasks(labels=labels)
    with pytest.raises(ValueError, match="labels"):
        tessera.App(store).task(name="k")(lambda context: None).options(labels=labels)


@pytest.mark.parametrize("labels", [{ORIGIN: "o"}, {DEPTH: "1"}])
def test_a_schedule_has_no_addresses(store, labels):
    with pytest.raises(InvalidRequest, match="a scheduled task cannot have"):
        store.define_schedule(
            "s", task={"queue": "q", "kind": "k", "brief": {}, "labels": labels}, every_seconds=60
        )


@on_every_engine
@pytest.mark.parametrize("labels", OWN_LABELS)
def test_tasks_and_their_remaining_costs_are_exported_with_their_labels(team, labels):
    store = team.store
    lease = team.leased(labels=labels)
    store.record_steps(lease.task_id, 1, [{"key": "a", "name": "ask", "model": "large", "cost_usd": 1}])
    team.ok(lease)
    assert store.export_entries("tasks").entries[0]["labels"] == labels

    team.world.pass_seconds(86_400)
    store.set_retention("tasks", "q", 0)
    store.remove_expired()
    assert store.export_entries("costs").entries[0]["labels"] == labels
