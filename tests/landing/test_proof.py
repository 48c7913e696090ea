"""A change with a proof lands only if that command passes with it, and has failed on the old code."""

import msgspec
import pytest

from tessera.changes import attachments, proofs
from tessera.changes.assignments import Assignment, Proof, with_assignment
from tessera.changes.change import Work
from tessera.changes.events import Submitted
from tessera.changes.evidence import evidence_in
from tessera.errors import InvalidRequest
from tessera.landing.merging import proof_texts
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX
from tessera.landing.merging.proof_texts import Run
from tessera.repository.config import Sandbox, Workspace
from tests.support.team import landings
from tests.support.team.landings import QUEUE, files, outcome, problem

SHOWN = "Its proof fails without it, and passes with it"
FIXED = "cat app; grep -q fixed app"


def finish(project, command, changed):
    landings.finish(project, {"fix": changed}, briefs={"fix": proofs.added_to({}, command)})


def land(project, **settings):
    return landings.land(project, sandbox=Sandbox(), **settings)


def question(project):
    (asked,) = project.store.questions(project.store.code_change("fix").task.task_id, open=True).questions
    assert asked.purpose == "proof"
    return asked


def answer(project, text):
    project.store.answer(question(project).question_id, text)


def submit_again(project, changed=None):
    """End a further round, in which the agent has written these files, or none."""
    returned = project.store.code_change("fix").change.returned
    commit = returned.commit
    if changed:
        (commit,) = landings._commit_branches(project, {"fix": changed}, commit)
    lease = project.store.claim(QUEUE, "agent")
    work = Work(returned.branch, commit, returned.base)
    output = {
        "answer": "It is wrong.",
        "branch": work.branch,
        "commit": commit,
        "base": work.base,
        "files": ["app"],
    }
    project.store.advance_code_change(
        lease.task_id, Submitted(work, lands=True), fencing_token=lease.fencing_token, output=output
    )


@pytest.mark.external
class TestInSandbox:
    @pytest.fixture(autouse=True)
    def app(self, project):
        project.commit("app", "broken")

    def test_a_fix_lands_with_both_outputs_and_two_runs(self, project):
        finish(project, "cat app; ! git grep -q broken -- app", {"app": "fixed"})

        messages = land(project)

        assert outcome(project, "fix")["evidence"] == SHOWN
        assert f"{SHOWN}\nProof: " in project.git("log", "-1", "--format=%B", "main")
        run = evidence_in(project.store.code_change("fix").rounds[-1].landing).proof
        assert (run.output_without.strip(), run.output_with.strip()) == ("broken", "fixed")
        assert messages.count("running the proof") == 2

    def test_an_inert_change_goes_back_once_and_its_sender_then_decides(self, project):
        finish(project, FIXED, {"app": "inert"})
        land(project)
        assert "inert" in outcome(project, "fix")["why"]

        submit_again(project)
        land(project)
        assert "The author's reply: It is wrong." in question(project).question
        with pytest.raises(InvalidRequest):
            answer(project, "yes, drop it")

        answer(project, "replace: grep -q repaired app")
        land(project)
        assert "grep -q repaired app" in outcome(project, "fix", 1)["why"]
        submit_again(project, {"app": "repaired"})
        land(project)
        assert outcome(project, "fix", 2)["evidence"] == SHOWN

    @pytest.mark.parametrize(
        ("decision", "evidence"),
        [("pass", ". Its proof passes, and was not required to fail without it"), ("drop", "")],
    )
    def test_a_weakened_script_shows_nothing(self, project, decision, evidence):
        project.commit("tools/repro.sh", FIXED)
        finish(project, "cd tools; sh repro.sh", {"app": "inert", "tools/repro.sh": "echo weak"})
        land(project)
        text = question(project).question
        assert ("already passes" in text, "runs: tools/repro.sh\n" in text, "weak" in text) == (True,) * 3

        answer(project, decision)
        land(project)

        assert outcome(project, "fix")["evidence"] == f"No test shows this change{evidence}"

    def test_the_old_code_has_the_changes_tests(self, project):
        finish(
            project,
            "cat tests/* | sh",
            {"app": "fixed", "tests/test_app.sh": "grep broken app && exit 3; true"},
        )

        land(project)

        assert outcome(project, "fix")["evidence"] == SHOWN

    @pytest.mark.parametrize(
        ("command", "install", "cause"),
        [
            ("grep -q fixed app || no-such-program", None, "cannot find or start a program"),
            ("grep -q fixed app || sleep 60", None, "does not finish"),
            ("true", "grep -q fixed app", "setup fails"),
        ],
    )
    def test_a_run_that_does_not_reach_its_end_is_not_a_failure(self, project, command, install, cause):
        finish(project, command, {"app": "fixed"})

        land(project, workspace=Workspace(install=install), timeout_seconds=4)

        assert f"without the change, it {cause}" in question(project).question.replace(
            "cannot run, because ", ""
        )

    def test_a_broken_setup_is_not_the_authors_fault(self, project):
        finish(project, FIXED, {"app": "fixed"})

        land(project, workspace=Workspace(install="false"))

        assert "setup fails on main" in problem(project, "fix")

    def test_it_runs_again_on_the_files_that_land(self, project):
        changes = {"fix": {"app": "fixed"}, "other": {"later": "broken"}}
        briefs = {"fix": proofs.added_to({}, "! git grep broken"), "other": {}}
        landings.finish(project, changes, briefs=briefs)

        land(project)

        assert "later:broken" in outcome(project, "fix")["why"]
        assert (project.git("show", "main:app"), "later" in files(project)) == ("broken", True)

    def test_the_author_cannot_replace_an_attached_script(self, project):
        script = attachments.file_with("repro.sh", FIXED.encode())
        brief = with_assignment({}, Assignment(proof=Proof("sh repro.sh"), attachments=(script.attachment,)))
        landings.finish(
            project, {"fix": {"app": "inert", "repro.sh": "grep inert app"}}, briefs={"fix": brief}
        )
        attachments.send(project.store, "fix", [script])

        land(project)

        assert "fails (exit code 1) with your change" in outcome(project, "fix")["why"]


def test_it_never_runs_without_a_sandbox(project, tmp_path):
    finish(project, f"touch {tmp_path}/ran", {"app": "fixed"})

    landings.land(project)
    assert "only in a sandbox" in question(project).question
    answer(project, "drop")
    landings.land(project)

    assert ("app" in files(project), (tmp_path / "ran").exists()) == (True, False)


def test_long_texts_fit_a_question_and_the_checkpoint():
    proof = Proof("語" * proofs.COMMAND_CHARS_MAX)
    run = Run(None, "\x01語\n" * 7_000 + "end")

    texts = [
        proof_texts.shows_nothing(proof, run, ["x" * 300] * 99),
        proof_texts.still_fails(proof, run, "x" * 9_000),
    ]
    record = proof_texts.record(proof, run, run)

    assert all(len(text) <= QUESTION_CHARS_MAX and text.endswith("end") for text in texts)
    assert len(msgspec.json.encode(record)) < 2_500
    assert record.output_without.endswith("end")
