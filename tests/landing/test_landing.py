"""`tessera land`: what happens to a branch that passes, conflicts, fails or is blocked."""

from __future__ import annotations

import subprocess
import venv
from pathlib import Path

import pytest

from tessera.changes.problems import Kind, kind_of
from tessera.core.canonical_json import strict_json
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.support.team.cli_runner import InProcess
from tests.support.team.landings import outcome, submitted
from tests.support.team.project import AGENT, Project
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly


WORK = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--poll", "0.05", "--land")
PLAIN = ("work", "fixes", "--worker", "w", "--land", "--once", "--worktree", "--")
KEEP = ("work", "fixes", "--worker", "w", "--once", "--worktree", "--")
LAND = ("land", "fixes", "--worker", "l", "--into", "main", "--once")


def test_branches_land_or_are_sent_back(project: Project, cli: InProcess) -> None:
    """A conflict or a failed check becomes a task whose agent starts from the work and fixes it.

    A branch that touches the user's uncommitted changes waits, without delaying the others.
    """
    project.git("config", "merge.autoStash", "true")
    project.task("first", "write a.txt first")
    project.task("second", "write a.txt second", alone=["path:a.txt"])
    project.task("breaks", "break broken")
    project.task("readme", "write README landed")
    cli.run(*WORK, "--drain")
    project.write("README", "My own words.")

    with project.start("land", "fixes", "--worker", "l", "--check", "test ! -e broken") as lander:
        landed = {
            name: until(lambda name=name: outcome(project, name), f"{name} to land")
            for name in ("first", "second", "breaks")
        }
        assert project.git("show", "main:a.txt") == "first"
        merged = project.git("rev-parse", f"{landed['first']['landed']}^2")
        assert merged == project.outputs("first")[0]["commit"]
        assert landed["second"]["sent_back"]
        assert "Conflicts in a.txt" in landed["second"]["why"]
        assert "Do first" in landed["second"]["why"]  # why the other side changed the file
        assert "Do second" in landed["second"]["why"]
        assert "`test ! -e broken` fails on the merged state" in landed["breaks"]["why"]
        (question,) = until(lambda: project.store.questions(open=True).questions, "the last one to wait")
        assert "commit or stash README" in question.question
        assert (project.path / "README").read_text() == "My own words.\n"
        project.git("checkout", "--quiet", "README")

        project.task("rival", alone=["path:a.txt"])
        repair = project.store.claim("fixes", "w")
        assert repair.task_id == "second"
        cli.run(*WORK, "--once")
        assert project.store.claim("fixes", "w") is None, "the repair has its lock again"
        project.store.cancel("rival", "It has shown that.")
        project.store.release("second", repair.fencing_token)
        cli.run(*WORK, "--once")
        until(lambda: project.store.code_change("second").change.round == 2, "the overwritten line to count")
        cli.run(*WORK, "--once")
        until(lambda: project.store.task("breaks").park_reason, "the undone work to ask")
        cli.run("accept", "breaks")
        until(lambda: all(map(project.outputs, ["second", "breaks", "readme"])), "all to land")
        lander.terminate()
        output = lander.communicate()[1]
        assert lander.returncode == 0
    assert "sent back to an agent: Do second: Conflicts in a.txt" in output
    assert "landed: Do first (1 file, $0.25)" in output
    assert "landed: Do second (1 file, $0.75)" in output
    assert project.git("show", "main:a.txt") == "second"
    assert (project.path / "README").read_text() == "landed\n"
    assert (project.files(), project.status(), project.branches()) == (["README", "a.txt"], [], ["main"])


def test_a_check_that_fails_without_the_branch_costs_no_agent_turn(project: Project, cli: InProcess) -> None:
    """A person is asked instead, and any answer sends the task back."""
    land = (*LAND, "--check", "cat missing")
    finished(project, cli)
    project.write("a.txt", "In the way, which is reported first.")
    cli.run(*land)
    (project.path / "a.txt").unlink()
    project.store.edit_tasks(["a"], delay_seconds=0)
    cli.run(*land)
    (question,) = project.store.questions(open=True).questions
    assert "fails on main, even without this branch" in question.question
    assert "cat: missing" in question.question
    assert project.store.code_change("a").change.round == 0

    project.store.answer(question.question_id, "Try again")
    project.store.edit_tasks(["a"], delay_seconds=0)
    cli.run(*land)
    assert outcome(project, "a")["sent_back"]


def test_a_branch_that_changes_the_targets_failure_gets_one_more_try(
    project: Project, cli: InProcess
) -> None:
    """Making the check pass may be its task."""
    land = (*LAND, "--check", "cat a.txt && cat missing")
    finished(project, cli)
    cli.run(*land)
    assert outcome(project, "a")["sent_back"]

    cli.run(*PLAIN, "touch", "b.txt")
    cli.run(*land)
    (question,) = project.store.questions(open=True).questions
    assert (question.task_id, kind_of(question)) == ("a", Kind.TARGET_FAILS)


