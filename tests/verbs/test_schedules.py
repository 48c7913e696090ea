"""Schedules on a scripted clock: changes to summer time and back, steps of the clock, missed slots."""

from __future__ import annotations

from datetime import UTC, datetime

import apsw
import pytest
from verbs.bench import Bench
from verbs.refusals import refused

VERBS = ("define_schedule", "schedules", "run_schedule", "remove_schedule")
TASK = {"queue": "q", "kind": "k", "brief": {}}
HOUR = 3_600


def set_clock(bench: Bench, stamp: str) -> None:
    """Put the wall clock to an instant."""
    wanted = int(datetime.fromisoformat(stamp).replace(tzinfo=UTC).timestamp()) * 1_000_000
    bench.world.pass_seconds((wanted - bench.world.now_us) / 1_000_000)


def slots(bench: Bench, name: str = "s") -> list[str]:
    """The slots that have had a task, by their ids."""
    found = [task.task_id for task in bench.store.tasks("q", limit=1_000).tasks]
    return sorted(task_id.partition(":")[2] for task_id in found if task_id.startswith(f"{name}:"))


@pytest.mark.parametrize(
    ("cron", "day", "expected"),
    [
        # On 28 March clocks in Berlin go from 02:00 to 03:00, at 01:00 UTC.
        ("30 2 * * *", "2027-03-28", ["2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"]),
        ("0 3 * * *", "2027-03-28", ["2027-03-28T01:00:00Z", "2027-03-29T01:00:00Z"]),
        # On 31 October they go from 03:00 back to 02:00, at 01:00 UTC: 02:30 comes twice.
        ("30 2 * * *", "2027-10-31", ["2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"]),
        (
            "0 */12 * * *",
            "2027-10-31",
            ["2027-10-30T22:00:00Z", "2027-10-31T11:00:00Z", "2027-10-31T23:00:00Z", "2027-11-01T11:00:00Z"],
        ),
    ],
)
def test_days_on_which_clocks_change(bench: Bench, cron: str, day: str, expected: list[str]) -> None:
    """A time that is left out comes right after the change, and one that comes twice counts once."""
    set_clock(bench, f"{day}T00:00:00")
    bench.world.pass_seconds(-3 * HOUR)
    bench.store.define_schedule("s", task=TASK, cron=cron, timezone="Europe/Berlin")
    for _ in range(49 * 2):
        bench.world.pass_seconds(HOUR / 2)
        bench.store.reap()
    assert slots(bench) == expected


def test_a_clock_that_steps_by_an_hour_both_ways(bench: Bench) -> None:
    """Two processes settle slots of every ten minutes. The clock is put forward by mistake, and right again:
    each slot has one task.
    """
    beside = bench.beside()
    set_clock(bench, "2027-06-01T09:00:00")
    bench.store.define_schedule("s", task=TASK, cron="*/10 * * * *", overlap="allow")

    def pass_minutes(minutes: int) -> None:
        for minute in range(minutes):
            bench.world.pass_seconds(60)
            (bench.store, beside)[minute % 2].reap()
            (beside, bench.store)[minute % 2].reap()

    pass_minutes(15)
    bench.world.pass_seconds(HOUR)  # 10:15 by the clock, which is wrong
    pass_minutes(10)
    assert slots(bench)[-2:] == ["2027-06-01T10:10:00Z", "2027-06-01T10:20:00Z"]
    bench.world.pass_seconds(-HOUR)  # 09:25, which is right
    pass_minutes(65)
    assert slots(bench) == [f"2027-06-01T{9 + at // 60:02}:{at % 60:02}:00Z" for at in range(10, 100, 10)]
    beside.close()


@pytest.mark.parametrize(("missed", "late"), [("none", []), ("last", ["12"]), ("all", ["10", "11", "12"])])
def test_slots_that_nobody_settled_in_time(bench: Bench, missed: str, late: list[str]) -> None:
    """They get no task, the last one gets one, or all do; a claim is enough to make them. A slot that is not
    yet a minute late always gets its task. Those of a pause get none.
    """
    set_clock(bench, "2027-06-01T09:30:00")
    bench.store.define_schedule("s", task=TASK, cron="0 * * * *", missed=missed, overlap="allow")
    set_clock(bench, "2027-06-01T12:30:00")
    bench.store.claim("q", "w")
    assert slots(bench) == [f"2027-06-01T{hour}:00:00Z" for hour in late]
    set_clock(bench, "2027-06-01T13:00:59")
    bench.store.claim("q", "w")
    assert slots(bench)[-1] == "2027-06-01T13:00:00Z"

    bench.store.pause_schedule("s")
    set_clock(bench, "2027-06-01T15:00:01")
    bench.store.reap()
    bench.store.resume_schedule("s")
    bench.store.reap()
    assert slots(bench)[-1] == "2027-06-01T13:00:00Z"


