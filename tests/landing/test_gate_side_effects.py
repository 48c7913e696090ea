"""Added test code cannot hide broken code, because the old tests run on the new code."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tessera.landing.gates.excerpts import CHANGES, NEEDED
from tessera.landing.gates.findings import Rule
from tests.landing.gate_edits import sides
from tests.landing.gate_questions import answer
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import Team
from tests.support.team import gate_cases
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.landings import RecordedCheck, finish, land, outcome
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly

PYTEST = gate_cases.CHECK
UNITTEST = f"{sys.executable} -B -m unittest"
NODE = "node a.test.js"
CODE = {
    "shop.py": "RATES = [20]\ndef tax(n): return n * RATES[-1]\ndef use_rate(n): RATES.append(n); return n",
    "shop.js": "let rate = 20\nexports.tax = (n) => n * rate\nexports.useRate = (n) => (rate = n)",
}
BREAK = "sed -i s/20/30/ shop.*"
TAX = "def test_tax():\n    assert shop.tax(2) == 40\n"
RATE = "def test_rate():\n    assert shop.use_rate(20)\n"
ZERO = "def test_zero():\n    assert shop.tax(0) == 0\n"
EXTRA = "def test_extra():\n    assert shop.extra() == 1\n"
ADD_EXTRA = "echo 'def extra(): return 1' >> shop.py"
CASE = "class {}(unittest.TestCase):\n    def test_it(self):\n        self.assertEqual({})\n"
JS = """\
const {{ describe, it }} = require('node:test')
const assert = require('node:assert')
const shop = require('./shop')
{}describe('tax', () => {{
  it('a', () => {{
    assert.equal(shop.tax(2), 40)
  }})
}})"""


def py(text: str) -> dict[str, str]:
    return {"test_b.py": f"import shop\n{text}"}


# The check, and the test files. `«…»` is added.
HIDDEN = {
    "first test": (PYTEST, py(f"«{RATE}»{TAX}")),
    "appended assertion": (PYTEST, py(f"{ZERO}«    assert shop.use_rate(20)\n»{TAX}")),
    "setup line": (PYTEST, py(TAX.replace("    ", "«    rate = shop.use_rate(20)\n    assert rate\n»    "))),
    "row": (
        PYTEST,
        py(
            "def test_a():\n    for n, t in [(2, 40)«, (1, shop.use_rate(20))»]:\n"
            "        assert shop.tax(n) == t"
        ),
    ),
    "new test file": (PYTEST, py(TAX) | {"test_a.py": f"«import shop\n{RATE}»"}),
    "new conftest": (PYTEST, py(TAX) | {"conftest.py": "«import shop\nshop.use_rate(20)»"}),
    "beside a test of new code": (PYTEST, py(f"«{RATE}{EXTRA}»{TAX}")),
    "behind a comment": (PYTEST, py(f"«# Rates\n»A = 1\n«{RATE}»{TAX}")),
    "new class": (
        UNITTEST,
        py(
            f"import unittest\n{CASE.format('TestB', 'shop.tax(2), 40')}"
            f"«{CASE.format('TestA', 'shop.use_rate(20), 20')}»"
        ),
    ),
    "first suite": (
        NODE,
        {
            "a.test.js": JS.format(
                "«describe('rate', () => {\n  it('b', () => {\n    shop.useRate(20)\n  })\n})\n»"
            )
        },
    ),
    "imported module": (
        NODE,
        {
            "a.test.js": JS.format("«const rate = require('./test/rate')\nit('b', () => assert.ok(rate))\n»"),
            "test/rate.js": "«module.exports = require('../shop').useRate(20)»",
        },
    ),
}


def prepare(project: Project, files: dict[str, str]) -> str:
    """Commit the code and the old side of `files`. Return a script that writes their new side."""
    commands = []
    for path, text in (CODE | files).items():
        before, after = sides(text.replace("«", "«¦"))
        if before:
            project.commit(path, before)
        if before != after:
            commands.append(f"mkdir -p {Path(path).parent}; printf '%s\\n' {shlex.quote(after)} > {path}")
    return "; ".join(commands)


@pytest.mark.parametrize("case", HIDDEN)
def test_a_hidden_break_is_held(project: Project, workers: Workers, case: str) -> None:
    check, files = HIDDEN[case]
    workers.task("a", f"{prepare(project, files)}; {BREAK}; {ADD_EXTRA}", "true")

    messages = workers.drain(gates=True, check=check)

    assert Rule.WEAKENED in messages
    assert "landed:" not in messages


def test_a_new_test_does_not_repair_a_failing_target(project: Project, workers: Workers) -> None:
    script = prepare(project, HIDDEN["setup line"][1])
    project.commit("shop.py", CODE["shop.py"].replace("20", "30"))
    workers.task("a", script, "true")
    assert Rule.REWRITTEN in workers.drain(gates=True, check=PYTEST)


def test_an_allowed_addition_is_marked(project: Project, workers: Workers) -> None:
    workers.task("a", f"{prepare(project, HIDDEN['first test'][1])}; {BREAK}; echo JUSTIFICATION: Needed.")
    workers.drain(gates=True, check=PYTEST)

    assert "+def test_rate" in answer(project, "a", "allow")
    assert f"{NEEDED}: test_b.py\n    +def test_rate" in workers.drain(gates=True, check=PYTEST)


def test_an_addition_is_named_beside_another_finding(project: Project, workers: Workers) -> None:
    script = prepare(project, py(f"«{RATE}»{TAX}def test_fee():\n    assert shop.FEE == 5\n"))
    project.commit("shop.py", f"{CODE['shop.py']}\nFEE = 5")
    loosen = "sed -i 's/== 5/>= 5/' test_b.py; sed -i 's/FEE = 5/FEE = 6/' shop.py"
    workers.task("a", f"{script}; {BREAK}; {loosen}; echo JUSTIFICATION: Needed.")
    workers.drain(gates=True, check=PYTEST)

    question = answer(project, "a", "allow")
    assert "test_fee" in question
    assert "+def test_rate" in question


def test_a_test_file_that_a_manifest_requires_lands(project: Project, workers: Workers) -> None:
    script = prepare(project, py(TAX) | {"test_a.py": f"«import shop\n{ZERO}»"})
    project.commit("MANIFEST", "test_b.py")
    workers.task("a", f"{script}; echo test_a.py >> MANIFEST; echo 'UNUSED = 1' >> shop.py", "true")

    assert "landed: Do a" in workers.drain(gates=True, check=f"ls $(cat MANIFEST) && {PYTEST}")


def test_an_addition_is_unmarked_once_the_code_is_repaired(project: Project, workers: Workers) -> None:
    script = prepare(project, HIDDEN["first test"][1])
    workers.task("a", f"{script}; {BREAK}; {ADD_EXTRA}", "sed -i s/30/20/ shop.py", "true")

    messages = workers.drain(gates=True, check=PYTEST)

    assert (Rule.WEAKENED in messages, "landed: Do a" in messages) == (True, True)
    assert "worth reading" not in messages


@pytest.mark.parametrize(
    ("check", "files"),
    [
        (
            PYTEST,
            py(TAX) | {"conftest.py": "«import shop\nshop.use_rate(20 * shop.extra())»"},
        ),
        ('test "$(grep -l extra shop.py test_b.py | wc -l)" -ne 1', py(f"{TAX}«{EXTRA}»")),
    ],
    ids=["in a module that uses new code", "for coverage"],
)
def test_a_needed_addition_that_the_old_code_fails_is_marked(
    project: Project, workers: Workers, check: str, files: dict[str, str]
) -> None:
    workers.task("a", f"{prepare(project, files)}; {BREAK}; {ADD_EXTRA}")
    assert f"worth reading:\n  {NEEDED}: " in workers.drain(gates=True, check=check)


def test_a_new_test_file_that_the_build_lists_is_not_held(project: Project, workers: Workers) -> None:
    script = prepare(
        project, py(TAX) | {"sources": "test_b.py«\ntest_a.py»", "test_a.py": f"«import shop\n{ZERO}»"}
    )
    workers.task("a", script)
    assert "landed: Do a" in workers.drain(gates=True, check=f"{PYTEST} $(cat sources)")


def test_an_untested_addition_with_a_call_is_marked(project: Project, workers: Workers) -> None:
    workers.task("a", f"{prepare(project, HIDDEN['setup line'][1])}; {BREAK}")
    assert f"{CHANGES}: test_b.py (test_tax)" in workers.drain(gates=True)


def test_a_flaky_run_of_the_old_tests_marks_nothing(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    fails_once = f"grep -q extra shop.py && test ! -e test_c.py && mkdir {tmp_path}/failed"
    files = py(f"import os\ndef test_flaky():\n    assert os.system({fails_once!r})\n")
    script = prepare(project, files | {"test_c.py": f"«import shop\n{EXTRA}»"})
    workers.task("a", f"{script}; {ADD_EXTRA}")

    messages = workers.drain(gates=True, check=PYTEST)

    assert ("landed: Do a" in messages, "worth reading" in messages) == (True, False)
    assert (tmp_path / "failed").exists()


@pytest.mark.parametrize("has_culprit", [False, True])
def test_a_batch_shares_one_run_and_only_its_culprit_is_held(
    project: Project, tmp_path: Path, has_culprit: bool
) -> None:
    check = RecordedCheck(tmp_path, PYTEST)
    parts = ["import shop\n", *(f"A{n} = 0\nB{n} = 0\n" for n in range(3)), TAX]
    prepare(project, {"test_b.py": "".join(parts)})

    def adding(index: int, test: str) -> dict[str, str]:
        return {"test_b.py": "".join([*parts[:index], test, *parts[index:]])}

    code = CODE["shop.py"].replace("20", "30" if has_culprit else "0x14")
    branches = {
        "a": {"a.py": "A = 1"} | adding(1, "def test_a():\n    assert __import__('a').A\n"),
        "b": {"shop.py": f"{code}\ndef extra(): return 1"} | adding(2, RATE + EXTRA),
        "c": {"c.py": "C = 1", "test_c.py": "import c\ndef test_c():\n    assert c.C"},
    }
    finish(project, branches)

    messages = land(project, gates=True, check=check.command)

    assert all(outcome(project, name)["landed"] for name in ("a", "c"))
    assert "worth reading" not in messages
    if has_culprit:
        assert Rule.WEAKENED in outcome(project, "b")["why"]
    else:
        assert check.runs == 3 + len(branches)  # each branch's tests also run without it


def test_a_pull_request_is_held_before_the_push(project: Project, make_team: Callable[..., Team]) -> None:
    script = prepare(project, HIDDEN["first test"][1])
    workers = ForgeWorkers(project, make_team("github", protected=False))
    workers.landing |= {"gates": True, "check": PYTEST}
    workers.task("a", f"{script}; {BREAK}", "sed -i s/30/20/ shop.*")

    workers.reach("a", "CI")

    assert Rule.WEAKENED in workers.prompts("a")[1]
