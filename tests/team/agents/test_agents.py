"""`tessera work --agent`: a worktree, a branch and a conversation for each task."""

from __future__ import annotations

import asyncio
import json
import shlex
from pathlib import Path

import pytest

from tessera.repository.blockers import NEEDS_ANSWER
from tessera.repository.config import Agents, Budget
from tessera.team.agents import acp, agent_limits
from tessera.team.agents.agent_limits import account_pauses
from tessera.team.agents.launching import programs
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.in_process import draining, invoke
from tests.support.team.project import AGENT, Project
from tests.system.agents.waiting import until
from tests.team.agents.open_questions import next_question

pytestmark = pytest.mark.costly


WORK = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--poll", "0.05", "--answer-wait", "0")


def test_tasks_become_branches(project: Project) -> None:
    """Tasks succeed immediately, after a crash, after an approval and after a usage limit."""
    project.task("plain", "say Looking.", "write a.txt one", "say Wrote a.txt.")
    project.task("crashes", "write b.txt one", "crash 1", "say Fixed.")
    project.task("asks", "write c.txt one", "run cp c.txt d.txt", "say Ran it.")
    project.task(
        "limited",
        "write e.txt one",
        "fail You've hit your session limit. Try again in 1 second.",
        "say Continued.",
    )
    project.task("answers", "say Forty-two: 429 Too Many Requests is not a limit here.")
    with project.start(*WORK, "--drain") as worker:
        question = next_question(project)
        assert question.question == "May the agent run this? cp c.txt d.txt"
        until(lambda: len(project.outputs("crashes")) == 2, "the other tasks to continue")
        project.store.answer(question.question_id, "allow")
        stderr = worker.communicate()[1]
    assert worker.returncode == 0, stderr
    assert f"{NEEDS_ANSWER}: Do asks: May the agent run this? cp c.txt d.txt" in stderr

    (done,) = project.outputs("plain")
    assert (done["answer"], done["branch"], done["files"]) == ("Wrote a.txt.", "tessera/plain/1", ["a.txt"])
    assert "+one" in done["diff"]
    assert project.git("show", f"{done['commit']}:a.txt") == "one"
    (job,) = project.store.jobs("plain").jobs
    assert (job.cost_usd, job.usage["input_tokens"]) == (0.25, 7)

    failure, fixed = project.outputs("crashes")
    assert failure == "exit code 1: scripted: out of memory"
    assert (fixed["answer"], fixed["branch"]) == ("Fixed.", "tessera/crashes/2")
    assert project.git("show", "tessera/crashes/1:b.txt") == "one"  # the first attempt's work is kept

    assert "has reached its account's usage limit" in stderr
    (continued,) = project.outputs("limited")
    assert (continued["answer"], continued["branch"]) == ("Continued.", "tessera/limited/1")

    (asked,) = project.outputs("asks")
    assert (asked["answer"], asked["files"]) == ("Ran it.", ["c.txt", "d.txt"])
    assert project.outputs("answers")[0]["branch"] is None  # it changed no file
    assert project.worktrees() == []
    assert "tessera/answers/1" not in project.branches()
    assert project.status() == []


def test_an_agent_parks_or_splits_its_task(project: Project) -> None:
    """The worker's progress line reports how the agent ended the lease."""
    command = f"{shlex.join(TESSERA)} {{}} $TESSERA_TASK_ID $TESSERA_FENCING_TOKEN {{}} >&2"
    children = project.path.parent / "children.json"
    children.write_text('[{"queue": "later", "brief": {}}]')
    project.store.define_queue("later")
    project.task("parks", f"run {command.format('park', 'why')}")
    project.task("splits", f"run {command.format('split', f'@{children}')}")
    assert "parked by the agent: parks (" in invoke(project, *WORK, "--allow", "execute", "--once")
    assert "split by the agent: splits (" in invoke(project, *WORK, "--allow", "execute", "--once")


