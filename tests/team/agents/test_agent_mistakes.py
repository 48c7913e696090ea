"""Whatever an agent does to its worktree, its work is kept, and only complete and checked work lands."""

from __future__ import annotations

import re
from unittest import mock

import pytest

from tessera.repository.permissions.rules import Request, Rules
from tessera.team.agents.command import ShellCommandHandler
from tests.support.long_runs import cases
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


COMMIT = "git add --all; git commit --no-verify -qm"  # the check of path locks would start Python


@pytest.mark.parametrize(
    "damage", ["rm .git", "rm .git; git init -q", "echo 'gitdir: {checkout}/.git' > .git"]
)
def test_a_damaged_git_link_cannot_reach_the_checkout(
    project: Project, workers: Workers, damage: str
) -> None:
    """The agent's file is committed to its branch, the user's files are not, and the check decides."""
    workers.task("a", f"{damage.format(checkout=project.path)}; echo one > a.txt")

    workers.work()
    workers.land(check="test ! -e a.txt")

    assert project.files("tessera/a/1") == ["README", "a.txt"]
    assert project.git("rev-parse", "main") == project.git("rev-parse", "user-topic")


@pytest.mark.parametrize("damage", ["find . -mindepth 1 -delete", 'rm -rf "$PWD"'])
def test_a_deleted_worktree_is_not_a_result(project: Project, workers: Workers, damage: str) -> None:
    """The attempt fails instead of landing the deletion of every file. The next one can use its commits."""
    workers.task(
        "a", f"echo one > first.txt; {COMMIT} First; {damage}", "git show tessera/a/1:first.txt > a.txt"
    )

    workers.drain()

    (error,) = workers.errors("a")
    assert "worktree" in error
    assert project.files() == ["README", "a.txt"]
    assert project.git("show", "main:a.txt") == "one"


def test_an_attempt_that_ends_inside_a_rebase_fails(project: Project, workers: Workers) -> None:
    """Half of the commits must not land. All are kept, and the next attempt learns the reason."""
    commits = f"for name in a b; do echo one > $name.txt; {COMMIT} $name; done"
    workers.task("a", f"{commits}; ! git rebase -x false HEAD~2", "git switch -q tessera/a/1")

    workers.drain()

    (error,) = workers.errors("a")
    assert "rebase" in error
    assert error in workers.prompts("a")[1]
    assert project.files() == ["README", "a.txt", "b.txt"]


@pytest.mark.parametrize("finish", ["mv größe/café.txt größe/café.txt.new", "true", f"{COMMIT} Merged"])
def test_conflict_markers_never_land(project: Project, workers: Workers, finish: str) -> None:
    """They are found in files whose names git quotes, also after the agent renames or commits them."""
    name = "größe/café.txt"
    project.commit(".gitattributes", "* conflict-marker-size=12")
    project.commit(name, "base")
    workers.task("a", f"echo a > {name}")
    workers.task("b", f"echo b > {name}", finish, f"echo a and b > {name}")

    workers.drain()

    assert f"- {name}\n" in workers.prompts("b")[1]
    (error,) = workers.errors("b")
    assert name in error
    assert project.git("show", f"main:{name}") == "a and b"
    assert project.git("log", "-m", "--format=%s", "-G<<<<<<<", "main") == ""


def test_the_check_sees_nothing_of_earlier_checks(project: Project, workers: Workers) -> None:
    """An ignored build product must not hide that its source is gone."""
    project.commit(".gitignore", "out")
    project.commit("source", "one")
    check = "cp source out; test -s out"
    workers.task("a", "echo one > a.txt")
    workers.drain(check=check)
    workers.task("b", "rm source")

    workers.work()
    workers.land(check=check)

    assert project.files() == [".gitignore", "README", "a.txt", "source"]
    found = project.store.code_change("b")
    assert (found.task.state, found.change.phase, found.change.round) == ("ready", "working", 1)


@cases("text", "head -c 1500000 /dev/zero | tr '\\0' '\\1'", "seq 300000")
def test_a_long_answer_and_a_long_diff_are_shortened(project: Project, workers: Workers, text: str) -> None:
    """The output stays within the store's limit, also if JSON needs six bytes for each character."""
    workers.task("a", f"{text} | tee a.txt; echo; echo The end.")

    workers.drain(strategy="squash")

    (output,) = project.outputs("a")
    assert output["answer"].endswith("The end.")
    assert project.files() == ["README", "a.txt"]
    assert len(project.git("log", "-1", "--format=%B", "main")) < 20_000


def test_git_commands_in_a_worktree_do_not_reach_the_user(project: Project, workers: Workers) -> None:
    """The setup command, the agent and the check all change config, hooks, refs and worktrees."""
    commands = (
        "git config alias.mine log; git config core.hooksPath .husky; git worktree prune; git tag -f v1;"
        " git branch -f user-topic HEAD; git update-ref -d refs/heads/user-moved; git stash clear"
    )
    project.commit("second.txt", "two")
    workers.workspace = {"setup": f"{commands}; echo changed > README; git stash -q"}
    workers.task("a", f"{commands}; echo one > a.txt")

    workers.drain(check=commands)

    assert (project.files(), project.status()) == (["README", "a.txt", "second.txt"], [])
    assert project.git("show", "main:README") == "A project."


