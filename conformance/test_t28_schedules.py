"""T28: a schedule creates one task for each of its wall-clock slots."""

from __future__ import annotations

from datetime import datetime, timedelta

from conformance.audit import audit
from conformance.bench import Bench, code_of, together

FAR = 10_000_000  # an interval in seconds so long that no slot is due during a test


def test_each_slot_creates_one_task(bench: Bench) -> None:
    """Concurrent claims and reaps create exactly one task per slot, with the slot's id."""
    queue = bench.queue()
    task = {"queue": queue, "kind": "work", "brief": {"do": "it"}, "priority": 3}
    schedule = bench.client.define_schedule(
        bench.name("s"), task=task, every_seconds=1, missed="all", overlap="allow"
    )
    for _ in range(2):
        bench.pass_seconds(1.3)
        together(4, lambda n: bench.client.claim(queue, "w") if n % 2 else bench.client.reap())
    bench.client.pause_schedule(schedule.name)
    created = bench.tasks(queue)
    ids = [task.task_id for task in created]
    assert schedule.next_at is not None
    first = datetime.fromisoformat(schedule.next_at)
    slots = [first + timedelta(seconds=number) for number in range(len(ids))]
    assert sorted(ids) == [f"{schedule.name}:{slot:%Y-%m-%dT%H:%M:%SZ}" for slot in slots]
    assert len(ids) >= 2
    assert len([event for event in bench.log() if event.type == "enqueued"]) == len(ids)
    assert (created[0].brief, created[0].priority) == ({"do": "it"}, 3)
    audit(bench)


def test_overlap_policies(bench: Bench) -> None:
    """If the previous run is unfinished, the next waits, is skipped, cancels it or runs alongside it."""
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
    assert [bench.state(item) for item in twice["cancel"]] == ["cancelled", "ready"]
    assert [bench.state(item) for item in twice["allow"]] == ["ready", "ready"]
    audit(bench)


def test_schedule_can_be_updated_and_removed(bench: Bench) -> None:
    """An update keeps omitted fields. An invalid update is rejected and changes nothing."""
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
    assert name not in [item.name for item in bench.client.schedules()]
    assert code_of(lambda: bench.client.run_schedule(name)) == "not_found"
    audit(bench)


def test_overlap_is_detected_past_cancelled_and_requeued_runs(bench: Bench) -> None:
    """The unfinished run is found however many runs were cancelled or requeued since."""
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


def test_overlap_is_detected_past_a_run_that_was_requeued_and_then_cancelled(bench: Bench) -> None:
    """A requeued run has a new id, but still belongs to its schedule."""
    queue, name = bench.queue(), bench.name()
    bench.client.define_schedule(name, task={"queue": queue, "kind": "k", "brief": {}}, cron="0 0 29 2 *")
    first, second = (bench.client.run_schedule(name) for _ in range(2))
    bench.client.cancel_tasks([second], "a mistake")
    again = bench.client.requeue_tasks([second]).requeued[second]
    third = bench.client.run_schedule(name)
    assert bench.task(third).depends_on == [again]
    bench.client.cancel_tasks([again, third], "not needed")
    assert bench.task(bench.client.run_schedule(name)).depends_on == [first]
    bench.client.remove_schedule(name)
    audit(bench)