def test_years_of_missed_slots(bench: Bench) -> None:
    """A store that was left alone for two years begins with the last hundred slots, at once."""
    set_clock(bench, "2027-06-01T09:30:00")
    bench.store.define_schedule("s", task=TASK, cron="* * * * *", missed="all")
    set_clock(bench, "2029-06-01T09:30:00")
    bench.store.reap()
    assert (slots(bench)[0], len(slots(bench))) == ("2029-06-01T07:51:00Z", 100)


def test_a_task_that_can_no_longer_be_made(bench: Bench) -> None:
    """The log says why a slot has no task, and the schedule goes on."""
    bench.queue("other")
    bench.store.define_schedule("s", task={**TASK, "queue": "other"}, every_seconds=HOUR)
    bench.store.define_workspace("ws_a", "A")
    bench.store.assign_queue("ws_a", "other")
    seq = bench.seq()
    bench.world.pass_seconds(HOUR)
    bench.store.reap()
    (line,) = bench.log(seq)
    assert (line.type, line.data["schedule"], line.data["refusal"]) == ("slots_skipped", "s", "forbidden")
    assert bench.store.schedules()[0].next_at > bench.now()


def test_a_schedule_that_this_machine_cannot_read(bench: Bench) -> None:
    """It is paused, and holds up nobody who claims."""
    bench.store.define_schedule("s", task=TASK, cron="0 * * * *")
    file = apsw.Connection(str(bench.path))
    file.execute("update schedules set timezone = 'Gone/Zone'")
    file.close()
    bench.world.pass_seconds(HOUR)
    task_id = bench.enqueue()
    assert bench.claim().task_id == task_id
    assert bench.store.schedules()[0].paused
    assert bench.store.define_schedule("s", timezone="UTC", paused=False).next_at is not None


def test_what_a_key_needs(bench: Bench) -> None:
    """Schedules are for admin keys that could enqueue the task; other keys see those of their queues."""
    plain, other = bench.key(), bench.key(scopes=["admin"], queues=["other"])
    given = {"task": TASK, "every_seconds": HOUR}
    refused(bench, "scope_denied", plain.define_schedule, "s", **given)
    refused(bench, "forbidden", other.define_schedule, "s", **given)
    public = {**given, "task": {**TASK, "effect_class": "public"}}
    refused(bench, "scope_denied", bench.key(scopes=["admin"]).define_schedule, "s", **public)
    bench.store.define_schedule("s", **given)
    assert [one.name for one in plain.schedules()] == ["s"]
    assert other.schedules() == []
    refused(bench, "forbidden", other.run_schedule, "s")
    refused(bench, "forbidden", other.remove_schedule, "s")
    refused(bench, "scope_denied", plain.run_schedule, "s")
    refused(bench, "scope_denied", plain.remove_schedule, "s")


def test_what_cannot_be(bench: Bench) -> None:
    """A name that is none, a schedule that is not there, and a task that nobody could enqueue."""
    given = {"task": TASK, "every_seconds": HOUR}
    missing = refused(bench, "not_found", bench.store.define_schedule, "s", every_seconds=HOUR)
    assert "queue, kind, brief" in missing.detail  # a command has these, and no `task`
    refused(
        bench, "invalid_request", bench.store.define_schedule, "s", task={**TASK, "brief": 1}, every_seconds=5
    )
    refused(bench, "invalid_request", bench.store.schedules_page, limit=0)
    refused(bench, "invalid_request", bench.store.run_schedule, "S")
    refused(bench, "not_found", bench.store.run_schedule, "s")
    refused(bench, "invalid_request", bench.store.remove_schedule, "S")
    refused(bench, "not_found", bench.store.remove_schedule, "s")

    bench.store.define_schedule("s", **given)
    bench.queue("other")
    taken = bench.store.run_schedule("s").replace("now_", "")  # ids count up here
    following = f"s:now_{int(taken.partition(':')[2]) + 1:08d}"
    bench.enqueue("other", task_id=following)
    refused(bench, "idempotency_conflict", bench.store.run_schedule, "s")


def test_a_schedule_that_is_defined_again_keeps_its_missed_slots(bench: Bench) -> None:
    """A program may define its schedules at each start. Other times begin with the next slot."""
    for name in ("s", "other"):
        bench.store.define_schedule(name, task=TASK, every_seconds=HOUR, missed="all")
    bench.world.pass_seconds(3 * HOUR)
    bench.store.define_schedule("s", task={**TASK, "priority": 1}, every_seconds=HOUR)
    bench.store.resume_schedule("s")
    bench.store.define_schedule("other", every_seconds=HOUR // 2)
    bench.store.reap()
    assert (len(slots(bench)), slots(bench, "other")) == (3, [])


def test_a_schedule_cancels_nothing_that_another_task_has_waited_for(bench: Bench) -> None:
    """That task stood for the key of the schedule's own."""
    build = bench.enqueue()
    standing = bench.enqueue(unique_key="u", depends_on=[build])
    bench.store.define_schedule("s", task={**TASK, "unique_key": "u"}, every_seconds=HOUR, overlap="cancel")
    bench.world.pass_seconds(HOUR)
    bench.store.reap()
    bench.store.cancel(standing, "no need")
    bench.store.run_schedule("s")
    assert bench.state(build) == "ready"
