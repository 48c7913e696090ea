"""Real agent programs share the user's subscription login, and no refresh token is presented twice."""

from __future__ import annotations

import os
from contextlib import closing

import pytest

import tessera
from tessera.team.agents.launching.logins import LOCK
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, say
from tests.system.agents.token_server import FILES, TokenServer
from tests.system.agents.tool_calls import shell
from tests.system.agents.waiting import until

# The user's own sessions of Codex and opencode take no lock, and do not refresh this early.
SECONDS_LEFT = {"claude": 200, "codex": 600, "opencode": 200}
SESSIONS = {"claude": "-p", "codex": "exec", "opencode": "run"}


@pytest.mark.parametrize(
    "program", ["claude", *(pytest.param(name, marks=pytest.mark.slow) for name in ("codex", "opencode"))]
)
def test_tasks_outlive_an_access_token(program: str) -> None:
    """Two workers start with an expired login. The next token runs out beside the user's session."""

    def script() -> Steps:
        yield shell(
            program,
            f"cp ~/{FILES[program]} seen; until grep -q access-2 ~/{FILES[program]}; do sleep 0.1; done",
        )
        yield Call("report", {"outcome": "done", "message": "Finished."})
        yield Say("Finished.")

    with closing(Model(say("Finished."))) as model, closing(Home(model)) as home:
        model.script_for = lambda request: (
            script if "# Your task" in "".join(request.prompts) else model.script
        )
        server = TokenServer(home, program)
        server.expire_in(-60)
        home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        home.run("git", "commit", "--allow-empty", "-m", "Start")
        home.write("api/swarm.toml", f'[[agents]]\nprogram = "{program}"\n[sandbox]\n')
        with tessera.open(str(home.project / "tessera.db")) as store:
            store.define_queue("tasks")
            for name in "ab":
                store.enqueue(queue="tasks", kind="code", brief={"do": "Wait"}, task_id=name)
            work = ("tessera", "work", "tasks", "--agent", program, "--once", "--config", "swarm.toml")
            workers = [home.start(*work, "--worker", name) for name in "ab"]

            def are_waiting() -> bool:
                assert all(worker.poll() is None for worker in workers), (home.path / "log").read_text()
                return sum((path / "seen").exists() for path in home.worktrees()) == 2

            until(are_waiting, "both agents to start")
            assert server.redeemed == [0]
            os.utime((home.path / FILES[program]).with_name(LOCK), (0, 0))  # time has passed
            server.expire_in(SECONDS_LEFT[program])
            workers.append(home.start(program, SESSIONS[program], "Hello"))
            until(lambda: all(worker.poll() is not None for worker in workers), "the tasks to end")

            for name in "ab":
                (result,) = store.results(name)
                assert result.ok, result.error
                assert "access-1" in (seen := home.run("git", "show", f"{result.output['commit']}:seen"))
                assert "refresh-" not in seen
        assert server.redeemed == [0, 1]
        assert "refresh-2" in (home.path / FILES[program]).read_text()


@pytest.mark.parametrize("is_sandboxed", [True, False])
def test_a_declined_key_is_not_billed(is_sandboxed: bool) -> None:
    """The user has a subscription, and exports a key for another application."""
    declined = "sk-ant-api03-for-another-application"

    def script() -> Steps:
        yield shell("claude", "echo key=$ANTHROPIC_API_KEY > seen")
        yield Call("report", {"outcome": "done", "message": "Finished."})
        yield Say("Finished.")

    with closing(Model(script)) as model, closing(Home(model)) as home:
        server = TokenServer(home, "claude")
        server.expire_in(3_600)
        home.env["ANTHROPIC_API_KEY"] = declined
        home.configure(".claude.json", customApiKeyResponses={"rejected": [declined[-20:]]})
        home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        home.run("git", "commit", "--allow-empty", "-m", "Start")
        home.run("tessera", "enqueue", "tasks", "Work", "--id", "a")
        flags = ("--sandbox",) if is_sandboxed else ("--no-sandbox", "--allow", "all")
        home.run("tessera", "work", "tasks", "--agent", "claude", "--once", *flags)
        assert home.run("git", "show", "tessera/a/1:seen").strip() == "key="
        assert server.credentials
        assert all("access-0" in each for each in server.credentials)
