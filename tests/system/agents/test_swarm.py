"""Two commands, and ten small tasks are ten landed branches, by the real agent programs."""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from pathlib import Path
from subprocess import TimeoutExpired

import psutil

import tessera
from tessera.swarm.repository import Repository
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Steps
from tests.system.agents.waiting import until
from tests.system.agents.wire import Request

TASKS = """\
# For tonight

- [ ] Write one.txt
- [ ] Write two.txt
- [ ] Write three.txt
- [ ] Write four.txt
- [ ] Write five.txt
- [ ] Crash at first, then write six.txt
- [ ] Publish seven.txt
- [ ] Paint colour.txt red
- [ ] Paint colour.txt blue
- [ ] Forget a test, then mend broken.txt
"""
CHECK = "! grep -qs BROKEN broken.txt"
_CRASHED = threading.Event()


def write(request: Request, folder: str, name: str, text: str, *, ask: bool = False) -> Steps:
    """Write a file as the program at hand does it; `ask` for a permission on the way."""
    if "Bash" not in request.tools:  # Codex
        command = {"cmd": f"echo '{text}' > {name}"}
        why = {"sandbox_permissions": "require_escalated", "justification": "It is published."}
        yield Call("exec_command", command | (why if ask else {}))
    elif ask:
        yield Call("Bash", {"command": f"echo '{text}' > {name}", "description": "Publish"})
    else:
        if Path(folder, name).exists():
            yield Call("Read", {"file_path": f"{folder}/{name}"})
        yield Call("Write", {"file_path": f"{folder}/{name}", "content": f"{text}\n"})


def script_for(request: Request) -> Script:
    """What the model does, by the task that it was told first."""
    told = "\n".join(request.prompts)
    folder = re.findall(r"git worktree of your own: (\S+),", told)[-1]
    task = re.findall(r"# Your task: (.+)", told)[-1]
    came_back = "could not be merged" in told

    def script() -> Steps:
        name = re.findall(r"\w+\.txt", task)[-1]
        text = "fine"
        if task.startswith("Crash") and not _CRASHED.is_set():
            _CRASHED.set()
            for process in psutil.process_iter():
                with suppress(psutil.Error):  # it has ended, or is another user's
                    if process.cwd() == folder:
                        process.kill()
        if task.startswith("Paint"):
            text = "red and blue" if came_back else task.split()[-1]
        if task.startswith("Forget") and not came_back:
            text = "BROKEN"
        yield from write(request, folder, name, text, ask=task.startswith("Publish"))
        yield Say(f"Wrote {name}.")

    return script


def test_ten_tasks_become_ten_branches(home: Home, model: Model) -> None:
    """Among them one question, one crash, one conflict, and one failed check that a second attempt mends."""
    model.script_for = script_for
    home.env["TESSERA_PORT"] = "0"
    (home.project / "tasks.md").write_text(TASKS)
    home.run("tessera", "init", "--agent", "claude", "--agent", "codex", "--check", CHECK)
    swarm = home.start("tessera", "up", "tasks.md", "--drain")
    until((home.project / "tessera.db").exists, "the store")
    with tessera.open(str(home.project / "tessera.db")) as store:
        (question,) = until(lambda: store.questions(open=True).questions, "the question")
        assert "seven.txt" in question.question
        store.answer(question.question_id, "allow")
        with suppress(TimeoutExpired):
            swarm.wait(400)
        assert swarm.returncode == 0, (home.path / "log").read_text()
        assert [task.brief["do"][:5] for task in store.tasks("tasks").tasks if task.failures] == ["Crash"]
        landed = [task.task_id for task in store.tasks("tasks.landing", "done").tasks]
        results = [store.results(task)[0].output for task in landed]
        assert sum(result["landed"] is not None for result in results) == 10
        assert sum(result["landed"] is None for result in results) == 2
    files = {path.name: path.read_text().strip() for path in home.project.glob("*.txt")}
    numbers = ("one", "two", "three", "four", "five", "six", "seven", "broken")
    assert files == {f"{name}.txt": "fine" for name in numbers} | {"colour.txt": "red and blue"}
    assert home.run("git", "branch", "--list", "tessera/*", "--no-merged").split() == []


def test_claude_as_a_plain_command(home: Home, model: Model) -> None:
    """The example of the guide. Claude Code refuses to write into folders of some names."""
    model.script_for = script_for
    Repository(home.project, begin=True)
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("plain")
        task_id = store.enqueue(queue="plain", kind="code", brief={"do": "Write plain.txt"})
        work = ("tessera", "work", "plain", "--worker", "w", "--once", "--worktree", "--")
        home.run(*work, "claude", "-p", "--permission-mode", "acceptEdits", "--output-format", "json")
        assert store.costs("plain").tokens > 0
        assert store.results(task_id)[0].output["files"] == ["plain.txt"]