def test_task_budget(project: Project) -> None:
    """A person is asked once for each overshoot, and the agent continues where it stopped."""
    project.task(
        "costly", "write a.txt one", "cost 9", "think", "write b.txt two", "cost 2.5", "think", "say Done."
    )
    for dollars in ("2.00", "11.25"):
        invoke(project, *WORK, "--once", "--task-usd", "2")
        question = next_question(project)
        assert question.question == f"May the agent spend more than {dollars} USD on this task?"
        project.store.answer(question.question_id, "allow")
    invoke(project, *WORK, "--once", "--task-usd", "2")
    (output,) = project.outputs("costly")
    assert (output["answer"], output["files"]) == ("Done.", ["a.txt", "b.txt"])
    costs = [job.cost_usd for job in project.store.jobs("costly").jobs]
    assert costs == [9.25, 2.75, 0.25]  # each dollar is counted once


def test_daily_budget(project: Project) -> None:
    """No task is claimed over budget. An approval grants the amount again, and a higher budget closes the
    question.
    """
    for number in range(5):
        project.task(f"t{number}", "say Done.")  # 0.25 USD and 10 tokens each
    with project.start(*WORK, "--drain", "--day-usd", "0.3") as worker:
        question = next_question(project)
        assert "of the queue fixes use more than 0.30 USD on " in question.question
        assert project.store.counts().queues["fixes"].done == 2
        project.store.answer(question.question_id, "allow")
        question = next_question(project)
        assert "more than 0.80 USD" in question.question
        assert project.store.counts().queues["fixes"].done == 4
        worker.terminate()
        stderr = worker.communicate()[1]
    assert stderr.count("Nothing more is claimed until the next day") == 2

    with draining(project, Agents(AGENT), budgets={"fixes": Budget(day_usd=9, day_tokens=30)}):
        project.store.answer(next_question(project, "more than 30 tokens").question_id, "allow")
    assert project.store.questions(open=True).questions == []
    counts = project.store.counts().queues
    assert (counts["fixes"].done, counts["agent-limits"].done) == (5, 3)


def test_a_usage_limit_pauses_every_worker_of_the_account(project: Project) -> None:
    """Workers of that account wait until the pause ends, while workers of another account continue."""
    project.task("limited", "fail API Error: 429 Too Many Requests")
    printed = invoke(project, *WORK, "--once", "--account", "shared")
    assert "at its account's limit until" in invoke(project, "top")
    with draining(project, Agents(AGENT, account="shared")):
        project.task("plain", "say Done.")
        project.store.edit_tasks(["plain"], priority=1)  # on a busy machine, "limited" is ready again too
        assert "done: plain" in project.run(*WORK, "--once", "--account", "spare")
        project.task("later", "say Done.")
        invoke(project, *printed.partition("sooner, run: tessera ")[2].splitlines()[0].split())
    assert [project.store.task(name).state for name in ("limited", "later")] == ["done", "done"]


def test_an_agent_that_quotes_an_error_pauses_nothing(project: Project) -> None:
    limit = "You've hit your usage limit. Try again in 3 hours."
    project.task("answers", "report no_change", f"stop {limit}")
    assert "done: answers" in invoke(project, *WORK, "--once")
    project.task("fails")
    plain = ("work", "fixes", "--worker", "w", "--once", "--worktree", "--", "sh", "-c")
    invoke(project, *plain, f'echo "{limit}"; echo "API Error: 529"; echo "2 tests failed"; exit 1')
    assert project.store.task("fails").failures == 1
    assert account_pauses(project.store) == {}


