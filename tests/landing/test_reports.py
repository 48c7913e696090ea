"""A landing trusts only complete test reports, and excuses only the failures that the target has."""

import sys

import pytest

from tests.landing.gate_questions import MATCHES, answer
from tests.support.team.landings import files, finish, land, outcome

pytestmark = pytest.mark.costly

PYTEST = f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 {sys.executable} -B -m pytest -p no:cacheprovider"
STOPS = """\
def test_other(): pass
def test_stops(subtests):
    for stop in ("cove", "reef"):
        with subtests.test(stop=stop):
            assert stop != open("broken").read().strip()
"""
STOP_AT_FIRST_FAILURE = """\
def pytest_runtest_makereport(item, call):
    if call.excinfo:
        item.session.shouldstop = "a test has failed"
"""


def test_an_unreadable_report_goes_back_although_the_target_fails_too(project):
    cases = '<testcase name="old"><failure/></testcase><testcase name="fine"/>'
    project.commit("old.report", f"<testsuite>{cases}</testsuite>")
    finish(project, {"a": {"new.report": '<testsuite><testcase name="new"><failure>\x1b[31m'}})

    land(project, check="for f in *.report; do cp $f $f.xml; done; false", junit=("*.xml",))

    assert "cannot be read (new.report.xml: it is not valid XML" in outcome(project, "a")["why"]


def test_another_subtest_than_the_known_one_goes_back(project):
    project.commit("test_stops.py", STOPS)
    project.commit("broken", "cove")
    finish(project, {"a": {"broken": "reef"}})

    land(project, check=PYTEST)

    why = outcome(project, "a")["why"]
    assert "in 1 test: test_stops.py::test_stops (stop='reef')" in why
    assert "'reef' != 'reef'" in why


def test_the_question_says_if_a_runner_ignores_the_excuse(project):
    project.commit("test_stops.py", STOPS)
    project.commit("conftest.py", STOP_AT_FIRST_FAILURE)
    project.commit("broken", "cove")
    finish(project, {"a": {"a": "text"}})
    land(project, check=PYTEST)

    assert "The runner cannot continue past them" in answer(project, "a", "allow")
    land(project, check=PYTEST)
    assert "a" in files(project)


def test_a_failure_that_a_known_one_hides_on_the_target_is_known_too(project):
    project.commit("test_a.py", "def test_good(): pass\ndef test_bad(): assert 0\ndef test_worse(): assert 0")
    finish(project, {"a": {"a": "text"}})

    land(project, check=f"{PYTEST} -x")

    assert "while it fails 2 tests" in answer(project, "a", "allow")


def test_a_failure_is_not_flaky_because_a_test_of_the_same_name_passes(project):
    first = '<testsuite name="a"><testcase name="same"><failure/></testcase></testsuite>'
    second = '<testsuite name="b"><testcase name="same"/></testsuite>'
    project.commit("report", second)
    finish(project, {"a": {"report": f"<testsuites>{first}{second}</testsuites>"}})

    land(project, check="cp report report.xml", junit=("*.xml",))

    assert "in 1 test: same" in outcome(project, "a")["why"]


def test_an_unreadable_report_of_the_old_tests_hides_no_weakened_test(project):
    check = f"if {MATCHES}; then cp report a.xml; else echo '<testsuite' > a.xml; fi"
    project.commit("report", '<testsuite><testcase name="value"/></testsuite>')
    project.commit("value", "1")
    project.commit("value.expected", "1")
    finish(project, {"a": {"value": "2", "value.expected": "1\n2"}})

    land(project, check=check, junit=("*.xml",), gates=True)

    assert "value.expected" in outcome(project, "a")["why"]
