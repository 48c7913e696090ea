"""Tests of `tessera up` live sessions that every agent program must pass."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, ClassVar

import pytest

import tessera
from tessera.library import Tessera
from tessera.team.agents.live import listing
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Refuse, Say, Script, Steps, long_turn, report, say
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until
from tests.system.agents.wake_scenes import COMMANDS, QUESTIONS

LIMIT = {"type": "usage_limit_reached", "message": "You've hit your usage limit. Try again in 2 hours."}
SETUP = "echo ${TESSERA_TASK_ID:-start} $TESSERA_PORT_0 >> setup.log"
MODELS = {"claude": "chosen", "codex": "chosen", "opencode": "scripted/scripted"}


def set_sandbox(home: Home, settings: str) -> None:
    """Replace the `[sandbox]` section of the project's swarm.toml."""
    config = home.project / "swarm.toml"
    others = re.sub(r"(?m)^\[sandbox\].*\n(?:(?!\[).*\n)*", "", config.read_text())
    config.write_text(f"{others}\n[sandbox]\n{settings}\n")


class Workers:
    """`tessera up` with one live session."""

    def __init__(self, home: Home, store: Tessera, program: str) -> None:
        self.home = home
        self.store = store
        self.program = program
        self.name = f"{program}-1"

    @property
    def worktree(self) -> Path:
        """The session's worktree. Wait until it exists."""
        return self.until(lambda: self.home.worktrees(), "the session's worktree")[0]

    def task(self, task_id: str, script: Script) -> None:
        """Enqueue a task that the model handles with `script`. Other prompts get the model's default
        script.
        """

        def script_for(request: Any) -> Script:
            last = next((prompt for prompt in reversed(request.prompts) if "Tessera wake" in prompt), "")
            return script if f"# Your task: Do {task_id}" in last else self.home.model.script

        self.home.model.script_for = script_for
        self.store.enqueue(queue="tasks", kind="code", brief={}, task_id=task_id, title=f"Do {task_id}")

    def write(self, name: str) -> Call:
        """Return the tool call with which this program writes a file."""
        return {
            "claude": Call("Write", {"file_path": f"{self.worktree}/{name}", "content": "fine\n"}),
            "codex": Call("exec_command", {"cmd": f"echo fine > {name}"}),
            "opencode": Call("write", {"filePath": f"{self.worktree}/{name}", "content": "fine\n"}),
        }[self.program]

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        """Wait for a condition. A failure includes the output of `tessera up` and the session's screen."""
        try:
            return until(condition, what)
        except AssertionError as error:
            shown = [(self.home.path / "log").read_text(), self.home.run("tessera", "top")]
            for entry in listing.entries(self.home.project):
                shown.append(self.home.run("tmux", "-S", entry.socket, "capture-pane", "-p"))
            raise AssertionError("\n".join([str(error), *shown])) from None

    def has_landed(self, name: str) -> bool:
        """Return whether HEAD has a file. Git moves HEAD only after it has written every file of a merge."""
        return bool(self.home.run("git", "ls-tree", "--name-only", "HEAD", name).strip())

    def question(self) -> Any:
        """Wait for the single open question and return it."""
        (question,) = self.until(lambda: self.store.questions(open=True).questions, "a question")
        return question


