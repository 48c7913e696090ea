"""A task in a live session, with a stand-in for the program in its terminal."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tessera.queue.models import Lease
from tessera.swarm.runners.live.activity import Activity
from tessera.swarm.runners.live.task import STILL_LOOKS, LiveTask
from tessera.worker import Context, Worker
from tests.swarm.project import Project


class Session:
    """Ends a turn with the next of these words for each wake that it takes."""

    name = "claude-1"
    conversation = "first"
    terminal = SimpleNamespace(is_running=True)

    def __init__(self, scratch: Path, *last_words: str) -> None:
        self.scratch = scratch
        self.activity = Activity(status="idle")
        self.takes_wakes = True
        self.told: list[str] = []
        self._last_words = iter(last_words)

    def look(self, *, anew: bool = False) -> Activity:
        return self.activity

    async def wake(self, text: str) -> str | None:
        if not self.takes_wakes:
            return None
        self.told.append(text)
        wake = f"m_{len(self.told)}"
        self.activity.wakes.add(wake)
        self.activity.last_words = next(self._last_words)
        return wake


def test_an_answer_whose_wake_fails(project: Project, tmp_path: Path) -> None:
    """The question is not asked again, and the session gets the answer once it takes a wake."""
    session: Any = Session(tmp_path, "Which port?", "It listens.\nDONE")
    settings: Any = SimpleNamespace(name="claude", say=lambda _: None)

    async def watch(task: LiveTask) -> str | None:
        for _ in range(2 * STILL_LOOKS):
            if said := await task.last_words():
                return said
        return None

    async def work(lease: Lease, context: Context) -> str | None:
        task = LiveTask(session, context, settings)
        await task.begin("Start the server.")
        await watch(task)
        (question,) = project.store.questions(open=True).questions
        project.store.answer(question.question_id, 8080)
        session.takes_wakes = False
        await watch(task)
        session.takes_wakes = True
        return await watch(task)

    project.task("a")
    worker = Worker("fixes", project.store, name="w")
    worker.handles()(work)
    worker.run(once=True)

    assert [one.answer for one in project.store.questions("a").questions] == [8080]
    assert session.told[1:] == ["A person has answered: 8080"]
    assert project.outputs("a") == ["It listens."]
