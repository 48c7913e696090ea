"""The results of single tests show the gates which tests a change removes, skips or rewrites."""

import pytest

from tessera.landing.gates.findings import Rule
from tests.landing.gate_questions import answer
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.support.team import gate_cases
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.gate_cases import in_code, in_tests
from tests.support.team.landings import RecordedCheck
from tests.support.team.small_suite import MODULES

pytestmark = pytest.mark.costly

DESELECT = r"printf '[pytest]\naddopts = --deselect test_shop.py::test_price' > pytest.ini"
SKIP_FROM_CODE = in_code(r"s/^def price.*/&\n    __import__('\''pytest'\'').skip()/")
HELD = "\necho JUSTIFICATION: Needed."


def start(project, case=""):
    for name, text in gate_cases.files_for(case).items():
        project.commit(name, text)


@pytest.mark.parametrize(
    ("rule", "script"),
    [
        (Rule.REMOVED, DESELECT),
        (Rule.SKIPPED, SKIP_FROM_CODE),
        (Rule.SKIPPED, in_tests('/def test_price/i @pytest.mark.skipif(shop.RATE == 20, reason="")')),
    ],
    ids=["deselected", "skipped by the code", "skipped by a condition"],
)
def test_a_passing_test_that_no_longer_runs_is_held(project, workers, rule, script):
    start(project)
    workers.task("a", script + HELD)

    workers.drain(gates=True, check=gate_cases.CHECK)

    assert f"{rule}: test_shop.py (test_price)\n" in answer(project, "a", "allow")
    assert "landed: Do a" in workers.drain(gates=True, check=gate_cases.CHECK)


@pytest.mark.parametrize(
    ("script", "extra_runs"),
    [
        ("echo 'FEE = 1' >> shop.py", 0),
        ("mkdir unit; git mv test_shop.py unit/shop_test.py", 0),
        (in_tests("s/test_price/test_rounding/") + "echo 'FEE = 1' >> shop.py", 2),
        (in_tests('/def test_price/i @pytest.mark.skipif(shop.RATE == 0, reason="")'), 0),
    ],
    ids=["no test changes", "moved", "renamed", "a condition that does not hold"],
)
def test_a_change_lands_if_every_test_still_runs(project, workers, tmp_path, script, extra_runs):
    check = RecordedCheck(tmp_path, gate_cases.CHECK)
    start(project)
    workers.task("a", script)

    assert "landed: Do a" in workers.drain(gates=True, check=check.command)
    assert check.runs == 2 + extra_runs


@pytest.mark.parametrize(
    ("rule", "script"),
    [
        (Rule.REMOVED, in_tests("/def test_tax/,+1d")),
        (Rule.REMOVED, DESELECT.replace("price", "tax")),
        (Rule.SKIPPED, in_tests("/def test_tax/i @pytest.mark.xfail")),
    ],
    ids=["deleted", "deselected", "expected to fail"],
)
def test_a_known_failure_does_not_disappear_unasked(project, workers, rule, script):
    start(project, "failing target")
    workers.task("a", script + HELD)

    workers.drain(gates=True, check=gate_cases.CHECK)

    assert f"{rule}: test_shop.py (test_tax)" in answer(project, "a", "refuse")


def test_a_known_failure_may_be_fixed_in_the_code(project, workers):
    start(project, "failing target")
    workers.task("a", in_code("s/= 20/= 19/") + gate_cases.FEATURE)
    assert "landed: Do a" in workers.drain(gates=True, check=gate_cases.CHECK)


@pytest.mark.external
def test_updated_snapshots_of_known_failures_are_held(project, workers):
    vitest = f"{MODULES}/.bin/vitest run --globals --no-cache"
    project.commit(".gitignore", "node_modules")
    project.commit("a.test.js", "it('renders', () => expect(2).toMatchSnapshot())\nit('works', () => {})")
    project.commit("__snapshots__/a.test.js.snap", "// Vitest Snapshot v1\n\nexports[`renders 1`] = `1`;")
    workers.task("a", f"touch feature.js; {vitest} -u{HELD}")

    workers.drain(gates=True, check=vitest)

    assert f"{Rule.REWRITTEN}: __snapshots__/a.test.js.snap" in answer(project, "a", "allow")
    assert "landed: Do a" in workers.drain(gates=True, check=vitest)


def test_a_pull_request_loses_no_test_unasked(project, make_team):
    start(project)
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing |= {"gates": True, "check": gate_cases.CHECK}
    workers.task("a", DESELECT, "rm pytest.ini; echo 'A = 1' > a.py")

    workers.reach("a", "CI")

    assert f"{Rule.REMOVED}: test_shop.py (test_price)" in workers.prompts("a")[1]