def test_path_locks(project: Project) -> None:
    """A commit of files that another task has locked is rejected, and the error names that task.

    The locks also apply to uncommitted changes, but not to other repositories. The user's hook still runs.
    """
    hook = project.path / ".git" / "hooks" / "pre-commit"
    hook.write_text("#!/bin/sh\ntouch hook-ran\n")
    hook.chmod(0o700)
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="owner", alone=["path:docs"])
    assert project.store.claim("fixes", "ann") is not None
    commit = (
        "git add a.txt docs && git commit -m Both 2>refused; git reset -q; git add a.txt; git commit -qm One"
    )
    elsewhere = (
        "git init -q $SCRIPTED_SESSIONS/own && cd $SCRIPTED_SESSIONS/own && mkdir docs && touch docs/b.txt"
        " && git add docs && git commit -qm One"
    )
    project.task(
        "commits",
        "run mkdir docs",
        "write a.txt one",
        "write docs/b.txt two",
        f"run {commit}",
        "run rm -r docs",
        f"run {elsewhere}",
        "say Done.",
    )
    invoke(project, *WORK, "--once", "--allow", "execute")
    (output,) = project.outputs("commits")
    assert isinstance(output, dict), output
    assert output["files"] == ["a.txt", "hook-ran", "refused"]
    assert "+docs/b.txt belongs to the task owner (ann)" in output["diff"]

    brief = {"script": "> write a.txt three\n> run mkdir src\n> write src/c.txt four"}
    project.store.enqueue(queue="fixes", kind="code", brief=brief, task_id="leaves", alone=["path:src"])
    invoke(project, *WORK, "--once", "--allow", "execute")
    assert "a.txt is not in src, which is all that this task may change" in project.outputs("leaves")[0]


@pytest.fixture
def thinking_uses_up_the_lease(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a turn's time run out as soon as the agent thinks, and no sooner."""
    thinking = Path(project.env["SCRIPTED_SESSIONS"], "thinking")
    run_turn = acp._run_turn
    turn_seconds = acp._turn_seconds
    project.store.define_queue("fixes", lease_seconds=600)

    async def run(conversation, context, turns, *others):
        assert turn_seconds(context.lease) == 600 - acp.RESERVED_SECONDS
        turn = asyncio.ensure_future(turns)
        while not (turn.done() or thinking.exists()):
            await asyncio.sleep(0.05)
        thinking.unlink(missing_ok=True)
        return await run_turn(conversation, context, turn, *others)

    monkeypatch.setattr(acp, "_run_turn", run)
    monkeypatch.setattr(acp, "_turn_seconds", lambda _: 0)


@pytest.mark.usefixtures("thinking_uses_up_the_lease")
def test_work_that_outlasts_a_lease(project: Project) -> None:
    """The conversation continues under the next lease, and no failure is counted."""
    project.task("long", "write a.txt one", "think", "say Thought it through.")
    invoke(project, *WORK, "--drain")
    (output,) = project.outputs("long")
    assert (output["answer"], output["files"]) == ("Thought it through.", ["a.txt"])
    assert project.store.task("long").attempts == 2


def test_processes_end_with_their_task(project: Project) -> None:
    """Cancelling a task ends its agent's processes and saves its work on the branch.

    If the worker is killed instead, the next worker ends the processes that remain.
    """
    project.task("stuck", "write a.txt one", "leave 600", "hang began")

    def began(name: str) -> bool:
        return (project.worktree_path(name) / "began").exists()

    with project.start(*WORK) as worker:
        until(lambda: project.worktrees() and began("stuck+1"), "the agent to start")
        assert len(project.running()) == 2
        project.store.cancel("stuck", "No longer needed.")
        until(lambda: not project.running(), "the agent's processes to end")
        until(lambda: not project.worktrees(), "its work to be saved")
        assert project.holds("tessera/stuck/1:a.txt")

        project.task("killed", "write b.txt one", "leave 600", "hang began")
        until(lambda: began("killed+1"), "the next agent to start")
        worker.kill()
    project.store.enqueue(queue="fixes", kind="after", brief={"script": "> say Done."})
    # The process that left the agent's process group survives.
    until(lambda: len(project.running()) == 1, "the agent's process group to end with the worker")
    invoke(project, *WORK, "--once", "--kind", "after")
    assert project.running() == []


@pytest.mark.parametrize(
    ("package", "version", "is_used"),
    [
        ("@agentclientprotocol/codex-acp", "2.100.0", True),
        ("@agentclientprotocol/codex-acp", "2.9.0", False),
        ("@zed-industries/codex-acp", "3.0.0", False),
    ],
)
def test_an_adapter_in_the_path(
    tmp_path: Path, monkeypatch, package: str, version: str, is_used: bool
) -> None:
    script = tmp_path / "package" / "bin" / "main.js"
    script.parent.mkdir(parents=True)
    script.touch(0o755)
    manifest = {"name": package, "version": version, "bin": {"codex-acp": "bin/main.js"}}
    (tmp_path / "package" / "package.json").write_text(json.dumps(manifest))
    (tmp_path / "codex-acp").symlink_to(script)
    (tmp_path / "codex").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "install_adapter", lambda *_: ("pinned",))

    found = programs.find_program("codex", print)

    assert found.command == (str(tmp_path / "codex-acp") if is_used else "pinned",)


