"""`tessera work --agent`: a worktree, a branch and a conversation for each task."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

from tessera.core.timestamps import instant_us
from tessera.swarm.runners.programs import TESSERA
from tests.swarm.project import AGENT, Project
from tests.system.agents.waiting import until

WORK = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--poll", "0.05")


def test_from_tasks_to_branches(project: Project) -> None:
    """One task is done at once; one in its second attempt, which is told of the first one's branch; one has
    to wait for a person and goes on in the same conversation. An account's limit fails nothing.
    """
    project.task("plain", "say Looking.", "write a.txt one", "say Wrote a.txt.")
    project.task("crashes", "write b.txt one", "crash 1", "say Mended.")
    project.task("asks", "write c.txt one", "run echo two > d.txt", "say Ran it.")
    project.task(
        "limited",
        "write e.txt one",
        "stop You've hit your session limit. Try again in 1 second.",
        "say Went on.",
    )
    project.task("answers", "say Forty-two: 429 Too Many Requests is no limit here.")
    with project.start(*WORK, "--drain") as worker:
        (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
        assert question.question == "May the agent run this? echo two > d.txt"
        until(lambda: len(project.outputs("crashes")) == 2, "the others to go on meanwhile")
        project.store.answer(question.question_id, "allow")
        said = worker.communicate(timeout=120)[1]
    assert worker.returncode == 0, said
    assert "asks waits for an answer (`tessera questions`): May the agent run this? echo two > d.txt" in said

    (done,) = project.outputs("plain")
    assert (done["answer"], done["branch"], done["files"]) == ("Wrote a.txt.", "tessera/plain/1", ["a.txt"])
    assert "+one" in done["diff"]
    assert project.git("show", f"{done['commit']}:a.txt") == "one"
    (job,) = project.store.jobs("plain").jobs
    assert (job.cost_usd, job.usage["input_tokens"]) == (0.25, 7)

    failure, mended = project.outputs("crashes")
    assert failure == "exit code 1: scripted: out of memory"
    assert (mended["answer"], mended["branch"]) == ("Mended.", "tessera/crashes/2")
    assert project.git("show", "tessera/crashes/1:b.txt") == "one"  # nothing is lost of the first attempt

    assert "has reached a limit of its account" in said
    (went_on,) = project.outputs("limited")
    assert (went_on["answer"], went_on["branch"]) == ("Went on.", "tessera/limited/1")

    (asked,) = project.outputs("asks")
    assert (asked["answer"], asked["files"]) == ("Ran it.", ["c.txt", "d.txt"])
    assert project.outputs("answers")[0]["branch"] is None  # it has changed no file
    assert project.worktrees() == []
    assert "tessera/answers/1" not in project.git("branch")
    assert project.git("status", "--porcelain") == ""


def test_an_agent_that_ends_its_lease_itself(project: Project) -> None:
    """The worker's line says what the agent has done."""
    own = f"{shlex.join(TESSERA)} {{}} $TESSERA_TASK_ID $TESSERA_FENCING_TOKEN {{}} >&2"
    children = project.path.parent / "children.json"
    children.write_text('[{"queue": "later", "brief": {}}]')
    project.store.define_queue("later")
    project.task("parks", f"run {own.format('park', 'why')}")
    project.task("splits", f"run {own.format('split', f'@{children}')}")
    with project.start(*WORK, "--allow", "execute", "--parallel", "2") as worker:
        said = sorted(worker.stderr.readline().partition(" (")[0] for _ in range(2))
    assert said == ["parked by the agent: parks", "split by the agent: splits"]