def test_an_agents_identity_does_not_outlast_its_task(project: Project, workers: Workers) -> None:
    """Later agents commit as the user again, and see the user's current branches."""
    project.git("config", "user.name", "Ann")
    project.git("config", "user.email", "ann@example.org")
    project.env = {
        name: value for name, value in project.env.items() if not name.endswith(("_NAME", "_EMAIL"))
    }
    workers.task("a", "git config user.email bot@example.org; echo one > a.txt")
    workers.drain()
    workers.task("b", f"git show main:a.txt > b.txt; {COMMIT} Own")

    workers.work()

    assert set(project.git("log", "--format=%ae %ce", "tessera/b/1").split()) == {"ann@example.org"}


@pytest.mark.parametrize("switch", ["--create mine", "--detach", "user-topic"])
def test_work_on_another_branch_lands(project: Project, workers: Workers, switch: str) -> None:
    """The result is whatever the worktree has at the end. The user's `main` moves only by landing."""
    workers.task("a", f"git switch -q {switch}; echo one > a.txt; {COMMIT} First; echo two > b.txt")

    workers.work()
    assert project.files() == ["README"]
    assert project.files(project.round_outputs("a")[0]["branch"]) == ["README", "a.txt", "b.txt"]
    assert "mine" not in project.git("--git-dir", str(project.state / "git"), "branch")
    workers.land()

    assert (project.files(), project.branches()) == (["README", "a.txt", "b.txt"], ["main"])


@pytest.mark.parametrize("leave", ["git switch -q --detach HEAD~", "git switch -q user-topic"])
def test_commits_that_the_agent_left_behind_are_not_dropped(
    project: Project, workers: Workers, leave: str
) -> None:
    """An agent that commits and then checks out an older commit has not finished."""
    workers.task("a", f"echo one > a.txt; {COMMIT} First; {leave}", "true")

    workers.work()

    (error,) = workers.errors("a")
    assert "tessera/a/1" in error
    assert project.files("tessera/a/1") == ["README", "a.txt"]


def test_the_users_other_branches_do_not_land_by_accident(project: Project, workers: Workers) -> None:
    """An agent that ends on one of them would take its commits along."""
    project.git("switch", "--quiet", "--create", "draft")
    project.commit("draft.txt", "not ready")
    project.git("switch", "--quiet", "main")
    workers.task("a", "git switch -q draft; echo one > a.txt", "true")

    workers.work()

    (error,) = workers.errors("a")
    assert "switched to draft" in error


@pytest.mark.parametrize("rewrite", ["git reset -q --hard HEAD~", "git commit -q --amend -m Other"])
def test_an_agent_may_not_rewrite_its_base(project: Project, workers: Workers, rewrite: str) -> None:
    """A merge would report success without undoing the user's commit, or would add a copy of it."""
    project.commit("second.txt", "two")
    workers.task("a", rewrite, "true")

    workers.work()

    (error,) = workers.errors("a")
    assert "git revert" in error


def test_changes_that_git_would_overlook_are_committed(project: Project, workers: Workers) -> None:
    """The agent hides edits with index flags and a sparse checkout, and writes beside a generated file."""
    project.commit("second.txt", "two")
    workers.workspace = {"setup": "mkdir config; touch config/local"}
    workers.task(
        "a",
        "git sparse-checkout set config; git update-index --assume-unchanged README;"
        " git update-index --skip-worktree second.txt; mkdir docs;"
        " echo changed | tee README second.txt docs/new config/new",
    )

    workers.work()

    assert project.round_outputs("a")[0]["files"] == ["README", "config/new", "docs/new", "second.txt"]


def test_a_nested_repository_fails_the_attempt_and_is_kept(project: Project, workers: Workers) -> None:
    """A branch would record only a commit id. The log of a background process never lands either."""
    workers.task("a", f"git init -q app; cd app; echo one > a.txt; {COMMIT} First", "touch b.txt nohup.out")

    workers.drain()

    (error,) = workers.errors("a")
    assert "app is a git repository of its own" in error
    assert (project.worktree_path("a+1") / "app" / "a.txt").exists()
    assert project.files() == ["README", "b.txt"]


def start_conflicts_without_markers(project: Project, workers: Workers, *scripts: str) -> None:
    """Send the task `a` back with a binary conflict, and a changed file that the user has deleted."""
    project.commit("my logo", "old\0")
    project.commit("legacy", "old")
    workers.task("a", "printf 'agent\\0' > 'my logo'; echo agent > legacy", *scripts)
    workers.work()
    project.git("rm", "--quiet", "legacy")
    project.git("commit", "--quiet", "-m", "Delete legacy", "--", "legacy")
    project.commit("my logo", "user\0")
    workers.land()


