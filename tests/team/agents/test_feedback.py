"""Requested changes go to the conversation in which the work was written."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.changes.change import Cause
from tessera.changes.events import SentBack
from tessera.changes.usage import used_by
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.repository.config import Agents, Fallback
from tests.support.team.in_process import worker_for
from tests.support.team.project import AGENT


@pytest.mark.costly
def test_feedback_resumes_the_conversation(project):
    """It keeps the model and pays only for the new turn. A lost conversation gets the task again."""
    agents = Agents(AGENT, model="small", fallback=(Fallback(model="large"),))
    store = project.store

    def send_back(cause, why):
        lease = store.claim("fixes", "lander", addresses=[DEFAULT_LANDER])
        store.advance_code_change("a", SentBack(why, cause), fencing_token=lease.fencing_token)
        worker.run_once()

    def log():
        commit = project.round_outputs("a")[-1]["commit"]
        return [tuple(line.split()) for line in project.git("show", f"{commit}:log").splitlines()]

    project.task("a", "log log")
    with worker_for(project, agents, [], lands=True) as worker:
        worker.run_once()
        path = project.agent_checkpoint("a")["worktree"]["path"]
        send_back(Cause.REVIEWER, "> log log")
        spent = used_by(store, "a").usd
        send_back(Cause.PULL_REQUEST, "> log log")
        ((model, session),) = set(log())
        assert (model, len(log()), project.agent_checkpoint("a")["worktree"]["path"]) == ("small", 3, path)
        assert used_by(store, "a").usd - spent == 0.25

        Path(project.env["SCRIPTED_SESSIONS"], session).unlink()
        send_back(Cause.PERSON, "> log log")
        assert [each[1] == session for each in log()[3:]] == [False, False]  # the task and the feedback

        send_back(Cause.MERGE_QUEUE, "It conflicts.")
        assert log()[-1][0] == "large"
    assert len({output["branch"] for output in project.round_outputs("a")}) == 5
    assert project.worktrees() == []
