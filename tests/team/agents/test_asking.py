"""Waiting for a person's answer to a permission question, and the answer "always"."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tessera.queue.models import Question
from tessera.repository.config import Agents, Sandbox
from tessera.repository.permissions.rules import Request
from tessera.team.supervisor.progress import OpenQuestions
from tests.support.team.in_process import draining, invoke, worker_for
from tests.support.team.project import AGENT, AGENT_SCRIPT, Project
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


WAITING = Agents(AGENT, answer_wait_seconds=600)
COPY = "run cp README copy"


def open_question(project: Project) -> Question:
    (question,) = until(lambda: project.store.questions(open=True).questions, "a question")
    return question


def work_once(project: Project, wait_seconds: float = 0) -> list[str]:
    messages: list[str] = []
    with worker_for(project, Agents(AGENT, answer_wait_seconds=wait_seconds), messages) as worker:
        worker.run(once=True)
    return messages


def test_prompt_answers_continue_the_same_lease(project: Project) -> None:
    """The agent's program ends its turn at a refusal. "always" holds for later tasks until it is revoked."""
    long = f"cp README long # {'x' * 9_000}"
    project.task(
        "a", COPY, COPY, "insist cp README refused", f"run {long}", "unnamed", "unnamed", "say Done."
    )
    with draining(project, WAITING):
        always = open_question(project)
        assert always.answer_schema == {"enum": ["allow", "always", "refuse"]}
        printed: list[str] = []
        OpenQuestions(project.store, ["fixes"], printed.append).report_new()
        assert printed == []  # the worker prints it
        assert "one of" in invoke(project, "questions", "answer", always.question_id, "yes", code=2)
        invoke(project, "questions", "answer", always.question_id, "always")
        project.store.answer(open_question(project).question_id, "refuse")
        question = open_question(project)
        assert Path(question.question.partition("Read it in ")[2]).read_text().endswith(f"{long}\n")
        project.store.answer(question.question_id, "allow")
        for _ in range(2):
            project.store.answer(open_question(project).question_id, "allow")
    (output,) = project.outputs("a")
    assert (output["answer"], output["files"]) == ("Done.", ["copy", "long"])
    assert project.store.task("a").attempts == 1
    (job,) = project.store.jobs("a").jobs
    assert (job.cost_usd, job.usage["total_tokens"]) == (0.5, 20)  # of both prompts

    project.task("b", COPY)
    work_once(project)
    assert project.store.task("b").state == "done"
    listed = json.loads(invoke(project, "questions", "always", "--json"))["questions"]
    assert [asked["question_id"] for asked in listed] == [always.question_id]
    assert "was not answered with" in invoke(project, "questions", "revoke", question.question_id, code=1)
    for outcome in ("is revoked", "was already revoked"):
        assert outcome in invoke(project, "questions", "revoke", always.question_id)
    assert "No questions." in invoke(project, "questions", "always")
    project.task("c", COPY)
    work_once(project)
    assert project.store.task("c").park_reason == always.question


def test_a_late_answer_resumes_the_task(project: Project) -> None:
    """The worker is stopped during the first wait, and the second one runs out. Each has one question."""
    project.task("a", COPY, "run cp README second", "say Done.")
    with worker_for(project, WAITING, []) as worker, ThreadPoolExecutor(1) as pool:
        running = pool.submit(worker.run)
        try:
            question = open_question(project)
            assert project.store.task("a").state == "leased"
        finally:
            worker.stop()
        running.result()
    assert (project.store.task("a").state, project.running()) == ("waiting", [])
    assert open_question(project).question_id == question.question_id
    project.store.answer(question.question_id, "allow")

    assert sum("cp README second" in text for text in work_once(project, wait_seconds=0.01)) == 1
    invoke(project, "resume", "a", "refuse")
    work_once(project)
    assert project.outputs("a")[0]["files"] == ["copy"]
    assert [asked.park for asked in project.store.questions("a").questions] == [1, 2]
    assert project.store.verify().findings == []


def test_an_answer_is_not_used_after_the_lease_has_ended(project: Project, tmp_path: Path) -> None:
    """The answer applies to the agent of the next lease instead."""
    runs = tmp_path / "runs"
    project.task("a", f"run echo $TESSERA_FENCING_TOKEN >> {runs}")
    with worker_for(project, WAITING, []) as worker, ThreadPoolExecutor(1) as pool:
        running = pool.submit(worker.run, once=True)
        try:
            question = open_question(project)
            project.store.release("a", project.store.task("a").fencing_token)
            project.store.answer(question.question_id, "allow")
            running.result()
        finally:
            worker.stop(at_once=True)
    assert not runs.exists()

    work_once(project)
    assert runs.read_text() == f"{project.store.task('a').fencing_token}\n"


def test_the_question_of_a_killed_worker_is_not_repeated(project: Project) -> None:
    project.task("a", COPY)
    lease = project.store.claim("fixes", "killed")
    request = Request("execute", "cp README copy")
    assert lease is not None
    asked = project.store.ask(
        "a",
        lease.fencing_token,
        request.question,
        answer_schema=request.answer_schema,
        purpose=request.purpose,
        subject=request.subject,
    )
    project.store.release("a", lease.fencing_token)
    work_once(project, wait_seconds=0.01)
    (question,) = project.store.questions("a").questions
    assert (question.question_id, question.park) == (asked.question_id, 1)


@pytest.mark.external
def test_nothing_needs_approval_in_a_sandbox(project: Project, tmp_path: Path) -> None:
    project.task("a", COPY)
    sandbox = Sandbox(
        read=(str(AGENT_SCRIPT.parent),), write=(str(tmp_path / "sessions"),), env=("SCRIPTED_*",)
    )
    with worker_for(project, Agents(AGENT, answer_wait_seconds=0), [], sandbox=sandbox) as worker:
        worker.run(once=True)
    assert [output["files"] for output in project.outputs("a")] == [["copy"]]


def test_an_error_while_deciding_fails_the_attempt(project: Project) -> None:
    """The file for a long request cannot be written."""
    project.task("a", f"run sh {'x' * 9_000}")
    with worker_for(project, WAITING, []) as worker:
        (project.state / "requests").touch()
        worker.run(once=True)
    assert project.outputs("a")[0].startswith(
        "Tessera could not process the agent's permission request: FileExistsError"
    )


def test_an_unknown_protocol_version_is_refused(project: Project) -> None:
    project.env["SCRIPTED_PROTOCOL"] = "2"
    project.task("a")
    output = invoke(project, "work", "fixes", "--worker", "w", "--agent", AGENT, "--once", code=1)
    assert "uses version 2 of the Agent Client Protocol" in output
    assert project.store.task("a").failures == 0


@pytest.mark.external
def test_a_read_only_mode_is_left_only_with_approval_in_a_sandbox(project: Project, tmp_path: Path) -> None:
    """Without the `mode`, none of these steps would need approval."""
    project.task("a", "run grep -q . README", "run touch refused", "run : leave the mode", COPY)
    sandbox = Sandbox(
        read=(str(AGENT_SCRIPT.parent),), write=(str(tmp_path / "sessions"),), env=("SCRIPTED_*",)
    )
    with draining(project, Agents(AGENT, mode="plan", answer_wait_seconds=600), sandbox=sandbox):
        for text, answer in (("touch refused", "refuse"), ("leave the mode", "allow")):
            question = open_question(project)
            assert text in question.question
            project.store.answer(question.question_id, answer)
    assert project.outputs("a")[0]["files"] == ["copy"]
