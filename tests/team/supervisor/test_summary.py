"""What `tessera up` reports about the user's tasks, and when `--drain` ends."""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from unittest.mock import Mock

import pytest

import tessera
from tessera.changes.events import Submitted
from tessera.core.runtime import real_runtime
from tessera.landing.dependencies import task_status
from tessera.landing.lifecycle import held_change
from tessera.repository import blockers
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor import cleanup, idle
from tessera.team.supervisor.idle import Drain
from tessera.team.supervisor.progress import OpenQuestions, TaskProgress
from tessera.testing import World
from tessera.worker import Release, Report, reports
from tests.support.team.cli_runner import InProcess, advice_in
from tests.support.team.project import Project
from tests.support.team.reports import report_lines
from tests.support.team.task_states import Scenario

MANY = 10_000 if os.environ.get("TESSERA_LONG") == "1" else 1_100  # more than one page


def test_the_views_of_a_dead_task_suggest_redo(project: Project, cli: InProcess) -> None:
    scenario = Scenario(project.store)
    scenario.add("dead")
    scenario.fail("dead")
    for command in (("logs", "dead"), ("status",), ("failures",)):
        assert 'tessera retry dead -m "COMMENT"' in cli.run(*command)


@pytest.mark.costly
def test_each_task_is_counted_once(project: Project, cli: InProcess) -> None:
    """Requeues, send-backs and landings belong to their task. Every suggested command works."""
    store = project.store
    scenario = Scenario(project.store)
    scenario.add("requeued")
    scenario.fail("requeued")
    successor = store.requeue("requeued")
    scenario.send_back(scenario.finish(successor))
    scenario.fail(scenario.finish(successor))
    scenario.land(store.requeue(successor))
    scenario.add("unchanged")
    scenario.report("unchanged", Submitted(None, lands=False), {"branch": None})
    for name in ("dead", "dismissed"):
        scenario.add(name)
        scenario.fail(name)
    store.dismiss_tasks(["dismissed"])
    scenario.add("refused")
    scenario.reject(scenario.finish("refused"), "you refused it")
    scenario.add("landing-dead")
    scenario.fail(scenario.finish("landing-dead"))
    scenario.add("landing-cancelled")
    store.cancel(scenario.finish("landing-cancelled"), "No.")
    scenario.add("cancelled")
    store.cancel("cancelled", "No.")
    for name in ("blocked", "blocked-too"):
        scenario.add(name)
        scenario.block(name)
    scenario.add("asks")
    store.park(*scenario.claim("asks"), "Which licence?")
    scenario.add("next")

    tasks = task_status.of_queue(store, "work")
    lines = report_lines(store, "work", "--store", project.env.pop("TESSERA_STORE"))
    assert [line for line in lines if ": tessera " not in line] == [
        *("Landed, but not checked against git (1)", "abcd  requeued"),
        *("Finished without changes (1)", "unchanged"),
        *("Failed (2)", "dead", "it broke"),
        *("landing-dead", "could not land: it broke"),
        *("Rejected (1)", "refused", "could not land: you refused it"),
        *("Waiting for you (3)", "blocked and 1 more", "the disk is full"),
        *("asks", "Which licence?"),
        "work: 1 landed, 1 finished without changes, 2 failed, 2 blocked, 1 waiting, 1 to do, 1 rejected,"
        " 2 cancelled, 1 dismissed",
    ]
    commands = [command for command in advice_in("\n".join(lines)) if not command.startswith("tessera up")]
    outputs = "".join(map(cli.paste, commands))
    assert "it broke" in outputs
    assert "Which licence?" in outputs
    statuses = Counter(task.status for task in task_status.of_queue(store, "work"))
    assert (statuses["failed"], statuses["to do"], statuses.total()) == (0, 5, len(tasks))


