"""T28: a schedule makes one task for each of its slots, by the wall clock."""

from __future__ import annotations

from datetime import datetime, timedelta

from conformance.audit import audit
from conformance.bench import Bench, code_of, together

FAR = 10_000_000  # seconds between two slots, so that none comes during a test


def test_each_slot_has_one_task_however_many_look(bench: Bench) -> None:
    """Claims and reaps meet the slots of every second. Each slot has one task, under the slot's id."""
    queue = bench.queue()
    task = {"queue": queue, "kind": "work", "brief": {"do": "it"}, "priority": 3}
    schedule = bench.client.define_schedule(
        bench.name("s"), task=task, every_seconds=1, missed="all", overlap="allow"
    )
    for _ in range(2):
        bench.pass_seconds(1.3)
        together(4, lambda n: bench.client.claim(queue, "w") if n % 2 else bench.client.reap())
    bench.client.pause_schedule(schedule.name)
    made = bench.tasks(queue)
    ids = [task.task_id for task in made]
    assert schedule.next_at is not None
    first = datetime.fromisoformat(schedule.next_at)
    slots = [first + timedelta(seconds=number) for number in range(len(ids))]
    assert sorted(ids) == [f"{schedule.name}:{slot:%Y-%m-%dT%H:%M:%SZ}" for slot in slots]
    assert len(ids) >= 2
    assert len([line for line in bench.log() if line.type == "enqueued"]) == len(ids)
    assert (made[0].brief, made[0].priority) == ({"do": "it"}, 3)
    audit(bench)


def test_a_run_that_has_not_ended(bench: Bench) -> None:
    """The next task waits for its end, is not made, takes its place, or goes beside it, as is wished."""
    queue = bench.queue()
    task = {"queue": queue, "kind": "work", "brief": {}}
    twice = {}
    for overlap in ("wait", "skip", "cancel", "allow"):
        name = bench.client.define_schedule(
            bench.name("s"), task=task, every_seconds=FAR, overlap=overlap
        ).name
        twice[overlap] = [bench.client.run_schedule(name) for _ in range(2)]
    assert bench.task(twice["wait"][1]).depends_on == [twice["wait"][0]]
    assert twice["skip"][0] == twice["skip"][1]
    assert [bench.state(one) for one in twice["cancel"]] == ["cancelled", "ready"]
    assert [bench.state(one) for one in twice["allow"]] == ["ready", "ready"]
    audit(bench)


def test_a_schedule_is_changed_in_part_and_removed(bench: Bench) -> None:
    """What is left out stays. What cannot be is refused and changes nothing."""
    queue, other, name = bench.queue(), bench.queue(), bench.name("s")
    task = {"queue": queue, "kind": "work", "brief": {"do": "it"}, "priority": 3}
    bench.client.define_schedule(name, task=task, every_seconds=FAR, missed="none")
    changed = bench.client.define_schedule(
        name, cron="30 2 * * *", timezone="Europe/Berlin", task={"queue": other, "priority": None}
    )
    assert (changed.cron, changed.every_seconds, changed.missed) == ("30 2 * * *", None, "none")
    assert changed.task == {"queue": other, "kind": "work", "brief": {"do": "it"}}
    wrong = (
        {"cron": "30 2 * *"},
        {"cron": "61 * * * *"},
        {"cron": "0 0 31 2 *"},
        {"timezone": "Berlin"},
        {"cron": "0 0 * * *", "every_seconds": 5},
        {"task": {"task_id": "a"}},
        {"task": {"priority": "high"}},
    )
    for given in wrong:
        assert code_of(lambda given=given: bench.client.define_schedule(name, **given)) == "invalid_request"
    assert code_of(lambda: bench.client.define_schedule(name, task={"queue": bench.name()})) == "not_found"
    assert code_of(lambda: bench.client.define_schedule(bench.name(), cron="0 0 * * *")) == "not_found"
    assert changed in bench.client.schedules()

    assert bench.client.pause_schedule(name).next_at is None
    assert bench.client.resume_schedule(name) == changed
    bench.client.remove_schedule(name)
    assert name not in [one.name for one in bench.client.schedules()]
    assert code_of(lambda: bench.client.run_schedule(name)) == "not_found"
    audit(bench)


def test_what_overlaps_is_found_behind_cancelled_and_requeued_tasks(bench: Bench) -> None:
    """However many there are."""
    queue, name = bench.queue(), bench.name()
    bench.client.define_schedule(name, task={"queue": queue, "kind": "k", "brief": {}}, cron="0 0 29 2 *")
    first, *between = (bench.client.run_schedule(name) for _ in range(12))
    bench.client.cancel_tasks(between, "too many")
    for _ in range(10):
        undone = bench.client.undo_change(bench.client.cancel_tasks([first], "a slip").change_id)
        first = undone.requeued[first]
    assert bench.task(bench.client.run_schedule(name)).depends_on == [first]
    assert bench.task(bench.client.requeue_tasks(between[:1]).requeued[between[0]]).depends_on == [first]
    bench.client.remove_schedule(name)
    audit(bench)
