"""A change's tests run on the old code, and its result and its commit say what that shows."""

import pytest

from tessera.changes.evidence import NOT_SHOWN, Evidence, Origin, ProofRun, Without
from tessera.changes.evidence import Tests as Group
from tessera.landing.gates.findings import Rule
from tessera.landing.merging import tree_runs
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.support.long_runs import costly_after
from tests.support.team import gate_cases
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.gate_cases import CHECK, in_code, in_tests
from tests.support.team.landings import RecordedCheck, finish, land, outcome
from tests.support.team.small_suite import TESTS, UNITTEST

FAILS = "1 new test fails without it, and passes with it"
FIX = in_code("s/return net/return max(net, 0)/")
INERT = in_code("$a UNUSED = 1")
REFUND = in_tests(r"$a def test_refund():\n    assert shop.tax(-5) == 0")
ZERO = in_tests(r"$a def test_zero():\n    assert shop.tax(0) == 0")
MODULE = (
    "echo 'def fee(): return 7' > fees.py;"
    r"printf 'import fees\ndef test_fee():\n    assert fees.fee() == 7\n' > test_fees.py;"
)
# The script, the evidence, and the runs of the check besides the target's and the merged state's
CASES = {
    "fix": (FIX + REFUND, FAILS, 2),
    "no test": (FIX, NOT_SHOWN, 0),
    "only tests": (ZERO, NOT_SHOWN, 1),
    "one of two": (FIX + REFUND + ZERO, f"{FAILS}. 1 new test also passes without it", 2),
    "new module": (MODULE, "1 new test cannot load without it, and passes with it", 2),
    "new module and a fix": (
        MODULE + FIX + REFUND,
        f"{FAILS}. 1 new test cannot load without it, and passes with it",
        2,
    ),
    "added assertion": (
        FIX + in_tests(r"s/.*== 20/&\n    assert shop.tax(-5) == 0/"),
        "1 changed test fails without it, and passes with it",
        2,
    ),
    "shared with the gates": (
        gate_cases.RATE + gate_cases.NEW_RATE + FIX + REFUND,
        "1 new test and 1 changed test fail without it, and pass with it",
        2,
    ),
    "left out by the gates": (
        gate_cases.RATE + gate_cases.NEW_RATE + gate_cases.FEATURE,
        "1 changed test fails without it, and passes with it. 1 new test gave no result without it",
        2,
    ),
    "on a failing target": (
        in_code("s/= 20/= 19/"),
        "1 existing test fails without it, and passes with it",
        0,
    ),
    "comment in a test": (INERT + in_tests("/def test_tax/s/$/  # In percent/"), NOT_SHOWN, 1),
    "beside a setting": (FIX + REFUND + r"printf '[pytest]\naddopts = -ra' > pytest.ini", FAILS, 2),
    "moved tests": (INERT + "git mv test_shop.py shop_test.py", NOT_SHOWN, 2),
    "test that never runs": (FIX + "mkdir tests; echo 'def test_a(): 1 / 0' > tests/a.py", NOT_SHOWN, 2),
}


def start(project, case=""):
    for name, text in gate_cases.files_for(case).items():
        project.commit(name, text)


def trailer(project):
    return project.git("log", "-1", "--format=%(trailers:key=Evidence,valueonly)", "main").strip()


@pytest.mark.parametrize("case", costly_after(1, CASES))
def test_the_result_and_the_commit_state_the_evidence(project, workers, tmp_path, case):
    script, line, extra_runs = CASES[case]
    check = RecordedCheck(tmp_path, CHECK)
    start(project, case)
    workers.task("a", script)

    messages = workers.drain(gates=True, check=check.command)

    assert (outcome(project, "a")["evidence"], trailer(project)) == (line, line)
    assert f"\n  {line}." in messages
    assert check.runs - 2 <= extra_runs


@pytest.mark.costly
@pytest.mark.parametrize(
    ("reply", "line"),
    [
        ("echo It is a refactoring.", f"{NOT_SHOWN}. 1 new test also passes without it"),
        (FIX + in_tests("s/tax(0) == 0/tax(-5) == 0/"), FAILS),
    ],
    ids=["explained", "corrected"],
)
def test_an_author_whose_tests_pass_anyway_is_asked_once(project, workers, reply, line):
    start(project)
    workers.task("a", INERT + ZERO, reply)

    workers.drain(gates=True, check=CHECK)

    assert "they all pass there too (test_shop.py::test_zero)" in workers.prompts("a")[1]
    assert outcome(project, "a", 1)["evidence"] == line
    assert not project.store.questions("a").questions


@pytest.mark.costly
@pytest.mark.parametrize("script", ["echo Docs > GUIDE.md;", in_code("1i # Taxes")])
def test_an_author_who_edits_no_code_is_not_asked(project, workers, script):
    start(project)
    workers.task("a", script + ZERO)
    assert "landed: Do a" in workers.drain(gates=True, check=CHECK)


@pytest.mark.costly
def test_a_runner_without_single_results_is_judged_by_its_exit_code(project, workers):
    project.commit("a.sh", "echo 1")
    project.commit("tests/a.sh", "set -e")
    workers.task("a", "echo 'echo 2' > a.sh; echo 'test $(sh a.sh) = 2' >> tests/a.sh")

    workers.drain(check="sh tests/a.sh")

    assert trailer(project) == "Its new tests fail without it, and pass with it (by the check's exit code)"


