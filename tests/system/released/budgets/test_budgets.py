"""Spent budgets, approvals and open questions keep their meaning. `make.py` creates the data."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.repository.config import Budget
from tessera.team.agents.agent_limits import LimitApprovals
from tests.system.released.fixtures import unpack


@pytest.fixture(params=["upgraded", "imported", "upgraded and imported"])
def store(request, tmp_path, world):
    unpack(Path(__file__).with_name("ce57eb98.tar.xz"), tmp_path)
    runtime = replace(world.runtime(), new_id=real_runtime().new_id)
    with (
        tessera.open(tmp_path / "store.db", runtime=runtime) as upgraded,
        tessera.open(tmp_path / "copy.db", runtime=runtime) as copy,
    ):
        lines = map(json.loads, (tmp_path / "export.jsonl").read_text().splitlines())
        assert not copy.import_lines(lines if request.param == "imported" else upgraded.export()).passed_over
        yield upgraded if request.param == "upgraded" else copy


@pytest.mark.costly
def test_budgets_of_each_kind_continue(store, world):
    def budgets():
        return [
            store.workflow_cost("workflow").budget,
            store.check_budget("task", "task", usd=5),
            store.check_budget("queue", "total", usd=5),
            store.check_budget("queue", "day", period="day", usd=5),
        ]

    def open_queues():
        settings = {"total": Budget(usd=5), "day": Budget(day_usd=5)}
        return [name for name, budget in settings.items() if approvals.may_spend(name, budget, has_work=True)]

    approvals, asked = (
        LimitApprovals(store, "w", print, world.runtime()),
        store.questions(open=True).questions,
    )
    assert store.check_budget("task", "task", usd=50).usd == 60
    assert open_queues() == []
    assert [(each.spent_usd, each.usd) for each in budgets()] == [(12, 11), (18, 15), (12, 10), (12, 10)]
    assert store.questions(open=True).questions == asked

    for question in asked:
        store.answer(question.question_id, "allow")
    assert [each.usd for each in budgets()] == [17, 23, 17, 17]
    assert open_queues() == ["total", "day"]
    assert all(store.claim(queue, "w") for queue in ("workflow", "task"))