def test_a_question_of_an_earlier_release_is_closed(project: Project, cli: InProcess) -> None:
    """That release identified it by its text."""
    store = project.store
    finished(project, cli)
    lease = store.claim("fixes", "old", addresses=[DEFAULT_LANDER])
    question = "It cannot land. Can you mend that? Then it lands by itself."
    store.door.call(
        "ask",
        strict_json({"task_id": lease.task_id, "fencing_token": lease.fencing_token, "question": question}),
    )
    store.release(lease.task_id, lease.fencing_token)

    cli.run(*LAND)

    assert store.questions(open=True).questions == []


@pytest.mark.parametrize(
    ("obstacle", "message", "remedy"),
    [
        ("git bisect start", "a rebase or bisect of main", "git bisect reset"),
        ("echo a.txt >> .git/info/exclude; echo mine > a.txt", "it would overwrite a.txt", "rm a.txt"),
        ("mv ../check ../away", "even without this branch", "mv ../away ../check"),
    ],
    ids=["bisect", "ignored file", "no check"],
)
def test_a_blocked_branch_waits(
    project: Project, cli: InProcess, tmp_path: Path, obstacle: str, message: str, remedy: str
) -> None:
    """A person is asked, no agent is involved, and the branch lands once the problem is fixed."""
    (tmp_path / "check").touch(0o700)
    finished(project, cli)
    before = project.git("rev-parse", "main")
    land = (*LAND, "--check", str(tmp_path / "check"))
    subprocess.run(obstacle, shell=True, cwd=project.path, env=project.env, capture_output=True, check=False)
    cli.run(*land)
    (question,) = project.store.questions(open=True).questions
    assert message in question.question
    assert question.question.startswith("cannot land yet: Do a. Tessera keeps trying")
    assert project.git("rev-parse", "main") == before

    subprocess.run(remedy, shell=True, cwd=project.path, env=project.env, check=True)
    cli.run("tasks", "edit", "a", "--delay", "0")
    cli.run(*land)
    assert project.holds("main:a.txt")
    assert project.store.question(question.question_id).answered_at is not None


@pytest.mark.parametrize("answer", ["allow", "refuse"])
def test_work_that_started_on_another_branch_needs_approval(
    project: Project, cli: InProcess, answer: str
) -> None:
    """The commits of that branch would land with it, so a person is asked."""
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    finished(project, cli)
    project.git("switch", "--quiet", "main")
    assert "Change unfinished" in cli.run(*LAND)
    project.store.resume("a", answer)
    cli.run(*LAND)
    assert project.holds("main:unfinished") == (answer == "allow")
    assert project.holds("tessera/a/1") == (answer == "refuse")


def test_work_that_builds_on_another_branch_needs_approval(project: Project, cli: InProcess) -> None:
    """The task started from the target, but its dependency brought in the other branch."""
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    project.task("a")
    cli.run(*KEEP, "touch", "a.txt")
    project.git("switch", "--quiet", "main")
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="b", depends_on=["a"])
    cli.run(*PLAIN, "touch", "b.txt")
    assert "Change unfinished" in cli.run(*LAND)
    assert not project.holds("main:unfinished")


def test_the_files_of_a_dependency_are_not_counted_again(project: Project, cli: InProcess) -> None:
    finished(project, cli)
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="b", title="Do b", depends_on=["a"])
    assert "landed: Do a (1 file)" in cli.run(*LAND)
    cli.run(*PLAIN, "touch", "b.txt")
    assert "landed: Do b (1 file)" in cli.run(*LAND)


def test_a_commit_that_the_user_resets_during_the_check_stays_away(project: Project, cli: InProcess) -> None:
    finished(project, cli)
    before = project.git("rev-parse", "main")
    project.commit("secret", "A key.")
    cli.run(*LAND, "--check", f"git -C {project.path} update-ref HEAD {before}")
    project.user.record()
    assert project.files() == ["README", "a.txt"]


