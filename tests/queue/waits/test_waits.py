"""Groups, questions, suspension and clean-up, on every engine."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import tessera
from tessera.errors import Forbidden, InvalidRequest, InvalidState, NotFound, StaleLease
from tessera.queue.lifecycle.endings import cleanup_id
from tests.queue.waits.family import Family, asking
from tests.support.harness import LAPSE
from tests.support.long_runs import LONG


def test_only_a_complete_listed_group_wakes_the_parent(family: Family) -> None:
    request: dict[str, Any] = {"children": family.children(g="abc", h="d", other="e"), "groups": ["g", "h"]}
    assert family.update(**request) == family.update(**request)
    family.finish("a")
    assert (family.view.state, family.view.pending_children) == ("leased", 4)
    assert family.update(**request, suspend=True) == family.update(**request, suspend=True)
    family.finish("eb")
    assert (family.view.state, family.view.wait_reason) == ("waiting", "children")
    family.finish("c", ok=False)
    family.world.pass_seconds(1)
    family.wake()

    waits = family.update(groups=["g", "h", "unknown"])

    ended_at = family.store.task(family.child("c")).updated_at
    assert [(each.size, each.ended_at) for each in waits.groups] == [(3, ended_at), (1, None), (0, waits.now)]
    assert family.states("h", "g") == ["done", "done", "dead", "ready"]


def test_waking_on_all_groups(family: Family) -> None:
    family.update(children=family.children(g="a", h="b", i="c"))
    family.finish("a")
    family.update(groups=["g", "h", "i"], suspend=True, wake_on_all=True)
    family.finish("b")
    assert family.view.state == "waiting"
    family.store.cancel(family.child("c"), "not needed")
    assert family.view.state == "ready"


def test_a_timer_wakes_a_parent_which_can_then_wait_for_other_groups(family: Family) -> None:
    family.update(children=family.children(g="a", h="bc"), groups=["g", "h"], suspend=True, wake_in=5)
    assert family.view.resume_at is not None
    family.world.pass_seconds(5)
    family.wake()
    family.finish("b")
    family.update(groups=["h"], suspend=True)
    family.finish("a")
    assert family.view.state == "waiting"
    family.finish("c")
    family.wake()
    family.update(groups=["h"], suspend=True, wake_in=60)
    family.wake()
    family.update(suspend=True, wake_in=60)
    assert (family.view.state, family.view.failures) == ("ready", 0)
    assert family.view.not_before is not None


def test_existing_children_join_groups_and_can_be_dependencies(family: Family) -> None:
    a, b, c = family.children(g="abc")
    family.worker.fan_out(family.id, 1, [{"task_id": a["task_id"], "kind": "a", "brief": {}}])
    family.finish("a")
    family.wake()
    family.update(children=family.children(old="b"))

    waits = family.update(children=[a, b, {**c, "after": [0, 1]}], groups=["g", "old"])

    assert [group.size for group in waits.groups] == [3, 0]
    assert family.states("g") == ["done", "ready", "waiting"]
    family.finish("bc")


def test_cancelling_groups(family: Family) -> None:
    family.update(children=family.children(g="ab", h="c"))
    family.finish("a")
    (grandchild,) = family.worker.split(family.claim("b").task_id, 1, [{"brief": {}}])

    waits = family.update(children=family.children(g="d"), cancel=["g", "unknown"], groups=["g"])

    assert (waits.groups[0].size, waits.groups[0].ended_at) == (2, waits.now)
    assert family.states("g", "h") == ["done", "cancelled", "ready"]
    assert (family.store.task(grandchild).state, family.view.pending_children) == ("cancelled", 1)


def test_results_have_pages_and_exact_values(family: Family) -> None:
    family.update(children=family.children(g="abc"))
    for name, keys in {"a": ["x", "result:1"], "b": ["result:1", "x"], "c": ["result:1"]}.items():
        lease = family.claim(name)
        family.record(*keys, lease=lease, output=[name])
        family.submit(lease, ok=name != "c")

    first = family.worker.group_results(family.id, ["g", "g"], limit=2)
    last = family.worker.group_results(family.id, ["g"], first.cursor)

    found = [(each.output, each.exact and each.exact.output) for each in first.children + last.children]
    assert (found, first.more, last.more) == ([("a", ["a"]), ("b", None), (None, None)], True, False)


def test_steps_from_the_last_key_with_a_prefix(family: Family) -> None:
    family.record("a", "mark:01", "mark:02", "mark;", "z")
    for prefix, after, count in (("mark:", 0, 3), ("mark:", 4, 1), ("none", 0, 5)):
        assert len(family.worker.steps(family.id, after, from_last=prefix).steps) == count


@pytest.mark.parametrize("state", ["leased", "waiting"])
def test_a_requeued_child_stays_in_its_group(family: Family, state: str) -> None:
    family.update(children=family.children(g="ab"), groups=["g"], suspend=state == "waiting")
    family.finish("a", ok=False)
    assert not family.store.requeue_tasks([family.child("a")]).warnings
    family.finish("b")
    assert (family.view.state, family.states("g")) == (state, ["ready", "done"])
    family.update(children=family.children(g="ab"), groups=["g"], suspend=True)
    family.finish("a")
    assert family.view.state == "ready"


def test_a_dead_parent_continues_with_its_groups_and_questions(family: Family) -> None:
    family.update(children=family.children(g="ab", h="c"), questions=asking("x", "y"))
    family.update(cancel=["h"])
    family.finish("a")
    asked = family.open_questions()
    family.store.answer(asked.pop("x"), 1)
    family.submit(family.lease, ok=False)
    assert (family.states("g"), family.open_questions()) == (["done", "cancelled"], {})

    family.store.requeue(family.id)
    family.wake()

    assert family.states("g", "h") == ["done", "ready", "cancelled"]
    waits = family.update(children=family.children(g="ab"), questions=asking("x", "y"))
    assert [(each.key, each.answer) for each in waits.answers] == [("x", 1)]
    assert (family.open_questions(), family.view.parks) == (asked, 2)
    family.update(groups=["g"], questions=asking("y"), suspend=True)
    family.finish("b")
    assert family.view.state == "ready"


@pytest.mark.parametrize("ok", [True, False])
def test_a_parent_and_its_children_end_in_one_batch(family: Family, ok: bool) -> None:
    family.update(children=family.children(g="abc"))
    outcomes = {family.id: ok, family.claim("a").task_id: True, family.claim("b").task_id: False}
    family.worker.submit_batch(
        {"task_id": task_id, "fencing_token": 1, "output": 1, "idempotency_key": task_id, "ok": succeeds}
        for task_id, succeeds in outcomes.items()
    )
    assert family.states("g") == ["done", *["cancelled" if ok else "ready"] * 2]


@pytest.mark.parametrize("resets", [True, False])
def test_the_leases_of_a_parent_and_its_children_lapse_together(family: Family, resets: bool) -> None:
    family.submit(family.lease, ok=False, retry=True)
    family.wake()
    family.update(children=family.children(g="abc"), reset_failures=resets)
    family.submit(family.claim("a"), ok=False, retry=True)
    family.claim("a")
    family.worker.register_job(family.claim("b").task_id, 1, family.child("job"), "model")
    family.worker.release(family.claim("c").task_id, 1, delay_seconds=1)
    family.world.pass_seconds(LAPSE)
    family.store.reap()

    assert (family.view.state, family.view.failures) == (("ready", 1) if resets else ("dead", 2))
    assert family.states("g") == ["dead", *["ready" if resets else "cancelled"] * 2]


def test_questions_are_answered_in_any_order_and_state(family: Family) -> None:
    family.update(questions=asking(*"wxyz", schema={"type": "integer"}), suspend=True)
    asked = family.open_questions()
    view = family.view
    assert (list(asked), view.wait_reason, view.park_reason, view.parks) == ([*"wxyz"], "input", "w", 1)
    with pytest.raises(Forbidden):
        family.worker.resume(family.id, 1)
    with pytest.raises(InvalidRequest):
        family.store.resume(family.id, "one")

    family.store.answer(asked["z"], 4)
    assert family.store.resume(family.id, 3, park=3).state == "ready"
    family.wake()
    assert family.store.resume(family.id, 1).state == "leased"

    assert {each.key: each.answer for each in family.update(suspend=True).answers} == {"w": 1, "y": 3, "z": 4}
    family.wake()
    family.update(questions=asking("x"), suspend=True)
    with pytest.raises(InvalidState, match="already resumed"):
        family.store.resume(family.id, 5, park=4)
    assert (family.lease.inputs, family.view.park_reason) == ([], "x")


def test_questions_expire_and_are_withdrawn_and_reopened(family: Family) -> None:
    questions = (
        asking("past", expires_in=-1) + asking("soon", expires_in=5) + asking("late", expires_in=1e300)
    )
    family.update(questions=questions, suspend=True, wake_in=5)
    asked = family.open_questions()
    assert (list(asked), family.view.park_reason) == (["soon", "late"], "soon")
    family.world.pass_seconds(5)
    family.wake()
    family.update(questions=questions[:2])

    assert family.open_questions() == {}
    for key, cause in (("soon", "deadline"), ("late", "no longer waits")):
        with pytest.raises(InvalidState, match=cause):
            family.store.answer(asked[key], 1)
    family.update(questions=questions)
    assert family.open_questions() == {"late": asked["late"]}
    assert [each.timed_out for each in family.store.questions(family.id).questions] == [True, True, False]


def test_no_wake_up_is_lost_in_a_race(family: Family, url: str) -> None:
    """Two children end, or an answer arrives, on other connections while the parent suspends."""
    runtime = family.world.runtime
    with (
        tessera.open(url, runtime=runtime()) as one,
        tessera.open(url, runtime=runtime()) as two,
        ThreadPoolExecutor() as pool,
    ):
        for turn in map(str, range(50 if LONG else 5)):
            child = {"brief": {}, "kind": "a", "group": turn}
            family.update(
                children=[{**child, "task_id": family.child(turn + n)} for n in "ab"], questions=asking(turn)
            )
            held = [(store, family.claim("a").task_id) for store in (one, two)]
            ends = [pool.submit(store.submit, task_id, 1, None, task_id) for store, task_id in held]
            family.update(groups=[turn], suspend=True)
            assert all(end.result().ok for end in ends)
            family.wake()
            answered = pool.submit(one.resume, family.id, 1)
            family.update(suspend=True)
            answered.result()
            family.wake()


def test_a_running_task_gets_a_delayed_clean_up_with_its_steps(family: Family) -> None:
    store = family.store
    original = family.id
    blob = family.worker.put_step_blob(original, 1, b"1")
    family.record("format", blobs=[blob], cost_usd=1)
    assert store.cancel(original, "changed plans").state == "cancelled"
    with pytest.raises(StaleLease):
        family.update(suspend=True)
    assert store.claim(family.queue, "w") is None
    family.world.pass_seconds(family.lease.heartbeat_seconds)
    family.wake()

    assert (family.id, family.lease.brief, family.view.requeued_from) == (
        cleanup_id(original),
        {"n": 1},
        None,
    )
    assert store.handover(family.id).title == "Clean up: Trip"
    first, last = family.worker.steps(family.id).steps
    assert (first.key, last.key, last.detail) == ("format", "cancelled", {"type": "cancelled"})
    assert last.output == {"task_id": original, "reason": "changed plans"}
    assert (family.worker.step_blob(family.id, blob), store.jobs(family.id).jobs) == (b"1", [])
    store.cancel(family.id, "enough")
    with pytest.raises(NotFound):
        store.task(cleanup_id(family.id))


@pytest.mark.parametrize("cause", ["cancel", "bulk", "group", "end", "deadline"])
def test_children_that_need_it_are_cleaned_up(family: Family, cause: str) -> None:
    family.update(children=family.children(g="abc"))
    for name in "ab":
        family.record("format", lease=family.claim(name))
        family.worker.update_waits(family.child(name), 1, suspend=True, wake_in=60, needs_cleanup=name == "a")
    if cause == "cancel":
        family.store.cancel(family.id, "stop")
    elif cause == "bulk":
        family.store.cancel_tasks([family.child(name) for name in "abc"], "stop")
    elif cause == "group":
        family.update(cancel=["g"])
    elif cause == "end":
        family.submit(family.lease)
    else:
        family.update(groups=["g"], suspend=True)
        family.store.edit_tasks([family.id], cancel_after_seconds=1)
        family.world.pass_seconds(1)

    (lease,) = family.store.claim_batch(family.queue, "w", 10)
    assert (lease.task_id, lease.parent_id) == (cleanup_id(family.child("a")), None)


def _start_clean_up(family: Family) -> str:
    """Cancel the parent, claim its clean-up task, and return the parent's id."""
    family.record("format")
    family.update(suspend=True, needs_cleanup=True)
    original = family.store.cancel(family.id, "stop").task_id
    family.wake()
    return original


