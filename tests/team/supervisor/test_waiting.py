"""When only people can make progress, and how the report and `tessera status` name what waits for them."""

from __future__ import annotations

import itertools
import json
import re
from unittest.mock import Mock

import pytest

from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.repository.git.repository import Repository
from tessera.team.agents import agent_limits
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.idle import PeopleWatch
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.run_reporter import RunReporter
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.support.team.cli_runner import advice_in
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.task_states import Scenario

pytestmark = pytest.mark.costly
INTERNAL = re.compile(r"land:\w|again\d|\.landing|\.forge|agent-limits")


def watch_of(project, queue="work", *, agents=2, store=None):
    """Return a watch for which every poll is due."""
    clock = Mock(elapsed_us=itertools.count(step=100 * SECOND_US).__next__)
    return PeopleWatch(store or project.store, [queue], project.path, agents, clock)


def reports(watch):
    return sum(watch.has_news() for _ in range(4))


def interim(project, watch, queue="work"):
    lines = []
    reporter = RunReporter(project.store, Repository(project.path, real_runtime()), Advice(), lines.append)
    reporter.interim(Run((queue,)), watch.other_questions())
    return "\n".join(lines)


def second_landing(scenario):
    scenario.add("a")
    scenario.send_back(scenario.finish("a"))
    return scenario.finish("a")


def test_the_report_is_due_once_after_each_change(project):
    scenario = Scenario(project.store)
    watch = watch_of(project)
    assert reports(watch) == 0
    scenario.add("asks")
    lease = scenario.claim("asks")
    assert reports(watch) == 0
    project.store.park(*lease, "Which colour?")
    assert reports(watch) == 1
    scenario.add("other")
    assert reports(watch) == 0
    landing = scenario.finish("other")
    assert reports(watch) == 0
    scenario.land(landing)
    assert reports(watch) == 1


def test_a_permission_holds_up_the_queue_only_if_no_agent_is_free(project):
    scenario = Scenario(project.store)
    scenario.add("asks")
    project.store.ask(*scenario.claim("asks"), "May I?", purpose="permission")
    scenario.add("queued")
    assert [reports(watch_of(project, agents=agents)) for agents in (1, 2)] == [1, 0]


def test_retries_of_a_blocked_task_are_no_news(project):
    scenario = Scenario(project.store)
    watch = watch_of(project)
    scenario.add("a")
    scenario.block("a")
    assert (reports(watch), advice_in(interim(project, watch))) == (1, [])
    project.store.edit_tasks(["a"], delay_seconds=0)
    lease = scenario.claim("a")
    assert reports(watch) == 0
    project.store.release(*lease)
    assert reports(watch) == 0


def test_an_approval_holds_up_dependents_which_are_listed_once(project, cli):
    scenario = Scenario(project.store)
    landing = second_landing(scenario)
    project.store.park(*scenario.claim(landing), "May it land?", purpose="landing")
    scenario.add("b", depends_on=["a"])
    store = Mock(wraps=project.store)
    watch = watch_of(project, store=store)
    assert reports(watch) == 1
    store.reset_mock()
    assert (reports(watch), store.tasks.call_count) == (0, 0)
    assert advice_in(interim(project, watch)) == advice_in(cli.run("status")) == ["tessera answer a allow"]
    cli.paste("tessera answer a allow")
    scenario.claim(landing)
    assert not INTERNAL.search(cli.run("status"))


def test_a_spent_budget_is_in_the_report(project, cli):
    store = project.store
    scenario = Scenario(store)
    scenario.add("queued")
    store.define_queue(agent_limits.QUEUE)
    store.enqueue(queue=agent_limits.QUEUE, kind="approval", brief={}, task_id="budget")
    store.park(*scenario.claim("budget"), "Spend more?", purpose="budget", subject={"queue": "work"})
    watch = watch_of(project)
    assert reports(watch) == 1
    for text in (interim(project, watch), cli.run("status")):
        assert "Spend more?" in text
        assert not INTERNAL.search(text)
    cli.paste(*advice_in(interim(project, watch)))
    assert not list(watch.other_questions())


def test_a_failed_landing_is_retried_by_the_users_id(project, cli):
    scenario = Scenario(project.store)
    landing = second_landing(scenario)
    Repository(project.path, real_runtime())
    for _ in range(2):
        scenario.fail(landing)
        status = cli.run("status")
        assert not INTERNAL.search(status)
        document = json.loads(cli.run("status", "--json"))
        assert document["report"]["tasks"][0]["commands"]["To try again"] == "tessera retry a"
        assert advice_in(status)[:2] == ["tessera logs a", "tessera retry a"]
        assert "it broke" in cli.paste("tessera logs a")
        assert "1 retried" in cli.paste("tessera retry a")
        landing = project.store.task(landing, follow=True).task_id


def test_a_pull_request_waits_for_people_once_ci_has_passed(project, make_team, cli):
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.task("a", "echo 1 > a")
    watch = watch_of(project, "fixes")
    pull = workers.reach("a", "CI")
    assert reports(watch) == 0
    workers.team.finish_ci(pull["head"]["sha"])
    workers.reach("a", "review")
    project.store.edit_tasks(["a"], delay_seconds=3_600)
    assert reports(watch) == 1
    project.store.enqueue(queue="fixes.forge", kind="poll", brief={})
    project.store.claim("fixes.forge", "poller")
    for text in (interim(project, watch, "fixes"), cli.run("status")):
        assert "Waiting for you (1)" in text
        assert "Nothing." not in text
        assert not INTERNAL.search(text)
    assert json.loads(cli.run("status", "--json"))["attention"] == []


@pytest.mark.parametrize("stage", ["task", "landing"])
def test_repeating_a_retry_starts_no_further_run(project, cli, stage):
    scenario = Scenario(project.store)
    scenario.add("a")
    scenario.fail("a")
    retried = project.store.requeue("a")
    scenario.fail(retried if stage == "task" else scenario.finish(retried))
    Repository(project.path, real_runtime())
    assert "1 retried" in cli.run("retry", "a")  # the first id also stands for its failed retry
    assert "already" in cli.run("retry", "a", code=1)
