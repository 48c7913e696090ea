"""Cancelling a task cancels the parts that were delegated for it."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import tessera
from tessera.core.errors import StaleLease
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.queue.lifecycle import endings
from tests.queue.addresses.conftest import on_every_engine
from tests.system.cloudflare.production import is_write, production

CHILD = {"kind": "k", "brief": {}}


def delegate(harness, whole, task_id, queue="q", **fields):
    return harness.enqueue(queue, task_id=task_id, sender="lead", labels={ORIGIN: origin_of(whole)}, **fields)


def reasons(harness, *task_ids):
    return [harness.store.task(task_id).cancel_reason for task_id in task_ids]


def part_of(task_id):
    return f"It was part of {task_id}, which was cancelled"


def child_with_part(harness):
    """Lease `t` and its-child `c`, for which `part` was delegated."""
    harness.leased(task_id="t")
    harness.store.update_waits("t", 1, children=[CHILD | {"task_id": "c", "group": "g"}], groups=["g"])
    harness.claim()
    delegate(harness, "c", "part")


@on_every_engine
@pytest.mark.parametrize("state", ["leased", "released", "parked"])
@pytest.mark.parametrize("way", ["cancel", "in bulk", "deadline"])
def test_a_part_is_cancelled_whoever_holds_its_task(team, state, way):
    store = team.store
    team.leased(task_id="t", cancel_after_seconds=5)
    delegate(team, "t", "part", recipient="codex")
    delegate(team, "another", "other")
    match state:
        case "released":
            store.release("t", 1)
        case "parked":
            store.park("t", 1, "Which year?")
    match way:
        case "cancel":
            store.cancel("t", "Not needed.")
        case "in bulk":
            assert store.cancel_tasks(["t"]).descendants == 1
        case "deadline":
            team.world.pass_seconds(11)
            store.reap()

    assert reasons(team, "part", "other") == [part_of("t"), None]
    assert [task.state for task in store.sent_tasks("lead").tasks] == ["cancelled", "ready"]
    assert team.claim(addresses=["codex"]).task_id == "other"


@on_every_engine
def test_children_and_parts_are_followed_to_any_depth(team):
    store = team.store
    team.leased(task_id="t")
    store.split("t", 1, [CHILD | {"task_id": "child"}])
    team.claim()
    delegate(team, "child", "done")
    team.ok(team.claim())
    delegate(team, "child", "part")
    team.claim()
    store.split("part", 1, [CHILD | {"task_id": "its-child"}])
    team.claim()
    delegate(team, "its-child", "last")
    lease = team.claim()
    store.cancel("t", "Not needed.")

    assert reasons(team, "child", "done", "part", "its-child", "last") == [
        "Not needed.", None, part_of("child"), part_of("child"), part_of("its-child"),
    ]  # fmt: skip
    with pytest.raises(StaleLease):
        team.ok(lease)


@on_every_engine
@pytest.mark.parametrize("way", ["parent ends", "parent stops waiting"])
def test_the_part_of_a_child_that_its_parent_gives_up(team, way):
    child_with_part(team)
    if way == "parent ends":
        team.store.submit("t", 1, None, "key")
    else:
        team.store.update_waits("t", 1, cancel=["g"])

    assert reasons(team, "part") == [part_of("c")]


@on_every_engine
@pytest.mark.parametrize(("ok", "state"), [(True, "done"), (False, "cancelled")])
def test_a_part_that_is_submitted_together_with_the_parent(team, ok, state):
    child_with_part(team)
    team.claim()
    own = {"ok": True} if ok else {"ok": False, "error": "No."}
    submits = [{"task_id": "t"}, {"task_id": "part", **own}]
    team.store.submit_batch([each | {"fencing_token": 1, "idempotency_key": team.name()} for each in submits])

    assert [team.state("c"), team.state("part")] == ["cancelled", state]


@on_every_engine
def test_dependents_are_released_unless_they_are_parts_too(team):
    team.leased(task_id="t")
    delegate(team, "t", "part")
    delegate(team, "t", "review", depends_on=["part"])
    team.enqueue(task_id="other", depends_on=["t", "part", "review"])
    team.store.cancel("t", "Not needed.")

    assert [team.state("review"), team.state("other")] == ["cancelled", "ready"]


@on_every_engine
def test_forged_labels_close_no_circle(team):
    for whole, task_id in ("ba", "ab", "cc"):
        delegate(team, whole, task_id)
        team.claim()

    assert team.store.cancel_tasks(["a", "c"]).descendants == 1
    assert team.counts().cancelled == 3


def test_a_parent_that_poses_as_a_part_of_its_child_survives_it(team):
    delegate(team, "c", "t")
    lease = team.claim()
    team.store.update_waits("t", 1, children=[CHILD | {"task_id": "c", "group": "g"}])
    team.claim()
    team.store.update_waits("t", 1, cancel=["g"])
    team.ok(lease)

    assert [team.state("t"), team.state("c")] == ["done", "cancelled"]


def test_the_retry_of_a_part_is_a_part(team):
    team.leased(task_id="t")
    team.store.cancel(delegate(team, "t", "part"), "By mistake.")
    (successor,) = team.store.requeue_tasks(["part"]).requeued.values()
    team.store.cancel("t", "Not needed.")

    assert reasons(team, "part", successor) == ["By mistake.", part_of("t")]


def test_a_key_cancels_parts_in_queues_that_it_cannot_access(team):
    team.leased(task_id="t")
    delegate(team, "t", "part", team.queue("private"))
    team.key(queues=["q"]).cancel("t", "Not needed.")

    assert team.state("part") == "cancelled"


def test_an_undo_restores_the_parts_with_their_children(team):
    team.leased(task_id="t")
    delegate(team, "t", "part")
    team.claim()
    team.store.split("part", 1, [CHILD])
    delegate(team, "t", "named")
    change = team.store.cancel_tasks(["t", "named"], "By mistake.")

    assert reasons(team, "named", "part") == ["By mistake.", part_of("t")]
    undone = team.store.undo_change(change.change_id)
    assert ({"t", "named", "part"} - undone.requeued.keys(), undone.passed_over) == (set(), {})
    assert (team.counts().ready, team.counts().waiting) == (3, 1)


def test_a_durable_part_is_cleaned_up_and_its_clean_up_is_not_a_part(team):
    team.leased(task_id="t")
    for task_id in ("earlier", "part"):
        delegate(team, "t", task_id)
        team.claim()
        team.store.record_steps(task_id, 1, [{"key": "format", "name": "format", "kind": "internal"}])
    team.store.cancel("earlier", "Too slow.")
    team.store.cancel("t", "Not needed.")

    assert [team.state(endings.cleanup_id(task_id)) for task_id in ("earlier", "part")] == ["ready", "ready"]
    assert team.store.steps(endings.cleanup_id("part")).steps[-1].output["reason"] == part_of("t")


def test_a_schedule_that_replaces_its_task_cancels_the_parts(team):
    team.store.define_schedule("s", task={"queue": "q", **CHILD}, every_seconds=3_600, overlap="cancel")
    team.world.pass_seconds(3_600)
    task_id = team.claim().task_id
    delegate(team, task_id, "part")
    team.world.pass_seconds(3_600)
    team.store.reap()

    assert (reasons(team, "part"), team.story("part")) == ([part_of(task_id)], ["enqueued", "cancelled"])


@pytest.mark.parametrize("url", ["postgres"], indirect=True)
def test_parts_may_be_submitted_during_the_cancellation(team, url):
    def submit(store, lease):
        with suppress(StaleLease):
            store.submit(lease.task_id, 1, None, lease.task_id)

    with tessera.open(url, runtime=team.world.runtime()) as other, ThreadPoolExecutor(4) as threads:
        for _ in range(20):
            task_id = team.leased().task_id
            parts = [delegate(team, task_id, team.name()) for _ in range(3)]
            team.enqueue(depends_on=parts, recipient="nobody")
            calls = [threads.submit(submit, other, lease) for lease in team.store.claim_batch("q", "w", 3)]
            team.store.cancel(task_id, "Not needed.")
            assert [call.result() for call in calls] == [None] * 3

    counts = team.counts()
    assert (counts.ready, counts.done + counts.cancelled) == (20, 80)


@pytest.mark.parametrize("url", ["d1"], indirect=True)
def test_d1_reads_parts_ahead_and_notices_a_new_one(team, url):
    for task_id in ("plain", "t"):
        team.leased(task_id=task_id)

    def add_part(body):
        if is_write(body):
            proxy.intercept = lambda _: None
            delegate(team, "t", "part")

    with production(url) as proxy, tessera.open(proxy.url, runtime=team.world.runtime()) as store:
        proxy.requests = 0
        store.cancel("plain", "Not needed.")
        assert proxy.requests == 2
        proxy.intercept = add_part
        store.cancel("t", "Not needed.")

    assert team.state("part") == "cancelled"


@pytest.mark.parametrize(("leased", "queries"), [(0, 0), pytest.param(10_000, 1, marks=pytest.mark.costly)])
def test_a_family_needs_one_query_at_most(harness, leased, queries):
    harness.enqueue(task_id="t")
    if leased:
        harness.store.fan_out("t", harness.claim().fencing_token, [CHILD] * leased)
        while harness.store.claim_batch("q", "w", 100):
            pass
    statements = []
    connection = harness.store.door._engine._writer.connection
    connection.exec_trace = lambda _, sql, __: not statements.append(sql)
    harness.store.cancel("t", "Not needed.")
    connection.exec_trace = None

    assert len([sql for sql in statements if "sent_tasks" in sql]) == queries
