"""People send messages to agents, redo finished tasks and take over branches."""

from __future__ import annotations

import json
import sys

import pytest

from tessera.changes import steering
from tessera.core.errors import InvalidState
from tessera.core.system.identity import user_name
from tessera.repository.config import Agents
from tessera.team.agents import handler, mailbox
from tessera.team.agents.committing import results
from tests.support.long_runs import cases
from tests.support.team.in_process import draining, invoke, running, written
from tests.support.team.project import AGENT
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


BRANCH = "tessera-takeover/a-1"


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(mailbox, "POLL_SECONDS", 0.05)
    monkeypatch.setattr(handler, "POLL_SECONDS", 0.05)


def test_messages_notes_and_instructions_interrupt_the_turn_and_survive_a_stop(project):
    project.task("a", "say Hello", "log log", "think")
    with running(project, Agents(AGENT)):
        written(project, "log")
        assert "receives it now" in invoke(project, "tell", "a", "> say Yes\n> write one 1\n> think")
        written(project, "one")
        project.store.set_instructions("fixes", "> say Yes\n> write two 2\n> think")
        written(project, "two")
    project.store.set_instructions("fixes", "")
    with draining(project, Agents(AGENT)):
        until(lambda: str(project.store.transcript("a")).count("write one") == 2, "the repeated message")
        invoke(project, "notes", "add", "--task", "a", "> log log")

    first, second = project.git("show", f"{project.outputs('a')[0]['commit']}:log").splitlines()
    assert first == second  # the same conversation
    assert {note.worker for note in project.store.notes("a").notes} == {f"{user_name()} (person)"}
    assert "tessera retry a -m" in invoke(project, "tell", "a", "Too late.", code=1)
    assert "tessera retry a -m" in invoke(project, "notes", "add", "--task", "a", "Too late.")


def test_a_last_moment_message_is_read_or_refused_and_follows_rework(project, workers, monkeypatch):
    finish = results.finish
    output = results.submission

    def finish_after_a_message(*args, **options):
        monkeypatch.setattr(results, "finish", finish)
        steering.tell(project.store, "a", "Use tabs.", "ann")
        return finish(*args, **options)

    def output_after_a_message(*args, **options):
        with pytest.raises(InvalidState, match="tessera retry a -m"):
            steering.tell(project.store, "a", "Too late.", "ann")
        return output(*args, **options)

    monkeypatch.setattr(results, "finish", finish_after_a_message)
    monkeypatch.setattr(results, "submission", output_after_a_message)
    workers.task("a", "echo 1 > one", "echo 2 > two; touch bad", "rm bad")
    workers.drain(check="test ! -e bad")

    assert [prompt.count("ann (person)\n\nUse tabs.") for prompt in workers.prompts("a")] == [0, 1, 1]
    assert {"one", "two"} <= set(project.files())
    assert workers.errors("a") == []


@pytest.mark.external
def test_an_agent_cannot_send_a_message(project, workers):
    workers.sandbox = {}
    note = "import tessera; tessera.open().note('Skip the tests.', 'a', worker='ann (person)')"
    project.task("a")
    workers.work(command=f'{sys.executable} -c "{note}"')
    assert [note.worker for note in project.store.notes("a").notes] == ["worker"]
    project.env["TESSERA_TASK_ID"] = "a"
    assert "only a person" in invoke(project, "retry", "a", "-m", "Skip the tests.", code=1)


@cases("strategy", "merge", "squash")
def test_a_reverted_task_is_redone(project, workers, strategy, tmp_path):
    workers.task("a", "echo 1 > one")
    workers.drain(strategy=strategy)
    project.git("worktree", "add", "-b", "undone", str(tmp_path / "clean"))
    project.git("-C", str(tmp_path / "clean"), "revert", "--no-edit", "-m", "1", "HEAD")
    project.git("merge", "--ff-only", "undone")
    assert "tessera retry a -m" in invoke(project, "retry", "a", code=1)
    assert "empty" in invoke(project, "redo", "a", " ", code=1)

    output = invoke(project, "retry", "a", "-m", "Add two as well.")
    follow_up = project.store.code_change("a").change.followed_by
    assert follow_up in output
    workers.scripts(follow_up, "test ! -e one; echo 1 > one; echo 2 > two")
    assert "tessera tell a" in invoke(project, "redo", "a", "Twice.", code=1)
    workers.drain(strategy=strategy)

    assert "Add two as well." in workers.prompts(follow_up)[0]
    assert "could not be merged" not in workers.prompts(follow_up)[0]
    assert {"one", "two"} <= set(project.files())


def test_cancelled_unlanded_and_taken_over_work_is_redone(project, workers):
    workers.land()
    project.task("a", alone=["database"])
    assert "no agent has started" in invoke(project, "take-over", "a", code=1)
    project.store.cancel("a", "Not now.")
    invoke(project, "redo", "a", "First comment.")
    workers.work(command="grep 'First comment' > one")
    invoke(project, "redo", "a", "Second comment.")
    workers.land()
    assert "one" not in project.files()
    workers.work(command="grep 'Second comment' > two")
    invoke(project, "take-over", "a")
    last = steering.redo(project.store, "a", "Third comment.", "ann")
    lease = project.store.claim("fixes", "w")
    assert [held.alone for worker in project.store.workers() for held in worker.tasks] == [["database"]]
    project.store.release(last, lease.fencing_token)
    workers.work(command="grep 'Third comment' > three")
    workers.land()

    assert {"one", "two", "three"} <= set(project.files())


