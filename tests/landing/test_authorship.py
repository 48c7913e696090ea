"""What a commit and its signed statement say about a change that took several runs."""

import pytest

from tessera.changes import steering
from tessera.changes.change import RETURNED
from tessera.changes.models import Round
from tessera.core.names import CALL_KIND
from tessera.landing.lifecycle import commit_message
from tessera.landing.lifecycle.commit_message import without_ci_markers
from tessera.landing.provenance.verification import verify
from tests.repository.forges.fixtures import make_team  # noqa: F401 - a fixture
from tests.support.team.forge_workers import ForgeWorkers

pytestmark = pytest.mark.costly


COMMIT = "git add --all; git commit --no-verify -qm"


def credited(project):
    (signed,) = verify(project.path, "main").commits[0].statements
    return signed.statement.predicate.model, signed.statement.predicate.repaired_by


@pytest.mark.parametrize("strategy", ["merge", "squash", "rebase"])
def test_a_repaired_change_keeps_its_author_subject_and_last_summary(project, workers, strategy):
    """The hook rejects the task's title. The check fails once, and then the branch conflicts."""
    landing = {"strategy": strategy, "check": "test ! -e broken"}
    first = f"echo a > a; touch broken; {COMMIT} 'feat: add a'; echo Added."
    workers.task(
        "a", first, "rm broken; echo Fixed.", f"echo both > a; {COMMIT} 'fix: merge'; echo Resolved."
    )
    project.write(
        ".git/hooks/commit-msg", "head -1 \"$1\" | grep -qE '^(feat:|fix:|Change)'", executable=True
    )

    for model in ("writer", "fixer", "merger"):
        workers.work(landing, model=model)
        if model == "fixer":
            project.commit("a", "mine")
        workers.land(**landing)

    assert project.git("log", "-1", "--format=%B").startswith(
        "feat: add a\n\nFixed.\n\nTask: a\nAgent: sh\nModel: writer\n"
        "Repaired-By: sh (fixer)\nRepaired-By: sh (merger)"
    )
    assert credited(project) == ("writer", ("sh (fixer)", "sh (merger)"))


def test_a_redo_of_landed_work_has_its_own_author(project, workers):
    workers.task("a", "echo 1 > a; echo First.")
    workers.drain()
    workers.scripts(steering.redo(project.store, "a", "Again.", "Ann"), "echo 2 > a; echo Second.")

    workers.work(model="second")
    workers.land()

    assert "First." not in project.git("log", "-1", "--format=%B")
    assert credited(project) == ("second", ())


def test_a_repairer_does_not_replace_an_author_whose_task_was_removed(project):
    returned = {
        "branch": "b",
        "commit": "abcd",
        "tasks": ["removed"],
        "causes": ["gates"],
        "summary": "Added.",
    }
    task_id = project.store.enqueue(queue="fixes", kind=CALL_KIND, brief={RETURNED: returned})
    found = project.store.code_change(task_id)
    last = Round(found.change.round, task_id, output={"message": "Add\n\nAgent: claude\n"})

    parts = commit_message.contributions(project.store, found, last)

    assert commit_message.roles(parts)[0] == commit_message.Contribution("claude", None, "Added.")


@pytest.mark.parametrize("strategy", [None, "squash", "rebase"])
def test_no_commit_switches_ci_off(project, workers, strategy):
    workers.task(
        "a", f"touch a; {COMMIT} 'Add a [ci skip]'; touch b; echo 'Explain [skip ci]'", title="[no ci]"
    )

    workers.drain(strategy=strategy)

    log = project.git("log", "--format=%B")
    assert ("Explain (skip ci)" in log, "[" in log) == (True, False)


@pytest.mark.parametrize(
    "marker", ["[SKIP CI]", "[actions skip]", "[ci-skip]", "skip-checks: true", "***NO_CI***"]
)
def test_other_markers(marker):
    reworded = without_ci_markers(f"items[skip] [{marker}]")

    assert marker not in reworded
    assert reworded.startswith("items[skip] ")
    assert without_ci_markers(reworded) == reworded


def test_a_pull_request_credits_its_author(project, make_team):  # noqa: F811
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.rules["merge"] = True
    workers.task("a", "echo a > a; echo 'Added [skip ci].'", "echo both > a; echo Resolved.")
    workers.work(workers.landing, model="writer")
    workers.reach("a", "CI")
    project.commit("a", "mine")
    workers.team.send(project.git, "main")

    pull = workers.reach("a", "CI", rounds=2)
    workers.team.finish_ci(pull["head"]["sha"], passed=True)
    workers.reach("a", "landed")

    assert "Model: writer · Repaired-By: sh" in pull["body"]
    message = project.git("log", "-1", "--format=%B", workers.outcome("a")["landed"])
    assert "Added (skip ci).\n\nTask: a\nAgent: sh\nModel: writer\nRepaired-By: sh\n" in message
