"""Schedules on a scripted clock: daylight saving changes, clock jumps and missed slots."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused

TASK = {"queue": "q", "kind": "k", "brief": {}}
HOUR = 3_600


def set_clock(harness: StoreHarness, stamp: str) -> None:
    """Set the wall clock."""
    wanted = int(datetime.fromisoformat(stamp).replace(tzinfo=UTC).timestamp()) * 1_000_000
    harness.world.pass_seconds((wanted - harness.world.now_us) / 1_000_000)


def slots(harness: StoreHarness, name: str = "s") -> list[str]:
    """Return the slots that have a task, taken from the task ids."""
    found = [task.task_id for task in harness.store.tasks("q", limit=1_000).tasks]
    return sorted(task_id.partition(":")[2] for task_id in found if task_id.startswith(f"{name}:"))


@pytest.mark.parametrize(
    ("cron", "day", "expected"),
    [
        # On 28 March clocks in Berlin go from 02:00 to 03:00, at 01:00 UTC.
        ("30 2 * * *", "2027-03-28", ["2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"]),
        ("0 3 * * *", "2027-03-28", ["2027-03-28T01:00:00Z", "2027-03-29T01:00:00Z"]),
        # On 31 October they go from 03:00 back to 02:00, at 01:00 UTC, so 02:30 occurs twice.
        ("30 2 * * *", "2027-10-31", ["2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"]),
        (
            "0 */12 * * *",
            "2027-10-31",
            ["2027-10-30T22:00:00Z", "2027-10-31T11:00:00Z", "2027-10-31T23:00:00Z", "2027-11-01T11:00:00Z"],
        ),
    ],
)
def test_days_on_which_clocks_change(harness: StoreHarness, cron: str, day: str, expected: list[str]) -> None:
    """A slot in a skipped hour runs right after the change, and a slot in a repeated hour runs once."""
    set_clock(harness, f"{day}T00:00:00")
    harness.world.pass_seconds(-3 * HOUR)
    harness.store.define_schedule("s", task=TASK, cron=cron, timezone="Europe/Berlin")
    for _ in range(49 * 2):
        harness.world.pass_seconds(HOUR / 2)
        harness.store.reap()
    assert slots(harness) == expected


def test_a_clock_that_steps_by_an_hour_both_ways(harness: StoreHarness) -> None:
    """Each ten-minute slot gets one task when two processes see the clock jump forward and back."""
    beside = harness.beside()
    set_clock(harness, "2027-06-01T09:00:00")
    harness.store.define_schedule("s", task=TASK, cron="*/10 * * * *", overlap="allow")

    def pass_minutes(minutes: int) -> None:
        for minute in range(minutes):
            harness.world.pass_seconds(60)
            (harness.store, beside)[minute % 2].reap()
            (beside, harness.store)[minute % 2].reap()

    pass_minutes(15)
    harness.world.pass_seconds(HOUR)  # 10:15 by the clock, which is wrong
    pass_minutes(10)
    assert slots(harness)[-2:] == ["2027-06-01T10:10:00Z", "2027-06-01T10:20:00Z"]
    harness.world.pass_seconds(-HOUR)  # 09:25, which is right
    pass_minutes(65)
    assert slots(harness) == [f"2027-06-01T{9 + at // 60:02}:{at % 60:02}:00Z" for at in range(10, 100, 10)]
    beside.close()


@pytest.mark.parametrize(("missed", "late"), [("none", []), ("last", ["12"]), ("all", ["10", "11", "12"])])
def test_missed_slots(harness: StoreHarness, missed: str, late: list[str]) -> None:
    """`missed` decides whether none, the last or all missed slots get a task, and a claim creates them.

    A slot less than a minute late always gets its task. Slots during a pause get none.
    """
    set_clock(harness, "2027-06-01T09:30:00")
    harness.store.define_schedule("s", task=TASK, cron="0 * * * *", missed=missed, overlap="allow")
    set_clock(harness, "2027-06-01T12:30:00")
    harness.store.claim("q", "w")
    assert slots(harness) == [f"2027-06-01T{hour}:00:00Z" for hour in late]
    set_clock(harness, "2027-06-01T13:00:59")
    harness.store.claim("q", "w")
    assert slots(harness)[-1] == "2027-06-01T13:00:00Z"

    harness.store.pause_schedule("s")
    set_clock(harness, "2027-06-01T15:00:01")
    harness.store.reap()
    harness.store.resume_schedule("s")
    harness.store.reap()
    assert slots(harness)[-1] == "2027-06-01T13:00:00Z"


def test_years_of_missed_slots(harness: StoreHarness) -> None:
    """After two idle years, only the last 100 slots are run, immediately."""
    set_clock(harness, "2027-06-01T09:30:00")
    harness.store.define_schedule("s", task=TASK, cron="* * * * *", missed="all")
    set_clock(harness, "2029-06-01T09:30:00")
    harness.store.reap()
    assert (slots(harness)[0], len(slots(harness))) == ("2029-06-01T07:51:00Z", 100)


def test_a_task_that_can_no_longer_be_made(harness: StoreHarness) -> None:
    """An event records why a slot has no task, and the schedule continues."""
    harness.queue("other")
    harness.store.define_schedule("s", task={**TASK, "queue": "other"}, every_seconds=HOUR)
    harness.store.define_workspace("ws_a", "A")
    harness.store.assign_queue("ws_a", "other")
    seq = harness.seq()
    harness.world.pass_seconds(HOUR)
    harness.store.reap()
    (line,) = harness.log(seq)
    assert (line.type, line.data["schedule"], line.data["refusal"]) == ("slots_skipped", "s", "forbidden")
    assert harness.store.schedules()[0].next_at > harness.now()


def test_a_schedule_that_this_machine_cannot_read(harness: StoreHarness) -> None:
    """The schedule is paused and does not block claims."""
    harness.store.define_schedule("s", task=TASK, cron="0 * * * *")
    file = open_sqlite(harness.path)
    file.execute("update schedules set timezone = 'Gone/Zone'")
    file.close()
    harness.world.pass_seconds(HOUR)
    task_id = harness.enqueue()
    assert harness.claim().task_id == task_id
    assert harness.store.schedules()[0].paused
    assert harness.store.define_schedule("s", timezone="UTC", paused=False).next_at is not None


def test_what_a_key_needs(harness: StoreHarness) -> None:
    """Schedules are for admin keys that could enqueue the task; other keys see those of their queues."""
    plain = harness.key()
    other = harness.key(scopes=["admin"], queues=["other"])
    given = {"task": TASK, "every_seconds": HOUR}
    refused(harness, "scope_denied", plain.define_schedule, "s", **given)
    refused(harness, "forbidden", other.define_schedule, "s", **given)
    public = {**given, "task": {**TASK, "effect_class": "public"}}
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).define_schedule, "s", **public)
    harness.store.define_schedule("s", **given)
    assert [one.name for one in plain.schedules()] == ["s"]
    assert other.schedules() == []
    refused(harness, "forbidden", other.run_schedule, "s")
    refused(harness, "forbidden", other.remove_schedule, "s")
    refused(harness, "scope_denied", plain.run_schedule, "s")
    refused(harness, "scope_denied", plain.remove_schedule, "s")


def test_invalid_schedules(harness: StoreHarness) -> None:
    """Invalid names, missing schedules and invalid tasks are rejected."""
    given = {"task": TASK, "every_seconds": HOUR}
    missing = refused(harness, "not_found", harness.store.define_schedule, "s", every_seconds=HOUR)
    assert "queue, kind, brief" in missing.detail  # the CLI has these options instead of `task`
    refused(
        harness,
        "invalid_request",
        harness.store.define_schedule,
        "s",
        task={**TASK, "brief": 1},
        every_seconds=5,
    )
    refused(harness, "invalid_request", harness.store.schedules_page, limit=0)
    refused(harness, "invalid_request", harness.store.run_schedule, "S")
    refused(harness, "not_found", harness.store.run_schedule, "s")
    refused(harness, "invalid_request", harness.store.remove_schedule, "S")
    refused(harness, "not_found", harness.store.remove_schedule, "s")

    harness.store.define_schedule("s", **given)
    harness.queue("other")
    taken = harness.store.run_schedule("s").replace("now_", "")  # ids are sequential in tests
    following = f"s:now_{int(taken.partition(':')[2]) + 1:08d}"
    harness.enqueue("other", task_id=following)
    refused(harness, "idempotency_conflict", harness.store.run_schedule, "s")


def test_a_schedule_that_is_defined_again_keeps_its_missed_slots(harness: StoreHarness) -> None:
    """A program can redefine its schedules at every start. Changed timing starts at the next slot."""
    for name in ("s", "other"):
        harness.store.define_schedule(name, task=TASK, every_seconds=HOUR, missed="all")
    harness.world.pass_seconds(3 * HOUR)
    harness.store.define_schedule("s", task={**TASK, "priority": 1}, every_seconds=HOUR)
    harness.store.resume_schedule("s")
    harness.store.define_schedule("other", every_seconds=HOUR // 2)
    harness.store.reap()
    assert (len(slots(harness)), slots(harness, "other")) == (3, [])


def test_a_schedule_cancels_nothing_that_another_task_has_waited_for(harness: StoreHarness) -> None:
    """The other task held the unique key of the schedule's task."""
    build = harness.enqueue()
    standing = harness.enqueue(unique_key="u", depends_on=[build])
    harness.store.define_schedule("s", task={**TASK, "unique_key": "u"}, every_seconds=HOUR, overlap="cancel")
    harness.world.pass_seconds(HOUR)
    harness.store.reap()
    harness.store.cancel(standing, "no need")
    harness.store.run_schedule("s")
    assert harness.state(build) == "ready"


@pytest.mark.parametrize("batches", [[[1]], [[1, 2]], [[1], [2]], [[2], [1]], [[1, 3]], [[3, 0]]])
@pytest.mark.parametrize("requeued", [False, True])
def test_cancelling_waiting_tasks_keeps_the_others_in_turn(harness, batches, requeued):
    store = harness.store
    store.define_schedule("s", task=TASK, every_seconds=HOUR)
    ids = [store.run_schedule("s") for _ in range(5)]
    if requeued:
        store.undo_change(store.cancel_tasks(ids[1:], "by mistake").change_id)
        new = {store.task(each.task_id).requeued_from: each.task_id for each in store.tasks("q").tasks}
        ids[1:] = [new[task_id] for task_id in ids[1:]]
    for batch in batches:
        store.cancel_tasks([ids[index] for index in batch], "no need")
    ids.append(store.run_schedule("s"))

    for task_id in (each for each in ids if harness.state(each) != "cancelled"):
        lease = store.claim("q", "w")
        assert (lease.task_id, store.claim("q", "other")) == (task_id, None)
        store.submit(task_id, lease.fencing_token, {}, task_id)
