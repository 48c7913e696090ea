"""An agent's `model`, and its `fallback` after failures, send-backs and usage limits."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.repository.config import Agents, Fallback, TeamConfig
from tessera.team.supervisor.specs import agent_specs
from tests.support.team.in_process import draining, invoke, worker_for
from tests.support.team.project import AGENT, Project

pytestmark = pytest.mark.costly


LIMIT = "You've hit your usage limit. Try again in 3 hours."
WORK = ("work", "fixes", "--worker", "w", "--once")


def script(directory: Path, name: str, body: str) -> str:
    """Create an executable shell script and return its path."""
    (directory / name).write_text(f"#!/bin/sh\n{body}\n")
    (directory / name).chmod(0o755)
    return str(directory / name)


def logged(project: Project, task_id: str) -> list[list[str]]:
    """Return the model and session of each `log` step, from the task's finished commit."""
    commit = project.round_outputs(task_id)[-1]["commit"]
    return [line.split() for line in project.git("show", f"{commit}:log").splitlines()]


def trailers(project: Project, task_id: str, number: int = -1) -> list[str]:
    """Return the trailers of a round's commit, without the one that names the task."""
    commit = project.round_outputs(task_id)[number]["commit"]
    return project.git("log", "-1", "--format=%(trailers)", commit).split("\n")[1:]


def switches(messages: list[str]) -> list[str]:
    """Return the messages that report a change of program or model."""
    return [message for message in messages if message.startswith(("switching", "falling back"))]


def test_a_rejected_model_is_a_setup_error(project: Project) -> None:
    """The error lists the program's models, and counts against no task."""
    project.task("a", "log log")
    output = invoke(project, *WORK, "--agent", AGENT, "--model", "huge", code=1)
    assert "refused to use the model 'huge'" in output
    assert "Set `model` to one of: scripted, small, large" in output
    without_models = f"env SCRIPTED_MODELS= {AGENT}"
    assert "offers no choice of models" in invoke(
        project, *WORK, "--agent", without_models, "--model", "x", code=1
    )
    assert project.store.task("a").failures == 0


def test_a_model_on_the_command_line(project: Project, tmp_path: Path) -> None:
    """Gemini CLI gets its model as an argument rather than through the protocol."""
    script(tmp_path, "gemini", f'echo "$@" > arguments; SCRIPTED_MODELS= exec {AGENT}')
    project.env["PATH"] = f"{tmp_path}:{project.env['PATH']}"
    project.task("a", "say Done.")
    invoke(project, *WORK, "--agent", "gemini", "--model", "flash")
    assert "+--acp --model flash" in project.outputs("a")[0]["diff"]
    assert trailers(project, "a") == ["Agent: gemini", "Model: flash"]


def test_failures_and_send_backs_move_down_the_list(project: Project, tmp_path: Path) -> None:
    """A failure uses the second entry and the send-back after it the third. Other tasks use the first."""
    first, other = (script(tmp_path, name, f"exec {AGENT}") for name in ("first", "other"))
    agents = Agents(first, model="small", fallback=(Fallback(model="large"), Fallback(other)))
    project.task("hard", "with small crash always", "log log", "break broken", "say Done.")
    messages: list[str] = []
    with worker_for(project, agents, messages, lands=True) as worker:
        worker.run(drain=True)
        invoke(project, "land", "fixes", "--worker", "lander", "--check", "test ! -e broken", "--drain")
        project.task("easy", "log log")
        worker.run(drain=True)
    assert [model for model, _ in logged(project, "hard")] == ["large", "scripted"]
    assert trailers(project, "hard", 0) == ["Agent: first", "Model: large"]
    assert trailers(project, "hard") == [*trailers(project, "hard", 0), "Repaired-By: other (scripted)"]
    assert trailers(project, "easy") == ["Agent: first", "Model: small"]
    assert [job.model for job in project.store.jobs("hard").jobs] == ["large", "scripted"]
    assert switches(messages) == [
        "falling back to first (large): Do hard (the last attempt failed)",
        "falling back to other: Do hard (its work was sent back)",
    ]


def test_a_usage_limit_switches_immediately(project: Project, tmp_path: Path) -> None:
    """The work continues in its worktree, and in its conversation unless the program changes."""
    first, other = (script(tmp_path, name, f"exec {AGENT}") for name in ("first", "other"))
    agents = Agents(
        first, model="small", fallback=(Fallback(model="large", account="spare"), Fallback(other))
    )
    steps = ("log log", f"with small fail {LIMIT}", "with large log log", f"with large fail {LIMIT}")
    project.task("limited", *steps, "say Done.")
    project.task("meanwhile", "log log")
    messages: list[str] = []
    with worker_for(project, agents, messages) as worker:
        worker.run(drain=True)
        project.store.pause_starts("agent-limits", 0, resource="account:first")
        project.task("afterwards", "log log")
        worker.run(drain=True)
    models, sessions = zip(*logged(project, "limited"), strict=True)
    assert models == ("small", "large", "scripted")
    assert sessions[0] == sessions[1] != sessions[2]
    (output,) = project.outputs("limited")
    assert output["branch"] == "tessera/limited/1"
    assert trailers(project, "limited") == ["Agent: other", "Model: scripted"]
    jobs = project.store.jobs("limited").jobs
    assert sorted((job.model, job.cost_usd) for job in jobs) == [
        ("large", 0.25),
        ("scripted", 0.25),
        ("small", 0.25),
    ]
    assert switches(messages) == [
        "switching from first (small) to first (large, account spare): Do limited (usage limit)",
        "switching from first (large, account spare) to other: Do limited (usage limit)",
        "switching from first (small) to other: Do meanwhile (usage limit)",
        "switching back to first (small): Do afterwards (the usage limit has reset)",
    ]
    assert trailers(project, "afterwards") == ["Agent: first", "Model: small"]


