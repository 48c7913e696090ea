"""Durable workflows call the team's agents, and decide what lands."""

import json
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

import tessera
from tessera.changes import cards, steering
from tessera.changes.reviews.verdicts import review_in
from tessera.changes.state import Stage
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.names import CALL_KIND
from tessera.core.runtime import real_runtime
from tessera.core.timestamps import instant_us
from tessera.durable.costs import model_calls
from tessera.errors import InvalidState
from tessera.landing.lifecycle import call_branches
from tessera.repository.config import Landing
from tessera.repository.git.repository import Repository
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.agents.task_costs import ModelJob
from tessera.testing import World
from tessera.worker.agent_runs import AgentRun
from tests.changes.board_queries import read
from tests.repository.forges.fixtures import make_team  # noqa: F401 - a fixture
from tests.support.streams import events_of
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.project import AGENT
from tests.system.agents.waiting import until

WORKFLOWS = Path(__file__).with_name("workflows.py")


def up(name, **arguments):
    return ("up", "--app", f"{WORKFLOWS}:{name}", "--input", json.dumps(arguments))


def test_a_workflow_decides_what_lands(project, tmp_path, monkeypatch):
    store = project.store
    log = tmp_path / "sessions.log"
    store.define_queue("fixes", max_attempts=1)
    check = "test ! -e bad || { echo bad exists; false; }"
    project.write_config({"program": AGENT, "count": 4}, landing={"check": check, "preflight": "skip"})

    output = project.run(*up("everything", log=str(log)))

    result = json.loads(next(line for line in output.splitlines() if line.startswith("{")))
    (passed, why, passed_later), review, review_commit, files, cost_usd, commit = result["revised"]
    assert (passed, "bad exists" in why, passed_later) == (False, True, True)
    assert (review, review_commit, files) == ([1, 2], None, ["draft.txt"])
    first, second, third = log.read_text().splitlines()
    assert first == second, "the follow-up continues the conversation"
    assert third != first, "which cannot branch"
    assert cost_usd == 0.25, "and is charged only for its own turn"
    assert project.git("show", f"{commit}:draft.txt") == "2"
    assert project.git("show", f"{result['repaired']}:fixed.txt") == "1"
    assert result["given_up"] == "Too hard."
    assert {"bad", "half.txt", "unlanded.txt", "scratch"}.isdisjoint(project.files())
    assert "2 landed, 1 finished without changes, 3 left on its branch, 1 failed" in output

    assert read(store, cards.board, cards.AskBoard(10)).counts[Stage.RETURNED] == 3

    (workflow,) = store.tasks("workflows").tasks
    others = [task for task in store.tasks().tasks if task.task_id != workflow.task_id]
    assert {task.parent_id for task in others} == {workflow.task_id}
    assert store.workflow_cost(workflow.task_id).usd == store.costs().total_usd == 8 * 0.25
    assert ("Draft", "Drafted.") in [
        (event.name, event.data.strip()) for event in events_of(store, workflow.task_id)
    ]
    with pytest.raises(InvalidState, match="part of a workflow"):
        steering.redo(store, result["unlanded"], "Again.", "Ann")

    monkeypatch.setenv("XDG_STATE_HOME", project.env["XDG_STATE_HOME"])
    kept = project.branches()
    assert f"tessera/{result['unlanded']}/1" in kept
    for days, expected in ((6, kept), (2, ["main"])):
        with later(project, days) as future:
            call_branches.delete_abandoned(future, Repository(project.path, real_runtime(), Landing(), print))
        assert project.branches() == expected


def later(project, days):
    """Open the store with a clock that is some days ahead of its last change."""
    now_us = instant_us(project.store.counts().as_of) + days * DAY_SECONDS * SECOND_US
    store = tessera.open(project.env["TESSERA_STORE"], runtime=World(now_us=now_us).runtime())
    store.define_queue(f"day{days}")
    return store


