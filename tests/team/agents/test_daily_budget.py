"""One daily budget covers all of a repository's agents, and stops those that are running."""

from __future__ import annotations

import json
import sys
from contextlib import closing
from itertools import cycle
from pathlib import Path

import pytest
from msgspec.structs import replace

from tessera.core.limits import DAY_SECONDS
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import real_runtime
from tessera.repository.config import Agents, Budget, DailyBudget
from tessera.team.agents.agent_limits import LimitApprovals
from tessera.team.agents.daily_budget import Allowance, Ledger, Share, daily_limits
from tessera.testing import World
from tests.support.team.in_process import draining, invoke
from tests.support.team.project import AGENT, Project
from tests.system.agents.waiting import until
from tests.team.agents.open_questions import next_question

pytestmark = pytest.mark.costly


def allowance(project: Project, runtime=None, *, is_included=False, **daily) -> Allowance:
    ledger = Ledger(project.path, runtime or real_runtime())
    return Allowance(ledger, DailyBudget(**daily), is_included, 4, project.store, {})


def spend(within: Allowance, usd: float, tokens: int = 0) -> bool:
    with closing(Share(within, "fixes", None, can_resume=True)) as share:
        return share.report(usd, tokens)


@pytest.mark.parametrize(
    "settings", [{}, {"budgets": {"fixes": Budget(day_usd=21)}}], ids=["default", "queue"]
)
def test_six_agents_end_within_one_report_each_of_the_budget(project: Project, settings) -> None:
    sessions = Path(project.env["SCRIPTED_SESSIONS"])
    ledger = allowance(project).ledger
    names = [f"t{number}" for number in range(6)]
    for name in names:
        project.task(name, f"write {name}.txt kept", "burn 3", "say Done.")

    def leased(name: str) -> bool:
        return project.store.task(name).state == "leased"

    with draining(project, Agents(AGENT, count=6), **settings):
        until(lambda: len(list(sessions.glob("burning-*"))) == 6, "six running agents")
        for report, name in enumerate(cycle(names), start=1):
            before = ledger.read().usd
            (sessions / f"tick-{name}").touch()
            until(lambda before=before: ledger.read().usd >= before + 3, "the report")
            if report >= 7:  # this one is beyond the budget
                until(lambda name=name: not leased(name), "the agent's stop")
            if report == 12:
                break
        question = next_question(project)
        assert not any(map(leased, names))
        assert ledger.read().usd == project.store.costs("fixes").total_usd == 36 + 6 * 0.25

        (sessions / "enough").touch()
        project.store.answer(question.question_id, "allow")

    assert [project.outputs(name)[0]["files"] for name in names] == [[f"{name}.txt"] for name in names]
    assert {project.store.task(name).failures for name in names} == {0}
    assert len(project.store.questions().questions) == 1


def test_a_command_that_reports_as_it_goes_is_stopped(project: Project) -> None:
    script = project.write(
        "../costly.py",
        "import os, time, tessera\n"
        "env = os.environ\n"
        "store = tessera.open(env['TESSERA_STORE'])\n"
        "store.register_job(env['TESSERA_TASK_ID'], int(env['TESSERA_FENCING_TOKEN']), 'j', 'model')\n"
        "store.update_job('j', status='in_progress', cost_usd=25)\n"
        "time.sleep(600)\n",
    )
    project.task("t")

    with project.start(
        "work", "fixes", "--worktree", "--poll", "0.05", "--", sys.executable, str(script)
    ) as worker:
        assert "this repository's agents use more than 20.00 USD" in next_question(project).question
        worker.terminate()
        worker.communicate()

    task = project.store.task("t")
    assert (task.state, task.attempts, task.failures) == ("ready", 1, 0)


def test_a_team_counts_what_a_team_has_spent_and_continues_on_a_raise(team, project: Project) -> None:
    team.set_up()
    project.task("plan", "cost 20", "say Done.")
    invoke(project, "work", "fixes", "--agent", AGENT, "--once")
    lead = team.lead()

    task_id = lead.start("say One.")
    lead.until(task_id, "more than 20.00 USD")
    assert project.store.task(task_id).attempts == 0

    team.set_up(budget={"day_usd": 50})
    assert "> One." in lead.result(task_id)
    assert project.store.questions(open=True).questions == []


def test_a_reviewer_is_charged_and_stopped(team, project: Project) -> None:
    project.env["SCRIPTED_STEPS"] = "cost 30\nthink"
    team.set_up(review={"program": AGENT}, landing={"check": "true"})
    lead = team.lead()

    lead.until(lead.change("write a a", "report done Added."), "more than 20.00 USD")

    (found,) = project.store.code_changes().changes
    *author, review = (job.cost_usd for job in project.store.jobs(found.task.task_id).jobs)
    assert author
    assert 30 <= review < allowance(project).ledger.read().usd


