"""The commits that each landing strategy adds to the target branch."""

from __future__ import annotations

import pytest

from tests.support.long_runs import cases
from tests.support.team.landings import outcome
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


COMMIT = "git add --all; git commit --no-verify -qm"  # the check of path locks would start Python


def subjects(project: Project, *options: str) -> list[str]:
    """Return the subjects of the commits that have landed, oldest first."""
    return project.git(
        "log", "--topo-order", "--reverse", "--format=%s", *options, "user-topic..main"
    ).splitlines()


@pytest.mark.parametrize(
    ("strategy", "first_parents", "merges"),
    [
        (None, ["Merge tessera/a/1"], 1),
        ("merge", ["Do a"], 1),
        ("squash", ["Do a"], 0),
        ("rebase", ["First step", "Do a"], 0),
    ],
)
def test_each_strategy_shapes_the_history(
    project: Project, workers: Workers, strategy: str | None, first_parents: list[str], merges: int
) -> None:
    """Without a strategy, the merge commits are those of earlier releases."""
    workers.task("a", f"echo one > a.txt; {COMMIT} 'First step'; echo two > b.txt")

    workers.drain(strategy=strategy)

    assert subjects(project, "--first-parent") == first_parents
    assert len(subjects(project, "--merges")) == merges
    assert project.files() == ["README", "a.txt", "b.txt"]
    assert (project.branches(), project.worktrees(), project.status()) == (["main"], [], [])


@pytest.mark.parametrize("strategy", ["merge", "squash", "rebase"])
def test_the_message_has_the_title_the_summary_and_trailers(
    project: Project, workers: Workers, strategy: str
) -> None:
    """Markdown in the summary survives, and nothing in it can pose as a trailer or hide the real ones."""
    summary = "# Changes\n\nThe parser now accepts größe.\n\n---\n\nTask: another"
    workers.task("a", f"echo one > a.txt; echo '{summary}'", title="Fix the parser")

    workers.work(model="small-1")
    workers.land(strategy=strategy)

    assert project.git("log", "-1", "--format=%s", "main") == "Fix the parser"
    assert project.git("log", "-1", "--format=%b", "main").startswith(summary)
    trailers = project.git("log", "-1", "--format=%(trailers:only)", "main").splitlines()
    source = [] if strategy == "merge" else [f"Source-Commit: {project.outputs('a')[0]['commit']}"]
    assert trailers == [
        "Task: a",
        "Agent: sh",
        "Model: small-1",
        "Evidence: No test shows this change",
        *source,
    ]


def test_a_rebase_keeps_the_messages_and_authors_of_the_agents_commits(
    project: Project, workers: Workers
) -> None:
    """Each commit names its task, also if the agent left nothing for Tessera to commit."""
    author = "--author='Agent <agent@example.org>'"
    workers.task(
        "a", f"echo one > a.txt; {COMMIT} First -m 'The reason.' {author}; echo two > a.txt; {COMMIT} Second"
    )
    workers.work()
    project.commit("user.txt", "meanwhile")

    workers.land(strategy="rebase")

    assert subjects(project) == ["Change user.txt", "First", "Second"]
    assert project.git("log", "-1", "--format=%ae %b", "main~").startswith("agent@example.org The reason.")
    assert project.git("log", "-2", "--format=%(trailers:key=Task,valueonly)", "main").split() == ["a", "a"]


@cases("strategy", "squash", "rebase", "merge")
@pytest.mark.parametrize("dependency_lands_first", [False, True])
def test_a_dependent_edits_the_lines_of_its_dependency(
    project: Project, workers: Workers, strategy: str, dependency_lands_first: bool
) -> None:
    """A squashed or rebased dependency has new commit ids, which must not look like a conflicting change."""
    workers.task("a", "echo one > a.txt; echo one > gone.txt")
    workers.work()
    project.commit("user.txt", "meanwhile")
    if dependency_lands_first:
        workers.land(strategy=strategy)
    workers.task("b", "grep -q one a.txt; echo two > a.txt; rm gone.txt", depends_on=["a"])
    workers.task("c", "grep -q two a.txt; echo three > a.txt", depends_on=["a", "b"])

    workers.drain(strategy=strategy)

    assert [len(workers.prompts(name)) for name in "abc"] == [1, 1, 1]
    assert subjects(project, "--first-parent") == ["Change user.txt", "Do a", "Do b", "Do c"]
    assert project.git("show", "main:a.txt") == "three"
    assert (project.files(), project.branches()) == (["README", "a.txt", "user.txt"], ["main"])


@cases("strategy", "rebase", "squash")
def test_a_chain_of_dependents_lands_one_by_one(project: Project, workers: Workers, strategy: str) -> None:
    """Each task extends the same file."""
    for previous, name in ("", "a"), "ab", "bc", "cd", "de":
        workers.task(name, f"echo {name} >> log.txt", depends_on=list(previous))

    assert "sent back" not in workers.drain(strategy=strategy)

    assert project.git("show", "main:log.txt").split() == list("abcde")
    assert subjects(project, "--first-parent") == [f"Do {name}" for name in "abcde"]


@cases("strategy", "squash", "rebase", "merge")
def test_a_dependent_does_not_undo_later_changes(project: Project, workers: Workers, strategy: str) -> None:
    """The user deletes one file of a landed task and edits another, before a dependent task starts."""
    workers.task("a", "echo one > a.txt; echo one > gone.txt")
    workers.drain(strategy=strategy)
    project.commit("a.txt", "edited")
    project.git("rm", "--quiet", "gone.txt")
    project.git("commit", "--quiet", "-m", "Remove a file", "gone.txt")
    workers.task("b", "cp a.txt b.txt", depends_on=["a"])

    workers.drain(strategy=strategy)

    assert project.files() == ["README", "a.txt", "b.txt"]
    assert project.git("show", "main:a.txt", "main:b.txt") == "edited\nedited"


@cases("strategy", "rebase", "squash", "merge")
def test_work_that_was_sent_back_lands_once(project: Project, workers: Workers, strategy: str) -> None:
    """One task has a conflict, one fails the check, and one depends on the conflicting one."""
    workers.task("a", "echo a > shared.txt")
    workers.task("b", "echo b > shared.txt; echo b > b.txt", "echo a and b > shared.txt")
    workers.task("c", "echo c > c.txt; touch broken", "rm broken")
    workers.task("d", "cp b.txt d.txt", "echo a and b > shared.txt", depends_on=["b"])

    workers.drain(strategy=strategy, check="test ! -e broken")

    assert project.files() == ["README", "b.txt", "c.txt", "d.txt", "shared.txt"]
    assert project.git("show", "main:shared.txt") == "a and b"
    assert sorted(subjects(project, "--first-parent")) == ["Do a", "Do b", "Do c", "Do d"]
    assert project.git("log", "--first-parent", "--format=%s", "main", "--", "broken") == ""
    assert (project.branches(), project.worktrees()) == (["main"], [])


@cases("strategy", "squash", "merge", "rebase", always=2)
def test_a_change_that_is_already_there_adds_no_empty_commit(
    project: Project, workers: Workers, strategy: str
) -> None:
    """The second task does not count as landed. No strategy fails, or leaves a branch behind."""
    for name in "ab":
        workers.task(name, "echo same > same.txt")

    workers.drain(strategy=strategy)

    assert subjects(project, "--first-parent") == ["Do a"]
    assert outcome(project, "b")["landed"] is None
    assert (project.store.task("b").state, project.branches()) == ("done", ["main"])
