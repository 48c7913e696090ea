"""Claude Code continues its conversation after all of the team's processes were stopped."""

from __future__ import annotations

import re
import threading
import time
from contextlib import suppress

import psutil
import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Steps, report
from tests.system.agents.waiting import until
from tests.system.agents.wire import Request

pytestmark = pytest.mark.slow

PAUSE_SECONDS = 180  # longer than a lease lasts without a heartbeat


def test_a_task_lands_after_three_stopped_minutes(home: Home, model: Model) -> None:
    is_halfway = threading.Event()
    has_continued = threading.Event()

    def script_for(request: Request) -> Script:
        directory = re.findall(r"git worktree of your own: (\S+),", "\n".join(request.prompts))[-1]

        def script() -> Steps:
            yield Call("Write", {"file_path": f"{directory}/before.txt", "content": "one\n"})
            is_halfway.set()
            has_continued.wait(2 * PAUSE_SECONDS)
            yield Call("Write", {"file_path": f"{directory}/after.txt", "content": "two\n"})
            yield from report("done", "Wrote both.")
            yield Say("Wrote both.")

        return script

    model.script_for = script_for
    home.env["TESSERA_PORT"] = "0"
    (home.project / "tasks.md").write_text("- [ ] Write two files\n")
    home.run("tessera", "init", "--agent", "claude", "--check", "true")
    home.turn_review_off()
    workers = home.start("tessera", "up", "tasks.md", "--drain")
    until(is_halfway.is_set, "the first edit")
    with tessera.open(str(home.project / "tessera.db")) as store:
        (task,) = store.tasks("tasks").tasks
        session = store.handover(task.task_id).checkpoint["session"]
        processes = {*home.processes(), *psutil.Process(workers.pid).children(recursive=True)}
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.suspend()
        time.sleep(PAUSE_SECONDS)
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()
        has_continued.set()

        assert workers.wait(400) == 0, (home.path / "log").read_text()
        assert store.task(task.task_id).failures == 0
        assert store.code_change(task.task_id).rounds[0].agent["session"] == session
    assert (home.path / "log").read_text().count("started:") == 1
    assert {path.name for path in home.project.glob("*.txt")} >= {"before.txt", "after.txt"}
