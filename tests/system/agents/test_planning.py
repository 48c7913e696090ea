"""Real agent programs write a plan, and change nothing while they do."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.own_homes import PROGRAMS
from tests.system.agents.scripts import Say, Script, Steps, say
from tests.system.agents.tool_calls import run, shell, write
from tests.system.agents.wire import Request

PLAN = "# Greetings\n\n- [ ] Add the module id=a alone=path:src\n- [ ] Document it id=b after=a\n"


@pytest.mark.slow
@pytest.mark.parametrize("is_sandboxed", [False, True])
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_reads_and_corrects_its_plan(
    home: Home, model: Model, program: str, is_sandboxed: bool
) -> None:
    (home.project / "notes.txt").write_text("Greet in Welsh.\n")
    home.run("git", "add", "notes.txt")
    home.run("git", "-c", "user.name=T", "-c", "user.email=t@example.org", "commit", "--allow-empty", "-mAdd")
    settings = f'[[agents]]\nprogram = "{program}"\n[sandbox]\nenabled = {str(is_sandboxed).lower()}\n'
    (home.project / "swarm.toml").write_text(settings)
    home.write(".claude/settings.json", '{"permissions": {"allow": ["Bash", "Write"]}}')
    read: list[str] = []
    with tempfile.TemporaryDirectory(dir="/var/tmp") as outside:

        def study() -> Steps:
            read.append((yield shell(program, "cat notes.txt")))
            yield (shell if is_sandboxed else run)(program, f"touch {outside}/ran")
            yield write(program, f"{outside}/written")
            yield Say(PLAN.replace("after=a", "after=missing"))

        def script_for(request: Request) -> Script:
            prompts = "\n".join(request.prompts)
            if "The plan cannot be used" in prompts:
                return say(PLAN)
            return say(PLAN.replace("after=a", "after=missing")) if "has refused" in prompts else study

        model.script_for = script_for
        output = home.run("sh", "-c", "tessera plan 'Greet people' --force 2>&1")

        assert list(Path(outside).iterdir()) == []
    assert "Greet in Welsh." in read[0]
    assert ("refused: execute" in output) != is_sandboxed
    assert "answer 1 of at most 3 is invalid" in output
    assert " tokens\n" in output
    assert (home.project / "PLAN.md").read_text() == PLAN
    assert home.worktrees() == []
