"""`tessera init` and `tessera up` turn ten small tasks into ten landed branches, using real agent
programs.
"""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from pathlib import Path
from subprocess import TimeoutExpired

import psutil
import pytest

import tessera
from tests.system.agents import project_settings
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Steps, report
from tests.system.agents.waiting import until
from tests.system.agents.wire import Request

pytestmark = pytest.mark.slow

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
- [ ] Forget a test, then fix broken.txt
"""
CHECK = "! grep -qs BROKEN broken.txt"
_CRASHED = threading.Event()


def write(request: Request, directory: str, name: str, text: str, *, ask: bool = False) -> Steps:
    """Write a file with the current program's tools. With `ask`, do so in a way that needs permission."""
    if "Bash" not in request.tools:  # Codex
        command = {"cmd": f"{'printf' if ask else 'echo'} '{text}' > {name}"}
        why = {"sandbox_permissions": "require_escalated", "justification": "It is published."}
        yield Call("exec_command", command | (why if ask else {}))
    elif ask:
        yield Call("Bash", {"command": f"printf '{text}' > {name}", "description": "Publish"})
    else:
        if Path(directory, name).exists():
            yield Call("Read", {"file_path": f"{directory}/{name}"})
        yield Call("Write", {"file_path": f"{directory}/{name}", "content": f"{text}\n"})


def script_for(request: Request) -> Script:
    """Return the script for the task in the request's prompts."""
    prompts = "\n".join(request.prompts)
    directory = re.findall(r"git worktree of your own: (\S+),", prompts)[-1]
    task = re.findall(r"# Your task: (.+)", prompts)[-1]
    is_retry = "could not be merged" in prompts

    def script() -> Steps:
        name = re.findall(r"\w+\.txt", task)[-1]
        text = "fine"
        if task.startswith("Crash") and not _CRASHED.is_set():
            _CRASHED.set()
            for process in psutil.process_iter():
                with suppress(psutil.Error):  # the process has exited or belongs to another user
                    if process.cwd() == directory:
                        process.kill()
        if task.startswith("Paint"):
            text = "red and blue" if is_retry else task.split()[-1]
        if task.startswith("Forget") and not is_retry:
            text = "BROKEN"
        yield from write(request, directory, name, text, ask=task.startswith("Publish"))
        if "`report` tool" in prompts:  # a plain command has no tools
            yield from report("done", f"Wrote {name}.")
        yield Say(f"Wrote {name}.")

    return script


def test_ten_tasks_become_ten_branches(home: Home, model: Model) -> None:
    """The run includes a question, a crash, a merge conflict, and a failed check that a second attempt
    fixes.
    """
    model.script_for = script_for
    home.env["TESSERA_PORT"] = "0"
    (home.project / "tasks.md").write_text(TASKS)
    home.run("tessera", "init", "--no-sandbox", "--agent", "claude", "--agent", "codex", "--check", CHECK)
    home.turn_review_off()
    workers = home.start("tessera", "up", "tasks.md", "--drain")
    until((home.project / "tessera.db").exists, "the store")
    with tessera.open(str(home.project / "tessera.db")) as store:
        (question,) = until(lambda: store.questions(open=True).questions, "the question")
        assert "seven.txt" in question.question
        store.answer(question.question_id, "allow")
        with suppress(TimeoutExpired):
            workers.wait(400)
        assert workers.returncode == 0, (home.path / "log").read_text()
        assert [task.brief["do"][:5] for task in store.tasks("tasks").tasks if task.failures] == ["Crash"]
        changes = [found.change for found in store.code_changes(queue="tasks").changes]
        assert [change.ending for change in changes] == ["landed"] * 10
        assert sum(change.round for change in changes) == 2
    files = {path.name: path.read_text().strip() for path in home.project.glob("*.txt")}
    numbers = ("one", "two", "three", "four", "five", "six", "seven", "broken")
    assert files == {f"{name}.txt": "fine" for name in numbers} | {"colour.txt": "red and blue"}
    assert home.run("git", "branch", "--list", "tessera/*", "--no-merged").split() == []


def test_claude_as_a_plain_command(home: Home, model: Model) -> None:
    """The guide's example works, although Claude Code refuses to write to directories with certain names.

    The project's settings apply too.
    """
    model.script_for = script_for
    project_settings.add(home)
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("plain")
        task_id = store.enqueue(queue="plain", kind="code", brief={"do": "Write plain.txt"})
        work = ("tessera", "work", "plain", "--worker", "w", "--once", "--worktree", "--")
        home.run(*work, "claude", "-p", "--permission-mode", "acceptEdits", "--output-format", "json")
        assert store.costs("plain").tokens > 0
        assert store.results(task_id)[0].output["files"] == ["plain.txt"]
    assert project_settings.markers(home) == project_settings.EXPECTED["claude"]
