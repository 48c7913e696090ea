"""`task_usd` covers all rounds of the user's task."""

from __future__ import annotations

import json

import pytest

from tests.support.long_runs import costly_after
from tests.support.team.cli_runner import advice_in
from tests.support.team.reports import report_lines
from tests.support.team.shell_workers import QUEUE, QUEUES

REPORT = {"type": "result", "session_id": "s", "result": "Done.", "usage": {}, "total_cost_usd": 0.9}
EXPENSIVE = f"echo $run >> broken; echo '{json.dumps(REPORT)}'"


def run_rounds(workers, count, usd=1):
    for _ in range(count):
        workers.work(task_usd=usd)
        workers.land(check="test ! -e broken")


def question(project):
    (asked,) = project.store.questions(open=True).questions
    return asked.question


@pytest.mark.parametrize("has_retention", costly_after(1, [False, True]))
def test_work_that_is_sent_back_keeps_its_budget(project, workers, cli, has_retention):
    workers.task("a", *[EXPENSIVE] * 6)
    run_rounds(workers, 2)
    for queue in reversed(QUEUES) if has_retention else ():
        project.store.set_retention("tasks", queue, 0)
        project.store.remove_expired()
    run_rounds(workers, 1)
    assert len(workers.prompts("a")) == 2
    assert question(project) == "May the agent spend more than 1.00 USD on this task?"

    assert 'expected one of "allow", "refuse"' in cli.run("answer", "a", "yes", code=2)
    assert "allow  # or refuse" in cli.run("answer", "a")
    cli.paste(advice_in("\n".join(report_lines(project.store, QUEUE)))[0])
    run_rounds(workers, 3)
    assert len(workers.prompts("a")) == 4
    assert "2.80 USD" in question(project)


@pytest.mark.costly
def test_a_refusal_fails_the_task_and_a_retry_starts_a_new_budget(project, workers, cli):
    workers.task("a", EXPENSIVE)
    run_rounds(workers, 2, usd=0.5)
    cli.run("answer", "a", "refuse")
    run_rounds(workers, 1, usd=0.5)
    assert project.store.task("a").state == "dead"

    workers.scripts(project.store.requeue("a"), "mv broken fixed")
    run_rounds(workers, 1, usd=0.5)
    assert project.holds("main:fixed")


@pytest.mark.costly
def test_the_repairs_of_subtasks_count_in_a_sandbox(project, workers):
    workers.sandbox = {}
    workers.task("a")
    lease = project.store.claim(QUEUE, "agent")
    project.store.split("a", lease.fencing_token, [{"brief": {}}, {"brief": {}}])
    project.commit("agent", f"run=$TESSERA_TASK_ID; {EXPENSIVE}")
    for _ in range(2):
        workers.work(task_usd=2, command="sh agent")
        workers.land(check="test ! -e broken")
    assert project.store.costs(QUEUE).total_usd == pytest.approx(2.7)
