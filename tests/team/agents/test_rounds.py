"""All rounds of a change run on one task, and each gets only what belongs to it."""

from __future__ import annotations

import pytest

from tessera.changes import steering
from tessera.changes.change import Cause
from tessera.changes.events import Redirected, SentBack
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.repository.config import Agents
from tests.support.team.agent_dialogue import answer, prompts
from tests.support.team.in_process import running, written
from tests.support.team.project import AGENT, Project
from tests.support.team.shell_workers import QUEUE, Workers
from tests.system.agents.waiting import until


def send_back(project: Project, why: str, cause: Cause) -> None:
    lease = project.store.claim(QUEUE, "lander", addresses=[DEFAULT_LANDER])
    project.store.advance_code_change(lease.task_id, SentBack(why, cause), fencing_token=lease.fencing_token)


def test_a_dependent_is_not_claimed_until_the_work_has_landed(project: Project, workers: Workers) -> None:
    workers.task("a", "touch a broken", "rm broken")
    workers.task("b", "cp a b", depends_on=["a"])
    for _ in range(2):
        workers.work()
        assert (project.store.task("a").state, project.store.task("b").attempts) == ("ready", 0)
        workers.land(check="test ! -e broken")

    workers.work()

    assert project.store.task("b").attempts == 1
    assert project.round_outputs("b")[0]["base"] == project.git("rev-parse", "main")


def test_a_retry_resumes_a_dependent_without_a_worker(project: Project, workers: Workers) -> None:
    workers.task("a", "touch a")
    workers.task("b", "cp a b", depends_on=["a"])
    project.store.cancel("a")
    assert 'needs "Do a", which was cancelled' in workers.work()

    workers.scripts(project.store.requeue_tasks(["a"]).requeued["a"], "touch a")

    assert project.store.questions(open=True).questions == []
    workers.drain()
    assert project.holds("main:b")


@pytest.mark.costly
@pytest.mark.parametrize(("cause", "count"), [(Cause.REVIEWER, 0), (Cause.MERGE_QUEUE, 1)])
def test_only_a_new_conversation_gets_a_message_again(
    project: Project, workers: Workers, cause: Cause, count: int
) -> None:
    project.task("a", "write a 1")
    project.store.define_queue(QUEUE, coding_agents=True)
    steering.tell(project.store, "a", "Use tabs.", "ann")
    workers.work(program=AGENT)
    send_back(project, "> write a 2", cause)
    steering.tell(project.store, "a", "Use UTC.", "ann")

    workers.work(program=AGENT)

    first, second = prompts(project, "a")
    assert (first.count("Use tabs."), second.count("Use tabs."), second.count("Use UTC.")) == (1, count, 1)


@pytest.mark.costly
def test_a_permission_ends_with_its_round(project: Project, workers: Workers) -> None:
    project.task("a", "run cp README asked")
    workers.work(program=AGENT, answer_wait_seconds=0)
    question = answer(project, "a", "allow")
    workers.work(program=AGENT, answer_wait_seconds=0)
    send_back(project, "> run cp README asked", Cause.REVIEWER)

    workers.work(program=AGENT, answer_wait_seconds=0)

    assert project.store.task("a").park_reason == question


@pytest.mark.costly
def test_a_redirect_stops_the_agent_and_saves_its_files(project: Project) -> None:
    store = project.store
    project.task("a", "write draft 1", "hang hanging")
    with running(project, Agents(AGENT, count=2)):
        written(project, "hanging")
        store.advance_code_change("a", Redirected("> write final 1"))
        until(lambda: store.task("a").state == "done", "the second round")

    assert project.holds("tessera/a/1:draft")
    assert (project.outputs("a")[0]["files"], store.task("a").failures) == (["final"], 0)
    assert (project.worktrees(), project.running()) == ([], [])