@pytest.mark.parametrize("finish", ["true", "touch legacy"])
def test_an_undecided_conflict_without_markers_fails(project: Project, workers: Workers, finish: str) -> None:
    """The next attempt gets the same conflicts, and can decide them with git."""
    decide = "git rm -q legacy; git add 'my logo'"
    start_conflicts_without_markers(project, workers, finish, decide)

    workers.drain()

    (error,) = workers.errors("a")
    assert ("my logo" in error, "legacy" in error) == (True, finish == "true")
    assert "- legacy: deleted on the current side" in workers.prompts("a")[2]
    assert "- my logo: changed on both sides, and binary" in workers.prompts("a")[2]
    assert project.files() == ["README", "my logo"]


@pytest.mark.parametrize(
    ("commands", "logo", "files"),
    [
        ("touch", "user\0", ["README", "legacy", "my logo"]),
        ("rm|git show", "agent\0", ["README", "my logo"]),
    ],
)
def test_either_side_can_be_kept_without_permissions(
    project: Project, workers: Workers, commands: str, logo: str, files: list[str]
) -> None:
    """The commands in the prompt need no approval, and do not write to the git directory."""
    obey = f"grep '^- ' \"$task/prompt.$run\" | grep -oE '`({commands}) [^`]*' | tr -d '`' | sh -e"
    start_conflicts_without_markers(project, workers, obey)

    workers.drain()

    assert (project.files(), project.git("show", "main:my logo")) == (files, logo)
    offered = re.findall(r"To [\w ]+: `(.*?)`", workers.prompts("a")[1])
    assert [Rules().allow(Request("execute", line), str(project.path)) for line in offered] == [True] * 4


def test_an_interruption_does_not_decide_a_conflict(project: Project, workers: Workers) -> None:
    """Saving the unfinished work concludes the merge, so the next attempt must not build on that commit."""
    start_conflicts_without_markers(project, workers, "rm legacy; touch 'my logo'")

    with mock.patch.object(ShellCommandHandler, "continues_work", True):
        with mock.patch.object(ShellCommandHandler, "_work", return_value=None):
            workers.work()
        workers.drain()

    assert "- legacy: deleted" in workers.prompts("a")[1]
    assert project.files() == ["README", "my logo"]


SIDE_BRANCH = f"git switch -qc fix; echo one > a.txt; {COMMIT} First; git switch -q -"
STASH = "echo one > a.txt; git stash -qu"


@pytest.mark.parametrize(
    ("script", "place", "restore"),
    [(SIDE_BRANCH, "the branch fix", "merge"), (STASH, "the stash", "stash apply")],
)
def test_work_that_is_only_on_a_side_branch_or_in_the_stash_fails(
    project: Project, workers: Workers, script: str, place: str, restore: str
) -> None:
    """The work is saved, and the error tells the next attempt how to restore it."""
    workers.sections = {"lands": False}
    workers.task("first", "echo one > first.txt")  # the merged work of a dependency is not the agent's change
    obey = f"grep -oE 'git {restore} [0-9a-f]+' \"$task/prompt.$run\" | sh -e"
    workers.task("a", script, obey, depends_on=["first"])

    workers.work()

    (error,) = workers.errors("a")
    (saved,) = (branch for branch in project.branches() if "saved." in branch)
    assert place in error
    assert saved in error
    assert project.outputs("a")[-1]["files"] == ["a.txt", "first.txt"]


@pytest.mark.parametrize("script", [STASH, SIDE_BRANCH])
def test_side_work_next_to_other_changes_is_a_warning(
    project: Project, workers: Workers, script: str
) -> None:
    """It may be a discarded experiment, so the attempt succeeds."""
    workers.task("a", f"{script}; echo two > b.txt")

    assert "warning: Do a: the result does not include" in workers.work()

    assert project.round_outputs("a")[0]["files"] == ["b.txt"]
    assert any("saved." in branch for branch in project.branches())


def test_only_the_agents_own_side_work_counts(project: Project, workers: Workers) -> None:
    """A branch or stash from before the attempt is not its work, and neither is a copy of a user's branch."""
    project.git("switch", "--quiet", "--create", "draft")
    project.commit("draft.txt", "not ready")
    project.git("switch", "--quiet", "main")
    workers.workspace = {"setup": f"{SIDE_BRANCH}; {STASH}"}
    workers.task("a", "git switch -qc copy draft; git switch -q -; touch b; git stash -qu; git stash drop")

    assert "warning" not in workers.work()

    assert (workers.errors("a"), project.round_outputs("a")[0]["branch"]) == ([], None)


@cases("strategy", "squash", "merge")
def test_reverted_work_is_not_reported_as_landed(project: Project, workers: Workers, strategy: str) -> None:
    workers.task("a", "touch broken", "rm broken")

    messages = workers.drain(check="test ! -e broken", strategy=strategy)

    assert "needs acceptance: Do a" in messages
    assert "landed:" not in messages


def test_a_file_that_both_sides_renamed_has_no_markers_to_remove(project: Project, workers: Workers) -> None:
    project.commit("old", "text")
    workers.task("a", "mv old agents", "rm users; touch agents")
    workers.work()
    project.git("mv", "old", "users")
    project.git("commit", "--quiet", "-m", "Rename", "--", "old", "users")

    workers.drain()

    assert "remove the conflict markers" not in workers.prompts("a")[1]
    assert project.files() == ["README", "agents"]