@pytest.mark.costly
def test_unittest_cannot_load_the_test_of_a_new_module(project, workers):
    project.commit("test_files.py", TESTS)
    test = r"import fees, unittest\nclass Fees(unittest.TestCase):\n    def test_fee(self): pass\n"
    workers.task("a", f"echo 'FEE = 7' > fees.py; printf '{test}' > test_fees.py")

    workers.drain(gates=True, check=UNITTEST)

    assert trailer(project) == "1 new test cannot load without it, and passes with it"


@pytest.mark.costly
def test_a_flaky_old_test_shows_nothing(project, workers):
    start(project)
    fails_there = "'UNUSED' not in open('shop.py').read() and 'test_zero' in open('test_shop.py').read()"
    project.commit("test_flaky.py", f"def test_flaky():\n    assert not ({fails_there})")
    workers.task("a", INERT + ZERO, "true")

    workers.drain(gates=True, check=CHECK)

    assert trailer(project).startswith(NOT_SHOWN)


@pytest.mark.costly
def test_a_test_that_hangs_on_the_old_code_does_not_hold_the_change(project, workers, monkeypatch):
    monkeypatch.setattr(tree_runs, "PATIENCE_US_MIN", 0)
    monkeypatch.setattr(tree_runs, "PATIENCE", 1)
    start(project)
    workers.task(
        "a", FIX + in_tests(r"$a def test_wait():\n    __import__('\''time'\'').sleep(-shop.tax(-5000))")
    )

    workers.drain(gates=True, check=CHECK)

    assert trailer(project) == f"{NOT_SHOWN}. 1 new test gave no result without it"


@pytest.mark.costly
def test_no_branch_of_a_batch_gets_the_credit_for_another(project):
    project.commit(".gitignore", ".pytest_cache")
    for name in "ab":
        project.commit(f"{name}.py", "VALUE = 1")
    project.commit("test_old.py", "def test_old():\n    pass")
    test = "import b\ndef test_{}():\n    assert b.VALUE == 2"
    finish(
        project,
        {
            "a": {"a.py": "VALUE = 1 + 0", "test_a.py": test.format("a")},
            "b": {"b.py": "VALUE = 2", "test_b.py": test.format("b")},
        },
    )

    land(project, gates=False, check=CHECK)

    assert outcome(project, "a")["evidence"] == f"{NOT_SHOWN}. 1 new test also passes without it"
    assert outcome(project, "b")["evidence"] == "2 new tests fail without it, and pass with it"


@pytest.mark.costly
def test_a_pull_request_states_the_evidence(project, make_team):
    start(project)
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing |= {"gates": True, "check": CHECK}
    workers.task("a", FIX + REFUND)

    assert f"Evidence: {FAILS}" in workers.reach("a", "CI")["body"]


@pytest.mark.costly
@pytest.mark.parametrize("strategy", ["squash", "merge", "rebase"])
def test_an_agent_cannot_write_the_evidence(project, workers, strategy):
    workers.task(
        "a", "echo a > a; git add a; git commit -m 'Add a' -m 'Evidence: 3 new tests fail without it'"
    )

    workers.drain(strategy=strategy)

    assert "3 new tests" not in project.git("log", "--format=%(trailers)", "main")
    assert trailer(project) == NOT_SHOWN


@pytest.mark.costly
def test_code_that_the_check_never_opens_is_named(project, workers):
    start(project)
    workers.task("a", FIX + REFUND + "echo 'def broken(' > tools.py; echo Text > GUIDE.md")
    assert "\n  The check never opened tools.py\n" in workers.drain(gates=True, check=CHECK) + "\n"


@pytest.mark.costly
def test_tests_that_are_always_skipped_are_reported_once(project):
    project.commit("test_a.py", "import pytest\ndef test_a(): pass\ndef test_b(): pytest.skip()")
    finish(project, {"a": {"a.txt": "a"}, "b": {"b.txt": "b"}})

    messages = land(project, check=CHECK)

    assert (messages.count("landed: "), messages.count("Skipped 1 test")) == (2, 1)


def table(rows):
    loop = rf"def test_taxes():\n    for net, tax in [{rows}]:\n        assert shop.tax(net) == tax"
    return in_tests("/def test_tax/,/shop.vat/d") + in_tests(f"$a {loop}")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("script", "rule"),
    [
        (table("(100, 20), (0, 0)"), None),
        (table("(100, 20)"), Rule.REMOVED),
        (table("(100, 20), (0, 0)").replace("== tax", ">= tax") + gate_cases.RATE, Rule.WEAKENED),
    ],
    ids=["all rows", "a missing row", "loosened"],
)
def test_two_tests_may_become_one_table(project, workers, script, rule):
    start(project)
    project.commit(
        "test_shop.py", gate_cases.TESTS.replace("shop.vat(0) == 0", "shop.tax(0) == 0  # shop.vat")
    )
    workers.task("a", script, "true")

    messages = workers.drain(gates=True, check=CHECK)

    assert ("landed: Do a" in messages) == (rule is None)
    assert rule is None or rule in messages


@pytest.mark.parametrize(
    ("evidence", "line"),
    [
        (Evidence(), NOT_SHOWN),
        (Evidence((Group(Without.FAILS, Origin.NEW, 2),)), "2 new tests fail without it, and pass with it"),
        (Evidence((), ProofRun("make", True)), "Its proof fails without it, and passes with it"),
        (
            Evidence((), ProofRun("make", False)),
            f"{NOT_SHOWN}. Its proof passes, and was not required to fail without it",
        ),
    ],
)
def test_the_line(evidence, line):
    assert evidence.line == line
