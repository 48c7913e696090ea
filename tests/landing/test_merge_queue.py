"""Ready branches are checked as a batch, and the target only moves to a commit that has passed."""

from __future__ import annotations

import os
from pathlib import Path
from unittest import mock

import pytest

from tessera.core.errors import Unavailable
from tessera.landing.merging import destinations
from tessera.repository import blockers
from tessera.repository.config import Landing
from tessera.repository.processes.launcher import Launcher
from tessera.worker import Context
from tests.support.team.landings import (
    QUEUE,
    RecordedCheck,
    files,
    finish,
    independent,
    land,
    lander,
    outcome,
    problem,
)
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers
from tests.system.agents.waiting import until

LONG = os.environ.get("TESSERA_LONG") == "1"


def sent_back(project: Project, *names: str) -> set[str]:
    """Return those of the tasks whose work went back to an agent."""
    return {name for name in names if "sent_back" in outcome(project, name)}


@pytest.mark.costly
@pytest.mark.parametrize("broken", [None, *independent(20)] if LONG else ["t019"])
def test_twenty_branches_need_few_checks(
    project: Project, workers: Workers, tmp_path: Path, broken: str | None
) -> None:
    """The runs include the check of the repaired branch. The check takes no time."""
    check = RecordedCheck(tmp_path, "test ! -e broken")
    branches = independent(20)
    start = project.git("rev-parse", "main")
    if broken:
        branches[broken]["broken"] = "text"
    finish(project, branches)

    land(project, check=check.command, batch=Landing().batch)
    workers.work(command="rm broken")
    land(project, check=check.command)

    assert files(project) == {f"{name}.txt" for name in branches}
    assert sent_back(project, *branches) == {broken} - {None}
    assert check.runs <= (11 if broken else 1)
    check.assert_only_passed_trees(project, since=start)


def test_a_batch_with_every_kind_of_failure(project: Project, tmp_path: Path) -> None:
    """Two branches are broken, two conflict, and two fail only together. Of a pair, the earlier one lands."""
    start = project.git("rev-parse", "main")
    check = RecordedCheck(tmp_path, "! ls broken* && ! ls left right")
    branches = {
        "good1": {"good1": "text"},
        "broken1": {"broken1": "text"},
        "left": {"left": "text"},
        "ours": {"shared": "ours"},
        "theirs": {"shared": "theirs"},
        "right": {"right": "text"},
        "broken2": {"broken2": "text"},
        "good2": {"good2": "text"},
    }
    finish(project, branches)

    land(project, check=check.command)

    assert files(project) == {"good1", "good2", "left", "shared"}
    assert sent_back(project, *branches) == {"broken1", "broken2", "right", "theirs"}
    assert "Conflicts in shared" in outcome(project, "theirs")["why"]
    assert "broken1" not in outcome(project, "broken2")["why"]
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_a_conflict_with_a_broken_branch_is_no_conflict(project: Project) -> None:
    finish(project, {"broken": {"shared": "ours", "broken": "text"}, "good": {"shared": "theirs"}})

    land(project, check="test ! -e broken")

    assert sent_back(project, "broken", "good") == {"broken"}
    assert project.git("show", "main:shared") == "theirs"


