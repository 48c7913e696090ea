"""Budgets of every scope, on each engine."""

from __future__ import annotations

import pytest

from tessera.repository.config import Budget
from tessera.team.agents.agent_limits import LimitApprovals
from tessera.team.agents.budgets import request_for_more
from tessera.testing import temporary_store
from tests.queue.waits.family import Family
from tests.queue.waits.spending import remove_tasks, spend
from tests.support.harness import StoreHarness
from tests.support.refusals import refused
from tests.support.tables import tables


def may_spend(family: Family, **settings) -> bool:
    approvals = LimitApprovals(family.store, "w", print, family.world.runtime())
    return approvals.may_spend(family.queue, Budget(**settings), has_work=True)


def answer(family: Family, value="allow") -> None:
    """Answer the only open question about the family's queue or its tasks."""
    asked = family.store.questions(open=True).questions
    (question,) = (each for each in asked if family.queue in (each.queue, each.subject.get("queue")))
    family.store.answer(question.question_id, value, withdraw=value is None)


def ask_for_task(family: Family, lease, budget) -> None:
    request = request_for_more(budget)
    family.worker.park(lease.task_id, lease.fencing_token, "More?", purpose="budget", subject=request.subject)


def test_rejections(harness: StoreHarness) -> None:
    harness.leased(task_id="t")
    for scope, name in (("queue", "q"), ("family", "t")):
        refused(harness, "not_found", harness.store.check_budget, scope, "none")
        refused(harness, "forbidden", harness.key(queues=["other"]).check_budget, scope, name)
    refused(harness, "invalid_request", harness.store.check_budget, "task", "t", period="day")
    refused(harness, "invalid_request", harness.store.check_budget, "queue", "q", shared_with=["t"])
    refused(harness, "not_found", harness.store.check_budget, "task", "t", shared_with=["none"])


def test_a_changed_setting_does_not_multiply_approvals(family: Family) -> None:
    for _ in range(2):
        spend(family, 5)
        ask_for_task(family, family.lease, family.worker.check_budget("task", family.id, usd=5))
        answer(family)
        family.wake()
        family.worker.check_budget("task", family.id, usd=5)
    limits = [family.worker.check_budget("task", family.id, usd=usd).usd for usd in (50, 1, None, 5)]
    assert limits == [60, 11, None, 15]


def test_a_family_shares_costs_and_grants_and_two_answers_grant_once(family: Family) -> None:
    def budget():
        return family.worker.check_budget("family", family.id, usd=5)

    family.update(children=family.children(g="ab"))
    first = family.claim("a")
    second = family.claim("b")
    spend(family, 3, first)
    assert (budget().spent_usd, family.worker.check_budget("task", family.id).spent_usd) == (3, 0)
    spend(family, 20, second)
    for lease in (first, second):
        ask_for_task(family, lease, budget())
    for lease in (first, second):
        family.store.resume(lease.task_id, "allow")
        assert budget().usd == 28
        spend(family, 6, lease)
    assert family.worker.check_budget("task", family.id).spent_usd == 0


def test_tasks_that_share_a_budget_add_up_their_costs_and_grants(family: Family) -> None:
    def budget():
        return family.worker.check_budget("task", first.task_id, usd=5, shared_with=[second.task_id] * 2)

    family.update(children=family.children(g="ab"))
    first = family.claim("a")
    second = family.claim("b")
    spend(family, 4, first)
    spend(family, 3, second)
    ask_for_task(family, second, budget())
    answer(family)
    assert (budget().usd, budget().spent_usd, budget().spent_tokens) == (12, 7, 20)
    assert family.worker.check_budget("task", first.task_id).spent_usd == 4


def test_an_overshoot_asks_once_even_if_it_grows_and_has_both_units(family: Family) -> None:
    for _ in range(2):
        spend(family, 23)
        assert not may_spend(family, usd=5, tokens=5)
    answer(family)
    assert may_spend(family, usd=5, tokens=5)
    budget = family.store.check_budget("queue", family.queue, usd=5, tokens=5)
    assert (budget.usd, budget.tokens) == (51, 25)


