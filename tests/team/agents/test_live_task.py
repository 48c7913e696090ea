"""A task in a live session, with a stand-in for the program in its terminal."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tessera.landing.lifecycle import held_change
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Report
from tessera.queue.models import Lease
from tessera.repository.git.worktrees import TaskBranch
from tessera.team.agents.live.activity import Activity, Event
from tessera.team.agents.live.handler import STABLE_POLLS, LiveTask
from tessera.team.agents.turn_ending import Ending
from tessera.worker import Context, Worker
from tests.support.team.project import Project


class Session:
    """A session that ends a turn with the next of `messages` for each wake that it accepts."""

    name = "claude-1"
    program = "claude"
    conversation = "first"
    worktree = None
    terminal = SimpleNamespace(is_running=True)

    def __init__(self, scratch: Path, *messages: str) -> None:
        self.scratch = scratch
        self.activity = Activity(status="idle")
        self.accepts_wakes = True
        self.received: list[str] = []
        self._messages = iter(messages)

    def poll(self, *, search: bool = False) -> Activity:
        return self.activity

    async def wake(self, text: str) -> str | None:
        if not self.accepts_wakes:
            return None
        self.received.append(text)
        wake = f"m_{len(self.received)}"
        self.activity.wakes.add(wake)
        self.activity.final_message = next(self._messages)
        return wake


def test_an_answer_is_delivered_after_a_failed_wake(project: Project, tmp_path: Path) -> None:
    """The question is not asked again, and the session gets the answer once it accepts a wake.

    Before that, a prompt that the user types voids the agent's report, so the agent is reminded.
    """
    session: Any = Session(tmp_path, "Perhaps.", "NEED INPUT: Which port?", "It listens.\nDONE")
    settings: Any = SimpleNamespace(say=lambda _: None)

    async def watch(task: LiveTask) -> str | None:
        for _ in range(2 * STABLE_POLLS):
            if report := await task.poll():
                return report.message
        return None

    async def work(lease: Lease, context: Context) -> str | None:
        held_change.hold(context)
        worktree: Any = SimpleNamespace(path=tmp_path, digest_of_changes=lambda _: "digest")
        saved = Checkpoint("claude", "", TaskBranch(path="", branch="", base=""), 0, 0)
        ending = Ending(context, saved, worktree)
        ending.begin()
        task = LiveTask(session, context, settings, ending, saved)
        await task.begin("Start the server.")
        ending.receive(Report("done", "Too early."))
        session.on_event(Event("prompt", "Use another port."))
        await watch(task)
        await watch(task)
        (question,) = project.store.questions(open=True).questions
        project.store.answer(question.question_id, 8080)
        session.accepts_wakes = False
        await watch(task)
        session.accepts_wakes = True
        return await watch(task)

    project.task("a")
    worker = Worker("fixes", project.store, name="w")
    worker.handles()(work)
    worker.run(once=True)

    assert [question.answer for question in project.store.questions("a").questions] == [8080]
    assert "without a report" in session.received[1]
    assert session.received[2:] == ["A person has answered: 8080"]
    assert project.outputs("a") == ["It listens."]
