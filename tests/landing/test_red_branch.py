"""A landing knows the check's tests: which fail already, which are flaky, and which never ran."""

import pytest

from tessera.landing.merging import branch_check
from tessera.repository import blockers
from tests.landing.gate_questions import answer
from tests.support.team.landings import QUEUE, RecordedCheck, files, finish, land, lander, outcome, problem
from tests.support.team.small_suite import NEW, OLD, TESTS, UNITTEST
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly

PASSES_AND_THEN_FAILS = f"mv new away; {UNITTEST}; mv away new; {UNITTEST} | cat"


@pytest.fixture
def red(project):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    return project


def test_one_agreement_lands_every_change_that_adds_no_failure(red, tmp_path):
    check = RecordedCheck(tmp_path, UNITTEST)
    finish(red, {"a": {"a": "text"}, "b": {"b": "text"}})
    land(red, check=check.command)
    assert not {"a", "b"} & files(red)

    asked = answer(red, "a", "allow")
    messages = land(red, check=check.command)

    assert f"while it fails 1 test: {OLD}?" in asked
    assert "2 passed, 1 failed" in asked
    assert f"No protection, because they already failed on main, from 1 test: {OLD}" in messages
    runs = check.runs
    finish(red, {"c": {"c": "text"}})
    land(red, check=check.command)
    assert {"a", "b", "c"} <= files(red)
    assert check.runs == runs + 2  # the target is checked again


def test_a_refusal_lands_nothing(red):
    finish(red, {"a": {"a": "text"}})
    land(red, check=UNITTEST)
    answer(red, "a", "refuse")

    assert "will not land" in land(red, check=UNITTEST)
    assert "a" not in files(red)


def test_a_new_failure_goes_back_and_is_named_first(red):
    finish(red, {"a": {"new": "text"}})

    land(red, check=UNITTEST)

    first, *_, last = outcome(red, "a")["why"].splitlines()
    assert first.endswith(f"fails on the merged state, in 1 test: {NEW}")
    assert last == "Other tests (1) already fail without this change. Leave them alone."


def test_a_test_that_was_fixed_protects_again(red):
    finish(red, {"a": {"a": "text"}})
    land(red, check=UNITTEST)
    answer(red, "a", "allow")
    land(red, check=UNITTEST)
    red.git("rm", "--quiet", "old")
    red.git("commit", "--quiet", "-m", "Fix the test")
    finish(red, {"b": {"old": "text"}})

    land(red, check=UNITTEST)

    assert OLD in outcome(red, "b")["why"]


def test_steps_after_a_known_failure_still_run(red):
    check = f"{UNITTEST} && test ! -e lint"
    finish(red, {"a": {"lint": "text"}})

    land(red, check=check)

    assert outcome(red, "a")["why"].startswith(f"`{check}` fails on the merged state:")


def test_a_step_that_fails_on_the_target_too_blocks(red):
    finish(red, {"a": {"a": "text"}})

    land(red, check=f"{UNITTEST} && false")

    assert "even without this branch" in problem(red, "a")


def test_an_agreement_names_the_steps_that_another_runner_never_reaches(project):
    cases = '<testcase name="old"><failure/></testcase><testcase name="fine"/>'
    project.commit("Makefile", "test:\n\tcp results report.xml; false\n\t./lint\n")
    project.commit("results", f"<testsuite>{cases}</testsuite>")
    settings = {"check": "make test", "junit": ("*.xml",)}
    finish(project, {"a": {"a": "text"}})
    land(project, **settings)

    assert "./lint" in answer(project, "a", "allow")
    assert "Did not run past those failures" in land(project, **settings)
    assert "a" in files(project)

    crashed = '<testsuite><testcase name="old"><failure/></testcase><testcase name="first"/></testsuite>'
    finish(project, {"b": {"results": crashed}})
    land(project, **settings)
    assert outcome(project, "b")["sent_back"]


def test_the_users_words_reach_the_agent_without_another_run(project, tmp_path):
    check = RecordedCheck(tmp_path, "false")
    finish(project, {"a": {"a": "text"}})
    with lander(project, check=check.command):
        until(lambda: check.runs == 4, "one rerun of the branch, and one of the target")
    words = 'Known failures. "Ignore" them and land it.'
    answer(project, "a", words)

    land(project, check=check.command)

    why = outcome(project, "a")["why"]
    assert why.endswith(f"has answered: {words}")
    assert "The check also fails without your change. Fix only what your change has caused" in why
    assert check.runs == 4