@pytest.mark.costly
@pytest.mark.parametrize("count", [1, 4])
def test_a_check_that_fails_once_blames_no_branch(project: Project, tmp_path: Path, count: int) -> None:
    start = project.git("rev-parse", "main")
    branches = independent(count)
    check = RecordedCheck(tmp_path, f"! mkdir {tmp_path}/failed")
    finish(project, branches)

    assert "the check is flaky" in land(project, check=check.command)

    assert sent_back(project, *branches) == set()
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_a_hanging_check_times_out(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check prints nothing, and does not hold up the good branch."""
    run = Launcher.run

    def skip_the_wait(launcher, command, *, timeout, **options):
        return run(
            launcher, command, timeout=0 if (launcher.worktree.path / "hang").exists() else timeout, **options
        )

    monkeypatch.setattr(Launcher, "run", skip_the_wait)
    finish(project, {"good": {"good": "text"}, "hangs": {"hang": "text"}})

    with mock.patch.object(Context, "shows_life", autospec=True, side_effect=Context.shows_life) as renewal:
        messages = land(project, check="test ! -e hang || sleep 600", timeout_seconds=500)

    assert [call.args[1]() for call in renewal.call_args_list] == [True, True], "a check may outlast a lease"
    assert files(project) == {"good"}
    assert "500 seconds" in outcome(project, "hangs")["why"]
    assert "within 500 seconds on the merged state, and prints nothing." in messages
    assert "no error was given" not in messages


@pytest.mark.costly
def test_a_target_that_fails_and_a_branch_that_fixes_it(project: Project, tmp_path: Path) -> None:
    """The branches ahead of the fix are not to blame, and land with it."""
    project.commit("state", "broken")
    start = project.git("rev-parse", "main")
    check = RecordedCheck(tmp_path, "grep fixed state")
    branches = {**independent(3), "fix": {"state": "fixed"}}
    finish(project, branches)

    land(project, check=check.command)

    assert sent_back(project, *branches) == set()
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_partial_fixes_that_arrive_apart_land_together(project, tmp_path, monkeypatch):
    monkeypatch.setattr(blockers, "RETRY_SECONDS", 600)
    start = project.git("rev-parse", "main")
    check = RecordedCheck(tmp_path, "test -e a && test -e b")

    with lander(project, check=check.command):
        for name in ("cancelled", "a"):
            finish(project, {name: {name: "text"}})
            until(lambda name=name: project.store.task(name).not_before, "the branch to be blocked")
        project.store.cancel("cancelled", "Not wanted.")
        finish(project, {"b": {"b": "text"}})
        until(lambda: project.store.counts().queues[QUEUE].done == 2, "both to land")

    assert files(project) == {"a", "b"}
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_a_fix_that_met_an_outage_is_checked_again_on_request(project, tmp_path):
    finish(project, {"fix": {"fix": "text"}})

    with lander(project, check=f"test -e fix && test -e {tmp_path}/online"):
        (asked,) = until(lambda: blockers.open_questions(project.store, QUEUE), "the branch to be blocked")
        (tmp_path / "online").touch()
        project.store.answer(asked.question_id, "retry")
        until(lambda: project.outputs("fix"), "the fix to land")

    assert files(project) == {"fix"}


@pytest.mark.costly
@pytest.mark.parametrize("how", ["cancelled", "lease lost"])
def test_a_landing_that_ends_during_the_check_does_not_land(
    project: Project, tmp_path: Path, how: str
) -> None:
    """No heartbeat is due before the check ends, so the lander has to ask the store."""
    check = RecordedCheck(tmp_path, f"until test -e {tmp_path}/continue; do sleep 0.05; done")
    start = project.git("rev-parse", "main")
    project.store.define_queue(QUEUE, heartbeat_seconds=600, lease_seconds=3_600)
    finish(project, independent(3))

    with lander(project, check=check.command):
        until(lambda: check.runs, "the check to start")
        if how == "cancelled":
            project.store.cancel("t001", "Not wanted.")
        else:
            project.store.release("t001", project.store.task("t001").fencing_token, 600)
        (tmp_path / "continue").touch()
        until(lambda: project.store.counts().queues[QUEUE].done == 2, "the others to land")

    assert files(project) == {"t000.txt", "t002.txt"}
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_a_cancelled_landing_is_not_sent_back(project: Project, tmp_path: Path) -> None:
    check = RecordedCheck(tmp_path, f"until test -e {tmp_path}/continue; do sleep 0.05; done; ! ls broken")
    project.store.define_queue(QUEUE, heartbeat_seconds=600, lease_seconds=3_600)
    finish(project, {"broken": {"broken": "text"}})

    with lander(project, check=check.command, batch=1):
        until(lambda: check.runs, "the check to start")
        project.store.cancel("broken", "Not wanted.")
        (tmp_path / "continue").touch()
        finish(project, independent(1))
        until(lambda: project.outputs("t000"), "the next branch to land")

    found = project.store.code_change("broken")
    assert (found.task.state, found.change.round) == ("cancelled", 0)


def test_an_edit_during_the_check_blocks_only_the_branch_that_it_touches(project: Project) -> None:
    finish(project, {"readme": {"README": "agent"}, **independent(2)})

    land(project, check=f"echo mine > {project.path}/README")

    assert files(project) == {"t000.txt", "t001.txt"}
    assert "commit or stash README" in problem(project, "readme")
    assert (project.path / "README").read_text() == "mine\n"


@pytest.mark.costly
def test_a_fast_forward_that_fails_halfway_is_undone(project: Project) -> None:
    """A filter such as that of Git LFS cannot produce the second file in the user's checkout."""
    project.commit(".gitattributes", "*.big filter=download")
    smudge = f"! test -e offline -a $(git rev-parse --absolute-git-dir) = {project.path}/.git && cat"
    for setting, value in (("clean", "cat"), ("smudge", smudge), ("required", "true")):
        project.git("config", f"filter.download.{setting}", value)
    offline = project.write("offline", "")
    finish(project, {"a": {"README": "agent", "z.big": "text"}})

    land(project)
    assert "z.big" in problem(project, "a")
    assert project.status() == ["?? offline"]

    offline.unlink()
    land(project)
    assert outcome(project, "a")["landed"] == project.git("rev-parse", "main")


@pytest.mark.costly
def test_a_brief_store_outage_fails_no_landing(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    def unavailable_once(*_: object) -> bool:
        monkeypatch.setattr(destinations, "announce_move", announce_move)
        raise Unavailable("the store is restarting")

    announce_move = destinations.announce_move
    monkeypatch.setattr(destinations, "announce_move", unavailable_once)
    finish(project, independent(1))

    land(project)

    assert outcome(project, "t000")["landed"]


@pytest.mark.costly
def test_more_ready_branches_than_fit_in_a_batch(project: Project, tmp_path: Path) -> None:
    count, batch = (200, 32) if LONG else (6, 2)
    check = RecordedCheck(tmp_path)
    branches = independent(count)
    finish(project, branches)

    land(project, check=check.command, batch=batch, strategy="squash")

    assert project.git("log", "--reverse", "--format=%s").splitlines()[1:] == [f"Do {n}" for n in branches]
    assert check.runs == -(-count // batch)
