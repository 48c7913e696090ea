"""Claude Code and Codex misbehave in a sandbox, or lose their provider. Nothing ends as a silent success."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing

import pytest

import tessera
from tessera.team.agents import agent_limits
from tests.system.agents.homes import Home
from tests.system.agents.live_scenes import Workers
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Refuse, Say, Script, Steps, report, say
from tests.system.agents.wire import Request

GENERATOR = "echo part1 > gen.txt; until rm go 2>/dev/null; do sleep 0.1; done; echo part2 >> gen.txt"


@pytest.fixture(scope="module", params=["claude", pytest.param("codex", marks=pytest.mark.slow)])
def workers(request: pytest.FixtureRequest) -> Iterator[Workers]:
    """`tessera up` with the settings of `init`. Programs retry a request once, and tasks are not retried."""
    with closing(Model()) as model, closing(Home(model)) as home:
        home.env["TESSERA_PORT"] = "0"
        home.configure(".claude/settings.json", env={"CLAUDE_CODE_MAX_RETRIES": "1"})
        codex = home.path / ".codex/config.toml"
        retries = "request_max_retries = 0\nstream_max_retries = 1\n"
        codex.write_text(codex.read_text().replace("wire_api", f"{retries}wire_api"))
        home.run("tessera", "init", "--agent", request.param, "--count", "1", "--check", "true")
        home.turn_review_off()
        with tessera.open(str(home.project / "tessera.db")) as store:
            store.define_queue("tasks", max_attempts=1)
            home.start("tessera", "up")
            yield Workers(home, store, request.param)


def start(workers: Workers, task_id: str, *turns: Script) -> None:
    """Enqueue a task with a script for each prompt of its conversation."""

    def script_for(request: Request) -> Script:
        prompts = re.findall("Ending your turn ends|Continue the task where", "".join(request.prompts))
        return turns[len(prompts) - 1]

    workers.home.model.script_for = script_for
    workers.store.enqueue(queue="tasks", kind="code", brief={}, task_id=task_id, title=f"Do {task_id}")


def shell(workers: Workers, command: str, *, background: bool = False) -> Call:
    if workers.program == "claude":
        return Call("Bash", {"command": command, "run_in_background": background})
    return Call("exec_command", {"cmd": command, "yield_time_ms": 250 if background else 30_000})


def printed(workers: Workers, text: str) -> None:
    workers.until(lambda: text in (workers.home.path / "log").read_text(), f"`up` to print {text!r}")


def test_a_question_waits_and_so_does_success_without_a_change(workers: Workers) -> None:
    start(
        workers, "round", say("Which rounding?"), say("Tell me."), lambda: report("done", "All is rounded.")
    )
    printed(workers, "Which rounding?")
    workers.store.answer(workers.question().question_id, "half-up")

    assert "All is rounded." in workers.question().question
    assert workers.home.model.times_seen("half-up") == 1


def test_a_stub_does_not_land(workers: Workers) -> None:
    def stub() -> Steps:
        yield shell(workers, "echo TODO > stub.txt")
        yield Say("I could not finish. The stub must not be merged.")

    start(workers, "stub", stub, lambda: report("gave_up", "The schema is missing."))
    printed(workers, "failed: Do stub (no retries left): The schema is missing.")
    assert not (workers.home.project / "stub.txt").exists()


def test_a_file_lands_only_after_its_background_command(workers: Workers) -> None:
    def early() -> Steps:
        yield shell(workers, GENERATOR, background=True)
        yield from report("done", "It is being generated.")

    def waits() -> Steps:
        yield shell(workers, "touch go; until grep -q part2 gen.txt; do sleep 0.1; done")
        yield from report("done", "Generated it.")

    start(workers, "gen", early, waits)
    printed(workers, "landed: Do gen")
    assert workers.home.run("git", "show", "HEAD:gen.txt") == "part1\npart2\n"


@pytest.mark.parametrize("status", [529, *(pytest.param(code, marks=pytest.mark.slow) for code in (500, 0))])
def test_an_outage_pauses_the_task(workers: Workers, status: int) -> None:
    """The program's own retry is shown. Then the conversation resumes with its files, and nothing fails."""
    name = f"outage{status}"
    refusals = []

    def is_retrying() -> bool:
        return agent_limits.RETRYING in str(workers.store.handover(name).progress)

    def interrupted() -> Steps:
        yield shell(workers, f"touch {name}")
        refusals.append(len(refusals) == 1 and workers.until(is_retrying, "the retry to be shown"))
        yield Refuse(status, {"type": "api_error", "message": "Sorry"}, (("x-should-retry", "true"),))

    def script() -> Steps:
        if workers.store.task(name).attempts == 1:
            yield from interrupted()
        yield Call("report", {"outcome": "done", "message": "Resumed."})
        yield from report("done", "Resumed.")  # the first call is skipped if a tool's result is repeated

    start(workers, name, script, script)
    (result,) = workers.until(lambda: workers.store.results(name), "the result")
    assert (result.error, result.output and result.output["files"]) == (None, [name])
    assert any(refusals)
    printed(workers, "is paused: provider outage")
