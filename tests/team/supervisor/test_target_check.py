"""Finding landed work in a target branch that the user has rewritten."""

from __future__ import annotations

from unittest import mock

import pytest

from tessera.changes.git_history.landed import Verdict, fetched_ref
from tessera.changes.git_history.reader import Reader
from tessera.changes.stored import Landed
from tessera.repository.git.checkout import Checkout
from tessera.team.supervisor.target_check import Target
from tests.support.team.project import Project

pytestmark = pytest.mark.costly


class History:
    """A repository in which tasks land as squashed commits or as merges."""

    def __init__(self, project: Project, strategy: str = "squash") -> None:
        project.git("reset", "--hard")
        self.project = project
        self.strategy = strategy
        self.checkout = Checkout(project.path)
        self.git = project.git
        self.start = self.tip()
        self.landings: dict[tuple[str, ...], Landed | None] = {}

    def tip(self, revision: str = "HEAD") -> str:
        return self.git("rev-parse", revision)

    def land(self, name: str, file: str = "", text: str = "", pushed_to: str | None = None) -> str:
        message = f"Do {name}\n\nTask: {name}"
        self.project.write(file or name, text or name)
        self.git("add", file or name)
        self.git("commit", "-m", message)
        if self.strategy == "merge":
            parents = ("-p", "HEAD^", "-p", "HEAD")
            self.git("reset", self.git("commit-tree", *parents, "-m", f"Merge\n\n{message}", "HEAD^{tree}"))
        else:
            self.git("commit", "--amend", "-m", f"{message}\nSource-Commit: {self.tip()}")
        self.landings[name,] = Landed(self.tip(), self.checkout.current_branch(), "", pushed_to)
        return self.tip()

    def check(self, remote: str | None = None) -> list[Verdict]:
        return list(Target(self.checkout, "main", remote).check(self.landings).values())

    def commits(self, remote: str | None = None) -> list[str | None]:
        return [verdict.commit for verdict in self.check(remote)]


@pytest.fixture(params=["squash", "merge"])
def history(project: Project, request: pytest.FixtureRequest) -> History:
    return History(project, request.param)


def test_rebasing_rewording_and_resetting(history: History) -> None:
    landed = [history.land("a"), history.land("b")]
    assert history.commits() == landed
    history.git("switch", "-c", "upstream", history.start)
    history.project.commit("theirs", "text")
    history.git("rebase", "upstream", "main")
    assert history.commits() == [history.tip("HEAD^"), history.tip()]
    history.git("commit", "--amend", "-m", "Other words")
    assert history.commits() == [history.tip("HEAD^"), history.tip()]
    history.git("reset", "--hard", "HEAD^")
    lost = Verdict(None, f"landed in main as {landed[1][:8]}, which main does not contain", is_lost=True)
    assert history.check() == [Verdict(history.tip()), lost]


def test_a_squash_has_work_that_later_tasks_overwrote(history: History) -> None:
    for name in "abc":
        history.land(name, "README")
    history.land("binary", text="\0")
    kept = history.tip()
    history.land("dropped")
    history.git("reset", "--hard", kept)
    history.git("reset", "--soft", history.start)
    history.git("commit", "-m", "The night's work")
    assert history.commits() == [history.tip()] * 4 + [None]


def test_a_squash_lacks_the_dropped_task_that_undid_another(history: History) -> None:
    kept = history.land("a", "list", "one\ntwo")
    history.land("b", "list", "one")
    history.git("reset", "--hard", kept)
    history.git("reset", "--soft", history.start)
    history.git("commit", "-m", "Only the first")
    assert history.commits() == [history.tip(), None]


def test_an_edited_squash_is_not_called_lost(history: History) -> None:
    history.land("a", text="one\ntwo")
    history.git("reset", "--hard", history.start)
    history.project.commit("a", "one\nthree")
    (verdict,) = history.check()
    assert (verdict.commit, verdict.is_lost) == (None, False)
    assert verdict.detail.endswith("main may have an edited version")


def test_earlier_commits_do_not_stand_in_for_a_dropped_one(history: History) -> None:
    """Neither the task's first round counts, nor an older commit with the same lines."""
    history.land("a", text="one")
    history.project.commit("a", "two")
    history.project.commit("a", "one")
    history.land("a", text="two")
    history.git("reset", "--hard", "HEAD^")
    assert history.commits() == [None]


def test_reverts(history: History) -> None:
    landed = history.land("a")
    history.git("revert", "--no-edit", "-m", "1", "HEAD")
    assert history.check() == [Verdict(None, f"was reverted by {history.tip()[:8]}")]
    history.git("revert", "--no-edit", "HEAD")
    assert history.commits() == [landed]


def test_work_on_another_branch(history: History) -> None:
    history.git("switch", "-c", "trial")
    landed = history.land("a")
    history.git("switch", "main")
    assert history.check() == [Verdict(None, f"landed in trial as {landed[:8]}; merge that branch to get it")]
    history.git("branch", "-D", "trial")
    assert history.check()[0].is_lost
    history.git("merge", "--squash", landed)
    history.git("commit", "--no-edit")
    assert history.commits() == [history.tip()]


def test_only_the_trailer_identifies_an_unknown_commit(project: Project) -> None:
    history = History(project)
    landed = history.land("a")
    unknown = {("c",): Landed("1" * 40, "main", ""), ("d",): Landed("--all", "main", "")}
    history.landings = {("a",): None, ("b",): None, **unknown}
    assert history.commits() == [landed, None, None, None]
    assert not any(verdict.is_lost for verdict in history.check())


def test_pushed_work_is_in_the_remote_branch(project: Project) -> None:
    history = History(project)
    landed = history.land("a", pushed_to="origin")
    history.git("reset", "--hard", history.start)
    history.git("update-ref", "--create-reflog", fetched_ref("origin", "main"), landed)
    assert history.commits("origin") == [landed]
    history.git("update-ref", "refs/remotes/origin/main", history.start)  # as after a force-push
    history.landings["unfetched",] = Landed("1" * 40, "main", "", "origin")
    assert [verdict.status for verdict in history.check("origin")] == [
        "not in the target",
        "of unknown outcome",
    ]


@pytest.mark.parametrize("count", [300, pytest.param(10_000, marks=pytest.mark.slow)])
def test_many_squashed_tasks_need_five_git_processes(project: Project, count: int) -> None:
    history = History(project)
    git = history.checkout.git
    header = "commit refs/tessera/night\ncommitter A <a@b> 1700000000 +0000\ndata 0\n"
    commits = (f"{header}M 644 inline {n % 10}\ndata 5\n{n:04}\n\n" for n in range(count))
    stream = f"reset refs/tessera/night\nfrom {history.start}\n\n{''.join(commits)}"
    git.run("fast-import", "--quiet", stdin=stream.encode())
    landed = history.git("rev-list", "main..refs/tessera/night").split()
    history.landings = {(commit,): Landed(commit, "main", "") for commit in landed}
    history.git(
        "reset", "--hard", history.git("commit-tree", "-p", "main", "-m", "All", f"{landed[0]}^{{tree}}")
    )
    with mock.patch.object(Reader, "run", autospec=True, side_effect=Reader.run) as run:
        assert history.commits() == [history.tip()] * count
    assert run.call_count == 5