@pytest.mark.parametrize("command", [f"{UNITTEST}; true", f"{UNITTEST} | cat", PASSES_AND_THEN_FAILS])
def test_a_hidden_exit_code_hides_no_failed_test(project, command):
    project.commit("test_files.py", TESTS)
    finish(project, {"a": {"new": "text"}})

    land(project, check=command)

    assert NEW in outcome(project, "a")["why"]


def test_a_runner_that_skips_everything_has_not_passed(project):
    project.commit("test_files.py", TESTS.replace("class", "@unittest.skip('no samples')\nclass"))
    finish(project, {"a": {"a": "text"}})

    land(project, check=UNITTEST)

    assert "runs no test (3 skipped) on main" in problem(project, "a")


@pytest.mark.parametrize("command", [UNITTEST, f"{UNITTEST} || {UNITTEST}"])
def test_a_flaky_test_is_named(project, tmp_path, command):
    flaky = f"    def test_flaky(self): assert not os.path.exists('a') or os.system('mkdir {tmp_path}/ran')\n"
    project.commit("test_files.py", TESTS + flaky)
    finish(project, {"a": {"a": "text"}})

    messages = land(project, check=command)

    assert "the same files failed and then passed: test_files.py::Files::test_flaky" in messages
    assert "a" in files(project)


def test_a_silent_check_is_flagged_until_it_continues(project, tmp_path, monkeypatch):
    monkeypatch.setattr(branch_check, "SILENT_SECONDS_MAX", 0.2)
    monkeypatch.setattr(branch_check, "SILENCE_POLL_SECONDS", 0.1)
    finish(project, {"a": {"a": "text"}})

    with lander(project, check=f"until test -e {tmp_path}/go; do sleep 0.1; done"):
        (flag,) = until(lambda: list(blockers.all_open_questions(project.store, QUEUE)), "the flag")
        (tmp_path / "go").touch()
        until(lambda: project.outputs("a"), "the branch to land")

    assert "Do a: its check has printed nothing" in flag.question
    assert project.store.question(flag.question_id).withdrawn_at


def test_files_that_wait_for_the_checkout_are_checked_once(project, tmp_path):
    lock = project.path / ".git/index.lock"
    check = RecordedCheck(tmp_path, f"touch {lock}")
    finish(project, {"a": {"a": "text"}})
    land(project, check=check.command)
    land(project, check=check.command)
    lock.unlink()

    land(project, check=check.command)

    assert (files(project), check.runs) == ({"a"}, 1)


@pytest.fixture
def mixed(project):
    for name, text in {
        "package.json": "{}",
        "backend/requirements.txt": "",
        "backend/test_files.py": TESTS,
        "backend/tests/fixtures/package.json": "{}",
        "tools/requirements.txt": "",
        "tools/test_files.py": TESTS,
        "untested/requirements.txt": "",
    }.items():
        project.commit(name, text)
    return project


def test_one_part_hides_no_failure_of_another(mixed):
    finish(mixed, {"a": {"backend/new": "text", "tools/old": "text"}})

    land(mixed, check={"backend": UNITTEST, "tools": UNITTEST})

    assert f"in 2 tests: backend/{NEW}, tools/{OLD}\n" in outcome(mixed, "a")["why"]


@pytest.mark.parametrize("check", ["exit 0", {"tools": UNITTEST}, f"cd tools && {UNITTEST}"])
def test_a_change_to_a_project_whose_tests_did_not_run_waits(mixed, check):
    others = {"untested/code.py": "text", "backend/README.md": "text", "page.js": "text"}
    finish(mixed, {"a": {"backend/code.py": "text"}, "b": others})

    land(mixed, check=check)

    assert outcome(mixed, "b")["landed"]
    assert "It changes the Python project in backend, whose tests did not run" in answer(mixed, "a", "allow")
    assert "Unchecked, because none of its tests ran" in land(mixed, check=check)
    assert outcome(mixed, "a")["landed"]


@pytest.mark.parametrize("command", [UNITTEST, "true", "exit 0"])
def test_a_project_with_its_own_part_does_not_wait(mixed, command):
    finish(mixed, {"a": {"backend/code.py": "text"}})

    land(mixed, check={"tools": UNITTEST, "backend": command})

    assert outcome(mixed, "a")["landed"]
