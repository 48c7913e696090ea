"""Requested changes go to the conversation in which the work was written."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from tessera.changes.names import Cause
from tessera.changes.usage import used_by
from tessera.landing.lifecycle import agent_checkpoint, team_tasks
from tessera.landing.lifecycle.work import Returned, work_in
from tessera.repository.config import Agents, Fallback
from tests.support.team.in_process import worker_for
from tests.support.team.project import AGENT


@pytest.mark.costly
def test_feedback_resumes_the_conversation(project):
    """It keeps the model and pays only for the new turn. A lost conversation gets the task again."""
    agents = Agents(AGENT, model="small", fallback=(Fallback(model="large"),))
    causes = []

    def send_back(task_id, cause, why):
        causes.append(cause)
        work = msgspec.structs.asdict(work_in(project.outputs(task_id)[-1]))
        returned = Returned(**work, why=why, times=len(causes), task="a", causes=tuple(causes))
        again = team_tasks.send_back(project.store, project.store.task(task_id), returned, "Do a", [])
        worker.run(drain=True)
        return again

    def log(task_id):
        commit = project.outputs(task_id)[-1]["commit"]
        return [tuple(line.split()) for line in project.git("show", f"{commit}:log").splitlines()]

    def path(task_id):
        return agent_checkpoint.read(project.store.handover(task_id).checkpoint).worktree.path

    project.task("a", "log log")
    with worker_for(project, agents, []) as worker:
        worker.run(drain=True)
        first = send_back("a", Cause.REVIEWER, "> log log")
        second = send_back(first, Cause.PULL_REQUEST, "> log log")
        ((model, session),) = set(log(second))
        assert (model, len(log(second)), path(second)) == ("small", 3, path("a"))
        assert used_by(project.store, second).usd == 0.25

        Path(project.env["SCRIPTED_SESSIONS"], session).unlink()
        third = send_back(second, Cause.PERSON, "> log log")
        assert [each[1] == session for each in log(third)[3:]] == [False, False]  # the task and the feedback

        fourth = send_back(third, Cause.MERGE_QUEUE, "It conflicts.")
        assert log(fourth)[-1][0] == "large"
    assert project.worktrees() == []
