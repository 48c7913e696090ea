"""The report of a run: when `tessera up` ends, and in the commands that a user runs afterwards."""

from __future__ import annotations

import json

import pytest

from tessera.core.runtime import real_runtime
from tessera.landing.dependencies import task_status
from tessera.repository.git.repository import Repository
from tessera.team.supervisor import last_run, report, summary
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.run_reporter import RunReporter
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import Project
from tests.support.team.task_states import Scenario

pytestmark = pytest.mark.costly


EXCERPT = {"reason": "Changes a test", "place": "test_tax.py", "lines": "-assert tax == 2\n+assert tax == 3"}
EXPECTED = """
Landed in main (1)
  {parser}  $0.50  parser

Landed, worth reading (1)
  {tax}  $0.25  tax
    Changes a test: test_tax.py
      -assert tax == 2
      +assert tax == 3
    To read it all: git show --first-parent {tax}

Not in main (1)
  dropped ($0.25)
    landed in main as {dropped}, which main does not contain
    To run it again: tessera retry dropped -m 'Do it again.'

Failed (1)
  broken ($0.25)
    it broke
    To see why: tessera logs broken
    To try again: tessera retry broken

Waiting for you (1)
  prices ($0.25)
    Which currency?
    To answer: tessera answer prices ANSWER

work: 2 landed, 1 not in the target, 1 failed, 2 waiting; $1.50, 0 tokens
"""


class Night(Scenario):
    """Runs whose agents cost $0.25 for each round, and whose landings are real commits."""

    def __init__(self, project: Project) -> None:
        super().__init__(project.store)
        self.project = project
        self.commits: dict[str, str] = {}

    def begin(self) -> None:
        self.output: list[str] = []
        repository = Repository(self.project.path, real_runtime())
        self.reporter = RunReporter(self.store, repository, Advice(), self.output.append)
        self.run = self.reporter.begin(Run(("work",), self.store.counts().as_of))

    def end(self) -> str:
        self.reporter.end(self.run, task_status.of_queue(self.store, "work"))
        return "\n".join([*self.output, ""])

    def claim(self, task_id: str) -> tuple[str, int]:
        lease = super().claim(task_id)
        change = self.store.code_change(task_id).change
        if change.phase == "working":
            self.store.register_job(*lease, job_id := f"{task_id}-{change.round}", "model")
            self.store.update_job(job_id, status="completed", cost_usd=0.25)
        return lease

    def deliver(self, task_id: str, *, is_new: bool = True, **fields: object) -> None:
        if is_new:
            self.add(task_id)
        self.project.commit(task_id, "text")
        commit = self.project.git("rev-parse", "HEAD")
        self.commits[task_id] = commit[:8]
        self.land(self.finish(task_id), landed=commit, **fields)


@pytest.fixture
def night(project: Project) -> Night:
    """A mixed run that has not ended."""
    night = Night(project)
    night.begin()
    night.add("parser")
    night.send_back(night.finish("parser"))
    night.deliver("parser", is_new=False)
    night.deliver("tax", worth_reading=[EXCERPT])
    night.deliver("dropped")
    project.git("reset", "--hard", "HEAD^")
    night.add("broken")
    night.fail("broken")
    night.add("prices")
    night.store.park(*night.claim("prices"), "Which currency?")
    night.add("invoice", depends_on=["prices"])
    return night


def test_the_report_survives_a_crash(night: Night, cli: InProcess) -> None:
    expected = EXPECTED.format(**night.commits)
    status = cli.run("status")
    assert expected in status
    assert status.count("Which currency?") == 1
    assert "work.landing" not in status
    rows = json.loads(cli.run("status", "--json").splitlines()[0])["report"]["tasks"]
    assert (rows[0]["commit"][:8], rows[0]["cost_usd"]) == (night.commits["parser"], 0.5)
    assert rows[1]["worth_reading"] == [EXCERPT]
    night.begin()
    assert night.end().endswith(expected)
    for command in advice_in(expected):
        cli.paste(command)


def test_a_later_run_has_its_own_totals_and_reports_a_loss_once(night: Night) -> None:
    night.end()
    night.project.git("reset", "--hard", "HEAD^")
    night.begin()
    assert night.output == ["warning: earlier tasks that are no longer in main: 1. See: tessera status"]
    night.deliver("second")
    assert night.end().endswith("work: 1 landed, 1 not in the target, 2 waiting; $0.25, 0 tokens\n")
    night.begin()
    assert night.end().endswith("work: 2 waiting; $0.00, 0 tokens\n")


def test_other_commands_show_the_users_tasks(night: Night, cli: InProcess) -> None:
    def rows(*command: str) -> list[str]:
        return [" ".join(line.split()) for line in cli.run(*command).splitlines()]

    assert rows("tasks", "list") == [
        "task state commit cost title",
        f"parser landed {night.commits['parser']} $0.50 parser",
        f"tax landed, worth reading {night.commits['tax']} $0.25 tax",
        "dropped not in the target $0.25 dropped",
        "broken failed $0.25 broken",
        "prices needs you $0.25 prices",
        "invoice waiting invoice",
    ]
    assert "work 0 0 2 1 3 1.50" in rows("status")
    assert {"1.50 USD for 6 agent runs, with tokens not measured.", "parser 0.50 2 parser"} <= set(
        rows("costs")
    )
    night.store.edit_tasks(["prices"], title="Show prices")
    assert "Show prices" in rows("answer")
    assert "Show prices: Which currency?" in cli.run("top")


def test_a_dependent_that_only_waited(project: Project, cli: InProcess) -> None:
    Night(project).begin()
    scenario = Scenario(project.store)
    scenario.add("a")
    scenario.add("b", needs=["a"])
    scenario.fail(scenario.finish("a"))
    assert project.store.task("b").attempts == 0
    assert "attempts" not in cli.run("tasks", "list")
    assert "To start it anyway: tessera answer b run" in cli.run("status")
    cli.run("answer", "b", "run")
    scenario.claim("b")


def test_the_report_fits_a_terminal(night: Night) -> None:
    night.store.enqueue(queue="work", kind="task", brief={"do": "A long title. " * 20}, task_id="long")
    night.store.park(*night.claim("long"), "A long \x1b[2J question. " * 20)
    found = report.read(night.store, *last_run.find(night.project.path))
    lines = [line.text for line in summary.lines(found, Advice(), 80)]
    assert max(map(len, lines)) == 80
    assert all(map(str.isprintable, lines))


def test_a_dropped_task_lands_again_on_request(project: Project, cli: InProcess) -> None:
    project.write_config({"command": "echo done > a.txt"})
    project.task("a")
    cli.run("up", "--drain")
    project.git("reset", "--hard", "HEAD^")
    cli.paste(advice_in(cli.run("status"))[0])
    assert cli.run("up", "--drain").endswith("fixes: 1 landed\n")
    assert "a.txt" in project.files()
