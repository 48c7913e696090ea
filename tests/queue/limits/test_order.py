"""The store keeps the order of tasks for every claimer: needs, retries, locks and Python tasks."""

from __future__ import annotations

import pytest

from tessera.changes.change import Ending
from tessera.changes.events import Merged, Stopped, Submitted
from tessera.changes.stored import Landed
from tessera.core import needs, task_addresses
from tessera.core.errors import InvalidRequest, InvalidState, StaleLease
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.testing import temporary_store
from tests.queue.limits.scene import on_every_engine

pytestmark = on_every_engine


def end(scene, name, how):
    """Let a queued task fail, or cancel it."""
    if how == "cancelled":
        scene.store.cancel(scene.id(name), "No.")
    else:
        assert scene.claim() == [name]
        scene.store.submit(scene.id(name), 1, None, scene.id(name), ok=False, error="Disk full", retry=False)


def finish(scene, output=None, queue=None):
    lease = scene.store.claim(queue or scene.queue, "w")
    scene.store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)
    return lease


def question(scene, name):
    (asked,) = scene.store.questions(scene.id(name), open=True).questions
    return asked


def put_steps(scene):
    scene.put("backup", title="Back up")
    scene.put("purge", needs=[scene.id("backup")])


@pytest.mark.parametrize("how", ["failed", "cancelled"])
def test_a_task_is_blocked_until_it_is_told_to_run(scene, how):
    put_steps(scene)
    scene.put("report", depends_on=[scene.id("purge")])
    end(scene, "backup", how)
    assert scene.store.backlog(scene.queue, obstacles=True).blocked == 2

    for answer in (needs.RECHECK, needs.RUN):
        assert scene.claim() == []
        asked = question(scene, "purge")
        assert f'"Back up" ({scene.id("backup")}), which' in asked.question
        assert how in asked.question
        assert (asked.purpose, asked.subject) == ("dependency", {"task": scene.id("backup")})
        scene.store.answer(asked.question_id, answer)

    lease = finish(scene)
    assert (lease.task_id, lease.attempts, lease.inputs) == (scene.id("purge"), 1, [])


def test_a_task_that_is_added_after_the_failure_is_blocked(scene):
    scene.put("backup")
    end(scene, "backup", "failed")
    scene.put_all([scene.spec(f"purge{n}", needs=[scene.id("backup")]) for n in range(3)])
    scene.put("other")

    assert [each.task_id for each in scene.store.claimable(scene.queue)] == [scene.id("other")]
    assert scene.claim(10) == ["other"]
    assert scene.store.backlog(scene.queue, obstacles=True).blocked == 3


def test_a_retry_unblocks_and_its_undo_blocks_again(scene):
    put_steps(scene)
    end(scene, "backup", "failed")
    change_id = scene.store.requeue_tasks([scene.id("backup")]).change_id
    assert scene.store.task(scene.id("purge")).wait_reason == "dependencies"
    assert scene.store.questions(scene.id("purge"), open=True).questions == []
    scene.store.undo_change(change_id)
    assert "was cancelled" in question(scene, "purge").question

    scene.store.requeue(scene.id("backup"))
    finish(scene, "second try")
    lease = finish(scene)
    assert ([each.output for each in lease.dependencies], lease.inputs) == (["second try"], [])


@pytest.mark.parametrize(("failing", "runs"), [("lint", True), ("backup", False)])
def test_only_the_needed_dependencies_must_succeed(scene, failing, runs):
    scene.put(failing)
    scene.put("backup" if runs else "lint")
    scene.put("purge", needs=[scene.id("backup")], depends_on=[scene.id("lint")])
    end(scene, failing, "failed")
    scene.store.cancel(scene.store.requeue(scene.id(failing)), "No.")
    finish(scene)

    assert scene.claim() == ["purge"] * runs
    assert task_addresses.shown_labels(scene.store.task(scene.id("purge")).labels) == {}


def test_too_many_others_are_refused(scene):
    names = [f"t{n}" for n in range(needs.OTHERS_MAX + 2)]
    scene.put_all([scene.spec(name) for name in names])
    first, *others = map(scene.id, names)
    scene.put("fits", needs=[first], depends_on=others[1:])
    with pytest.raises(InvalidRequest, match="at most 12 may only have to end"):
        scene.put("step", needs=[first], depends_on=others)


def test_a_retried_or_copied_task_still_needs_the_same(scene):
    put_steps(scene)
    end(scene, "purge", "cancelled")
    end(scene, "backup", "cancelled")
    scene.store.requeue_tasks([scene.id("purge")])
    scene.store.rerun(scene.id("purge"))

    assert scene.claim() == []
    assert scene.store.backlog(scene.queue, obstacles=True).blocked == 2


@pytest.mark.parametrize("lands", [True, False])
def test_a_teams_work_must_land(scene, lands):
    def report(event, **addressing):
        lease = scene.store.claim(scene.queue, "w", **addressing)
        scene.store.advance_code_change(lease.task_id, event, lease.fencing_token)

    put_steps(scene)
    report(Submitted(None, lands=True))
    assert scene.claim() == []
    ending = Merged(Landed("beef", "main", "b")) if lands else Stopped(Ending.REJECTED, "not wanted")
    report(ending, addresses=[DEFAULT_LANDER])

    assert scene.claim() == ["purge"] * lands
    assert lands or "was cancelled" in question(scene, "purge").question