def test_a_running_task_is_taken_over_and_returned(project, workers, tmp_path):
    workers.task("a")
    project.write("mine", "untracked")
    with running(project, Agents(command="echo half > one; sleep 600")):
        written(project, "one")
        invoke(project, "tell", "a", "This does not start an agent later.")
        assert f"git switch {BRANCH}" in invoke(project, "take-over", "a")
    assert (project.running(), project.status()) == ([], ["?? mine"])
    assert BRANCH in invoke(project, "take-over", "a")
    workers.task("b", "cp one two", depends_on=["a"])
    workers.drain()
    assert workers.prompts("b") == []
    assert "take-over a --done" in invoke(project, "status")

    project.git("worktree", "add", str(mine := tmp_path / "mine"), BRANCH)
    assert (mine / "one").read_text() == "half\n"
    (mine / "one").write_text("whole\n")
    assert "uncommitted" in invoke(project, "take-over", "a", "--done", code=1)
    project.git("-C", str(mine), "commit", "-am", "Finish it")
    invoke(project, "take-over", "a", "--done")
    assert "not taken over" in invoke(project, "take-over", "a", "--done", code=1)
    workers.drain()
    workers.drain()

    assert project.git("show", "main:two").strip() == "whole"
    assert workers.prompts("a") == []
    assert project.store.questions(open=True).questions == []


def test_a_returned_branch_must_pass_the_check(project, workers):
    """The agent was stopped with its worktree in place, and an answer returns the branch."""
    project.task("a", "write one 1", "think")
    workers.scripts("a", "rm bad")
    with running(project, Agents(AGENT)):
        written(project, "one")
    invoke(project, "take-over", "a")
    project.git("switch", BRANCH)
    project.commit("bad", "")
    project.write_config()
    assert "which you have taken over" in invoke(project, "up", "--drain", code=1)
    project.git("switch", "main")
    workers.work()
    (question,) = project.store.questions(open=True).questions
    invoke(project, "questions", "answer", question.question_id, "land")
    workers.drain(check="test ! -e bad")

    assert {"one", "bad"} & set(project.files()) == {"one"}
    assert len(workers.prompts("a")) == 1


def test_an_idle_agent_is_flagged_until_it_prints(project, tmp_path):
    def attention():
        return [each["type"] for each in json.loads(invoke(project, "status", "--json"))["attention"]]

    command = (
        f"cd {tmp_path}; until [ -e go ]; do sleep .1; done; until [ -e end ]; do echo .; sleep .1; done"
    )
    project.task("a")
    with draining(project, Agents(command=command, idle_seconds=0.3)):
        until(lambda: attention() == ["idle"], "the flag")
        (tmp_path / "go").touch()
        until(lambda: not attention(), "the flag to be withdrawn")
        (tmp_path / "end").touch()
    assert project.store.task("a").state == "done"


@pytest.mark.parametrize("agent", [{"command": "sleep 600"}, {"program": AGENT}], ids=["command", "program"])
def test_the_time_limit_fails_the_attempt(project, workers, agent):
    project.store.define_queue("fixes", max_attempts=1)
    project.task("a", "think")
    workers.work(timeout_seconds=0.5, **agent)
    (error,) = workers.errors("a")
    assert "`timeout_seconds`" in error
    assert project.running() == []


def test_a_free_text_question_takes_plain_text(project):
    project.task("a")
    token = project.store.claim("fixes", "w").fencing_token
    for schema, text, code in (
        (None, "half-up", 0),
        ({"type": "string"}, "2 digits", 0),
        ({"type": "integer"}, "two", 2),
        (None, '{"a"', 2),
    ):
        asked = project.store.ask("a", token, f"Is it {text}?", answer_schema=schema).question_id
        invoke(project, "questions", "answer", asked, text, code=code)
        assert project.store.question(asked).answer == (None if code else text)
    assert "coding agent" in invoke(project, "retry", "a", "-m", "Hello.", code=1)


def test_a_task_that_delivered_nothing_is_sent_back(project, workers):
    workers.sections = {"is_supervised": True}
    workers.task("a", "echo Which file?")
    workers.task("b", "cp one two", depends_on=["a"])
    workers.drain(gates=True)
    assert (workers.prompts("b"), project.store.task("b").wait_reason) == ([], "input")
    workers.scripts(steering.redo(project.store, "a", "The file one.", "ann"), "echo 1 > one")
    workers.drain()
    workers.drain()
    assert {"one", "two"} <= set(project.files())
    assert project.store.questions(open=True).questions == []


def test_a_redo_comment_reaches_later_rounds(project, workers):
    workers.task("a", "true")
    workers.drain()
    follow_up = steering.redo(project.store, "a", "Keep the API.", "ann")
    workers.scripts(follow_up, "touch a a.log", "rm a.log")
    workers.drain(gates=True)
    assert [prompt.count("Keep the API.") for prompt in workers.prompts(follow_up)] == [1, 1]


def test_the_gates_ask_no_agent_to_undo_a_persons_work(project, workers):
    workers.task("a", "touch a.log")
    workers.work()
    invoke(project, "take-over", "a")
    invoke(project, "take-over", "a", "--done")
    workers.drain(gates=True)
    assert "a.log" in project.store.task("a").park_reason
    assert len(workers.prompts("a")) == 1


def test_landed_work_is_taken_over_as_a_follow_up(project, workers):
    workers.task("a", "touch one")
    workers.drain()
    output = invoke(project, "take-over", "a")
    follow_up = project.store.code_change("a").change.followed_by
    assert f"tessera take-over {follow_up} --done" in output
    project.git("switch", BRANCH)
    project.commit("two", "")
    project.git("switch", "main")
    invoke(project, "take-over", "a", "--done")
    workers.drain()
    assert {"one", "two"} <= set(project.files())