def test_an_unknown_adapter_that_fails_is_named(project: Project, tmp_path: Path) -> None:
    for name in ("codex", "codex-acp"):
        (tmp_path / name).write_text("#!/bin/sh\nexit 3\n")
        (tmp_path / name).chmod(0o755)
    project.env["PATH"] = f"{tmp_path}:{project.env['PATH']}"
    project.task("a")

    printed = invoke(project, "work", "fixes", "--worker", "w", "--agent", "codex", "--once", code=1)

    assert f"Its adapter is {tmp_path / 'codex-acp'}" in printed


def test_a_codex_error_fails_the_attempt(project: Project, tmp_path: Path) -> None:
    """Codex's adapter reports an error as a message without an id, and then ends the turn normally."""
    for name in ("codex", "codex-acp"):
        program = tmp_path / "bin" / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(f"#!/bin/sh\nexec {AGENT}\n")
        program.chmod(0o755)
    project.env["PATH"] = f"{tmp_path / 'bin'}:{project.env['PATH']}"
    project.task("answered", "say Forty-two.")
    project.task("unanswered", "say Let me see.", "fail The model is not responding.")
    for _ in range(2):
        invoke(project, "work", "fixes", "--worker", "w", "--agent", "codex", "--once")
    assert project.outputs("unanswered") == ["The model is not responding."]
    assert project.outputs("answered")[0]["answer"] == "Forty-two."


def test_setup_errors(project: Project, tmp_path: Path) -> None:
    """A set-up mistake counts against no task, and the message says how to fix it."""
    project.task("plain", "say Done.")
    work = ("work", "fixes", "--worker", "w", "--drain")
    assert "must start with a kind of action" in invoke(
        project, *work, "--agent", AGENT, "--allow", "git", code=1
    )
    assert "is not installed, or not in the PATH" in invoke(project, *work, "--agent", "nonesuch", code=1)
    assert "exited during start-up: exit code 3" in invoke(
        project, *work, "--agent", "sh -c 'exit 3'", code=1
    )
    logged_out = ("--agent", f"env SCRIPTED_LOGGED_OUT=1 {AGENT}")
    assert "is not logged in, or its provider" in invoke(project, *work, *logged_out, code=1)
    (tmp_path / "elsewhere").mkdir()
    elsewhere = ("--agent", AGENT, "--repository", str(tmp_path / "elsewhere"))
    assert "is not in a git repository" in invoke(project, *work, *elsewhere, code=1)
    assert project.store.task("plain").failures == 0


