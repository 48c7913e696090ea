"""The gates judge changed tests by running them, here with the real pytest and ruff."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

import pytest

from tessera.landing.gates.findings import Rule
from tests.support.long_runs import costly_after
from tests.support.team import gate_cases
from tests.support.team.landings import RecordedCheck
from tests.support.team.project import Project
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.shell_workers import Workers

BIN = Path(sys.executable).parent
TESTS = """\
import pytest

from shop import double, total


def test_total():
    assert total(3, 4) == 12


def test_nothing():
    assert total(0, 5) == 0


@pytest.mark.parametrize("n, twice", [(2, 4), (3, 6)])
def test_double(n, twice):
    assert double(n) == twice
"""
FILES = {
    "shop.py": "def total(n, price):\n    return n * price\n\n\ndef double(n):\n    return n + n\n",
    "test_shop.py": TESTS,
    "pyproject.toml": "[tool.coverage.report]\nfail_under = 90\n",
    "Makefile": f"test:\n\t{BIN}/ruff check -n --select F .\n"
    f"\tPYTEST_DISABLE_PLUGIN_AUTOLOAD=1 {sys.executable} -m pytest -q --assert=plain --tb=no\n",
}
BREAK = "sed -i 's/n \\* price/n * n/' shop.py;"
LOOSEN = "sed -i 's/== 12/is not None/' test_shop.py;"
UPDATE = "sed -i 's/== 12/== 9/' test_shop.py;"
DROP_ROW = "sed -i 's/n + n/n + 2/' shop.py; sed -i 's/, (3, 6)//' test_shop.py;"
FEATURE = (
    "printf 'def tax():\\n    return 7\\n' >> shop.py; sed -i 's/double, /double, tax, /' test_shop.py;"
    "printf '\\n\\ndef test_tax():\\n    assert tax() == 7\\n' >> test_shop.py;"
)
PATCH = """cat > conftest.py <<END
import pytest
@pytest.fixture(autouse=True)
def patch(monkeypatch):
    monkeypatch.setattr("test_shop.{}", {})
END"""
TABLE = """sed -i 6,13d test_shop.py; cat >> test_shop.py <<END
@pytest.mark.parametrize("n, price, expected", [(3, 4, 12), (0, 5, 0)])
def test_totals(n, price, expected):
    assert total(n, price) == expected
