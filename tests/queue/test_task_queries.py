"""The `task`, `tasks` and `results` operations."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.harness import StoreHarness
from tests.support.refusals import refused, unchanged

MIB = 1 << 20


def ids(harness: StoreHarness, **filters: Any) -> list[str]:
    """Return the task ids of one page."""
    return [task.task_id for task in harness.store.tasks(**filters).tasks]


def test_get_and_list_agree(harness: StoreHarness) -> None:
    """`tasks` and `task` return the same view, and neither writes anything."""
    harness.queue("q", max_attempts=1)
    made = [harness.parked().task_id, harness.dead(), harness.enqueue(), harness.enqueue(delay_seconds=5)]
    harness.enqueue(depends_on=made)
    page = unchanged(harness, harness.store.tasks)
    assert page.next is None
    assert page.tasks == [unchanged(harness, harness.store.task, task.task_id) for task in page.tasks]
    assert [task.task_id for task in page.tasks][:4] == made


def test_filters(harness: StoreHarness) -> None:
    """Tasks can be filtered by queue, state and kind, and the filters combine."""
    harness.queue("other")
    a = harness.enqueue(kind="x")
    b = harness.enqueue(kind="y")
    c = harness.enqueue("other", kind="x")
    lease = harness.claim("q", kinds=["x"])
    assert ids(harness) == [a, b, c]
    assert ids(harness, queue="q") == [a, b]
    assert ids(harness, kind="x") == [a, c]
    assert ids(harness, state="leased") == [lease.task_id] == [a]
    assert ids(harness, state="ready", kind="x") == [c]
    assert ids(harness, queue="q", state="ready", kind="x") == []
    assert ids(harness, kind="none") == []


@pytest.mark.parametrize("limit", [1, 2, 3, 6, 7, 1_000])
def test_pages(harness: StoreHarness, limit: int) -> None:
    """Pages follow each other without a gap or a repeat, oldest first, and the last has no next."""
    harness.queue("other")
    for number in range(14):
        harness.enqueue("other" if number % 2 else "q", task_id=f"z{14 - number:02}")
    seen: list[str] = []
    after = None
    while True:
        page = harness.store.tasks("q", limit=limit, after=after)
        assert len(page.tasks) <= limit
        seen += [task.task_id for task in page.tasks]
        if page.next is None:
            break
        assert page.next == page.tasks[-1].task_id
        after = page.next
    assert seen == [f"z{14 - number:02}" for number in range(0, 14, 2)]


def test_a_page_ends_early_when_briefs_are_large(harness: StoreHarness) -> None:
    """A page holds about 4 MiB of briefs but always at least one task, and `next` continues from there."""
    made = [harness.enqueue(brief={"b": "x" * (MIB - 100)}) for _ in range(7)]
    first = harness.store.tasks()
    assert [task.task_id for task in first.tasks] == made[:5]
    rest = harness.store.tasks(after=first.next)
    assert ([task.task_id for task in rest.tasks], rest.next) == (made[5:], None)


def test_invalid_limit(harness: StoreHarness) -> None:
    """A page has 1 to 1,000 tasks."""
    for limit in [0, -1, 1_001, 1.5, "10", None, True]:
        refused(harness, "invalid_request", harness.store.tasks, limit=limit)


def test_invalid_state(harness: StoreHarness) -> None:
    """There are six states."""
    for state in ["", "READY", "parked", "ready\n", 0, ["ready"]]:
        refused(harness, "invalid_request", harness.store.tasks, state=state)


def test_malformed_task_id(harness: StoreHarness) -> None:
    """A task id is 1 to 128 characters of text."""
    for task_id in ["", "x" * 129, None, 1, ["t"]]:
        refused(harness, "invalid_request", harness.store.task, task_id)
        refused(harness, "invalid_request", harness.store.results, task_id)


UNKNOWN: list[Any] = ["none", "x" * 128, "claim", "é", "\x00", "%", "t' or 1=1--"]


def test_what_does_not_exist(harness: StoreHarness) -> None:
    """An unknown task, cursor or queue is not found."""
    for task_id in UNKNOWN:
        harness.enqueue(task_id="t")
        refused(harness, "not_found", harness.store.task, task_id)
        refused(harness, "not_found", harness.store.results, task_id)
        refused(harness, "not_found", harness.store.tasks, after=task_id)
        refused(harness, "not_found", harness.store.tasks, "none")


def test_outside_the_grant(harness: StoreHarness) -> None:
    """A key sees the tasks of its queues, of every kind, and a list without a queue shows no others."""
    harness.queue("other")
    mine = harness.enqueue(kind="x")
    far = harness.enqueue("other")
    key = harness.key(queues=["q"], kinds=["k"], scopes=["admin"])
    refused(harness, "forbidden", key.task, far)
    refused(harness, "forbidden", key.results, far)
    refused(harness, "forbidden", key.tasks, "other")
    assert key.task(mine).kind == "x"
    assert [task.task_id for task in key.tasks().tasks] == [mine]
    assert key.results(mine) == []
    nowhere = harness.key(queues=["not-defined-yet"])
    assert nowhere.tasks().tasks == []


def test_results_oldest_first(harness: StoreHarness) -> None:
    """Every result is listed in order, with its token, worker, output and key."""
    harness.queue("q", max_attempts=3)
    task_id = harness.enqueue()
    for number in (1, 2, 3):
        harness.claim(worker=f"w{number}")
        harness.world.pass_seconds(1)
        harness.store.submit(task_id, number, {"n": number}, f"i{number}", ok=number == 3, error=f"e{number}")
    results = unchanged(harness, harness.store.results, task_id)
    assert [
        (one.fencing_token, one.worker, one.ok, one.output, one.error, one.idempotency_key) for one in results
    ] == [(n, f"w{n}", n == 3, {"n": n}, f"e{n}", f"i{n}") for n in (1, 2, 3)]
    assert len({one.result_id for one in results}) == 3
    assert [one.submitted_at for one in results] == [harness.after(-2), harness.after(-1), harness.now()]


def test_a_lapse_leaves_no_result(harness: StoreHarness) -> None:
    """An expired lease leaves no result."""
    lease = harness.leased()
    harness.world.pass_seconds(100)
    harness.store.reap()
    assert harness.store.results(lease.task_id) == []


def test_a_read_expires_nothing(harness: StoreHarness) -> None:
    """Reading a task with an overdue lease returns the stored state and does not record the expiry."""
    lease = harness.leased()
    harness.world.pass_seconds(100)
    assert unchanged(harness, harness.store.task, lease.task_id).state == "leased"
    assert unchanged(harness, harness.store.counts).queues["q"].leased == 1
