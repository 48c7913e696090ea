"""How a task continues after a question, a missing report, a crash or a provider outage."""

from __future__ import annotations

import sys

import pytest

from tessera.changes.steering import attempt_phase
from tessera.core import retries
from tessera.core.account_errors import is_outage
from tessera.landing import gates
from tessera.repository.sandbox.sandbox import DENIAL_HINT
from tessera.team.agents import turn_ending
from tests.support.team.agent_dialogue import answer, prompts
from tests.support.team.cli_runner import InProcess
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import Workers
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


OUTAGE = "API Error: 529 Overloaded"


def test_answers_resume_the_conversation(project: Project, workers: Workers) -> None:
    project.task("a", "write a 1", "ask Which port?", "ask Which host?", "report done", "stop", "write b 2")
    assert "Do a: Which" in workers.work(program=AGENT)
    for asked in project.store.questions("a").questions:
        project.store.answer(asked.question_id, asked.question.upper())

    workers.work(program=AGENT)

    assert project.round_outputs("a")[0]["files"] == ["a", "b"]
    assert [str(prompts(project, "a")).count(text) for text in ("WHICH PORT", "WHICH HOST")] == [1, 1]
    assert "left running were stopped" in str(prompts(project, "a"))


def test_a_person_accepts_work_without_a_report(project: Project, workers: Workers) -> None:
    project.task("a", "write a 1", "stop Added a.", "stop Added a.", "crash always")
    workers.work(program=AGENT)
    answer(project, "a", "Accept")

    workers.work(program=AGENT)

    assert [(output["answer"], output["files"]) for output in project.round_outputs("a")] == [
        ("Added a.", ["a"])
    ]


def test_markers_replace_the_tool(project: Project, workers: Workers) -> None:
    project.task("a", "write a 1", r"stop Added a. Shall I add b?\n**DONE**", "crash always")
    project.task("b", "stop It is fine.", "stop NO CHANGE", "crash always")

    workers.work({"check": "make {all}", "gates": True}, program=AGENT)

    assert project.round_outputs("a")[0]["answer"] == "Added a. Shall I add b?"
    assert project.outputs("b") == [{"answer": "It is fine.", "branch": None, "outcome": "no_change"}]
    assert all(text in prompts(project, "a")[0] for text in ("`make {all}`\n", gates.RULES))


def test_a_server_does_not_block_the_task(
    project: Project, workers: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(turn_ending, "EXIT_SECONDS", 0)
    code = "import socket, signal; s = socket.create_server(('127.0.0.1', 0)); open('a', 'w'); signal.pause()"
    project.task("a", f'sh {sys.executable} -S -c "{code}" & until [ -e a ]; do sleep 0.1; done')

    workers.work(program=AGENT)

    assert project.round_outputs("a")[0]["files"] == ["a"]
    assert project.running() == []


def test_a_retry_cannot_pass_off_abandoned_work(project: Project, workers: Workers) -> None:
    workers.task("a", "echo TODO > stub; echo FAILED: no schema", "git merge -q tessera/a/1")
    workers.drain()
    assert project.files() == ["README"]

    assert "gave up" in answer(project, "a", "accept")
    workers.drain()
    assert project.files() == ["README", "stub"]


def test_a_report_survives_a_killed_worker(project: Project, workers: Workers) -> None:
    project.task("a", "write a 1", "report done Added a.", "think", "crash always")
    with project.start("work", "fixes", "--worker", "w", "--agent", AGENT):
        until(lambda: attempt_phase(project.store.handover("a").checkpoint) == "reporting", "the report")
    project.store.release("a", project.store.task("a").fencing_token)

    workers.work(program=AGENT)

    assert [(output["answer"], output["files"]) for output in project.round_outputs("a")] == [
        ("Added a.", ["a"])
    ]


def test_an_outage_pauses_the_account(
    project: Project, workers: Workers, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retries, "OUTAGE_PAUSES_SECONDS", (600,))
    workers.task("a", f"echo {OUTAGE}; exit 1")

    assert OUTAGE in workers.work()

    assert workers.errors("a") == []
    status = cli.run("status")
    assert "paused by a provider outage until" in status
    assert "tessera limits pause agent-limits 0 --resource account:" in status


@pytest.mark.external
def test_an_endless_outage_becomes_a_failure(
    project: Project, workers: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An ordinary failure in a sandbox also gets no advice about the sandbox."""
    monkeypatch.setattr(retries, "OUTAGE_PAUSES_SECONDS", ())
    project.store.define_queue("fixes", max_attempts=1)
    workers.sandbox = {}
    workers.task("a")

    assert DENIAL_HINT not in workers.work(command=f"echo {OUTAGE}; exit 1") + workers.work(command="exit 1")
    assert OUTAGE in workers.errors("a")[0]
    assert is_outage(project.store.task("a").last_error)  # so it is not shown as a lesson
