"""A lead and its agents hear what the check has shown, and the suite runs no more often than it must."""

import pytest

from tests.support.team.landings import RecordedCheck
from tests.support.team.small_suite import NEW, OLD, TESTS, UNITTEST
from tests.support.team.started_team import ASKS, question_id

pytestmark = pytest.mark.costly


def test_a_fix_on_a_red_branch_needs_one_run_and_one_of_the_target(team, project, tmp_path):
    project.commit("test_files.py", TESTS + "    def test_later(self): self.skipTest('no samples')\n")
    project.commit("old", "text")
    check = RecordedCheck(tmp_path, UNITTEST)
    team.set_up(landing={"check": check.command, "gates": True})
    lead = team.lead()

    task_id = lead.change("write fix text", "prompt")
    asked = lead.until(task_id, ASKS)
    project.run("answer", question_id(asked), "allow")
    result = lead.result(task_id)

    assert OLD in asked
    assert "` except for known failures: 2 passed, 1 failed, 1 skipped." in result
    assert f"No protection, because they already failed on main, from 1 test: {OLD}" in result
    assert "Skipped 1 test: test_files.py::Files::test_later" in result
    assert f"Without your change, the check fails in 1 test: {OLD}" in result, "the agent's prompt"
    assert check.runs == 3  # the verification, the change, and the target again


@pytest.mark.parametrize("test", [UNITTEST, "test ! -e new"], ids=["tests", "exit code"])
def test_a_change_that_always_fails_needs_few_runs(team, project, tmp_path, test):
    project.commit("test_files.py", TESTS)
    check = RecordedCheck(tmp_path, test)
    team.set_up(landing={"check": check.command, "gates": True})
    lead = team.lead()

    result = lead.result(lead.change("sh date +%N >> new"))

    assert "sent back to an agent 5 times" in result
    assert (NEW in result) == (test == UNITTEST)
    assert check.runs <= 10


def test_the_lead_hears_of_a_flaky_check(team, tmp_path):
    team.set_up(landing={"check": f"test ! -e a || ! mkdir {tmp_path}/failed"})
    lead = team.lead()

    result = lead.result(lead.change("write a text"))

    assert "gave no results for single tests, so its exit code decided" in result
    assert "Flaky, because the same files failed and then passed" in result


def test_the_lead_hears_of_a_check_that_keeps_hanging(team):
    team.set_up(landing={"check": "test ! -e a || sleep 600", "timeout_seconds": 3})
    lead = team.lead()

    status = lead.until(lead.change("write a text"), "is blocked")

    assert "does not finish within 3 seconds on the merged state" in status
    assert "call answer with only question_id" in status


def test_what_only_ci_runs_is_shown_at_set_up_and_once_in_a_job(team, project):
    steps = "[{run: make test}, {run: test -e Makefile}, {run: cargo test --all-features}]"
    project.commit(".github/workflows/ci.yml", f"on: push\njobs: {{test: {{steps: {steps}}}}}")
    project.commit("Makefile", "test:\n\t@test -e Makefile")

    printed = team.set_up(landing={"check": "make test"})
    lead = team.lead()
    first, second = [lead.result(lead.change(f"write {name} text")) for name in "ab"]

    assert "omits:    cargo test --all-features. Add" in printed
    assert "which the check does not cover. Tell the user:\n> cargo test --all-features" in first
    assert "> test -e" not in first
    assert "It passed the check" in second
    assert "all-features" not in second


def test_the_lead_hears_the_evidence_of_each_change_and_the_skipped_tests_once(team, project):
    project.commit("test_files.py", TESTS + "    def test_later(self): self.skipTest('no samples')\n")
    team.set_up(landing={"check": UNITTEST})
    lead = team.lead()
    test = "    def test_fix(self): open('fix').close()"

    first = lead.result(lead.change("write fix text", f'sh echo "{test}" >> test_files.py'))
    second = lead.result(lead.change("write other text"))

    assert "Evidence: 1 new test fails without it, and passes with it." in first
    assert "Evidence: No test shows this change." in second
    assert ("Skipped 1 test" in first, "Skipped 1 test" in second) == (True, False)
