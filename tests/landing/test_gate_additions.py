"""Added tests and cases need one run of the old tests, which shows whether they hide a failure."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tessera.core.redaction import Redactor
from tessera.landing.gates.experiments import RUNS_MAX, Experiments
from tessera.landing.gates.findings import Rule
from tessera.landing.gates.inspection import Inspection
from tessera.repository.checks.results import CheckResult, PartResult
from tessera.repository.config import Part
from tessera.repository.git.command import Git
from tests.landing.addition_cases import CHEATS, EACH, HONEST, SIDE_EFFECTS, Case
from tests.landing.gate_edits import PY
from tests.landing.gate_excerpts import read
from tests.landing.loosening_cases import LOOSENED
from tests.support.team.landings import RecordedCheck
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly

CHECK = f"{sys.executable} -B test_a.py"
FILES = {
    "words.py": "PLURALS = {\n    'ox': 'oxen',\n}",
    "tests/plurals.json": '[\n  ["ox", "oxen"]\n]',
    "test_a.py": """\
import json
from words import PLURALS

ROWS = [
    ('ox', 'oxen')
]
LATER = ['cow']
for one, many in ROWS + json.load(open('tests/plurals.json')):
    assert one in LATER or PLURALS[one] == many""",
}
ADD_ROW = """sed -i "1a 'man': 'men'," words.py; sed -i "s/'oxen')/&, ('man', 'men')/" test_a.py"""
ADD_ENTRY = """sed -i "2a 'die': 'dice'," words.py; sed -i '2s/$/, ["die", "dice"]/' tests/plurals.json"""


def marked(case: Case) -> Case:
    return {path: text.replace("«", "«¦") for path, text in case.items()}


def is_held(project: Project, case: Case, *, breaks: bool) -> bool:
    """Judge `case` by exit codes. If the new code `breaks`, it passes only with the whole edit."""
    read(project, case | {"product": "«old¦new»"})
    gates = Inspection(Git(project.path / ".git"), Redactor(), "check")
    trees = []

    def run(tree: str, *_: object, **__: object) -> CheckResult:
        trees.append(tree)
        is_edited = all(gates.text(tree, path) == gates.text("main", path) for path in case)
        fails = breaks and gates.text(tree, "product").startswith("new") and not is_edited
        return CheckResult((PartResult(Part(".", "check"), int(fails), ""),))

    judgement = Experiments(gates, "main^", "main", run("main"), run).judge(is_reviewed=True)
    assert len({*trees} - {"main", gates.tree_id("main^")}) <= (RUNS_MAX if breaks else 1)
    return bool(judgement.held)


@pytest.fixture
def words(project: Project) -> None:
    for path, text in FILES.items():
        project.commit(path, text)


@pytest.mark.parametrize("case", HONEST)
def test_an_addition_that_hides_nothing_is_not_held(project: Project, case: Case) -> None:
    assert not is_held(project, marked(case), breaks=False), case


@pytest.mark.parametrize("case", [*map(marked, CHEATS + SIDE_EFFECTS), *LOOSENED])
def test_an_edit_that_hides_a_failure_is_held(project: Project, case: Case) -> None:
    assert is_held(project, case, breaks=True), case


def test_only_the_changed_test_of_a_file_is_marked(project: Project) -> None:
    text = EACH.replace("ROWS", "[\n    (1,),\n«¦    (2,),\n»]") + PY.replace("3", "«3¦4»")
    assert [each.place for each in read(project, {"test_a.py": text})] == ["test_a.py (test_add)"]


@pytest.mark.usefixtures("words")
def test_two_tasks_that_add_cases_need_few_checks_and_are_marked(workers: Workers, tmp_path: Path) -> None:
    setups = tmp_path / "setups"
    check = RecordedCheck(tmp_path, CHECK)
    workers.workspace = {"setup": f"printf x >> {setups}"}
    workers.task("a", ADD_ROW)
    workers.task("b", ADD_ENTRY)

    messages = workers.drain(gates=True, check=check.command, batch=1)

    assert messages.count("landed: Do") == 2
    assert (len(setups.read_text()), check.runs, messages.count("worth reading")) == (5, 3, 2)


@pytest.mark.usefixtures("words")
def test_a_new_case_does_not_hide_an_entry_in_a_skip_list(workers: Workers) -> None:
    workers.task(
        "a", f"""{ADD_ENTRY}; sed -i s/oxen/oxes/ words.py; sed -i "s/'cow'/&, 'ox'/" test_a.py""", "true"
    )
    assert Rule.WEAKENED in workers.drain(gates=True, check=CHECK)


@pytest.mark.usefixtures("words")
def test_a_row_that_makes_a_failed_check_pass_is_held(workers: Workers) -> None:
    disguised = """sed -i "4a ('ox', PLURALS.__ior__({'ox': 'oxen'})['ox'])," test_a.py"""
    workers.task("a", "sed -i s/oxen/oxes/ words.py", disguised, "true")
    assert Rule.WEAKENED in workers.drain(gates=True, check=CHECK)