@pytest.mark.parametrize("state", ["cancelled", "dead"])
def test_a_requeue_stops_a_clean_up_that_has_had_no_effect(family: Family, state: str) -> None:
    original = _start_clean_up(family)
    if state == "dead":
        family.submit(family.lease, ok=False)

    assert not family.store.requeue_tasks([original]).passed_over

    assert family.view.state == state
    assert "cannot run again" in str(family.store.requeue_tasks([family.id]).passed_over)


def test_a_task_cannot_continue_after_its_clean_up_began(family: Family) -> None:
    original = _start_clean_up(family)
    family.submit(family.lease, ok=False)
    with pytest.raises(InvalidState, match="needs its recorded steps"):
        family.store.requeue(family.id, from_scratch=True)
    family.store.requeue(family.id)
    family.wake()
    family.record("cleaning")

    assert "from_scratch" in str(family.store.requeue_tasks([original]).passed_over)
    assert not family.store.requeue_tasks([original], from_scratch=True).passed_over
    assert family.view.state == "leased"


def test_a_cleaned_up_child_must_be_restarted_before_its_parent(family: Family) -> None:
    family.update(children=family.children(g="a"))
    family.record("format", lease=family.claim("a"))
    family.submit(family.lease, ok=False)
    family.world.pass_seconds(LAPSE)
    cleanup = family.claim("a")
    family.record("cleaning", lease=cleanup)
    with pytest.raises(InvalidState, match="from_scratch"):
        family.store.requeue(family.id)

    family.store.requeue_tasks([family.child("a")], from_scratch=True)
    family.store.requeue(family.id)
    family.wake()
    family.update(groups=["g"], suspend=True)
    family.finish("a")

    assert (family.view.state, family.states("g")) == ("ready", ["done"])