def test_total_budget_of_a_queue(project: Project) -> None:
    """The budget covers all days, and does not block the worker's other queues."""
    project.store.define_queue("docs")
    for name in ("one", "two"):
        project.task(name, "say Done.")
    with project.start(*WORK, "--also", "docs", "--budget", "fixes.tokens=10"):
        question = next_question(project)
        assert question.question == "May the agents of the queue fixes use more than 10 tokens in total?"
        project.task("other", "say Done.", queue="docs")
        until(lambda: project.outputs("other"), "the other queue to continue")
        assert project.store.task("two").attempts == 0


def test_costs_of_a_crashed_attempt(project: Project) -> None:
    """The cost of a crashed attempt counts, so retries do not exceed the budget."""
    project.task("costly", "cost 1.5", "crash 1", "think")
    for _ in range(2):
        invoke(project, *WORK, "--once", "--task-usd", "2")
    question = next_question(project)
    assert question.question == "May the agent spend more than 2.00 USD on this task?"
    assert project.store.task("costly").failures == 1
    assert project.store.jobs("costly").jobs[0].cost_usd == 1.5


def test_repeated_failures_stop_the_worker(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """The worker asks a person before the same error dead-letters the whole queue."""
    monkeypatch.setattr(agent_limits, "BACKOFF_SECONDS", 0)
    project.store.define_queue("fixes", max_attempts=1)
    for number in range(5):
        project.task(f"t{number}", "crash always")
    project.task("spared", "say Done.")
    with draining(project, Agents(AGENT)):
        question = next_question(project)
        assert "5 tasks in a row have failed with: exit code 1: scripted: out of memory" in question.question
        assert project.store.task("spared").attempts == 0
        project.store.answer(question.question_id, "allow")
    assert project.store.task("spared").state == "done"


def test_a_conversation_stays_with_its_program(project: Project) -> None:
    """Another program's worker resumes it with the original program, rules and budget."""
    project.task("asks", "run cp README a.txt", "run cp README b.txt", "cost 3", "think")
    invoke(project, *WORK, "--once")
    original = json.dumps({"program": AGENT, "task_usd": 2, "answer_wait_seconds": 0})
    other = ("work", "fixes", "--worker", "other", "--agent", "false", "--allow", "all", "--resume", original)
    for asked in ("README b.txt", "more than 2.00 USD"):
        project.store.resume("asks", "allow")
        assert asked in invoke(project, *other, "--once")
    assert project.worktrees() == ["asks+1"]


def test_failures_of_a_plain_command(project: Project) -> None:
    """A nested empty repository and a mention of status 429 are ordinary failures. A usage limit is not."""
    project.task("a")
    plain = ("work", "fixes", "--worker", "w", "--once", "--worktree", "--", "sh", "-c")
    invoke(project, *plain, "git init --quiet app")
    invoke(project, *plain, "echo 'test_client: expected 429 Too Many Requests' >&2; exit 1")
    assert "test_client" in project.outputs("a")[1]
    assert "its account's usage limit" in invoke(project, *plain, "echo 'API Error: 429' >&2; exit 1")
    assert project.store.task("a").failures == 2
    assert "a+1" in invoke(project, "down", "--undo")


def test_dependencies_after_a_conflict(project: Project) -> None:
    """The prompt lists the dependencies that the agent still has to merge."""
    for name in "abc":
        project.task(name)
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="d", depends_on=list("abc"))
    invoke(project, "work", "fixes", "--worker", "w", "--drain", "--worktree", "--", "tee", "prompt.txt")
    assert f"this task needs:\n- {project.outputs('c')[0]['commit']}" in project.outputs("d")[0]["answer"]


@pytest.mark.usefixtures("thinking_uses_up_the_lease")
def test_a_stuck_agent_fails(project: Project) -> None:
    """The attempt fails if the agent does nothing for the whole of a second lease."""
    project.store.define_queue("fixes", max_attempts=1)
    project.task("stuck", "think", "think")
    invoke(project, *WORK, "--drain")
    assert "seems stuck" in project.outputs("stuck")[0]