def test_what_a_task_may_cost(project: Project) -> None:
    """At the bound a person is asked, and again at the next. The agent goes on where it stopped."""
    project.task("dear", "write a.txt one", "cost 3", "write b.txt two", "cost 1.5", "say Done.")
    with project.start(*WORK, "--drain", "--task-usd", "2") as worker:
        for dollars in ("2.00", "4.00"):
            (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
            assert question.question == f"May the agent spend more than {dollars} USD on this task?"
            project.store.answer(question.question_id, "allow")
        assert worker.wait(120) == 0
    (output,) = project.outputs("dear")
    assert (output["answer"], output["files"]) == ("Done.", ["a.txt", "b.txt"])
    assert [job.cost_usd for job in project.store.jobs("dear").jobs] == [3.25, 1.75, 0.25]  # each dollar once


def test_what_a_day_may_cost(project: Project) -> None:
    """At the bound no task is leased by any worker of the queue. A person is asked once, and may allow as
    much again. A higher bound answers the question by itself.
    """
    for number in range(4):
        project.task(f"t{number}", "say Done.")  # 0.25 USD and 10 tokens each
    with project.start(*WORK, "--drain", "--day-usd", "0.3") as worker:
        (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
        assert "of the queue fixes use more than 0.30 USD on " in question.question
        assert project.store.counts().queues["fixes"].done == 2
        project.store.answer(question.question_id, "allow")
        (question,) = until(lambda: project.store.questions(open=True).questions, "the next question")
        assert "more than 0.60 USD" in question.question
        assert project.store.counts().queues["fixes"].done == 3
        worker.terminate()
        said = worker.communicate(timeout=60)[1]
    assert said.count("Nothing more is claimed until the next day") == 2

    with project.start(*WORK, "--drain", "--day-usd", "9", "--day-tokens", "30") as worker:
        question = until(lambda: project.store.questions(open=True).questions[1:], "the question")[0]
        assert "more than 30 tokens" in question.question
        project.store.answer(question.question_id, "allow")
        assert worker.wait(60) == 0
    assert project.store.questions(open=True).questions == []
    counts = project.store.counts().queues
    assert (counts["fixes"].done, counts["agent-limits"].done) == (4, 3)


def test_a_limit_counts_for_all_who_use_the_account(project: Project) -> None:
    """Workers of that account wait until its pause ends; those of another one go on."""
    project.task("limited", "stop API Error: 429 Too Many Requests")
    project.run(*WORK, "--once", "--account", "shared")
    assert "at its account's limit until" in project.run("top")
    with project.start(*WORK, "--once", "--account", "shared") as waits:
        project.task("plain", "say Done.")
        assert "done: plain" in project.run(*WORK, "--once", "--account", "spare")
        project.task("later", "say Done.")
        project.store.pause_starts("agent-limits", 0, resource="account:shared")
        assert "done: later" in waits.communicate(timeout=60)[1]


def test_files_of_other_tasks(project: Project) -> None:
    """Git refuses to commit what another task has alone, and says whose it is. The user's own hook runs, too.
    The same counts for what an agent leaves uncommitted, and not for other repositories.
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
    project.run(*WORK, "--once", "--allow", "execute")
    (output,) = project.outputs("commits")
    assert isinstance(output, dict), output
    assert output["files"] == ["a.txt", "hook-ran", "refused"]
    assert "+docs/b.txt belongs to the task owner (ann)" in output["diff"]

    brief = {"script": "> write a.txt three\n> run mkdir src\n> write src/c.txt four"}
    project.store.enqueue(queue="fixes", kind="code", brief=brief, task_id="leaves", alone=["path:src"])
    project.run(*WORK, "--once", "--allow", "execute")
    assert "a.txt is not in src, which is all that this task may change" in project.outputs("leaves")[0]


def test_work_that_takes_longer_than_a_lease(project: Project) -> None:
    """The conversation goes on under the next lease, and no failure is counted."""
    project.store.define_queue("fixes", lease_seconds=4)
    project.task("long", "write a.txt one", "think", "say Thought it through.")
    project.run(*WORK, "--drain")
    (output,) = project.outputs("long")
    assert (output["answer"], output["files"]) == ("Thought it through.", ["a.txt"])
    assert project.store.task("long").attempts == 2


def test_what_ends_with_a_task(project: Project) -> None:
    """A task is cancelled, and a worker is killed: all that their agents have started ends, at the latest
    when the next worker begins, and what they had written is on their branches.
    """
    project.task("stuck", "write a.txt one", "leave 600", "hang began")
    folder = project.path / ".tessera" / "worktrees"

    with project.start(*WORK) as worker:
        until(lambda: (folder / "stuck+1" / "began").exists(), "the agent to be at work")
        assert len(project.running()) == 2
        project.store.cancel("stuck", "It is not wanted any more.")
        until(lambda: not project.running(), "the agent's processes to end")
        until(lambda: project.holds("tessera/stuck/1:a.txt"), "its work to be saved")

        project.task("killed", "write b.txt one", "leave 600", "hang began")
        until(lambda: (folder / "killed+1" / "began").exists(), "the next one to be at work")
        worker.kill()
    project.store.enqueue(queue="fixes", kind="after", brief={"script": "> say Done."})
    until(
        lambda: len(project.running()) == 1, "the agent's group to end with the worker"
    )  # not what has left it
    project.run(*WORK, "--once", "--kind", "after")
    assert project.running() == []


def test_an_error_of_codex_is_no_answer(project: Project, tmp_path: Path) -> None:
    """Its adapter tells errors as words without an id, and ends the turn as usual."""
    for name in ("codex", "codex-acp"):
        program = tmp_path / "bin" / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(f"#!/bin/sh\nexec {AGENT}\n")
        program.chmod(0o755)
    project.env["PATH"] = f"{tmp_path / 'bin'}:{project.env['PATH']}"
    project.task("heard", "say Forty-two.")
    project.task("unheard", "say Let me see.", "fail The model does not answer.")
    for _ in range(2):
        project.run("work", "fixes", "--worker", "w", "--agent", "codex", "--once")
    assert project.outputs("unheard") == ["The model does not answer."]
    assert project.outputs("heard")[0]["answer"] == "Forty-two."


def test_what_is_refused(project: Project, tmp_path: Path) -> None:
    """A mistake in the set-up costs no task an attempt, and the message says what to do."""
    project.task("plain", "say Done.")
    work = ("work", "fixes", "--worker", "w", "--drain")
    assert "must start with a kind of action" in project.run(*work, "--agent", AGENT, "--allow", "git", code=1)
    assert "is not installed, or not in the PATH" in project.run(*work, "--agent", "nonesuch", code=1)
    assert "ended before it had answered: exit code 3" in project.run(
        *work, "--agent", "sh -c 'exit 3'", code=1
    )
    logged_out = ("--agent", f"env SCRIPTED_LOGGED_OUT=1 {AGENT}")
    assert "is not logged in: start it once by hand" in project.run(*work, *logged_out, code=1)
    (tmp_path / "elsewhere").mkdir()
    elsewhere = ("--agent", AGENT, "--repository", str(tmp_path / "elsewhere"))
    assert "is in no git repository" in project.run(*work, *elsewhere, code=1)
    assert project.store.task("plain").failures == 0


def test_the_budget_of_a_queue(project: Project) -> None:
    """It counts for all days, and holds back no other queue of the worker."""
    project.store.define_queue("docs")
    for name in ("one", "two"):
        project.task(name, "say Done.")
    with project.start(*WORK, "--also", "docs", "--budget", "fixes.tokens=10"):
        (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
        assert question.question == "May the agents of the queue fixes use more than 10 tokens in all?"
        project.task("other", "say Done.", queue="docs")
        until(lambda: project.outputs("other"), "the other queue to go on")
        assert project.store.task("two").attempts == 0


def test_costs_without_a_result(project: Project) -> None:
    """What an agent has spent counts though it crashes, so a task is not tried again beyond its budget."""
    project.task("dear", "cost 1.5", "crash always")
    with project.start(*WORK, "--task-usd", "2"):
        (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
    assert question.question == "May the agent spend more than 2.00 USD on this task?"
    assert project.store.task("dear").failures == 1
    assert project.store.jobs("dear").jobs[0].cost_usd == 1.5


def test_the_same_failure_again_and_again(project: Project) -> None:
    """A worker slows down, then stops and asks, before the whole queue has died."""
    project.store.define_queue("fixes", max_attempts=1)
    for number in range(5):
        project.task(f"t{number}", "crash always")
    project.task("spared", "say Done.")
    with project.start(*WORK, "--drain") as worker:
        (question,) = until(lambda: project.store.questions(open=True).questions, "the question")
        assert "5 tasks in a row have failed with: exit code 1: scripted: out of memory" in question.question
        assert project.store.task("spared").attempts == 0
        project.store.answer(question.question_id, "allow")
        assert worker.wait(60) == 0
    assert project.store.task("spared").state == "done"
    fourth, fifth = (instant_us(project.store.task(name).updated_at) for name in ("t3", "t4"))
    assert fifth - fourth > 4_000_000


def test_a_conversation_stays_with_its_program(project: Project) -> None:
    """Also if the worker of another program claims it after the answer. Its own rules and budget count."""
    project.task("asks", "run echo one > a.txt", "run echo two > b.txt", "cost 3", "say Ran them.")
    project.run(*WORK, "--once")
    own = json.dumps({"program": AGENT, "task_usd": 2})
    other = ("work", "fixes", "--worker", "other", "--agent", "false", "--allow", "all", "--resume", own)
    for asked in ("echo two", "more than 2.00 USD"):
        project.store.resume("asks", "allow")
        assert asked in project.run(*other, "--once")
    assert project.worktrees() == ["asks+1"]


def test_failures_of_a_plain_command(project: Project) -> None:
    """Neither a repository without a commit nor talk of limits keeps the next attempt from running. An agent
    program's own words about its account do.
    """
    project.task("a")
    plain = ("work", "fixes", "--worker", "w", "--once", "--worktree", "--", "sh", "-c")
    project.run(*plain, "git init --quiet app")
    project.run(*plain, "echo 'test_client: expected 429 Too Many Requests' >&2; exit 1")
    assert "test_client" in project.outputs("a")[1]
    assert "a limit of its account" in project.run(*plain, "echo 'API Error: 429' >&2; exit 1")
    assert project.store.task("a").failures == 2
    assert "a+1" in project.run("down", "--undo")


def test_dependencies_behind_a_conflict(project: Project) -> None:
    """The agent is told which of them it has yet to merge."""
    for name in "abc":
        project.task(name)
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="d", depends_on=list("abc"))
    project.run("work", "fixes", "--worker", "w", "--drain", "--worktree", "--", "tee", "prompt.txt")
    assert f"this task needs:\n- {project.outputs('c')[0]['commit']}" in project.outputs("d")[0]["answer"]


def test_no_stash(project: Project) -> None:
    """An agent's changes stay in its worktree. The user's stash stays too, and so does git's own upkeep."""
    (project.path / "README").write_text("Mine.\n")
    project.git("stash")
    project.task("stashes", "write README theirs", "run ! git stash 2> said", "run git pack-refs --all")
    project.run(*WORK, "--once", "--allow", "execute")
    (output,) = project.outputs("stashes")
    assert "+theirs" in output["diff"]
    assert "+Tessera refuses git stash" in output["diff"]
    assert project.git("show", "stash:README") == "Mine."


def test_a_stuck_agent(project: Project) -> None:
    """One that does nothing under a second lease either has failed."""
    project.store.define_queue("fixes", lease_seconds=4, max_attempts=1)
    project.task("stuck", "think", "think")
    project.run(*WORK, "--drain")
    assert "seems stuck" in project.outputs("stuck")[0]