class LiveScenes:
    """Base class for one agent program's live session tests without a sandbox, which share a team."""

    program: ClassVar[str]

    @pytest.fixture(scope="class")
    @classmethod
    def workers(cls) -> Iterator[Workers]:
        model = Model(say("Understood."))
        home = Home(model)
        home.env["TESSERA_PORT"] = "0"
        settings = home.path / {"claude": ".claude/settings.json", "codex": ".codex/config.toml"}.get(
            cls.program, ".config/opencode/opencode.json"
        )
        try:
            home.run(
                "tessera",
                "init",
                "--agent",
                cls.program,
                "--count",
                "1",
                "--live",
                "--setup",
                SETUP,
                "--check",
                "true",
            )
            set_sandbox(home, "enabled = false")
            home.trust_worktree(f"live.{cls.program}-1")
            config = home.project / "swarm.toml"
            model_line = f'[[agents]]\nmodel = "{MODELS[cls.program]}"\n'
            config.write_text(config.read_text().replace("\n[[agents]]\n", f"\n{model_line}", 1))
            with tessera.open(str(home.project / "tessera.db")) as store:
                store.define_queue("tasks", heartbeat_seconds=4, miss_limit=10)
                running = home.start("tessera", "up")
                yield Workers(home, store, cls.program)
            home.run("tessera", "down")
            assert running.wait(60) == 0
            assert home.processes(variable="TESSERA_WORKTREE") == []
            assert home.worktrees() == []
            assert home.run("git", "branch", "--list", "tessera/saved.*") == ""
            assert "tessera.cli" not in settings.read_text()
        finally:
            home.close()
            model.close()

    def test_a_task_with_a_question(self, workers: Workers) -> None:
        """A session is woken with its task and can use Tessera's tools.

        A report that it needs input becomes a question, and the answer wakes the session
        again. The branch lands and the usage is recorded. Setup runs at the start and for the task, with the
        ports that the session has.
        """

        def script() -> Steps:
            yield workers.write("one.txt")
            yield Call("note", {"task_id": "one", "text": "From a live session."})
            yield from report("need_input", "Red or blue?")

        workers.task("one", script)
        question = workers.question()
        assert (
            question.question
            == f'{workers.name}: The agent asks: "Red or blue?"\n(tessera open {workers.name})'
        )
        workers.home.model.script = say("It is blue.\n\n**DONE**")
        workers.store.answer(question.question_id, "blue")
        workers.until(lambda: workers.has_landed("one.txt"), "the branch to land")

        output = workers.until(lambda: workers.store.results("one"), "the result")[0].output
        assert (output["answer"], output["files"]) == ("It is blue.", ["one.txt"])
        assert workers.home.model.times_seen('A person has answered: "blue"') == 1
        assert [note.text for note in workers.store.handover("one").notes] == ["From a live session."]
        (job,) = workers.store.jobs("one").jobs
        assert job.usage["output_tokens"] >= 4 * 5
        assert bool(job.cost_usd) == (workers.program == "claude")
        assert Path(workers.home.env["XDG_RUNTIME_DIR"], "tessera-wake", "wake.sock").exists()
        assert workers.home.model.turns[-1].document["model"] == MODELS[workers.program].rpartition("/")[2]
        (port,) = {
            env["TESSERA_PORT_0"]
            for env in workers.home.environments()
            if env.get("TMUX") and "TESSERA_WORKER" in env
        }
        assert (workers.worktree / "setup.log").read_text() == f"start {port}\none {port}\n"

        workers.home.model.script = say("Understood.")
        if workers.program != "opencode":  # the wake service does not know its generated password
            workers.home.run("tessera", "wake", "send", "api", "-m", "For the repository")
            workers.until(lambda: workers.home.model.times_seen("For the repository"), "the wake to arrive")

    def test_a_message_reaches_a_busy_session(self, workers: Workers) -> None:
        model = workers.home.model
        sent = threading.Event()

        def script() -> Steps:
            assert sent.wait(600)
            yield workers.write("steered.txt")
            yield Say("Wrote it.\nDONE")

        model.script = say("I used tabs.\nDONE")
        workers.task("steered", script)
        workers.until(lambda: model.times_seen("Do steered"), "the task to start")
        workers.home.run("tessera", "tell", "steered", "Indent with tabs.")
        workers.until(lambda: "Indent with tabs." in str(workers.store.transcript("steered")), "the delivery")
        sent.set()
        workers.until(lambda: workers.has_landed("steered.txt"), "the branch to land")
        assert "Indent with tabs." in str(model.turns[-1].document)

    def test_a_user_works_in_the_session(self, workers: Workers) -> None:
        """A user's uncommitted changes in the worktree hold back tasks.

        A permission prompt in the session shows in `tessera top`, which can open the session's terminal.
        """

        def script() -> Steps:
            call = next(COMMANDS[workers.program]())  # with `cp`, which no default rule allows
            copy = {"cmd" if workers.program == "codex" else "command": "cp setup.log asked"}
            yield Call(call.tool, {**call.arguments, **copy})
            yield Say("Ran it.\nDONE")

        screen = Terminal(workers.home)
        screen.enter("tessera top")
        screen.until("a live session without a task")
        (workers.worktree / "mine.txt").touch()
        workers.task("two", script)
        screen.until("commit or undo the changes in its worktree")
        assert workers.store.task("two").attempts == 0
        (workers.worktree / "mine.txt").unlink()

        screen.until("it is waiting for an answer in its terminal")
        screen.press("PageUp", "o")
        screen.until(f"(?s){QUESTIONS[workers.program]}.*F12")
        screen.close_dialog("Enter", QUESTIONS[workers.program])
        screen.wait(lambda: workers.has_landed("asked"), "the branch to land")
        assert workers.store.questions(open=True).questions == []
        screen.press("F12")
        screen.until("a live session without a task")
        screen.close()

    def test_a_cancelled_task(self, workers: Workers) -> None:
        """Cancelling a task stops the program and saves its changes on the task's branch."""
        end = threading.Event()

        def script() -> Steps:
            yield workers.write("half.txt")
            yield from long_turn(end)()

        workers.task("three", script)
        workers.until((workers.worktree / "half.txt").exists, "the session to be at work")
        running = workers.home.processes(workers.program)
        assert running
        workers.store.cancel("three", "Not wanted.")
        workers.until(lambda: not any(process.is_running() for process in running), "the program to end")
        end.set()
        workers.until(lambda: workers.home.run("git", "branch", "--list", "tessera/three/1"), "the branch")
        assert "half.txt" in workers.home.run("git", "ls-tree", "--name-only", "tessera/three/1")

    def test_an_empty_balance(self, workers: Workers) -> None:
        """The task waits for the user, who is told the remedy. It continues in the same session."""
        has_paid = threading.Event()

        def script() -> Steps:
            if not has_paid.is_set():
                yield Refuse(402, {"type": "billing_error", "message": "Your credit balance is too low."})
            yield from report("no_change", "Paid.")

        workers.task("unpaid", script)
        assert "Add credit" in workers.question().question
        has_paid.set()
        workers.until(lambda: workers.store.task("unpaid").state == "done", "the task to end")
        assert workers.store.task("unpaid").failures == 0
        assert all(asked.answered_at for asked in workers.store.questions("unpaid").questions)

    def test_an_account_usage_limit(self, workers: Workers) -> None:
        """In the replacement session, a provider's usage limit pauses the account without failing the
        task.
        """

        def script() -> Steps:
            yield Refuse(429, LIMIT)

        workers.task("four", script)
        workers.until(lambda: workers.store.task("four").not_before, "the task to be given back")
        assert workers.store.task("four").last_error is None
        assert re.search(rf"{workers.program} +at its account's limit", workers.home.run("tessera", "top"))
        workers.store.cancel("four", "It has shown enough.")
        workers.store.pause_starts("agent-limits", 0, resource=f"account:{workers.program}")