def test_one_models_limit_spares_the_accounts_other_models(project: Project) -> None:
    limit = "You've hit your Opus limit \u00b7 resets in 5 days"
    project.task("a", "log log", f"with large fail {limit}", "log log")
    project.task("b", "log log")
    messages: list[str] = []
    with worker_for(
        project, Agents(AGENT, model="large", fallback=(Fallback(model="small"),)), messages
    ) as worker:
        worker.run(drain=True)
        project.task("c", "log log")
        assert "done: c" in invoke(project, *WORK, "--agent", AGENT, "--model", "small")
        invoke(project, *"".join(messages).partition("sooner, run: tessera ")[2].splitlines()[0].split())
        project.task("d", "log log")
        worker.run(drain=True)
    models = [[model for model, _ in logged(project, name)] for name in "abcd"]
    assert models == [["large", "small"], ["small"], ["small"], ["large"]]


def test_an_empty_balance_stops_the_worker_unless_it_has_another_account(project: Project) -> None:
    project.task("a", "with small fail Credit balance is too low", "log log")
    messages: list[str] = []
    agents = Agents(AGENT, model="small", fallback=(Fallback(model="large", account="spare"),))
    with worker_for(project, agents, messages) as worker:
        worker.run(drain=True)
    assert [model for model, _ in logged(project, "a")] == ["large"]
    assert "Add credit" in "".join(messages)

    project.task("b", "fail Credit balance is too low")
    assert "Add credit" in invoke(project, *WORK, "--agent", AGENT, "--account", "only", code=1)
    assert project.store.task("b").failures == 0


def test_the_task_budget_covers_all_entries(project: Project) -> None:
    """The cost before a switch counts, and a conversation that waited for approval keeps its fallback."""
    agents = Agents(AGENT, model="small", task_usd=0.2, fallback=(Fallback(model="large", account="spare"),))
    project.task("a", f"with small fail {LIMIT}", "log log")
    with worker_for(project, agents, []) as worker:
        for _ in range(2):
            worker.run(once=True)
        assert project.store.task("a").park_reason == "May the agent spend more than 0.20 USD on this task?"
        checkpoint = project.store.handover("a").checkpoint
        assert (checkpoint["model"], checkpoint["account"]) == ("large", "spare")
        project.store.pause_starts("agent-limits", 0, resource=f"account:{checkpoint['program']}")
        project.store.resume("a", "allow")
        worker.run(once=True)
    assert [model for model, _ in logged(project, "a")] == ["large"]


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("Out of memory", ["large"]),
        ("Error: Failed to authenticate: the test database refused the password", ["large"]),
        ("Request timed out", ["large"]),
        (LIMIT, ["small", "large"]),
    ],
    ids=["failure", "its own login", "its own request", "limit"],
)
def test_fallback_of_a_command(project: Project, error: str, expected: list[str]) -> None:
    """A command gets its model in TESSERA_MODEL. Its files are kept after a limit, not after a failure."""
    command = f'echo $TESSERA_MODEL >> log; [ $TESSERA_MODEL = large ] || {{ echo "{error}" >&2; exit 1; }}'
    project.task("a")
    with draining(
        project, Agents(command=command, model="small", fallback=(Fallback(model="large", account="b"),))
    ):
        pass
    assert [model for (model,) in logged(project, "a")] == expected
    assert trailers(project, "a") == ["Agent: echo", "Model: large"]
    assert project.worktrees() == []


def test_a_conversation_keeps_its_model_in_another_worker(project: Project) -> None:
    """Two blocks of `swarm.toml` can run the same program with different models."""
    small, large = (Agents(AGENT, model=name, answer_wait_seconds=0) for name in ("small", "large"))
    project.task("a", "run cp README copy", "log log")
    with worker_for(project, small, []) as worker:
        worker.run(once=True)
    project.store.resume("a", "allow")
    resumes = agent_specs(TeamConfig((small, large)), project.path)[1].resumes
    with worker_for(project, large, [], resumes=resumes) as worker:
        worker.run(once=True)
    assert [model for model, _ in logged(project, "a")] == ["small"]
