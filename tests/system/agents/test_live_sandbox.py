"""Live sessions work in the sandbox without permission prompts, and `tessera open` stays inside it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager

import psutil
import pytest

import tessera
from tessera.team.agents.live import listing
from tests.support.team.sandbox_scenario import RUNTIME_PROGRAMS
from tests.system.agents.homes import Home, kill
from tests.system.agents.live_scenes import Workers, set_sandbox
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, report, say
from tests.system.agents.terminals import PROMPT, Terminal

LONG = os.environ.get("TESSERA_LONG") == "1"
PROGRAMS = ["claude", "codex", "opencode"]
SANDBOXES = {
    "bubblewrap": 'backend = "bubblewrap"\nnetwork = "none"',
    "open-network": 'backend = "bubblewrap"\nnetwork = "open"',
    "sandbox-runtime": 'backend = "sandbox-runtime"\nnetwork = "open"',
    "landlock": 'backend = "landlock"\nnetwork = "open"',
}


def shell(program: str, command: str) -> Call:
    """Return the tool call with which a program runs a shell command."""
    if program == "codex":
        return Call("exec_command", {"cmd": command})
    return Call(
        {"claude": "Bash", "opencode": "bash"}[program], {"command": command, "description": "Run it"}
    )


@contextmanager
def sandboxed(program: str, sandbox: str, *options: str) -> Iterator[Workers]:
    """Yield a team that is not started yet."""
    with closing(Model(say("Understood."))) as model, closing(Home(model)) as home:
        home.env |= {"TESSERA_PORT": "0", "DUMMY_SECRET": "leaked"}
        home.env["PATH"] += f":{RUNTIME_PROGRAMS}"
        home.run("tessera", "init", "--agent", program, "--count", "1", "--check", "true", *options)
        home.turn_review_off()
        set_sandbox(home, SANDBOXES[sandbox])
        with tessera.open(str(home.project / "tessera.db")) as store:
            store.define_queue("tasks")
            yield Workers(home, store, program)


@pytest.mark.parametrize("sandbox", SANDBOXES if LONG else ["bubblewrap"])
@pytest.mark.parametrize("program", PROGRAMS if LONG else ["claude"])
def test_tasks_land_without_questions(program: str, sandbox: str) -> None:
    """The agent sees no tmux and no secrets. Its commands end with the task, and it ends with the worker."""
    with sandboxed(program, sandbox, "--live") as workers:
        home = workers.home
        store = workers.store

        def first() -> Steps:
            (session,) = listing.entries(home.project)
            tmux = f"tmux -S {session.socket} list-sessions > /dev/null 2>&1 || echo no tmux"
            yield shell(program, f"({tmux}; echo ${{DUMMY_SECRET:-no secret}}) | tail -2 > one.txt")
            yield shell(program, "git add one.txt && git commit -m 'Add one' && touch committed")
            yield shell(
                program,
                "setsid sh -c 'echo $$ > sleeper; exec sleep 600' > /dev/null 2>&1 &"
                " until [ -s sleeper ]; do sleep 0.1; done",
            )
            left.extend(workers.until(lambda: home.processes("sleep"), "the background command"))
            yield Say("DONE")

        def reminded() -> Steps:
            yield shell(program, "kill $(cat sleeper) && rm sleeper")
            yield from report("done", "Added one.")

        def second() -> Steps:
            yield Call("note", {"text": "From the sandbox."})
            yield Say("Red or blue?")

        if sandbox == "open-network":  # not even the user's own rules cause a prompt
            home.ask_before_commands()
        left: list[psutil.Process] = []
        home.model.script = reminded
        workers.task("one", first)
        up = psutil.Process(home.start("tessera", "up").pid)
        workers.until(lambda: workers.has_landed("committed"), "the branch to land")

        assert (home.project / "one.txt").read_text() == "no tmux\nno secret\n"
        assert store.questions("one").questions == []
        assert left
        recorded = [(entry.kind, entry.text) for entry in store.transcript("one").entries]
        assert [kind for kind, _ in recorded if kind in ("prompt", "command")] == [
            "prompt",
            *["command"] * 3,
            "prompt",
            "command",
        ]
        assert any(kind == "output" and "Add one" in text for kind, text in recorded)
        assert ("message", "DONE") in recorded
        assert home.processes("sleep") == []
        (job,) = store.jobs("one").jobs
        assert job.usage["output_tokens"] > 0
        assert bool(job.cost_usd) == (program == "claude")

        home.model.script = say("I asked you.")
        workers.task("two", second)
        assert "Red or blue?" in workers.question().question
        assert [note.text for note in store.handover("two").notes] == ["From the sandbox."]
        with closing(Terminal(home)) as screen:
            screen.enter(f"tessera open {workers.name}")
            screen.until("(?s)Red or blue.*F12")
            home.model.script = say("As you wish.")
            home.model.script_for = lambda _: home.model.script
            screen.enter("Take blue")
            screen.until("As you wish")

        confined = home.processes(variable="TESSERA_WORKTREE")
        assert home.processes(program, variable="TESSERA_WORKTREE")
        for process in (up, *up.children()):
            kill(process)
        workers.until(
            lambda: set(confined).isdisjoint(home.processes()), "the session to end with its worker"
        )


@pytest.mark.parametrize("sandbox", ["bubblewrap", "landlock"])
@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.slow
def test_a_finished_conversation_opens_in_the_sandbox(program: str, sandbox: str) -> None:
    """It does so even after the sandbox is turned off, because the agent could write its settings."""
    with sandboxed(program, sandbox) as workers, closing(Terminal(workers.home)) as screen:
        home = workers.home
        home.model.script = say("The answer is seven.\nDONE")
        workers.store.enqueue(queue="tasks", kind="code", brief={}, task_id="one", title="Do one")
        up = home.start("tessera", "up")
        workers.until(lambda: workers.store.task("one").state == "done", "the task to finish")
        home.run("tessera", "down")
        up.wait()
        set_sandbox(home, f"enabled = false\n{SANDBOXES[sandbox]}")

        screen.enter("tessera open one")
        screen.until("The answer is seven")
        opened = home.environments(program)
        assert any(opened)
        assert not any("DUMMY_SECRET" in env for env in opened)
        screen.leave()
        screen.enter("echo code $?")
        screen.until(f"code 0\n{PROMPT}")
        assert home.worktrees() == []
