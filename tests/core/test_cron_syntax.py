"""Cron expressions as people write them."""

from __future__ import annotations

import pytest

import tessera
from tessera.core.cron_syntax import explained, reject_oversized_steps
from tessera.core.errors import InvalidRequest
from tessera.queue.schedules.slots import described
from tessera.testing import World

TASK = {"queue": "q", "kind": "k", "brief": {}}


@pytest.mark.parametrize(
    ("cron", "same_as"),
    [
        ("0 9 * * SAT-SUN", "0 9 * * 6,0"), ("0 9 * * mon-sun", "0 9 * * *"),
        ("0 9 * * 5-0", "0 9 * * 5,6,0"),
        ("0 9 * * TUE,FRI-SUN/2", "0 9 * * 2,5,0"), ("0 9 * * SUN-SUN", "0 9 * * 0"),
        ("0 9 * * SUN-TUE", "0 9 * * 0,1,2"), ("@hourly", "0 * * * *"), ("@daily", "0 0 * * *"),
        ("@midnight", "0 0 * * *"), (" @Weekly ", "0 0 * * SUN"), ("@monthly", "0 0 1 * *"),
        ("@yearly", "0 0 1 JAN *"), ("@annually", "0 0 1 JAN *"),
    ],
)  # fmt: skip
def test_equivalent_expressions(store: tessera.Tessera, world: World, cron: str, same_as: str) -> None:
    """Both make the same tasks and have the same next slot. The schedule keeps the text as it was written."""
    store.define_queue("q")
    for name, expression in (("a", cron), ("b", same_as)):
        store.define_schedule(name, task=TASK, cron=expression, missed="all", overlap="allow")
    days = {"@hourly": 1, "@monthly": 32, "@yearly": 367, "@annually": 367}.get(cron, 8)
    world.pass_seconds(days * 86_400)
    store.reap()

    ids = [task.task_id for task in store.tasks("q", limit=1_000).tasks]
    a, b = store.schedules()
    assert ids
    assert {one[2:] for one in ids if one[0] == "a"} == {one[2:] for one in ids if one[0] == "b"}
    assert (a.cron, a.paused, a.next_at) == (cron, False, b.next_at)
    assert described(a).endswith(", UTC")


@pytest.mark.parametrize(
    ("cron", "message"),
    [
        ("0 9 ? * MON", "bad day-of-month: write * instead of ?"),
        ("0 9 1 * ?", "bad day-of-week: write * instead of ?"),
        ("0 9 * * FRI-MON", "FRI-SUN,MON"), ("0 22-2 * * *", "22-23,0-2"), ("@reboot", "Use one of @hourly"),
        ("@every 5m", "--every"), ("0 9 * *", "five fields"), ("0 0 9 * * SAT-SUN", "five fields"),
    ],
)  # fmt: skip
def test_errors_give_the_correction(store: tessera.Tessera, cron: str, message: str) -> None:
    store.define_queue("q")
    with pytest.raises(InvalidRequest) as error:
        store.define_schedule("s", task=TASK, cron=cron)
    assert message in error.value.detail


@pytest.mark.parametrize(
    ("largest", "too_large", "message"),
    [
        ("*/60 * * * *", "*/90 * * * *", "--every 90m"),
        ("0 */24 * * *", "0 3,5-20/36 * * *", "--every 36h"),
        ("0 0 */31 * *", "0 0 */45 * *", "--every 45d"),
        ("0 0 * * */7", "0 0 * * */14", "--every 14d"),
        ("0 0 1 */12 *", "0 0 1 */18 *", "at most 12, not 18"),
    ],
)
def test_a_step_must_fit_its_field(largest: str, too_large: str, message: str) -> None:
    reject_oversized_steps(largest)
    with pytest.raises(InvalidRequest, match=message):
        reject_oversized_steps(too_large)


def test_descriptions_say_what_happens() -> None:
    assert explained("*/90 * * * *") == explained("0 * * * *")
    assert explained("0 */36 * * *") == explained("0 0 * * *")
    assert explained("0 9 * * SAT-SUN") == "At 09:00 on Saturday and Sunday"
