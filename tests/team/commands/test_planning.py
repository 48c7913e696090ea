"""`tessera plan`, with a scripted agent program and with plain commands."""

from __future__ import annotations

import shlex
import signal
from pathlib import Path

import pytest

from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import AGENT, Project
from tests.system.agents.waiting import until

PLAN = """\
# Greetings

- [ ] Add the module id=module alone=path:src
  It exports `greet`.
- [ ] Document it id=docs after=module
"""


def drafts(project: Project) -> list[str]:
    return sorted(file.read_text() for file in (project.path / ".tessera/plans").iterdir())


@pytest.mark.costly
def test_a_program_is_refused_changes_and_corrects_its_plan(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    project.write_config({"program": AGENT}, workspace={"setup": "false"})
    steps = (
        f"run touch {tmp_path}/ran",
        "write stray.txt without asking",
        f"log {tmp_path}/log",
        "stop - [ ] Alpha id=a after=missing",
        "say - [ ] Alpha id=a alone=path:src",
    )

    output = cli.run("plan", "".join(f"\n> {step}" for step in steps), "--model", "large")

    assert (project.path / "PLAN.md").read_text() == "- [ ] Alpha id=a alone=path:src\n"
    assert "refused: execute touch" in output
    assert not (tmp_path / "ran").exists()
    assert (tmp_path / "log").read_text().startswith("large ")
    assert "answer 1 of at most 3 is invalid" in output
    assert "cost: $0.50, 20 tokens" in output
    assert "#1 Alpha  (line 1; alone=path:src)" in output
    assert advice_in(output) == ["tessera up PLAN.md"]
    assert (project.worktrees(), project.branches()) == ([], ["main"])
    assert project.status() == ["?? PLAN.md", "?? swarm.toml"]
    assert "PLAN.md already exists" in cli.run("plan", "Again", code=1)


def test_the_budget_ends_the_corrections_and_keeps_the_answer(project: Project, cli: InProcess) -> None:
    project.write_config({"command": "false", "task_usd": 0.2})

    output = cli.run("plan", "\n> stop I need more time.\n> say - [ ] Alpha", "--agent", AGENT, code=1)

    assert "the agent has used up its budget" in output
    assert "cost: $0.25" in output
    assert ".tessera/plans/draft-" in output
    assert drafts(project) == ["I need more time.\n"]
    assert not (project.path / "PLAN.md").exists()


def test_a_command_gets_its_errors_and_a_file_that_appears_is_kept(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    cycle = PLAN.replace("id=module", "id=module after=docs")
    (tmp_path / "first").write_text(cycle)
    (tmp_path / "second").write_text(f"Here it is:\n\n```markdown\n{PLAN}```\n\nGood luck.")
    output_file = project.path / "my plan.md"
    script = f"""cd {tmp_path}; if [ -e prompt ]; then cat second; else cat first; fi; cat > prompt
        echo mine > {shlex.quote(str(output_file))}"""
    project.write_config({"command": script})

    output = cli.run("plan", "Greet people", "--output", output_file.name, code=1)

    goal, _, correction = (tmp_path / "prompt").read_text().partition(cycle)
    assert "Greet people" in goal
    assert "line " in correction
    assert "cycle" in correction
    assert output_file.read_text() == "mine\n"
    assert "The plan is in .tessera/plans/draft-" in output
    assert drafts(project) == sorted([PLAN, cycle])

    output = cli.run("plan", "Greet people", "--output", output_file.name, "--force")

    assert output_file.read_text() == PLAN
    assert advice_in(output) == ["tessera up 'my plan.md'"]


def test_corrections_are_bounded(project: Project, cli: InProcess) -> None:
    project.write_config({"command": "echo 'Which database do you use?'"})

    assert "still invalid after 3 answers" in cli.run("plan", "Store it", code=1)
    assert drafts(project) == ["Which database do you use?\n"] * 3


def test_ctrl_c_cleans_up_and_keeps_the_unfinished_answer(project: Project, cli: InProcess) -> None:
    project.write_config({"command": "echo '- [ ] Alpha'; touch stray; kill -INT $PPID; exec sleep 600"})

    assert "the unfinished answer is in" in cli.run("plan", "Wait", code=130)
    assert drafts(project) == ["- [ ] Alpha\n"]
    assert (project.worktrees(), project.running(), project.branches()) == ([], [], ["main"])


@pytest.mark.costly
def test_ctrl_c_stops_a_program(project: Project, tmp_path: Path) -> None:
    log = tmp_path / "log"
    project.write_config()
    with project.start("plan", f"\n> say - [ ] Alpha\n> log {log}\n> think") as process:
        until(log.exists, "the agent to start")
        process.send_signal(signal.SIGINT)
        assert process.wait() == 130

    assert drafts(project) == ["- [ ] Alpha\n"]
    assert (project.worktrees(), project.running()) == ([], [])


@pytest.mark.costly
@pytest.mark.parametrize("command", [("plan", "\n> say - [ ] Alpha"), ("up", "--drain"), ("down", "--undo")])
def test_the_changes_of_a_killed_planner_are_discarded(
    project: Project, tmp_path: Path, command: tuple[str, ...]
) -> None:
    project.write_config()
    with project.start("plan", f"\n> write stray.txt text\n> hang {tmp_path}/started") as process:
        until((tmp_path / "started").exists, "the agent to start")
        process.send_signal(signal.SIGKILL)

    project.run(*command)

    assert (project.worktrees(), project.branches()) == ([], ["main"])


def test_a_document_is_converted(project: Project, cli: InProcess, tmp_path: Path) -> None:
    (tmp_path / "design.md").write_text("# Greetings\n## Goal\n- Be polite\n## Risks\n- Typos\n")
    (tmp_path / "answer").write_text(PLAN)
    project.write_config({"command": f"cd {tmp_path}; cat > prompt; cat answer"})
    refusal = cli.run("up", str(tmp_path / "design.md"), "--drain", code=1)
    assert project.store.tasks("fixes").tasks == []

    output = cli.paste(advice_in(refusal)[-1])

    assert "- Be polite" in (tmp_path / "prompt").read_text()
    assert (project.path / "design.tasks.md").read_text() == PLAN
    assert advice_in(output) == ["tessera up design.tasks.md"]
