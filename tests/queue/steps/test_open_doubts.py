"""Counting, listing and dismissing the doubts of all tasks."""

import pytest

import tessera
from tessera.monitoring.doubts import all_doubted
from tessera.queue.steps import doubts
from tests.claims.workspace_helpers import agents_key, put, set_up_workspace, won
from tests.queue.addresses.conftest import on_every_engine, team, url  # noqa: F401
from tests.support.refusals import refused


@pytest.fixture
def each_engine(team):  # noqa: F811
    return team


def record(store, task_id, problem="is odd", names=("ask",)):
    """Store doubts as version 0.8 did, which listed ten steps for each problem."""
    rows = [
        {
            "key": f"doubt:{name} {problem}",
            "name": name,
            "kind": "internal",
            "output": f"step {name!r} {problem}",
        }
        for name in names[:10]
    ]
    if len(rows) == 10:
        rows[-1]["output"] += ". Further steps with this doubt are not listed"
    store.record_steps(task_id, 1, rows)


def doubted(store, task_id, queue="q", kind="k", **doubt):
    store.enqueue(queue=queue, kind=kind, brief={}, task_id=task_id)
    store.claim(queue, "w")
    record(store, task_id, **doubt)


def listed(store, cause=None):
    return [task.task_id for task in all_doubted(store, cause)]


@on_every_engine
def test_doubts_are_grouped_and_dismissed_by_cause(each_engine):
    store = each_engine.store
    doubted(store, "a", names=[f"étape {number}" for number in range(12)])
    doubted(store, "b", each_engine.queue("r"))
    doubted(store, "c", kind="other")
    record(store, "a", "is worse")

    found = store.doubt_groups()
    cause = found.groups[0].cause
    assert (found.count, [each.count for each in found.groups]) == (3, [2, 1, 1])
    assert found.groups[0].queues == {"q": 1, "r": 1}
    assert listed(store, cause) == ["b", "a"]
    assert store.doubted_tasks(after=store.doubted_tasks(limit=2).next).tasks[0].task_id == "a"

    assert store.dismiss_doubts(["a", "b", "c", "none"], cause=cause) == ["a", "b"]
    assert store.dismiss_doubts(["b"]) == store.dismiss_doubts([]) == []
    assert listed(store) == ["c", "a"]
    assert len(store.doubts("b").doubts) == 1

    seen_at = store.counts().as_of
    each_engine.world.pass_seconds(1)
    record(store, "b", names=["later"])
    doubted(store, "d")
    assert store.dismiss_doubts(["b", "d"], until=seen_at) == []
    assert listed(store, cause) == ["d", "b"]


@pytest.mark.costly
def test_retries_and_exports_keep_doubts_and_dismissals(harness, tmp_path):
    store = harness.store
    for task_id in ("open", "dismissed"):
        doubted(store, task_id)
        store.cancel(task_id, "stop")
    store.dismiss_doubts(["dismissed"])
    successors = store.requeue_tasks(["open", "dismissed"]).requeued

    with tessera.open(str(tmp_path / "copy.db")) as copy:
        copy.import_lines(store.export())
        assert listed(copy) == listed(store) == [successors["open"]]


def test_the_count_is_bounded(harness, monkeypatch):
    monkeypatch.setattr(doubts, "TASKS_COUNTED_MAX", 1)
    for task_id in "ab":
        doubted(harness.store, task_id)

    found = harness.store.doubt_groups()
    assert (found.count, found.more) == (1, True)


def test_a_key_reaches_only_its_queues(harness):
    doubted(harness.store, "own")
    doubted(harness.store, "hidden", harness.queue("r"))
    key = harness.key(queues=["q"])
    admin = harness.key(queues=["q"], scopes=["admin"])

    assert (key.doubt_groups().count, listed(key)) == (1, ["own"])
    refused(harness, "scope_denied", key.dismiss_doubts, ["own"])
    refused(harness, "invalid_request", key.doubted_tasks, limit=0)
    refused(harness, "invalid_request", admin.dismiss_doubts, ["own"], until="soon")
    assert admin.dismiss_doubts(["own", "hidden"]) == ["own"]


def test_a_workspaces_key_sees_no_doubts(harness):
    set_up_workspace(harness.store)
    task_id = put(harness.store)
    key = agents_key(harness.store)
    won(key)
    record(key, task_id)

    assert (listed(harness.store), listed(key)) == ([task_id], [])