@pytest.mark.costly
def test_many_tasks(store: tessera.Tessera) -> None:
    """The summary stays short, and needs no request for each task."""
    scenario = Scenario(store)
    for number in range(12):
        scenario.add(f"dead{number}")
        scenario.fail(f"dead{number}")
    for number in range(MANY // 10):
        scenario.add(f"landed{number}")
        scenario.land(scenario.finish(f"landed{number}"))
    for _ in range(MANY // 100):
        store.enqueue_batch([{"queue": "work", "kind": "task", "brief": {}}] * 100)
    spy = Mock(wraps=store)
    *_, more, counts = lines = report_lines(spy, "work")
    assert counts == f"work: {MANY // 10:,} landed, 12 failed, {MANY:,} to do"
    assert more == "and 2 more: tessera tasks list"
    assert len(lines) == 75
    assert len(spy.method_calls) < 50


def test_a_branch_that_another_machine_squashed_is_deleted(project: Project) -> None:
    scenario = Scenario(project.store)
    repository = Repository(project.path, real_runtime())
    for attempt in (1, 2):
        commit = project.git("commit-tree", "-p", "main", "-m", f"Attempt {attempt}", "main^{tree}")
        project.git("branch", f"tessera/a/{attempt}", commit)
    scenario.add("a")
    scenario.land(scenario.finish("a", commit))
    cleanup.delete_landed(repository, task_status.of_queue(project.store, "work"))
    assert project.branches() == ["main", "tessera/a/1"]


def test_merging_failed_work_is_not_advised(project: Project, cli: InProcess) -> None:
    scenario = Scenario(project.store)
    project.write_config({"command": "true", "queue": "work"})
    project.git(
        "branch", "tessera/a/1", project.git("commit-tree", "-p", "main", "-m", "Work", "main^{tree}")
    )
    scenario.add("a")
    scenario.fail(scenario.finish("a"))
    output = cli.run("down")
    assert "not merged: the branch tessera/a/1 of a failed task" in output
    (command,) = advice_in(output)
    assert command.startswith("git diff ")
    cli.paste(command)


def test_questions_and_failed_landings_are_reported_by_title(
    store: tessera.Tessera, capsys: pytest.CaptureFixture[str]
) -> None:
    scenario = Scenario(store)
    messages = []
    scenario.add("blocked")
    scenario.block("blocked")
    store.enqueue(queue="work", kind="task", brief={"do": "Fix the parser\n  with details"}, task_id="a")
    lease = scenario.claim("a")
    store.ask(*lease, "Which grammar?")
    questions = OpenQuestions(store, ["work"], messages.append)
    questions.report_new()
    questions.report_new()
    assert messages == [f"{blockers.NEEDS_ANSWER}: Fix the parser: Which grammar?"]

    store.release(*lease)
    landing = scenario.lease(scenario.finish("a"))
    progress = TaskProgress(store, WorkerSpec("w", ".", ("work",)))
    receipt = store.submit("a", landing.fencing_token, None, "failed", ok=False, error="rejected")
    progress.settled(Report(landing, reports.DONE, 1))
    why = f"the task is now dead; rejected: {'noise ' * 500}the branch is protected"
    progress.settled(Report(landing, reports.FAILED, 1, why, receipt))
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("landing failed: Fix the parser (no retries left): rejected")
    assert line.endswith("the branch is protected")
    assert len(line) < 700


@pytest.mark.parametrize("is_answered", [False, True])
def test_a_parked_task_is_reported_only_while_it_waits(
    store: tessera.Tessera, capsys: pytest.CaptureFixture[str], is_answered: bool
) -> None:
    """A person can answer before the agent's process has exited."""
    store.define_queue("work", coding_agents=True)
    store.enqueue(queue="work", kind="task", brief={"do": "Fix the parser"}, task_id="a")
    lease = store.claim("work", "w")

    async def park(*_: object) -> Release:
        store.park("a", lease.fencing_token, "Which grammar?")
        if is_answered:
            store.resume("a", "PEG")
        return Release()

    handler = TaskProgress(store, WorkerSpec("w", ".", ("work",))).watch(park, is_agent=True)
    context = Mock(store=store, lease=lease, handover=store.handover("a"), stopping=False)
    held_change.hold(context)
    asyncio.run(handler(lease, context))

    asked = [] if is_answered else [f"{blockers.NEEDS_ANSWER}: Fix the parser: Which grammar?"]
    assert capsys.readouterr().err.splitlines() == ["started: Fix the parser", *asked]


@pytest.mark.costly
def test_progress_and_failed_attempts(project: Project, cli: InProcess) -> None:
    """A task fails once, is sent back once, and lands. No merge of a leftover branch is advised."""
    script = (
        'case "$TESSERA_TASK_ID $TESSERA_ATTEMPT" in'
        " 'a 1') touch half; echo out of ideas >&2; exit 1;; 'a 2') touch broken a.txt;; *) rm broken;; esac"
    )
    project.write_config({"command": script}, landing={"check": "test ! -e broken"})
    project.task("a")
    output = cli.run("up", "--drain")
    events = [line.partition(":")[0] for line in output.splitlines() if ": Do a" in line]
    assert events[:3] == ["started", "failed", "started"]
    assert Counter(events[3:]) == {
        "finished": 2,
        "checking": 3,
        "sent back to an agent": 1,
        "started": 1,
        "landed": 1,
    }
    assert "checking: Do a: running the check `test ! -e broken`" in output
    assert "checking: main on its own: running the check" in output
    assert "started: Do a (sent back)" in output
    assert "out of ideas" in output
    assert not any(text in output for text in ("done:", "git merge"))
    assert output.endswith("fixes: 1 landed\n")
    assert project.branches() == ["main"]

    project.git("branch", "tessera/a/1", project.git("commit-tree", "-p", "main", "-m", "Half", "main:"))
    output = cli.run("down")
    (cleanup,) = advice_in(output)
    assert f"failed attempts at tasks that have landed: 1. To delete them: {cleanup}" in output
    cli.paste(cleanup)
    assert project.branches() == ["main"]


@pytest.mark.costly
def test_drain_ends_when_only_blocked_tasks_remain(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The exit code is 1, and the suggested command continues after the user has fixed the problem."""
    monkeypatch.setattr(idle, "BLOCKED_SECONDS", 0)
    project.write_config({"command": "echo Theirs. > README"})
    project.write("README", "Mine.")
    project.task("a")
    output = cli.run("up", "--drain", code=1)
    assert "\nWaiting for you (1)\n  Do a\n" in output
    assert output.endswith("fixes: 1 blocked\n")
    project.git("checkout", "--quiet", "README")
    assert cli.paste(advice_in(output)[-1]).endswith("fixes: 1 landed\n")


def test_when_a_drain_is_stuck(store: tessera.Tessera, world: World) -> None:
    """It keeps waiting for questions, runnable tasks, running retries and the tasks of other queues."""
    scenario = Scenario(store)

    def is_stuck_after(seconds: int) -> bool:
        world.pass_seconds(idle.BLOCKED_POLL_SECONDS)
        watcher.is_stuck()
        world.pass_seconds(seconds)
        return watcher.is_stuck()

    scenario.add("blocked")
    scenario.block("blocked")
    scenario.add("dependent", depends_on=["blocked"])
    world.pass_seconds(1)
    watcher = Drain(store, ["work"], world.runtime())
    assert not is_stuck_after(3_600)  # the problem is from an earlier run, and may have been fixed
    lease = scenario.claim("blocked")
    assert not is_stuck_after(20)  # the retry is running
    store.release(*lease, delay_seconds=3_600)

    scenario.add("asks")
    assert not is_stuck_after(20)
    store.park(*scenario.claim("asks"), "Which licence?")
    assert not is_stuck_after(20)
    store.cancel("asks", "No.")
    assert not is_stuck_after(18)
    assert is_stuck_after(2)

    store.define_queue("other")
    scenario.add("follows", depends_on=[store.enqueue(queue="other", kind="task", brief={})])
    assert not is_stuck_after(20)
    assert not watcher.is_empty()


def test_a_change_with_the_merge_worker_is_awaited(store: tessera.Tessera, world: World) -> None:
    scenario = Scenario(store)
    drain = Drain(store, ["work"], world.runtime())
    scenario.add("a")
    assert (drain.is_landing(), drain.is_empty()) == (False, False)
    scenario.finish("a")
    assert (drain.is_landing(), drain.is_empty()) == (True, False)
    lease = scenario.claim("a")
    assert (drain.is_landing(), drain.is_empty()) == (True, False)
    store.release(*lease)
    scenario.land("a")
    assert (drain.is_landing(), drain.is_empty()) == (False, True)