def test_the_budget_and_a_cancellation_reach_the_agents(project, tmp_path):
    store = project.store
    started = tmp_path / "started"
    project.write_config(review={"person": True})
    command = up("costly", started=str(started))

    def budget_question():
        return next(
            (each for each in store.questions(open=True).questions if "has spent" in each.question), None
        )

    with project.start(*command) as workers:
        question = until(budget_question, "the question about the budget")
        assert not started.exists()
        workers.terminate()
        assert "Run this command again" in workers.communicate()[1]
    store.answer(question.question_id, "allow")
    with project.start(*command) as workers:
        until(started.exists, "the second agent")
        store.cancel(question.task_id, "Enough")
        assert "costly was cancelled: Enough" in workers.communicate()[1]

    assert sorted(
        task.state for task in store.tasks().tasks if "Clean" not in store.handover(task.task_id).title
    ) == [*["cancelled"] * 3, "done"]
    assert not project.running()
    assert "first.txt" not in project.files()


EDITED = """
import asyncio, tessera
app, coder = tessera.App(queue="workflows"), tessera.CodingAgent("fixes")

@app.task
async def flow():
    draft, _ = await asyncio.gather(coder.run("Reproduce\\n> write a 1\\n> say Tested."), coder.run("Other"))
    fix = await coder.run("Fix\\n> write a 2\\n> say Fixed.", after=draft)
    return await (await fix.follow_up("> write a 3\\n> say Tidied.")).land(title="Repair a")
"""


@pytest.mark.costly
def test_an_edited_workflow_is_refused_and_loses_nothing(project, tmp_path):
    store = project.store
    file = tmp_path / "edited.py"
    command = ("up", "--app", f"{file}:flow")
    project.write_config(landing={"strategy": "rebase"})
    file.write_text(EDITED)
    store.pause_queue("fixes")
    with project.start(*command) as workers:
        until(lambda: store.tasks(state="waiting").tasks, "the calls")
        workers.terminate()
        workers.communicate()
    store.resume_queue("fixes")
    before = store.tasks().tasks

    for old, new, reason in (
        ("write a 1", "write b 10", r"agent call 'Reproduce.*prompt was .*write a 1.* is now .*write b 10"),
        ("asyncio.gather", "gather", "raises NameError"),
    ):
        file.write_text(EDITED.replace(old, new))
        output = project.run(*command, code=1)
        assert re.search(reason, output), output
        assert "command again" not in output
        assert store.tasks().tasks == before

    file.write_text(EDITED.replace("Tidied", "Cleaned"))  # this call has not started
    output = project.run(*command)
    assert len(set(re.findall(r"started: Fix.*", output))) == 2
    assert project.git("log", "-1", "--format=%B").startswith("Repair a\n\nTested.\n\nFixed.\n\nCleaned.\n")


FAILING = """
import asyncio, contextlib, tessera
app, coder = tessera.App(queue="workflows"), tessera.CodingAgent("fixes")

async def handles():
    with contextlib.suppress(tessera.TaskFailed):
        await coder.run("Hopeless\\n> report gave_up No.")

@app.task()
async def flow():
    first = asyncio.create_task(handles())

    async def fails_later():
        await first
        await coder.run("Needed\\n> report gave_up No.")

    await asyncio.gather(first, fails_later())
"""


@pytest.mark.costly
def test_a_failed_workflow_is_replayed_and_retries_only_the_agent_that_ended_it(project, tmp_path):
    file = tmp_path / "failing.py"
    project.store.define_queue("fixes", max_attempts=1)
    project.write_config()

    def run(source):
        file.write_text(source)
        return project.run("up", "--app", f"{file}:flow", code=1)

    run(FAILING)
    edited = FAILING.replace("Needed", "Required")
    assert "the agent call 'Needed'" in run(edited)
    assert {task.state for task in project.store.tasks().tasks} == {"dead"}
    output = run(edited.replace("task()", "task(reuse_changed=True)"))
    assert re.findall(r"started: (\w+)", output) == ["Needed"]


