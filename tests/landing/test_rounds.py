"""What git shows about a further round counts, whatever its agent says."""

import pytest

from tessera.changes import steering
from tessera.changes.evidence import evidence_in
from tests.repository.forges.fixtures import make_team  # noqa: F401 - a fixture
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import RecordedCheck
from tests.support.team.scripted_reviewer import APPROVE, Reviewer, changes

pytestmark = pytest.mark.costly

WITHOUT_MARKERS = "grep -v '^[<=>|]' list > both; mv both list"
ONLY_OWN = "printf 'first\\nbeta\\n' > list; echo Resolved."


def change(project, task_id="a"):
    return project.store.code_change(task_id)


def message(project):
    return project.git("log", "-1", "--format=%B", "main")


def conflict(project, workers, *repairs):
    """Have `a` and `b` append to one file, so that `b` gets the `repairs`."""
    project.commit("list", "first")
    workers.task("a", "echo alpha >> list")
    workers.task("b", "echo beta >> list; echo Added beta.", *repairs)
    return workers.drain(strategy="squash")


@pytest.mark.parametrize("target_moves", [False, True])
def test_a_finding_that_got_only_a_reply_is_reported(project, workers, tmp_path, target_moves):
    Reviewer(workers, tmp_path, changes("a", 1, "Handle zero."), APPROVE)
    workers.task("a", "echo 1 > a; echo Added.", "git commit -qm Fix --allow-empty -n; echo Fixed it.")
    workers.work()
    workers.land()
    if target_moves:
        project.commit("other", "text")

    workers.drain(strategy="squash")

    found = change(project)
    (remark,) = found.change.landed.remarks
    assert evidence_in(found.rounds[-1].landing).compared.is_unchanged
    assert all(part in remark for part in ("changed no file", "Handle zero.", "Fixed it."))
    assert message(project).startswith("Do a\n\nAdded.\n\nTask: a\n")


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        ("echo 2 > a; echo Adds two.", "Do a\n\nAdds two.\n\nTask"),
        ("printf 'Subject: Add one\\nAdds one.'", "Add one\n\nAdds one.\n\nTask"),
    ],
    ids=["repair", "correction"],
)
def test_the_message_has_only_the_final_summary(project, workers, tmp_path, second, expected):
    Reviewer(workers, tmp_path, changes("a", 1, "That is not so."), APPROVE)
    workers.task("a", "echo 1 > a; echo Solves everything.", second)

    workers.drain(strategy="squash")

    assert message(project).startswith(expected)
    assert message(project).count("Source-Commit") == 1


def test_an_unchanged_failure_stops_without_a_check_and_a_retry_checks_again(project, workers, tmp_path):
    check = RecordedCheck(tmp_path, f"test ! -e a || test -e {tmp_path}/repaired")
    workers.task("a", "touch a", "echo Fixed it.")
    workers.work()
    workers.land(check=check.command)
    runs = check.runs

    workers.drain(check=check.command)

    task = change(project).task
    assert (task.state, check.runs, len(workers.prompts("a"))) == ("dead", runs, 2)
    assert all(part in task.last_error for part in ("changed no file", "Fixed it.", "exit code 1"))

    (tmp_path / "repaired").touch()
    steering.retry(project.store, "a", "", "Ann")
    workers.drain(check=check.command)
    assert "a" in project.files()


@pytest.mark.parametrize(("file", "state"), [("fix", "done"), ("other", "dead")])
def test_an_unchanged_failure_is_checked_once_on_a_new_target(project, workers, file, state):
    check = "test ! -e a || test -e fix"
    workers.task("a", "touch a", "true")
    workers.work()
    workers.land(check=check)
    project.commit(file, "text")

    workers.drain(check=check)

    assert (change(project).task.state, len(workers.prompts("a"))) == (state, 2)


def test_an_intended_failure_is_not_sent_back_and_continues_with_its_fix(project, workers, tmp_path):
    check = RecordedCheck(tmp_path, "test ! -e test || test -e fix")
    workers.task("a", "touch test; echo 'INTENDED FAILURE: It shows the bug.'", "touch fix; echo Fixes it.")

    workers.drain(check=check.command)

    error = change(project).task.last_error
    assert (len(workers.prompts("a")), check.runs) == (1, 2)  # the change and the target
    assert all(part in error for part in ("It shows the bug.", "belong in one change"))

    workers.scripts(steering.redo(project.store, "a", "Fix it.", "Ann"), "touch fix")
    workers.drain(check=check.command)
    assert {"test", "fix"} <= set(project.files())


def test_dropped_work_lands_once_explained_and_both_tasks_say_so(project, workers, tmp_path):
    reviewer = Reviewer(workers, tmp_path, *[APPROVE] * 3)
    conflict(project, workers, ONLY_OWN, "echo Beta replaces alpha.")

    fact = 'dropped the work of task a ("Do a") in list.'
    (remark,) = change(project, "b").change.landed.remarks
    (note,) = project.store.notes("a").notes
    assert all(fact in text for text in (workers.prompts("b")[2], remark, note.text, message(project)))
    assert all("Beta replaces alpha." in text for text in (remark, reviewer.prompts[-1]))
    assert fact in reviewer.prompts[-1]
    assert message(project).startswith("Do b\n\nAdded beta.\n\nTask")


@pytest.mark.parametrize(
    "repairs", [[WITHOUT_MARKERS], [ONLY_OWN, "echo alpha >> list"]], ids=["combined", "restored"]
)
def test_nothing_is_reported_if_both_sides_are_kept(project, workers, repairs):
    conflict(project, workers, *repairs)

    assert len(workers.prompts("b")) == 1 + len(repairs)
    assert (change(project, "b").change.landed.remarks, project.store.notes("a").notes) == ((), [])


def test_a_pull_request_gets_no_unexplained_resolution(project, make_team):  # noqa: F811
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.rules["merge"] = True
    workers.task("a", "echo beta > list; echo Added.", "echo beta > list", "echo Beta replaces alpha.")
    workers.reach("a", "CI")
    project.commit("list", "alpha")
    workers.team.send(project.git, "main")

    pull = workers.reach("a", "CI", rounds=3)
    workers.team.finish_ci(pull["head"]["sha"], passed=True)
    workers.reach("a", "landed")

    (remark,) = change(project).change.landed.remarks
    assert all(part in remark for part in ('("Change list") in list', "Beta replaces alpha."))


def test_dropped_work_never_lands_unexplained(project, workers):
    conflict(project, workers, ONLY_OWN, "true", "true")

    assert "neither restored nor explained" in change(project, "b").task.last_error
    assert project.git("show", "main:list") == "first\nalpha"


@pytest.mark.parametrize("repair", ["git checkout --ours list", "git merge --abort"])
def test_a_change_that_loses_all_its_work_keeps_its_branch(project, workers, repair):
    conflict(project, workers, repair, "echo Alpha is enough.")
    (question,) = project.store.questions("b", open=True).questions
    project.store.answer(question.question_id, "accept")

    messages = workers.land()

    assert all("own work in list" in text and "tessera/b/1" in text for text in (question.question, messages))
    assert project.git("show", "tessera/b/1:list") == "first\nbeta"