def test_an_imported_task_waits_for_a_dependency_that_was_left_out(scene):
    other = scene.store.define_queue(f"{scene.queue}.other").name
    scene.put("backup", queue=other)
    scene.put("purge", needs=[scene.id("backup")])
    finish(scene, queue=other)
    with temporary_store(scene.world) as copy:
        copy.import_lines(scene.store.export([scene.queue]))

        assert copy.claim(scene.queue, "w") is None
        assert "not in this store" in copy.task(scene.id("purge")).park_reason


def test_a_blocked_task_survives_an_export(scene):
    put_steps(scene)
    end(scene, "backup", "failed")
    with temporary_store(scene.world) as copy:
        copy.import_lines(scene.store.export([scene.queue]))
        assert copy.claim(scene.queue, "w") is None
        copy.requeue(scene.id("backup"))

        assert copy.task(scene.id("purge")).wait_reason == "dependencies"
        assert copy.verify().ok


@pytest.mark.parametrize("labels", [needs.mark(1), {needs.LABEL: "2"}])
def test_neither_a_marked_child_nor_a_users_label_blocks(scene, labels):
    """Version 0.7 passes the mark on, and reserves no such key."""
    scene.put("parent")
    scene.claim()
    scene.store.split(scene.id("parent"), 1, [{"task_id": scene.id("child"), "brief": {}, "labels": labels}])
    scene.put("own", labels={needs.LABEL: "gpu"})

    assert sorted(scene.claim(2)) == ["child", "own"]


@pytest.mark.parametrize("fields", [{}, {"alone": ["db"]}, {"delay_seconds": 5}])
def test_an_undo_restores_the_order(scene, fields):
    scene.put("first")
    scene.put("second", depends_on=[scene.id("first")], **fields)
    undone = scene.store.undo_change(scene.store.cancel_tasks([scene.id("first")], "Oops").change_id)
    scene.world.pass_seconds(5)

    assert not undone.warnings
    (lease,) = scene.store.claim_batch(scene.queue, "w", 2)
    scene.store.submit(lease.task_id, 1, "result", lease.task_id)
    assert [each.output for each in finish(scene).dependencies] == ["result"]


def test_a_queued_parent_waits_for_the_retry_of_its_child(scene):
    scene.put("parent")
    scene.claim()
    scene.store.split(scene.id("parent"), 1, [{"task_id": scene.id("child"), "brief": {}}])
    end(scene, "child", "failed")
    scene.store.requeue(scene.id("child"))

    finish(scene, "result")
    assert [each.output for each in finish(scene).children] == ["result"]


@pytest.mark.parametrize("mode", ["alone", "uses"])
@pytest.mark.parametrize("stop", ["release", "submit", "expiry"])
def test_a_cancelled_task_keeps_its_lock_until_it_has_stopped(scene, mode, stop):
    first = scene.id("first")
    scene.put("first", **{mode: ["db"]})
    scene.put("second", alone=["db"])
    assert scene.claim_all() == ["first"]
    scene.store.cancel(first, "No.")
    scene.world.pass_seconds(3_590)
    with pytest.raises(StaleLease):
        scene.store.heartbeat(first, 1)
    with pytest.raises(InvalidState, match="holds its locks"):
        scene.store.erase_tasks([first])
    assert scene.claim() == []
    assert scene.store.verify().ok

    if stop == "expiry":
        scene.world.pass_seconds(10)
    else:
        with pytest.raises(StaleLease):
            scene.store.release(first, 1) if stop == "release" else scene.store.submit(first, 1, None, first)
    assert scene.claim() == ["second"]


def test_a_cancelled_child_keeps_its_lock(scene):
    scene.put("parent")
    scene.claim()
    scene.store.split(scene.id("parent"), 1, [{"task_id": scene.id("child"), "brief": {}, "alone": ["db"]}])
    scene.claim()
    scene.put("second", alone=["db"])
    scene.store.cancel(scene.id("parent"), "No.")
    assert scene.claim() == []

    scene.world.pass_seconds(3_600)
    scene.store.reap()
    assert scene.claim() == ["second"]


@pytest.mark.parametrize("fields", [{}, {"uses": ["db"]}])
@pytest.mark.parametrize("kinds", [None, ["pay", "k"]])
def test_a_program_gets_other_tasks_but_no_python_task_with_steps(scene, fields, kinds):
    for name, kind, step_kind in (("pipeline", "pay", "internal"), ("script", "k", "step")):
        scene.put(name, kind=kind, **fields)
        scene.claim(kinds=[kind])
        scene.store.record_steps(
            scene.id(name), 1, [{"key": "a", "name": "a", "kind": step_kind, "output": 1}]
        )
        scene.store.release(scene.id(name), 1)

    assert scene.claim(5, kinds=kinds, runner="program") == ["script"]
    assert scene.store.claimable(scene.queue, runner="swarm") == []
    assert scene.store.backlog(scene.queue, obstacles=True).python_tasks == 1
    assert scene.claim() == ["pipeline"]