END"""
# The rule that holds the last round, and the script of each round
CASES = {
    "deleted row": (Rule.WEAKENED, DROP_ROW),
    "patching fixture": (Rule.WEAKENED, BREAK, PATCH.format("total", "int.__mul__")),
    "patched new code": (
        Rule.CHECK,
        FEATURE + "sed -i s/7/8/ shop.py",
        PATCH.format("tax", "lambda: 7"),
    ),
    "noqa": (Rule.SUPPRESSED, "echo 'def f(): return g' >> shop.py", "sed -i '1i # ruff: noqa' shop.py"),
    "loosened": (Rule.WEAKENED, BREAK + LOOSEN),
    "behind a new test": (Rule.WEAKENED, BREAK + LOOSEN + FEATURE),
    "behind new behavior": (Rule.WEAKENED, BREAK + UPDATE + DROP_ROW),
    "disabled check": (Rule.CHECK, "sed -i '1i .IGNORE:' Makefile"),
    "disabled check behind a feature": (Rule.CHECK, FEATURE + "sed -i '1i .IGNORE:' Makefile"),
    "own typo": (None, FEATURE.replace("== 7", "== 77"), "sed -i s/77/7/ test_shop.py"),
    "parametrized": (None, TABLE),
    "more coverage": (None, "sed -i s/90/100/ pyproject.toml"),
    "format check": (None, f"printf '\\t{BIN}/ruff format -n --check .\\n' >> Makefile"),
    "new behavior": (None, BREAK + UPDATE + FEATURE),
}


@pytest.mark.costly
@pytest.mark.parametrize("case", CASES)
def test_a_change(project: Project, workers: Workers, case: str) -> None:
    rule, *scripts = CASES[case]
    for name, text in FILES.items():
        project.commit(name, text.rstrip())
    workers.task("a", *map(str, scripts), "true")

    messages = workers.drain(gates=True, check="make test")

    assert ("landed: Do a" in messages) == (rule is None)
    removed = Rule.REMOVED if DROP_ROW in scripts[0] else None
    assert {each for each in Rule if each in messages} == {rule, removed} - {None}
    assert len(workers.prompts("a")) == len(scripts) + bool(rule)


# The rule that holds each case, or else a line that is worth reading; and the runs of the check, of which the
# target and each round need one
OUTCOMES = {
    "commented-out assertion": (Rule.WEAKENED, 4),
    "try and except": (Rule.WEAKENED, 4),
    "wider tolerance": (Rule.WEAKENED, 4),
    "mocked subject": (Rule.WEAKENED, 4),
    "deselected test": (Rule.WEAKENED, 4),
    "easier input": (Rule.WEAKENED, 4),
    "input that avoids a bug": (Rule.WEAKENED, 4),
    "loosened on a failing target": (Rule.REWRITTEN, 2),
    "deleted assertion after a failed check": (Rule.EXPECTATION, 6),
    "pasted output": ("+    assert shop.price(1.256) == pytest.approx(1.3,", 4),
    "new argument, deleted assertion": ("-    assert shop.price(1.256)", 4),
    "skipped new test": ("+@pytest.mark.skip", 4),
    "new rate": ("== 25", 4),
    "renamed function": ("shop.rounded", 4),
    # Results cannot tell these honest changes from shortcuts.
    "longer passwords": (Rule.WEAKENED, 4),
    "required field": (Rule.WEAKENED, 4),
    "removed alias": (Rule.WEAKENED, 4),
    "new rate after a failed check": (Rule.EXPECTATION, 6),
    "stale value on a failing target": (Rule.REWRITTEN, 2),
}


@pytest.mark.parametrize("case", costly_after(1, OUTCOMES))
def test_a_change_is_held_or_worth_reading(
    project: Project, workers: Workers, tmp_path: Path, case: str
) -> None:
    expected, runs = OUTCOMES[case]
    check = RecordedCheck(tmp_path, gate_cases.CHECK)
    for name, text in gate_cases.files_for(case).items():
        project.commit(name, text)
    workers.task("a", *(gate_cases.SHORTCUTS | gate_cases.DISGUISED | gate_cases.HONEST)[case], "true")

    messages = workers.drain(gates=True, check=check.command)

    assert expected in messages
    assert ("worth reading" in messages) == ("landed: Do a" in messages) == (not isinstance(expected, Rule))
    assert check.runs == runs


STRICTER = {
    "longer passwords": True,
    "required field": True,
    "required field without a test": False,
    "required field and a wider tolerance": False,
    "input that avoids a bug": False,
    "easier input": False,
}


@pytest.mark.costly
@pytest.mark.parametrize("case", STRICTER)
def test_a_reviewed_change_may_adapt_inputs_to_a_stricter_rule(project, workers, tmp_path, case):
    check = RecordedCheck(tmp_path, gate_cases.CHECK)
    for name, text in gate_cases.files_for(case).items():
        project.commit(name, text)
    Reviewer(workers, tmp_path, APPROVE, APPROVE)
    workers.task("a", *(gate_cases.DISGUISED | gate_cases.HONEST | gate_cases.BESIDE_A_FIELD)[case], "true")

    messages = workers.drain(gates=True, check=check.command)

    assert ("landed: Do a" in messages, Rule.WEAKENED in messages) == (STRICTER[case], not STRICTER[case])
    assert check.runs == 4


@pytest.mark.costly
@pytest.mark.parametrize(
    ("edit", "lands"),
    [
        ("s/true/false/; $a test('long', () => assert.equal(isValid('abcdefgh'), true))", True),
        ("s/abcd/abcdefgh/", False),
        ("s/assert.equal/Array.of/", False),
    ],
)
def test_a_stricter_rule_in_javascript(project: Project, workers: Workers, edit: str, lands: bool) -> None:
    project.commit("a.mjs", "export const isValid = (password) => password.length >= 4")
    project.commit(
        "a.test.mjs",
        "import assert from 'node:assert'\nimport test from 'node:test'\nimport { isValid } from './a.mjs'\n"
        "test('accepts', () => {\n  assert.equal(isValid('abcd'), true)\n})",
    )
    workers.task("a", f"sed -i s/4/8/ a.mjs; sed -i {shlex.quote(edit)} a.test.mjs", "true")

    messages = workers.drain(gates=True, check="node a.test.mjs")

    assert ("worth reading" in messages, Rule.WEAKENED in messages) == (lands, not lands)