def test_hooks_see_no_unchecked_work(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """Hooks that run after a commit or merge may push or deploy."""
    for name in ("post-commit", "post-merge"):
        hook = project.path / ".git" / "hooks" / name
        hook.write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\n")
        hook.chmod(0o700)
    finished(project, cli)
    assert "sent back" in cli.run(*LAND, "--check", "test ! -e a.txt")
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("directory", ["src", "."])
def test_the_check_imports_the_merged_code(project: Project, cli: InProcess, directory: str) -> None:
    """`pip install -e` points at the user's checkout. The test writes what setuptools writes for a layout."""
    (project.path / directory / "calc").mkdir(parents=True)
    project.commit(f"{directory}/calc/__init__.py", "SUM = 3")
    venv.create(project.path / ".venv")
    (packages,) = project.path.glob(".venv/lib/python*/site-packages")
    if directory == "src":
        (packages / "__editable__.calc-1.pth").write_text(f"{project.path}/src\n")
    else:
        mapping = {"calc": f"{project.path}/calc"}
        (packages / "__editable___calc_1_finder.py").write_text(f"MAPPING: dict[str, str] = {mapping}\n")
    check = f"{project.path}/.venv/bin/python -BP -c 'import calc; print(calc.SUM); exit(calc.SUM != 3)'"
    project.task("a")

    cli.run(*PLAIN, "sh", "-c", f"echo SUM = 0 > {directory}/calc/__init__.py; {check}; true")
    cli.run(*LAND, "--check", check)

    assert submitted(project, "a")["answer"].strip() == "0"
    assert "merged state:\n\n0\n" in outcome(project, "a")["why"]


def test_submodules(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """The check has submodules. Changes inside one are kept but do not land, nor does a private commit."""
    add_submodule(project, tmp_path)
    finished(project, cli)
    cli.run(*LAND, "--check", "test -e lib/README")
    assert project.holds("main:a.txt")

    project.task("writes")
    cli.run(*PLAIN, "touch", "lib/new.txt", "b.txt")
    assert "lib is a submodule" in project.outputs("writes")[0]
    assert (project.worktree_path("writes+1") / "lib/new.txt").exists()
    project.store.cancel("writes", "It cannot land.")

    project.task("commits")
    commit = "git -C lib commit --allow-empty --message Mine"
    cli.run(*PLAIN, "sh", "-c", f"git submodule update && touch lib/built && {commit}")
    assert "a submodule commit that cannot be fetched" in cli.run(*LAND)


def test_the_check_without_the_branch_has_submodules(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    """A branch that removes a submodule which the check needs goes back to its agent, not to a person."""
    add_submodule(project, tmp_path)
    project.task("a")
    cli.run(*PLAIN, "git", "rm", "lib")
    assert "sent back" in cli.run(*LAND, "--check", "test -e lib/README || exit 127")
    assert project.store.questions().questions == []


def test_files_that_git_ignores(project: Project, cli: InProcess) -> None:
    """The output mentions ignored files if a task wrote nothing else, or if the check cannot start."""
    project.commit(".gitignore", "tool")
    project.task("ignored")
    assert "only files that git ignores, such as tool" in cli.run(*PLAIN, "touch", "tool")
    finished(project, cli)
    assert "no git-ignored files" in cli.run(*LAND, "--check", "./tool")


def finished(project: Project, cli: InProcess) -> None:
    """Finish a task `a`, whose branch then waits to land."""
    project.task("a")
    cli.run(*PLAIN, "touch", "a.txt")


def add_submodule(project: Project, directory: Path) -> None:
    """Commit a submodule `lib`, which has a README."""
    project.env |= {
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": "protocol.file.allow",
        "GIT_CONFIG_VALUE_0": "always",
    }
    project.git("clone", "--quiet", ".", str(directory / "lib"))
    project.git("submodule", "add", str(directory / "lib"), "lib")
    project.git("commit", "--message", "Add lib", "--", "lib", ".gitmodules")


def test_a_requeued_landing_merges_its_branch(project: Project, cli: InProcess) -> None:
    """The retry continues with the merge worker, and no agent runs again."""
    project.store.define_queue("fixes", max_attempts=1)
    project.task("first", "write a.txt first")
    cli.run(*WORK, "--drain")
    lease = project.store.claim("fixes", "killed", addresses=[DEFAULT_LANDER])
    project.store.submit(lease.task_id, lease.fencing_token, None, "died", ok=False, error="killed")

    cli.run("tasks", "requeue", "--yes")
    cli.run(*LAND)

    assert project.git("show", "main:a.txt") == "first"


def test_a_landing_with_nothing_to_merge_fails(project: Project, cli: InProcess) -> None:
    """A workflow has asked for it."""
    store = project.store
    store.define_queue("fixes.landing", max_attempts=1)
    store.enqueue(queue="fixes", kind=CALL_KIND, brief={"prompt": "Do it."}, task_id="first")
    store.cancel("first", "not needed")
    store.enqueue(queue="fixes.landing", kind=LANDING_KIND, brief={"task": "first"}, task_id="land:first")

    with project.start(*LAND) as lander:
        lander.communicate()

    task = store.task("land:first")
    assert (task.state, task.last_error.partition(":")[0]) == ("dead", "nothing to merge")
