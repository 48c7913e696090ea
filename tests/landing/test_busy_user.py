"""Seeded runs with real git, in which a user commits, amends, rebases, resets and cancels beside a team."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from tessera.core.errors import InvalidState
from tessera.landing.merging.destinations import Destination
from tessera.repository.checks.checker import Checker
from tessera.repository.git.checkout import Checkout
from tessera.team.agents.committing import results
from tessera.team.supervisor import report
from tessera.team.supervisor.target_check import Target
from tests.support.long_runs import cases, costly_after
from tests.support.team.landings import RecordedCheck, finish, land, problem
from tests.support.team.shell_workers import QUEUE

STRATEGIES = ("squash", "merge", "rebase")
TASKS = [f"t{number}" for number in range(8)]
ROUNDS_MAX = 20


class User:
    """Acts at random moments. Each task and each of the user's commits adds one file with a new name."""

    def __init__(self, project, rng):
        self.project = project
        self.rng = rng
        self.cancelled = set()
        self.actions = [self.commit, self.commit, self.amend, self.rebase, self.reset] * 3 + [self.cancel] * 3
        rng.shuffle(self.actions)

    def act(self):
        if self.actions and self.rng.random() < 0.5:
            self.actions.pop()()

    def commit(self):
        self.project.commit(name := f"u{len(self.actions)}", name)

    def amend(self):
        own = [name for name in self.project.files() if name.startswith("u")][-1:]
        if own:
            self.project.git("rm", "--quiet", *own)
            self.project.git("commit", "--quiet", "--amend", "--allow-empty", "--no-edit", "--", *own)

    def rebase(self):
        """Pull an empty commit from a colleague, with `--rebase`."""
        message = f"Upstream {len(self.actions)}"
        upstream = self.project.git("commit-tree", "-m", message, "-p", "user-topic", "user-topic^{tree}")
        self.project.git("rebase", "--quiet", "--autostash", upstream)

    def reset(self):
        if self.project.git("rev-list", "user-topic..main"):
            self.project.git("reset", "--quiet", "--keep", "main~")

    def cancel(self):
        known = [task.task_id for task in self.project.store.tasks(QUEUE).tasks if task.task_id in TASKS]
        task_id = self.rng.choice(sorted(known)[-4:])
        with suppress(InvalidState):
            self.project.store.cancel(task_id, "No.")
            self.cancelled.add(task_id)


@pytest.fixture
def user(project, seed, monkeypatch):
    user = User(project, random.Random(seed))

    def interrupted(function):
        return lambda *args, **kwargs: user.act() or function(*args, **kwargs)

    for owner, name in (results, "_commit_work"), (Checker, "run"), (Destination, "advance"):
        monkeypatch.setattr(owner, name, interrupted(getattr(owner, name)))
    return user


def landings(project):
    """Yield the commits before and after each of Tessera's moves of the target."""
    for line in (project.path / ".git/logs/refs/heads/main").read_text().splitlines():
        if line.lower().endswith("fast-forward"):
            yield line.split()[:2]


@cases("seed", *costly_after(1, range(30)), always=3)
def test_the_target_gains_only_checked_changes_of_uncancelled_tasks(project, workers, user, seed, tmp_path):
    check = RecordedCheck(tmp_path, "test ! -e broken")
    settings = {"strategy": STRATEGIES[seed % 3], "check": check.command, "into": "main"}
    project.commit("u", "first")
    for number in range(ROUNDS_MAX):
        for name in TASKS[4 * number : 4 * number + 4]:
            mistake = user.rng.choice(["", "touch broken"])
            workers.task(name, f"echo {name} > {name}; {mistake}", "rm broken")
        workers.work(settings)
        user.act()
        land(project, **settings)
        user.act()
        if number and all(project.store.code_change(name).has_ended for name in TASKS):
            break

    gained = []
    for before, after in landings(project):
        assert project.git("rev-parse", f"{after}^{{tree}}") in (tmp_path / "check.passed").read_text()
        assert not project.git(
            "log", "--oneline", "--full-history", "--no-merges", f"{before}..{after}", "--", "u*"
        )
        gained += project.git("diff", "--name-status", "--no-renames", before, after).splitlines()
    assert sorted(gained) == [f"A\t{name}" for name in TASKS if name not in user.cancelled]
    assert not project.store.questions().questions

    rows = report.read(
        project.store, report.Run((QUEUE,)), Target(Checkout(project.path), "main", None)
    ).tasks
    present = set(project.files())
    expected = {name: "LANDED" if name in present else "MISSING" for name in TASKS}
    assert {row.task_id: row.status.name for row in rows} == expected | dict.fromkeys(
        user.cancelled, "CANCELLED"
    )
    for row in (row for row in rows if row.task_id in present):
        assert project.holds(f"{row.commit}:{row.task_id}")
        assert not project.git("rev-list", f"main..{row.commit}")


@pytest.mark.costly
def test_the_retry_of_a_blocked_change_reports_its_problem_again(project):
    finish(project, {"one": {"one.txt": "text"}})
    (project.path / "one.txt").write_text("mine")
    land(project)
    project.store.cancel("one", "Later.")
    retry = project.store.requeue_tasks(["one"]).requeued["one"]

    land(project)

    assert "one.txt" in problem(project, retry)