def test_only_allowing_the_queues_own_question_grants_more(family: Family) -> None:
    task_id = f"budget:{family.queue}:all:5.00-USD"
    family.store.enqueue(queue=family.queue, kind="impostor", brief={}, task_id=task_id)
    spend(family, 6)
    ask_for_task(family, family.claim("impostor"), family.store.check_budget("queue", family.queue, usd=5))
    for value in ("allow", None, "refuse"):
        answer(family, value)
        assert not may_spend(family, usd=5)


@pytest.mark.parametrize("is_checked_first", [False, True])
def test_a_new_day_resets_spending_and_grants(family: Family, is_checked_first: bool) -> None:
    spend(family, 6)
    assert not may_spend(family, day_usd=5)
    answer(family)
    assert may_spend(family, day_usd=5, usd=100)
    family.world.pass_seconds(86_400)
    assert not is_checked_first or may_spend(family, day_usd=5)
    spend(Family(family.store, family.world, f"{family.queue}.landing"), 1)
    day = family.store.check_budget("queue", family.queue, period="day", usd=5)
    assert (day.usd, day.spent_usd, day.spent_tokens) == (5, 1, 10)
    assert family.store.check_budget("queue", family.queue).spent_usd == 7


def test_totals_and_grants_survive_retention_and_an_export(family: Family) -> None:
    with temporary_store(family.world) as source:
        old = Family(source, family.world, f"{family.queue}-moved")
        source.check_budget("family", old.id)
        spend(old, 6)
        assert not may_spend(old, usd=5)
        answer(old)
        assert may_spend(old, usd=5)
        remove_tasks(old)
        assert len(tables(source)["budgets"]) == 1
        assert source.check_budget("queue", old.queue, period="day").spent_usd == 6
        lines = list(source.export([old.queue]))
    for _ in range(2):
        assert family.store.import_lines(lines).passed_over == {}
    budget = family.store.check_budget("queue", old.queue, usd=5)
    assert (budget.usd, budget.spent_usd, budget.spent_tokens) == (11, 6, 10)


@pytest.mark.costly
def test_a_new_budget_counts_ten_thousand_earlier_calls(store, world) -> None:
    family = Family(store, world, "q")
    for page in range(100):
        family.record(*(f"{page}.{number}" for number in range(100)), cost_usd=1, input_tokens=2)
        if page == 50:
            store.update_statistics()
    for budget in (store.check_budget("queue", "q"), store.check_budget("task", family.id)):
        assert (budget.spent_usd, budget.spent_tokens) == (10_000, 20_000)


def test_nested_budgets_continue_after_an_import(family: Family) -> None:
    with temporary_store(family.world) as source:
        moved = Family(source, family.world, f"{family.queue}-moved")
        source.start_step(moved.id, 1, budget_usd=5)
        moved.update(children=moved.children(g="a"))
        child = moved.claim("a")
        for _ in range(2):
            source.start_step(child.task_id, 1, budget_usd=1)
        lines = list(source.export([moved.queue]))
        remove_tasks(moved)
        assert tables(source)["budgets"] == []
    store = moved.store = moved.worker = family.store
    store.import_lines(lines)
    child = moved.claim("a")
    spend(moved, 6, child)
    store.update_waits(child.task_id, child.fencing_token, suspend=True, await_budget=True)
    for asker, value in ((moved.id, None), (moved.id, "allow"), (child.task_id, "allow")):
        assert store.claim(moved.queue, "w", ["a"]) is None
        assert store.questions(asker, open=True).questions
        answer(moved, value)
    moved.claim("a")
    assert [store.workflow_cost(each).budget.usd for each in (moved.id, child.task_id)] == [11, 7]
    remove_tasks(moved)
