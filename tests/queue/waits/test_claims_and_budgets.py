"""A claim takes no task whose budget is spent, and tokens without a price count against a ceiling."""

from __future__ import annotations

import pytest

from tessera.core.limits import DAY_SECONDS
from tests.queue.waits.family import Family
from tests.queue.waits.spending import lease_for, spend


def enqueue(family: Family, value: str, count: int = 1, **options) -> list[str]:
    labels = {family.queue: value}
    return [
        family.store.enqueue(queue=family.queue, kind="run", brief={}, labels=labels, **options)
        for _ in range(count)
    ]


def claimed(family: Family) -> list[str]:
    return [lease.task_id for lease in family.store.claim_batch(family.queue, "w", 10, ["run"])]


def report(family: Family, lease, tokens: int, usd: float | None) -> None:
    job_id = family.world.runtime().new_id("job")
    family.store.register_job(lease.task_id, lease.fencing_token, job_id, "model")
    family.store.update_job(job_id, usage={"total_tokens": tokens})
    family.store.update_job(job_id, status="completed", cost_usd=usd)


@pytest.mark.parametrize("options", [{}, {"uses": ["account:a"]}])
@pytest.mark.parametrize("room", ["answer", "rule", "day"])
def test_a_claim_skips_the_tasks_of_a_spent_label_until_there_is_room(family: Family, room, options) -> None:
    store = family.store
    spend(family, 150, lease_for(family, "a"))
    store.define_budget(family.queue, usd=5, per="day")
    held = enqueue(family, "a", 3, **options)
    other = enqueue(family, "b", **options)

    assert (claimed(family), claimed(family)) == (other, [])
    assert {(task.wait_reason, task.attempts) for task in map(store.task, held)} == {("budget", 0)}
    (question_id,) = family.open_questions().values()

    if room == "answer":
        store.answer(question_id, "allow")
    elif room == "rule":
        store.define_budget(family.queue, usd=500, per="day")
    else:
        family.world.pass_seconds(DAY_SECONDS)
    assert set(held) <= set(claimed(family))
    assert not family.open_questions()


def test_a_cancelled_task_that_never_ran_passes_its_question_on(family: Family) -> None:
    family.store.define_budget(family.queue, usd=5)
    spend(family, 5, lease_for(family, "a"))
    first, second = enqueue(family, "a", 2)
    assert claimed(family) == []

    family.store.cancel(first, "stop")

    assert len(family.store.questions(second, open=True).questions) == 1


def test_a_failed_task_is_not_retried_beyond_its_budget(family: Family) -> None:
    store = family.store
    task_id = store.enqueue(queue=family.queue, kind="run", brief={}, budget_usd=1)
    spend(family, 2, lease := family.claim("run"))
    family.submit(lease, ok=False, retry=True)
    family.world.pass_seconds(3_600)

    assert (claimed(family), store.task(task_id).wait_reason) == ([], "budget")


@pytest.mark.parametrize("is_defined_first", [False, True])
def test_only_tokens_without_a_price_count_against_the_ceiling(family: Family, is_defined_first) -> None:
    store = family.store
    if is_defined_first:
        store.define_budget(family.queue, usd=2)
    for value, usd in (("unpriced", None), ("cheap", 0.5)):
        report(family, lease_for(family, value), 5_000_000, usd)
    store.define_budget(family.queue, usd=2)
    unpriced, cheap = enqueue(family, "unpriced"), enqueue(family, "cheap")

    assert claimed(family) == cheap
    (question_id,) = family.open_questions().values()
    assert "5,000,000 tokens without a price" in store.question(question_id).question
    store.answer(question_id, "allow")
    assert claimed(family) == unpriced


def test_a_limit_on_tokens_replaces_the_ceiling(family: Family) -> None:
    family.store.define_budget(family.queue, usd=2, tokens=9_000_000)
    report(family, lease_for(family, "a"), 5_000_000, None)

    assert enqueue(family, "a") == claimed(family)


def split_after_a_wait_for_budget(family: Family) -> str:
    """Return a task that a claim has once suspended, and whose child `part` has failed since."""
    store = family.store
    store.define_budget(family.queue, usd=5)
    spend(family, 5, lease_for(family, "a"))
    (task_id,) = enqueue(family, "a")
    assert claimed(family) == []
    store.define_budget(family.queue, usd=50)
    child = {"task_id": family.child("part"), "kind": "part", "brief": {}}
    family.worker.split(task_id, family.claim("run").fencing_token, [child])
    family.submit(family.claim("part"), ok=False)
    return task_id


def test_the_retry_of_a_task_that_waited_for_budget_waits_for_its_children(family: Family) -> None:
    task_id = split_after_a_wait_for_budget(family)
    family.submit(family.claim("run"), ok=False)

    family.store.requeue_tasks([task_id, family.child("part")])

    assert claimed(family) == []
    family.submit(family.claim("part"))
    assert [child.state for child in family.claim("run").children] == ["done"]


def test_a_task_that_waited_for_budget_never_starts_beside_a_retried_child(family: Family) -> None:
    task_id = split_after_a_wait_for_budget(family)

    warnings = family.store.requeue_tasks([family.child("part")]).warnings

    assert task_id in warnings
    assert [child.state for child in family.claim("run").children] == ["dead"]