def test_the_lead_reads_a_subscriptions_dollars_as_list_prices(team, project: Project) -> None:
    team.set_up()
    consent = team.records.consent()
    team.records.save(replace(consent, agents=[replace(consent.agents[0], is_subscription=True)]))
    lead = team.lead()

    assert "$0.25 at list prices" in lead.result(lead.start("say One."))
    assert "at list prices" in project.run("team")


def test_a_planner_is_charged_and_stopped(project: Project) -> None:
    project.write_config()
    spend(allowance(project), 19)
    project.env["SCRIPTED_STEPS"] = "cost 2\nthink"

    assert "has used up what remains" in project.run("plan", "A goal", code=1)
    assert allowance(project).ledger.read().usd == 21.25
    assert "raise the limits under [budget]" in project.run("plan", "A goal", code=1)


def test_shares_are_reserved_for_a_program_that_reports_only_at_the_end(project: Project) -> None:
    within = allowance(project)
    spend(within, 4)
    shares = [Share(within, "fixes", "claude", can_resume=True) for _ in range(5)]
    assert [share.usd for share in shares] == [4, 4, 4, 4, 0]
    approvals = LimitApprovals(project.store, "w", print, real_runtime())
    assert not approvals.may_start(within, "fixes", has_work=True)

    assert not shares[0].report(1, 0)
    shares[0].close()

    assert approvals.may_start(within, "fixes", has_work=True)
    assert Share(within, "fixes", "claude", can_resume=True).usd == 3
    assert project.store.questions().questions == []


def test_work_continues_on_the_next_day(project: Project) -> None:
    world = World()
    within = allowance(project, world.runtime())
    approvals = LimitApprovals(project.store, "w", print, world.runtime())
    assert spend(within, 20)
    assert not approvals.may_start(within, "fixes", has_work=True)

    world.pass_seconds(DAY_SECONDS)

    assert approvals.may_start(within, "fixes")
    assert project.store.questions(open=True).questions == []


def test_only_tokens_limit_a_subscription_unless_dollars_are_set(project: Project) -> None:
    subscription = allowance(project, is_included=True)
    approvals = LimitApprovals(project.store, "w", print, real_runtime())
    assert not spend(subscription, 100, 49_000_000)
    assert approvals.may_start(allowance(project), TEAM_QUEUE)

    assert not approvals.may_start(allowance(project, is_included=True, day_usd=20), "fixes", has_work=True)
    assert "20.00 USD at list prices" in next_question(project).question
    assert spend(subscription, 0, 1_000_000)


@pytest.mark.parametrize(
    ("daily", "own", "limits"),
    [
        ({}, (None, None), (20, 50_000_000)),
        ({}, (8, None), (20, 50_000_000)),
        ({}, (50, None), (None, None)),
        ({}, (None, 90_000_000), (20, None)),
        ({"day_usd": 100}, (None, None), (100, 250_000_000)),
        ({"day_usd": 30, "day_tokens": 5}, (50, None), (30, 5)),
    ],
)
def test_no_default_undercuts_a_higher_limit(daily, own, limits) -> None:
    assert daily_limits(DailyBudget(**daily), *own, is_included=False) == limits


@pytest.mark.parametrize("budget", ["queue", "label"])
def test_a_plain_command_stops_at_a_budget_and_the_worker_says_why(project: Project, budget) -> None:
    report = json.dumps(
        {"type": "result", "session_id": "s", "result": "", "total_cost_usd": 150, "usage": {}}
    )
    flags = ("--day-usd", "5") if budget == "queue" else ()
    project.store.define_budget("tenant", usd=5 if budget == "label" else 5_000)
    for _ in range(3):
        project.store.enqueue(queue="fixes", kind="k", brief={}, labels={"tenant": "a"})

    with project.start("work", "fixes", "--drain", "--poll", "0.05", *flags, "--", "echo", report) as worker:
        assert any("tessera answer q_" in line for line in worker.stderr)
        worker.terminate()
        worker.communicate()

    assert project.store.costs("fixes").total_usd == 150


def test_a_task_budget_is_refused_for_a_plain_command(project: Project) -> None:
    assert "--budget-usd" in invoke(project, "work", "fixes", "--task-usd", "1", "--", "true", code=2)


def test_a_high_total_leaves_the_daily_default_in_force(project: Project) -> None:
    ledger = Ledger(project.path, real_runtime())
    within = Allowance(ledger, DailyBudget(), False, 4, project.store, {"fixes": Budget(usd=1_000)})

    assert [spend(within, 15), spend(within, 15)] == [False, True]