@pytest.mark.costly
def test_a_budget_counts_the_tokens_of_a_run_that_never_ends(project):
    """A killed worker has only an estimate, which is charged as cached input."""
    store = project.store
    store.enqueue(queue="fixes", kind=CALL_KIND, brief={}, task_id="a", budget_usd=1)
    job = ModelJob(SimpleNamespace(store=store, lease=store.claim("fixes", worker="w")))

    job.note(AgentRun("session", "gpt-5.5", usage={"total_tokens": 100_000}))

    assert 0 < store.costs().total_usd < model_calls.list_price("gpt-5.5", input_tokens=100_000) / 2


def test_a_pull_request_waits_for_the_workflow_to_start_its_repair(project, make_team):  # noqa: F811
    store = project.store
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.scripts("a", "touch a")
    store.enqueue(queue="fixes", kind=CALL_KIND, brief={}, task_id="a")
    store.enqueue(queue="fixes.landing", kind="land", brief={"task": "a"}, task_id="land:a", depends_on=["a"])
    workers.team.finish_ci(workers.reach("a", "CI")["head"]["sha"], passed=False)

    workers.run_until(lambda: store.task("land:a").state == "done")
    workers.poll()

    assert [task.task_id for task in store.tasks("fixes").tasks] == ["a"]
    assert len(workers.team.pulls("open")) == 1


@pytest.mark.parametrize("has_forge", [False, True], ids=["merge queue", "pull request"])
def test_subtasks_and_follow_ups_land_as_one_reviewed_commit(project, cli, make_team, has_forge):  # noqa: F811
    """A reviewer sends one change back and rejects another. On a forge, CI also fails once."""
    store = project.store
    settings = {"landing": {"strategy": "squash"}, "review": {"person": True}}
    if has_forge:
        team = ForgeWorkers(project, make_team("github", protected=False)).team
        team.protect(approvals=0)
        forge = {"kind": "github", "url": team.url, "token_env": team.settings().token_env}
        settings["forge"] = forge | {"poll_seconds": 2, "pull_requests": {"merge": True}}
        settings["landing"]["push"] = "origin"
    project.write_config(**settings)
    project.env["SCRIPTED_STEPS"] = "sh echo repaired >> a\nreport done Adds all of a."
    children = json.dumps([{"brief": {"do": "> write part 1"}}])
    split = f"{shlex.join(TESSERA)} split $TESSERA_TASK_ID $TESSERA_FENCING_TOKEN {shlex.quote(children)}"
    start = project.git("rev-parse", "main")

    def review(verdict, *options):
        (question,) = until(lambda: store.questions(open=True).questions, f"the review to {verdict}")
        task_id = question.task_id
        shown = review_in(store.handover(question.task_id).checkpoint)
        cli.run("review", verdict, task_id, "--commit", shown.commit, *options)
        return shown

    def finish_ci(*, passed, after=None):
        def heads():
            return {pull["head"]["sha"] for pull in team.pulls()} - {after}

        (head,) = until(heads, "the push")
        team.finish_ci(head, passed=passed)
        return head

    with project.start(*up("reviewed", split=split)) as workers:
        description = review("request-changes", "-m", "Add a line.").description
        assert description.index("Add a") < description.index("Revise")
        assert project.git("rev-parse", "main") == start
        assert review("approve").revision, "the changes since the first review"
        if has_forge:
            failed = finish_ci(passed=False)
            review("approve")
            finish_ci(passed=True, after=failed)
        review("reject", "-m", "Not needed.")
        output = workers.communicate()[0]

    commit, refusal = json.loads(output.splitlines()[-1])
    assert refusal.startswith("refused: ")
    assert "Not needed." in refusal
    assert project.git("log", "--format=%H %s", f"{start}..main").removesuffix(" (#1)") == f"{commit} Add a"
    assert project.git("log", "-1", "--format=%b", commit).startswith("Adds all of a.\n\nTask: ")
    assert project.git("show", "--format=", "--name-only", commit).split() == ["a", "part"]
    assert project.git("show", f"{commit}:a").split() == ["more", *["repaired"] * (1 + has_forge)]
    cli.run("verify", commit, "--receipts")
    assert len([name for name in project.branches() if name.startswith("tessera/")]) == 1, "the rejected one"
