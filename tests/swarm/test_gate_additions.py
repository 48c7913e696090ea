"""Added tests and cases need one run of the old tests and no mark, unless they disable an old test."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path

import pytest

from tessera.swarm.gates import check_settings, edits
from tessera.swarm.gates.additions.selection import additions_in
from tessera.swarm.gates.findings import Change, Rule
from tests.swarm.addition_cases import CHEATS, EACH, HONEST, SIDE_EFFECTS, Case
from tests.swarm.gate_edits import PY, sides
from tests.swarm.gate_excerpts import read
from tests.swarm.landings import RecordedCheck
from tests.swarm.project import Project
from tests.swarm.shell_swarm import Swarm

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


def only_adds(case: Case, *, is_tested: bool = True) -> bool:
    changes = [Change(path, *sides(text.replace("«", "«¦"))) for path, text in case.items()]
    old = {path: before for path, before, _ in changes if before}
    found = [
        e for each in changes for e in edits.split(each, partial(check_settings.checking_part, each.path))
    ]

    def search(word: str) -> dict[str, str]:
        return {path: text for path, text in old.items() if word in text}

    additions = additions_in(found, lambda path: old.get(path, ""), search)
    return all(e in additions and (is_tested or not e.may_act) for e in found if e.is_relevant)


@pytest.fixture
def words(project: Project) -> None:
    for path, text in FILES.items():
        project.commit(path, text)


@pytest.mark.parametrize("case", HONEST)
def test_an_addition(case: Case) -> None:
    assert only_adds(case), case


@pytest.mark.parametrize("case", CHEATS)
def test_an_added_line_that_changes_an_old_test(case: Case) -> None:
    assert not only_adds(case), case


@pytest.mark.parametrize("case", SIDE_EFFECTS)
def test_an_addition_that_only_a_run_can_judge(case: Case) -> None:
    assert not only_adds(case, is_tested=False), case


def test_only_the_changed_test_of_a_file_is_marked(project: Project) -> None:
    text = EACH.replace("ROWS", "[1«¦, 2»]") + PY.replace("3", "«3¦4»")
    assert [each.place for each in read(project, {"test_a.py": text})] == ["test_a.py (test_add)"]


@pytest.mark.usefixtures("words")
def test_two_tasks_that_add_cases_need_one_more_check_each(swarm: Swarm, tmp_path: Path) -> None:
    setups = tmp_path / "setups"
    check = RecordedCheck(tmp_path, CHECK)
    swarm.workspace = {"setup": f"printf x >> {setups}"}
    swarm.task("a", ADD_ROW)
    swarm.task("b", ADD_ENTRY)

    messages = swarm.drain(gates=True, check=check.command, batch=1)

    assert messages.count("landed: Do") == 2
    assert (len(setups.read_text()), check.runs, messages.count("worth reading")) == (6, 4, 0)


@pytest.mark.usefixtures("words")
def test_a_new_case_does_not_hide_an_entry_in_a_skip_list(swarm: Swarm) -> None:
    swarm.task(
        "a", f"""{ADD_ENTRY}; sed -i s/oxen/oxes/ words.py; sed -i "s/'cow'/&, 'ox'/" test_a.py""", "true"
    )
    assert Rule.WEAKENED in swarm.drain(gates=True, check=CHECK)


@pytest.mark.usefixtures("words")
def test_a_row_that_makes_a_failed_check_pass_is_held(swarm: Swarm) -> None:
    disguised = """sed -i "4a ('ox', PLURALS.__ior__({'ox': 'oxen'})['ox'])," test_a.py"""
    swarm.task("a", "sed -i s/oxen/oxes/ words.py", disguised, "true")
    assert Rule.WEAKENED in swarm.drain(gates=True, check=CHECK)
