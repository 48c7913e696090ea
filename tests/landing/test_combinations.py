"""Features that must work together: requeues, dependencies, squashing, blockers and crashes."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import pytest

from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.core.timestamps import instant_us
from tessera.repository import blockers
from tessera.repository.config import Agents, Workspace
from tessera.repository.git.repository import Repository
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.in_process import worker_for
from tests.support.team.landings import QUEUE, finish, finish_on_top, land, submitted
from tests.support.team.project import AGENT, Project

pytestmark = pytest.mark.costly


NOT_UTF8 = os.fsdecode(b"caf\xe9")


def add(project: Project, task_id: str, *depends_on: str) -> None:
    project.store.enqueue(queue=QUEUE, kind="code", brief={}, task_id=task_id, depends_on=list(depends_on))


def work(
    project: Project, command: str | None = None, setup: str | None = None, *, lands: bool = True
) -> str:
    """Run a command, or else the scripted agent, for one lease without delay. Return the messages."""
    store = project.store
    messages = list[str]()
    ready = [task.task_id for task in store.find_tasks(queue=QUEUE, state="ready").tasks]
    if delayed := [task_id for task_id in ready if store.task(task_id).not_before]:
        store.edit_tasks(delayed, delay_seconds=0)
    agents = Agents(command=command) if command else Agents(program=AGENT, answer_wait_seconds=0)
    with worker_for(project, agents, messages, lands=lands, workspace=Workspace(setup=setup)) as worker:
        assert worker.run_once()
    return "\n".join(messages)


def requeue(project: Project, task_id: str) -> str:
    return project.store.requeue_tasks([task_id]).requeued[task_id]


def hook(project: Project, script: str) -> Path:
    return project.write(".git/hooks/pre-commit", f"#!/bin/sh\n{script}", executable=True)


def test_a_dependency_whose_output_does_not_fit_in_the_lease_is_merged(project: Project) -> None:
    store = project.store
    names = [f"d{number}" for number in range(6)]
    finish(project, {name: {name: "text"} for name in names})
    for name in names:
        add(project, f"large-{name}")
        lease = store.claim(QUEUE, "agent")
        output = submitted(project, name) | {"diff": "x" * 900_000}
        store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)
    add(project, "last", *(f"large-{name}" for name in names))

    work(project, "touch last")

    assert submitted(project, "last")["files"] == [*names, "last"]


def test_a_chain_of_changes_to_one_file_is_squashed_without_conflicts(project: Project) -> None:
    """Each branch still has the original commits of the earlier ones."""
    finish(project, {"a": {"log": "a"}})
    land(project, strategy="squash")

    for name, earlier, text in (("b", "a", "a\nb"), ("c", "b", "a\nb\nc")):
        finish_on_top(project, name, earlier, {"log": text})
        assert "sent back" not in land(project, strategy="squash")

    assert project.git("show", "main:log").split() == ["a", "b", "c"]


@pytest.mark.parametrize("answer", ["allow", "refuse"])
def test_work_whose_landing_was_cancelled_needs_approval_to_land_with_a_dependent(
    project: Project, answer: str
) -> None:
    finish(project, {"a": {"a": "unwanted"}})
    project.store.cancel("a", "not wanted")
    finish_on_top(project, "b", "a", {"b": "text"})

    land(project)

    questions = project.store.questions(queue=QUEUE, open=True).questions
    assert [question.task_id for question in questions] == ["b"]
    assert project.files() == ["README"]
    for question in questions:
        project.store.answer(question.question_id, answer)
    land(project)
    assert project.files() == (["README", "a", "b"] if answer == "allow" else ["README"])


def test_work_that_was_sent_back_and_landed_with_a_dependent_is_not_done_again(project: Project) -> None:
    finish(project, {"a": {"log": "a"}})
    land(project, check="! test -f log")
    project.store.cancel("a", "later")
    finish_on_top(project, "b", "a", {"b": "text"})
    land(project, strategy="squash")
    requeue(project, "a")

    work(project, "echo a >> log")

    assert submitted(project, "a", 1)["branch"] is None


def test_a_task_with_a_long_id_is_sent_back_and_requeued(project: Project, tmp_path: Path) -> None:
    store = project.store
    check = "! test -f a || test -f c"
    store.enqueue(queue=QUEUE, kind="code", brief={"text": "Add a file."}, task_id="x" * 128)
    work(project, "touch a")
    land(project, check=check)
    (again,) = store.find_tasks(queue=QUEUE, state="ready").tasks
    store.cancel(again.task_id, "later")
    requeue(project, again.task_id)
    work(project, "touch b")
    land(project, check=check)

    work(project, f"cat > {tmp_path}/prompt; touch c")
    land(project, check=check)

    assert "Add a file." in (tmp_path / "prompt").read_text()
    assert project.files() == ["README", "a", "b", "c"]
    assert project.branches() == ["main"]


def test_a_requeued_task_continues_the_work_that_was_cancelled(project: Project) -> None:
    project.task("a", "write early.txt text", "run cp early.txt late.txt")
    work(project)
    assert project.store.task("a").state == "waiting"
    project.store.cancel("a", "later")
    successor = requeue(project, "a")

    work(project)

    assert project.worktrees() == [f"{successor}+1"]
    assert "early.txt" in project.files(project.branches()[-1])
    assert "early.txt" in project.git("-C", str(project.worktree_path(f"{successor}+1")), "ls-files")


def test_rejected_work_survives_an_interruption_and_the_squash_of_its_dependency(project: Project) -> None:
    add(project, "a")
    work(project, "echo a > log", lands=False)
    add(project, "b", "a")
    hook(project, "! test -f secret")
    work(project, "echo b >> log; touch secret")
    finish_on_top(project, "c", "a", {"c": "text"})
    land(project, strategy="squash")
    work(project, f'{shlex.join(TESSERA)} release "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN"')
    assert (project.store.task("b").state, project.store.task("b").failures) == ("ready", 1)

    work(project, "rm secret")
    land(project, strategy="squash")

    assert project.git("show", "main:log").split() == ["a", "b"]


def test_rejected_and_interrupted_work_does_not_restore_a_dropped_commit(project: Project) -> None:
    project.commit("dropped", "text")
    add(project, "a")
    hook(project, "! test -f secret")
    work(project, "touch a secret")
    project.git("commit", "--quiet", "--allow-empty", "--only", "-m", "Later")
    work(project, f'{shlex.join(TESSERA)} release "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN"')
    project.git("reset", "--quiet", "--keep", "main~2")

    work(project, "rm secret")
    land(project)

    assert project.files() == ["README", "a"]


def test_a_finished_agent_is_not_run_again_when_its_worktree_is_gone(project: Project) -> None:
    add(project, "a")
    broken = hook(project, "exit 1")
    assert "blocked" in work(project, "echo once >> log")
    repository = Repository(project.path, real_runtime())
    repository.worktrees.remove(*repository.worktrees.all(), "Unfinished", lambda: None)
    broken.unlink()

    work(project, "echo twice >> log")
    land(project)

    assert project.git("show", "main:log") == "once"


def test_a_task_that_is_still_blocked_always_has_an_open_question(project: Project) -> None:
    """Otherwise `up --drain` would wait for it forever."""
    add(project, "a")
    for _ in range(2):
        work(project, "true", setup="false")
        (question,) = blockers.open_questions(project.store, QUEUE)
        project.store.answer(question.question_id, "I think that it works now.")
    assert (project.branches(), project.worktrees()) == (["main"], [])


def test_a_task_that_stays_blocked_is_retried_less_often(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blockers, "BACKOFF_SHARE", 1e9)
    monkeypatch.setattr(blockers, "BACKOFF_SECONDS_MAX", 1_000)
    add(project, "a")

    messages = [work(project, "true", setup="false") for _ in range(2)]

    assert ["blocked" in message for message in messages] == [True, False]
    task = project.store.task("a")
    assert instant_us(task.not_before) - instant_us(task.updated_at) == 1_000 * SECOND_US


def test_a_long_answer_fits_in_a_checkpoint_that_is_nearly_full(project: Project) -> None:
    add(project, "a")

    with worker_for(project, Agents(command="touch a; seq 10000", account="x" * 50_000), []) as worker:
        worker.run_once()

    assert len(project.store.handover("a").checkpoint["account"]) == 50_000
    assert project.outputs("a")[0]["answer"].split()[-1] == "10000"


def test_file_names_that_are_not_utf8_can_be_reported(project: Project, tmp_path: Path) -> None:
    add(project, "a")
    work(project, "echo a > $(printf 'caf\\351')")
    project.write(NOT_UTF8, "the user's")
    assert "cannot land yet" in land(project)
    project.commit(NOT_UTF8, "the user's")
    assert "Conflicts in caf" in land(project)

    work(project, f"cat > {tmp_path}/prompt")

    assert "- caf" in (tmp_path / "prompt").read_text()
    assert "conflict markers are left in caf" in project.outputs("a")[0]


def test_files_that_setup_generated_are_not_reported_as_the_agents(project: Project) -> None:
    project.commit(".gitignore", "built\nwritten")
    add(project, "a")
    add(project, "b")

    assert "git ignores" not in work(project, "true", setup="touch built generated")
    assert "git ignores, such as written" in work(project, "touch written", setup="touch built generated")


def test_retrying_a_landing_that_was_sent_back_too_often_reaches_an_agent(project, workers, monkeypatch):
    monkeypatch.setattr("tessera.landing.merging.repeated_failures.SENT_BACK_MAX", 0)
    project.store.define_queue("fixes", backoff_base_seconds=0)
    workers.task("a", "touch a.txt broken")
    workers.drain(check="test ! -e broken")
    landing = project.store.task("a")
    assert (landing.state, landing.failures) == ("dead", 1)

    workers.scripts(project.store.requeue("a"), "touch b.txt")
    workers.drain(check="test ! -e broken")
    found = project.store.code_change("a")
    assert (found.task.state, found.change.round) == ("dead", 1), "a retry allows only one more round"

    workers.scripts(project.store.requeue(found.task.task_id), "rm broken")
    workers.drain(check="test ! -e broken")

    assert project.files() == ["README", "a.txt", "b.txt"]


def test_a_restarted_command_is_told_the_branch_with_its_earlier_work(project, workers):
    release = f"{shlex.join(TESSERA)} release $TESSERA_TASK_ID $TESSERA_FENCING_TOKEN"
    workers.task("a", f"touch half.txt; {release}", "touch a.txt")

    workers.work()
    workers.work()

    assert "interrupted. Its work is on the branch tessera/a/1." in workers.prompts("a")[1]
    assert project.holds("tessera/a/1:half.txt")
