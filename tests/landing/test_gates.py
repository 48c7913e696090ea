"""A finding of the gates goes back to the agent once, and then to a person, before anything is published."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from unittest import mock

import pytest

from tessera.changes.reviews.verdicts import review_in
from tessera.landing.gates.findings import Rule
from tessera.landing.lifecycle.outcomes import NeedsApproval
from tests.landing.gate_edits import PY, TOKEN
from tests.landing.gate_questions import MATCHES, answer
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import Team
from tests.support.long_runs import cases
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import SharedRemote, finish, land
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


SETTINGS = {"gates": True, "check": "test ! -e broken"}
CHANGE = "echo 2 > value; echo 2 > value.expected"
LOOSEN = "echo 2 > value; echo . > value.expected"


@pytest.fixture
def value(project: Project) -> None:
    """Commit the files that `MATCHES` compares."""
    project.commit("value", "1")
    project.commit("value.expected", "1")


def test_an_approval_lasts_but_covers_only_its_findings(project: Project, workers: Workers) -> None:
    project.commit("test_a.py", PY)
    workers.task(
        "a", "rm test_a.py; touch broken", "echo Obsolete.", "touch b", "rm broken; touch a.log", "true"
    )
    settings = {"gates": True, "check": "test ! -e broken || test ! -e strict"}

    assert "test_a.py (test_add)" in workers.drain(**settings)
    assert Rule.REMOVED in workers.prompts("a")[1]
    question = answer(project, "a", "allow")
    assert all(text in question for text in (Rule.REMOVED, "Do a", "Obsolete."))
    project.commit("strict", "1")
    workers.drain(**settings)
    assert "a.log" in answer(project, "a", "refuse")
    assert "will not land: Do a" in workers.drain(**settings)

    assert project.files() == ["README", "strict", "test_a.py"]


@pytest.mark.usefixtures("value")
def test_a_justified_change_after_a_failed_check_is_asked_about_immediately(
    project: Project, workers: Workers
) -> None:
    workers.task("a", "echo 2 > value", f"{CHANGE}; echo JUSTIFICATION: The task says 2.")

    workers.drain(gates=True, check=MATCHES)

    question = answer(project, "a", "allow")
    assert all(text in question for text in (Rule.EXPECTATION, "value.expected:\n-1\n+2", "The task says 2."))
    assert "landed: Do a" in workers.drain(gates=True, check=MATCHES)


@pytest.mark.usefixtures("value")
@cases("strategy", "rebase", "squash", "merge", always=1)
def test_the_commit_states_a_change_of_behavior(project: Project, workers: Workers, strategy: str) -> None:
    workers.task("a", CHANGE)
    workers.drain(gates=True, check=MATCHES, strategy=strategy)
    assert "Behavior-Change: value.expected" in project.git("log", "-1", "main")


@pytest.mark.usefixtures("value")
def test_the_review_names_the_edited_tests(project: Project, workers: Workers) -> None:
    workers.sections["review"] = {"person": True}
    workers.task("a", CHANGE)
    workers.drain(gates=True, check=MATCHES)
    review = review_in(project.store.handover("a").checkpoint)
    assert review
    assert "existing tests or their settings: value.expected" in review.summary


@pytest.mark.usefixtures("value")
def test_a_pull_request_is_judged_before_the_push(project: Project, make_team: Callable[..., Team]) -> None:
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing |= {"gates": True, "check": MATCHES}
    workers.task("a", LOOSEN, CHANGE)

    assert "Behavior-Change: value.expected" in workers.reach("a", "CI")["body"]
    assert Rule.WEAKENED in workers.prompts("a")[1]


@pytest.mark.usefixtures("value")
def test_a_broken_neighbor_in_the_batch_does_not_hide_a_weakening(project: Project) -> None:
    finish(project, {"a": {"broken": "1"}, "b": {"value": "2", "value.expected": "."}, "c": {"c": "1"}})

    messages = land(project, gates=True, check=f"{MATCHES} && test ! -e broken")

    assert Rule.WEAKENED in messages
    assert (project.git("show", "main:value"), "c" in project.files()) == ("1", True)


def test_a_first_report_justifies_a_removed_test_but_no_secret(project: Project, workers: Workers) -> None:
    project.commit("test_a.py", PY)
    workers.task("a", "rm test_a.py; echo JUSTIFICATION: Obsolete.")
    workers.task("b", f"echo {TOKEN} > b; echo JUSTIFICATION: Needed.", "echo clean > b")

    assert "landed: Do b" in workers.drain(**SETTINGS)
    assert "-def test_add" in answer(project, "a", "allow")


@pytest.mark.usefixtures("value")
def test_runs_are_not_repeated_and_new_tests_need_none(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    runs = tmp_path / "runs"
    check = f"printf x >> {runs}; {MATCHES}"
    workers.task("a", LOOSEN, "true")
    workers.work()
    workers.land(gates=True, check=check)
    runs.unlink()
    workers.drain(gates=True, check=check)
    workers.task("b", f"echo '{PY}' > test_b.py")
    workers.drain(gates=True, check=check)

    assert Rule.WEAKENED in answer(project, "a", "allow")
    assert "landed: Do a" in workers.drain(gates=True, check=check)
    assert runs.read_text() == "xxx"  # each merged state, and the evidence for "a" on the moved target


@pytest.mark.usefixtures("value")
def test_a_flaky_check_lets_nothing_land_unjudged(workers: Workers, tmp_path: Path) -> None:
    workers.task("a", LOOSEN, "true")
    assert Rule.WEAKENED in workers.drain(gates=True, check=f"{MATCHES} && ! mkdir {tmp_path}/failed")


@pytest.mark.usefixtures("value")
@pytest.mark.parametrize(("verdict", "script"), [("allow", f"{LOOSEN}; touch broken"), ("refuse", CHANGE)])
def test_an_answer_about_an_earlier_release_s_findings_counts(
    project: Project, workers: Workers, verdict: str, script: str
) -> None:
    workers.task("a", script, "rm broken")
    asked = NeedsApproval("May it land?", "landing", {"target": "main", "findings": "0" * 16})
    with mock.patch("tessera.landing.merging.gating.hold_at_gates", return_value=asked):
        workers.drain()
    answer(project, "a", verdict)

    messages = workers.drain(gates=True, check=f"{MATCHES} && test ! -e broken")

    assert ("landed: Do a" if verdict == "allow" else "will not land") in messages


@cases("strategy", "merge", "squash", "rebase", always=2)
def test_a_secret_reaches_no_remote(
    project: Project, workers: Workers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, strategy: str
) -> None:
    remote = SharedRemote(project, tmp_path)
    monkeypatch.setattr("tessera.landing.lifecycle.other_clones.has_other_machines", lambda *_: True)
    hide = "" if strategy == "squash" else "git add a; git commit --no-verify -qm Add; echo clean > a"
    workers.task("a", f"echo {TOKEN} > a; {hide}", "echo clean > a")

    messages = workers.drain(gates=True, strategy=strategy, push="origin")

    assert f"{Rule.SECRET}: a" in messages
    assert remote.git("show", "main:a") == "clean"
    objects = remote.git("cat-file", "--batch-all-objects", "--batch-check")
    assert project.git("hash-object", str(written(tmp_path, f"{TOKEN}\n"))) not in objects
    assert (
        TOKEN not in f"{messages}{workers.prompts('a')}{project.outputs('a')}{project.store.code_change('a')}"
    )


def written(directory: Path, text: str) -> Path:
    (directory / "text").write_text(text)
    return directory / "text"


def test_nothing_is_pushed_to_a_pull_request_unapproved(
    project: Project, make_team: Callable[..., Team]
) -> None:
    project.commit("test_a.py", PY)
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing["gates"] = True
    workers.task("a", "touch a.log", "true", "sed -i s/3/4/ test_a.py; rm -r .github", "true")

    def is_parked() -> bool:
        return bool(project.store.tasks("fixes", "waiting").tasks)

    workers.run_until(is_parked)
    assert list(workers.team.fetch()) == ["main"]
    answer(project, "a", "allow")
    head = workers.reach("a", "CI")["head"]
    workers.team.finish_ci(head["sha"], passed=False)
    workers.run_until(is_parked)

    question = answer(project, "a", "refuse")
    assert {rule for rule in Rule if rule in question} == {Rule.CHECK, Rule.EXPECTATION}
    assert workers.team.fetch()[head["ref"]] == head["sha"]


@pytest.mark.parametrize("fix", ["rm a.log", "true"])
def test_a_parent_does_not_land_what_its_subtask_may_not(
    project: Project, workers: Workers, fix: str
) -> None:
    store = project.store
    workers.task("a", "touch parent", fix)
    store.split("a", store.claim("fixes", "w").fencing_token, [{"kind": "code", "brief": {}}])
    workers.scripts(store.task("a").children[0], "touch part a.log", fix)

    workers.drain(gates=True)

    assert project.files() == (["README"] if fix == "true" else ["README", "parent", "part"])


@pytest.mark.parametrize(
    ("rules", "script", "held"),
    [
        (".gitignore", "ln -s /nowhere cache", "cache"),
        (".git/info/exclude", "mkdir web; ln -s /nowhere web/cache; touch cache", "web/cache"),
        ("web/.gitignore", "ln -s /nowhere web/cache; touch cache", "web/cache"),
        ("README", "echo cache/ > .gitignore; ln -s /nowhere cache", "cache"),
        (".gitignore", "ln -s /nowhere cache; git add cache; echo cache > .gitignore", "cache"),
    ],
)
def test_nothing_lands_in_place_of_an_ignored_directory(
    project: Project, workers: Workers, rules: str, script: str, held: str
) -> None:
    (project.write if rules.startswith(".git/") else project.commit)(rules, "cache/")
    workers.task("a", f"{script}; ln -s README link", f"rm {held}")

    assert "landed: Do a" in workers.drain(gates=True)
    assert f"{Rule.IGNORED}: {held}\n" in workers.prompts("a")[1]
    assert held not in project.files()


def test_a_change_that_a_person_has_pushed_first_is_not_landed(
    project: Project, make_team: Callable[..., Team]
) -> None:
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing["gates"] = True
    workers.task("a", "echo 1 > same")
    workers.work(workers.landing)
    workers.team.push("main", {"same": "1\n"})

    workers.run_until(lambda: project.store.task("a").state != "ready")

    assert "does not already have" in answer(project, "a", "accept")
    workers.run_until(lambda: project.store.task("a").state == "done")
    assert (workers.outcome("a")["landed"], workers.team.pulls()) == (None, [])


def test_a_test_that_the_user_has_dropped_is_not_blamed_on_a_repair(
    project: Project, workers: Workers
) -> None:
    project.commit("test_a.py", PY)
    workers.task("a", "touch a broken", "rm broken", "true")
    workers.work()
    workers.land(**SETTINGS)
    project.git("rm", "test_a.py")
    project.git("commit", "--amend", "--allow-empty", "-m", "Nothing", "test_a.py")

    assert "landed: Do a" in workers.drain(**SETTINGS)
    assert project.files() == ["README", "a"]
